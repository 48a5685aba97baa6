//! Takes the readings for the watch after a switch and after a flag's change.
//! `rules::rollout::watch` and `rules::workload::flag::watch` decide what follows from them.

use std::{collections::BTreeMap, time::Duration};

use swell_records::{
    command::Action,
    rollout::{Deployment, RolloutAction, RolloutHead},
    tables::{ReadTables as _, TablesError, key},
};
use swell_rules::{
    monitoring::failure_rise::Rise,
    rollout::{
        checks::compare,
        watch::{WatchReading, WatchTimers, next_watch_step},
    },
    workload::flag::watch::next_flag_step,
};
use swell_values::{ids::DeploymentId, units::Millis};
use swell_wire::{
    interfaces::SessionSink as _,
    routing::traffic::{RecentTotals, TrialKey},
};

use crate::{
    reconcile::{
        leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
    },
    supervision::awake_clock,
};

const READ_EVERY: Duration = Duration::from_secs(1);

/// Looks at each deployment that is watched.
#[derive(Default)]
pub(crate) struct WatchTask {
    timers: BTreeMap<DeploymentId, Timers>,
}

#[derive(Default)]
struct Timers {
    release: WatchTimers,
    flags: Rise,
}

impl PeriodicTask for WatchTask {
    const NAME: &'static str = "watch";
    const FIRST_AFTER: Duration = READ_EVERY;

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let watched = context.projections().watched.clone();
        self.timers.retain(|id, _| watched.contains(id));
        if watched.is_empty() {
            return Ok(READ_EVERY);
        }

        let recent = context.sessions.recent_traffic(None).await;
        for id in watched {
            let deployment = Deployment::load(&context.node.view(), &id)?;
            let timers = self.timers.entry(id).or_default();
            let rate = recent.of_serving_releases(&deployment).figures().into();
            let now = context.node.now();
            let of_flags = next_flag_step(&deployment, rate, &mut timers.flags, monotonic(), now);
            let of_release =
                release_step(context, &deployment, &recent, &mut timers.release).await?;

            let actions = [of_flags.map(Action::from), of_release.map(Action::from)];
            for action in actions.into_iter().flatten() {
                // The step is decided again in a second, and must not hold up other deployments.
                if let Err(error) = context.propose(Self::NAME, action).await {
                    tracing::warn!(%error, deployment = %deployment.id(), "step of the watch failed");
                }
            }
        }
        Ok(READ_EVERY)
    }
}

fn monotonic() -> Millis {
    Millis(awake_clock::now().as_millis() as u64)
}

async fn release_step(
    context: &LeaderContext,
    deployment: &Deployment,
    recent: &RecentTotals,
    timers: &mut WatchTimers,
) -> Result<Option<RolloutAction>, TablesError> {
    let Some((watch, split)) = deployment.open_watch().zip(deployment.split.as_ref()) else {
        *timers = WatchTimers::default();
        return Ok(None);
    };
    let rollout: Option<RolloutHead> = context.node.view().get(&key(watch.rollout.0))?;
    let Some(rollout) = rollout else { return Ok(None) };

    let mut comparisons = Vec::new();
    if let Some(round) = deployment.recheck().and(TrialKey::of(deployment)) {
        let traffic = context.sessions.trial_traffic(round).await;
        comparisons = compare(&rollout, split, &traffic);
    }
    let reading = WatchReading {
        new: recent.of_release(deployment, &watch.new).figures().into(),
        old: recent.of_release(deployment, &watch.old).figures().into(),
        comparisons,
        monotonic: monotonic(),
    };
    next_watch_step(
        &context.node.view(),
        deployment,
        &rollout,
        &reading,
        timers,
        context.node.now(),
    )
}
