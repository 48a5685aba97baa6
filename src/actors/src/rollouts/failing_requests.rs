//! Records which deployments fail their users' requests, by the last minute of every gateway. The
//! rule is `model::health::failing_change`.

use std::{collections::BTreeSet, time::Duration};

use crate::supervision::{
    leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
};
use swell_model::{
    health::failing_change,
    ids::{EnvironmentName, PipelineName},
    interfaces::SessionSink as _,
    rollout::{Deployment, deployment_key},
    tables::{ReadTables as _, Scan},
};

const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Compares the requests of each deployment with what state says of it.
#[derive(Default)]
pub(crate) struct FailingRequestsTask {
    /// The deployments that state may call failing: they are looked at also when they have no
    /// requests. None until state was read.
    failing: Option<BTreeSet<(PipelineName, EnvironmentName)>>,
}

impl PeriodicTask for FailingRequestsTask {
    const NAME: &'static str = "failing-requests";
    /// After a change of leader, gateways need some seconds to connect again. No deployment has
    /// recovered meanwhile.
    const FIRST_AFTER: Duration = Duration::from_secs(15);

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let (recent, view) = (context.sessions.recent_traffic(None).await, context.node.view());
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
            let change = failing_change(&deployment, &recent);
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
