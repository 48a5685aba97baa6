//! Maintains instances outside rollouts: restarts, stragglers, moves, healing, rotations and warm
//! releases. `rules::workload::reconcile` makes all decisions, including when to look again.

use std::time::Duration;

use swell_rules::workload::reconcile::{self, Clocks, Now};
use swell_values::units::Millis;
use swell_wire::interfaces::ProposeError;

use crate::{
    reconcile::{
        leader_context::LeaderContext,
        reconciler::{ReconcileError, Reconciler, Requeue},
    },
    supervision::awake_clock,
};

/// Reconciles the instances of all deployments.
pub(crate) struct InstancesReconciler {
    clocks: Clocks,
    /// The actor's start, on the [`awake_clock`].
    started: Duration,
}

impl InstancesReconciler {
    pub fn new() -> Self {
        Self { clocks: Clocks::default(), started: awake_clock::now() }
    }
}

impl Reconciler for InstancesReconciler {
    const NAME: &'static str = "instances";

    async fn reconcile(&mut self, context: &LeaderContext) -> Result<Requeue, ReconcileError> {
        let changed = std::mem::take(&mut context.projections_mut().changed_deployments);
        for id in changed {
            self.clocks.wake(id);
        }

        let monotonic = Millis(awake_clock::now().saturating_sub(self.started).as_millis() as u64);
        let now = Now { monotonic, wall: context.node.now() };
        let next = reconcile::next(&context.node.view(), &mut self.clocks, now)?;
        for action in next.actions {
            match context.propose(Self::NAME, action).await {
                Ok(_) => {}
                // The state has changed since it was read. The step is decided again, and must not
                // hold up other deployments.
                Err(ProposeError::Rejected(rejection)) => {
                    tracing::warn!(%rejection, "step on instances rejected");
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Requeue::After(next.wake_in.as_duration()))
    }
}
