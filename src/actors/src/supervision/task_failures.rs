//! Counts the failed runs of tasks that handle their own errors, so that the leader can record them
//! like actors that keep failing. Such tasks run too rarely for their supervisor to detect this by
//! counting restarts.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
};

use parking_lot::{Mutex, MutexGuard};

use swell_values::subject::Subject;

/// Consecutive failed runs after which a task is reported as failing.
const FAILING_FROM: u32 = 3;

/// The tasks whose last run failed.
#[derive(Default)]
pub(crate) struct TaskFailures {
    tasks: Mutex<FailedTasks>,
    is_changed: AtomicBool,
}

/// Failed tasks, keyed by the subject under which the failure is recorded and by the task's name.
type FailedTasks = BTreeMap<(Subject, &'static str), FailedRuns>;

#[derive(Default)]
struct FailedRuns {
    in_a_row: u32,
    /// The error of the run at which the task began to count as failing. Later errors are not kept,
    /// because each would produce an event.
    why: Option<String>,
}

impl TaskFailures {
    fn lock(&self) -> MutexGuard<'_, FailedTasks> {
        self.tasks.lock()
    }

    /// Counts a run that failed.
    pub fn count(&self, task: &'static str, subject: Subject, why: String) {
        let mut tasks = self.lock();
        let failed = tasks.entry((subject, task)).or_default();
        failed.in_a_row = failed.in_a_row.saturating_add(1);
        if failed.in_a_row == FAILING_FROM {
            failed.why = Some(why);
            self.is_changed.store(true, SeqCst);
        }
    }

    /// Forgets the failures of a task that has succeeded.
    pub fn clear(&self, task: &'static str, subject: Subject) {
        if self.lock().remove(&(subject, task)).is_some_and(|failed| failed.why.is_some()) {
            self.is_changed.store(true, SeqCst);
        }
    }

    /// Whether [`Self::failing`] has changed since the last call.
    pub fn take_changed(&self) -> bool {
        self.is_changed.swap(false, SeqCst)
    }

    /// The subjects of the tasks that keep failing, each with its error.
    pub fn failing(&self) -> Vec<(Subject, String)> {
        self.lock()
            .iter()
            .filter_map(|((subject, _), failed)| Some((subject.clone(), failed.why.clone()?)))
            .collect()
    }
}
