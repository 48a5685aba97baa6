//! Remembers on which release each scheduled job last worked. The runs themselves are kept too
//! briefly for that: twenty minutes, for a job that runs every minute.

use swell_records::{
    event::{DataKey, EventKind},
    tables::Tables,
    task::{TaskExit, TaskHistory, TaskRun, TaskState, Trigger},
};
use swell_values::subject::Subject;

use crate::context::Context;

/// Notes how `run` has ended, and warns when a job that used to work first fails on a new release.
pub(super) fn note<T: Tables>(
    context: &mut Context<'_, T>,
    history: &mut TaskHistory,
    run: &TaskRun,
) {
    let Trigger::Schedule(_) = run.trigger else { return };
    let Some(schedule) = history.schedules.get_mut(&run.name) else { return };
    if run.state == TaskState::Succeeded {
        schedule.worked_on = Some(run.release.clone());
        schedule.failed = None;
    }
    // A run that found no target says nothing about its release.
    if run.state != TaskState::Failed || matches!(run.exit, Some(TaskExit::NotStarted(_))) {
        return;
    }

    // A job that failed on an earlier release too was not broken by this one.
    let earlier = schedule.failed.replace((run.id, run.release.clone()));
    if earlier.as_ref().is_some_and(|(_, release)| *release != run.release) {
        schedule.worked_on = None;
    }
    let worked_before = schedule.worked_on.as_ref().is_some_and(|it| *it != run.release);
    if earlier.is_none() && worked_before {
        context
            .event(Subject::Environment(run.environment.clone()), EventKind::EnvironmentJobBroken)
            .data(DataKey::Pipeline, &run.release.pipeline)
            .data(DataKey::Release, &run.release)
            .data(DataKey::Task, &run.name);
    }
}
