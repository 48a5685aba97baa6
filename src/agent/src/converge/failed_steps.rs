//! Handles failed steps: when they are retried, and how repeated failures are reported.

use super::pipeline::{FAILED_STEP_PAUSE, Pipeline, StepError};
use crate::{
    config::options::backoff_ms,
    decide::{Observed, STUCK_AFTER_FAILED_STEPS},
    processes::failure_details::failure_without_instance,
    state::journal::Role,
};
use swell_records::fleet::observation::TargetFailure;
use swell_system::error_chain::chain;

impl Pipeline {
    /// Counts a failed step against the instance that is solely to blame, or else against the
    /// pipeline.
    pub(super) fn on_failed_step(&mut self, error: &StepError, of_one: Option<u64>) {
        self.log_failed_step(error);
        self.last_step_error = chain(error);
        match of_one {
            Some(id) => self.postpone(id),
            None => self.failed_steps = self.failed_steps.saturating_add(1),
        }
    }

    /// Delays the next step of an instance after a failed one, with growing backoff. Other
    /// instances are not delayed.
    fn postpone(&mut self, id: u64) {
        let now = self.context.now();
        let timing = self.context.timing;
        let observed = self.observed.entry(id).or_insert(Observed::down(now));
        observed.failed_steps = observed.failed_steps.saturating_add(1);
        let wait_ms = backoff_ms(observed.failed_steps, timing.restart_first, timing.restart_most);
        observed.retry_at = now + wait_ms.max(FAILED_STEP_PAUSE.as_millis() as u64);
    }

    /// The failure to report while a step keeps failing. It is not recorded in the journal, because
    /// the release is not at fault and the journal may be unwritable.
    pub(super) fn step_failure(&self) -> Option<TargetFailure> {
        // A warm instance that cannot be restarted blocks nothing, and is reported as unhealthy.
        let is_warm =
            |id: u64| self.journal.instance(id).is_some_and(|instance| instance.role == Role::Warm);
        let others = self.observed.iter().filter(|(id, _)| !is_warm(**id));
        let most =
            others.map(|(_, observed)| observed.failed_steps).fold(self.failed_steps, u32::max);
        let hint = "the agent keeps trying; check this target's disk and the agent's log";
        (most >= STUCK_AFTER_FAILED_STEPS)
            .then(|| failure_without_instance(self.last_step_error.clone(), hint.to_owned()))
    }
}
