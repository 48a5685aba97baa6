//! Records which deployments fail their users' requests, based on the last minute at every gateway.
//! `rules::monitoring::failing_requests::failing_change` makes the decision.

use std::{collections::BTreeSet, time::Duration};

use crate::reconcile::{
    leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
};
use swell_records::{
    rollout::{Deployment, deployment_key},
    tables::{ReadTables as _, Scan},
};
use swell_rules::monitoring::failing_requests::failing_change;
use swell_values::ids::{EnvironmentName, PipelineName};
use swell_wire::interfaces::SessionSink as _;

const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Compares each deployment's recent requests with its recorded status.
#[derive(Default)]
pub(crate) struct FailingRequestsTask {
    /// The deployments that state may mark as failing. They are checked even if they have no
    /// requests. `None` until state has been read.
    failing: Option<BTreeSet<(PipelineName, EnvironmentName)>>,
}

impl PeriodicTask for FailingRequestsTask {
    const NAME: &'static str = "failing-requests";
    /// After a change of leader, gateways need a few seconds to reconnect. The lack of measurements
    /// until then must not look like a recovery.
    const FIRST_AFTER: Duration = Duration::from_secs(15);

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let recent = context.sessions.recent_traffic(None).await;
        let view = context.node.view();
        let mut candidates = BTreeSet::from_iter(recent.deployments().cloned());
        match self.failing.take() {
            Some(failing) => candidates.extend(failing),
            None => view.for_each(Scan::all(), |deployment: Deployment| {
                candidates.extend(
                    deployment.failing.map(|_| (deployment.pipeline, deployment.environment)),
                );
            })?,
        }

        let mut failing = BTreeSet::new();
        for (pipeline, environment) in candidates {
            let Some(deployment) =
                view.get::<Deployment>(&deployment_key(&environment, &pipeline))?
            else {
                continue;
            };
            let change = failing_change(&deployment, &recent, context.node.now());
            if deployment.failing.is_some() || change.is_some() {
                failing.insert((pipeline, environment));
            }
            if let Some(change) = change {
                context.propose(Self::NAME, change).await?;
            }
        }
        self.failing = Some(failing);
        Ok(CHECK_EVERY)
    }
}
