//! The scheduler: assigns queued builds to runners as `rules::build::schedule` decides, as many at
//! once as possible.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt as _, stream};

use crate::{
    reconcile::{
        leader_context::LeaderContext,
        reconciler::{ReconcileError, Reconciler, Requeue},
    },
    supervision::awake_clock,
};
use swell_records::{build::BuildAction, cluster::Cluster, fleet::FleetAction};
use swell_rules::build::{pool::POOLED_RUNNER_KEPT, queue::is_queue_held};
use swell_values::ids::RunnerName;
use swell_wire::interfaces::ProposeError;

/// Interval at which the queue is checked without a change of state, because a runner may have
/// connected.
const TICK: Duration = Duration::from_secs(2);

/// Assignments proposed at once; the proposer groups them into one log entry.
const ASSIGN_AT_ONCE: usize = 256;

/// Reconciles the build queue.
#[derive(Default)]
pub(crate) struct SchedulerReconciler {
    /// The pooled runners that are disconnected, each with the time by [`awake_clock`] since which
    /// it has been.
    absent: BTreeMap<RunnerName, Duration>,
}

impl SchedulerReconciler {
    /// Removes a runner that has permanently left its pool. No timer is needed, because the leader
    /// wakes every actor periodically.
    async fn forget_absent(
        &mut self,
        context: &LeaderContext,
        connected: &BTreeSet<RunnerName>,
    ) -> Result<(), ReconcileError> {
        let now = awake_clock::now();
        let since =
            |name: &RunnerName| (name.clone(), self.absent.get(name).copied().unwrap_or(now));
        self.absent = context
            .projections()
            .queue
            .pooled_runners()
            .filter(|name| !connected.contains(*name))
            .map(since)
            .collect();

        let gone = self
            .absent
            .iter()
            .find(|(_, since)| now.saturating_sub(**since) > POOLED_RUNNER_KEPT.as_duration());
        if let Some(name) = gone.map(|(name, _)| name.clone()) {
            self.absent.remove(&name);
            context.propose(Self::NAME, FleetAction::RemoveRunner { name }).await?;
        }
        Ok(())
    }
}

impl Reconciler for SchedulerReconciler {
    const NAME: &'static str = "scheduler";

    async fn reconcile(&mut self, context: &LeaderContext) -> Result<Requeue, ReconcileError> {
        let available = context.runners.available();
        self.forget_absent(context, &context.runners.connected()).await?;
        let at = Cluster::load(&context.node.view())?.clock.now;
        let found = {
            let projections = context.projections();
            if projections.queue.is_empty() {
                return Ok(Requeue::OnChange);
            }
            projections.queue.scheduler_input(at, |runner| available.contains(runner))
        };

        if is_queue_held(&context.node.view())? {
            return Ok(Requeue::After(TICK));
        }
        let assign = found.schedule().assign;
        let propose = |(build, runner)| async move {
            (build, context.propose(Self::NAME, BuildAction::Assign { build, runner }).await)
        };
        let mut assigned = stream::iter(assign).map(propose).buffer_unordered(ASSIGN_AT_ONCE);
        let mut applied = 0;

        while let Some((build, outcome)) = assigned.next().await {
            match outcome {
                Ok(outcome) => applied = applied.max(outcome.last_event.index),
                // The build was canceled or assigned meanwhile. That change wakes this actor.
                Err(ProposeError::Rejected(rejection)) => {
                    tracing::debug!(%build, %rejection, "assignment rejected")
                }
                Err(error) => return Err(error.into()),
            }
        }

        // Without this wait, the next reconciliation would assign the same builds again.
        context.wait_until_applied(applied).await;
        Ok(Requeue::After(TICK))
    }
}
