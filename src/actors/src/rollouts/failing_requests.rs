//! Records which deployments fail their users' requests, based on the last minute at every gateway.
//! `rules::monitoring::failing_requests::failing_change` makes the decision.
//!
//! Also records which targets are silent, because that is the first thing a diagnosis needs.

use std::{collections::BTreeSet, time::Duration};

use roaring::RoaringBitmap;

use crate::reconcile::{
    leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
};
use swell_records::{
    cluster::Cluster,
    fleet::{FleetAction, existing_of},
    rollout::{Deployment, deployment_key},
    tables::{ReadTables as _, Scan},
};
use swell_rules::monitoring::failing_requests::{failing_change, suspect_targets};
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

/// Brings the record of silent targets up to date.
async fn record_silence(context: &LeaderContext) -> Result<(), ReconcileError> {
    let silent = context.sessions.silent_targets(RoaringBitmap::new()).await;
    let view = context.node.view();
    let targets = existing_of(&view, &silent)?;
    if targets != Cluster::load(&view)?.silent_targets {
        context.propose(FailingRequestsTask::NAME, FleetAction::RecordSilence { targets }).await?;
    }
    Ok(())
}

impl PeriodicTask for FailingRequestsTask {
    const NAME: &'static str = "failing-requests";
    /// After a change of leader, gateways need a few seconds to reconnect. The lack of measurements
    /// until then must not look like a recovery.
    const FIRST_AFTER: Duration = Duration::from_secs(15);

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        record_silence(context).await?;
        let recent = context.sessions.recent_traffic(None).await;
        let view = context.node.view();
        let mut candidates = BTreeSet::from_iter(recent.deployments().cloned());
        let noticed = self.failing.take();
        match &noticed {
            Some(failing) => candidates.extend(failing.iter().cloned()),
            None => view.for_each(Scan::all(), |deployment: Deployment| {
                candidates.extend(
                    deployment.failing.map(|_| (deployment.pipeline, deployment.environment)),
                );
            })?,
        }

        let mut failing = BTreeSet::new();
        let mut suspects = RoaringBitmap::new();
        for (pipeline, environment) in candidates {
            let Some(deployment) =
                view.get::<Deployment>(&deployment_key(&environment, &pipeline))?
            else {
                continue;
            };
            let change = failing_change(&view, &deployment, &recent, context.node.now())?;
            let id = (pipeline, environment);
            let was_noticed = noticed.as_ref().is_some_and(|noticed| noticed.contains(&id));
            if deployment.failing.is_some() || change.is_some() {
                failing.insert(id);
            }

            // Gateways notice a dead machine long before its session ends. So new failures wait
            // for one round, in which the targets have to answer. Otherwise the first hint would
            // blame whatever was deployed last.
            let Some(change) = change else { continue };
            if deployment.failing.is_none() && !was_noticed {
                suspects |= suspect_targets(&view, &deployment)?;
            } else {
                context.propose(Self::NAME, change).await?;
            }
        }
        if !suspects.is_empty() {
            context.sessions.silent_targets(suspects).await;
        }
        self.failing = Some(failing);
        Ok(CHECK_EVERY)
    }
}
