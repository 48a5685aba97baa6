//! Handles instances that run but fail their probes: reports those that are slow to start, and
//! stops hung ones when the servers say that it is this target's turn.

use super::pipeline::Pipeline;
use crate::{
    decide,
    processes::{failure_details, probe::is_refusal},
};
use swell_records::fleet::observation::TargetFailure;
use swell_values::{ids::DeploymentId, units::Timestamp};
use swell_wire::desired::DesiredTarget;

/// Interval at which the output of a slow instance is read. Each change of it causes a report.
const EARLY_OUTPUT_EVERY_MS: u64 = 15_000;

/// The time of the last round of healing of `deployment`, if that round includes this target.
pub(crate) fn healing_of(desired: &DesiredTarget, deployment: &DeploymentId) -> Option<Timestamp> {
    let healing = desired.deployments.get(deployment)?.healing.as_ref()?;
    healing.targets.contains(&desired.target).then_some(healing.at)
}

impl Pipeline {
    /// Stops the instances that hang. The rules then start them again, as after any other exit.
    pub(super) fn stop_hung_instances(&mut self) {
        let hung = decide::hung_instances(&self.view());
        for id in hung {
            self.stop(id);
        }
    }

    /// The problem to report while an instance is slow to pass its first probe.
    pub(super) fn slow_start(&self) -> Option<TargetFailure> {
        let instance = decide::slow_starter(&self.view())?;
        let last = self.last.get(&instance.id)?;
        let output = last.early_output.as_ref().map_or(&[][..], |(output, _)| output);
        Some(failure_details::slow_start(instance, last.probe.as_ref()?, output))
    }

    /// When the output of an instance that is slow to start should be read again.
    pub(super) fn early_output_due_at(&self) -> Option<u64> {
        let instance = decide::slow_starter(&self.view())?;
        let read = self.last.get(&instance.id).and_then(|last| last.early_output.as_ref());
        Some(read.map_or(0, |(_, at)| at.saturating_add(EARLY_OUTPUT_EVERY_MS)))
    }

    /// Reads that output if it is due. The rollout's deadline may come before the instance's own
    /// timeout, and the report of the slow start is then the only one.
    pub(super) async fn read_early_output(&mut self) {
        let now = self.context.now();
        if self.early_output_due_at().is_none_or(|due_at| due_at > now) {
            return;
        }
        let Some(instance) = decide::slow_starter(&self.view()).cloned() else { return };
        let dir = self.dir_of(&instance);
        let read = tokio::task::spawn_blocking(move || failure_details::output_tail(&dir)).await;
        let output = read.unwrap_or_default();
        let last = self.last.entry(instance.id).or_default();

        // A program that answers its probes with errors may print a line for each of them.
        let is_progress = last.early_output.as_ref().is_some_and(|(before, _)| *before != output)
            && last.probe.as_deref().is_some_and(is_refusal);
        last.early_output = Some((output, now));
        if let Some(observed) = self.observed.get_mut(&instance.id)
            && is_progress
        {
            observed.progressed_at = now;
        }
    }
}
