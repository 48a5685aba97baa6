//! Handles instances that run but fail their probes: reports those that are slow to start, and
//! stops hung ones when the servers say that it is this target's turn.

use super::pipeline::Pipeline;
use crate::{decide, processes::failure_details};
use swell_records::fleet::observation::TargetFailure;
use swell_values::{ids::DeploymentId, units::Timestamp};
use swell_wire::desired::DesiredTarget;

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
        let answer = self.last.get(&instance.id)?.probe.as_ref()?;
        Some(failure_details::slow_start(instance, answer))
    }
}
