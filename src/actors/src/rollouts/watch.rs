//! Takes the readings for the watch over a release and after a flag's change.
//! `rules::rollout::watch` and `rules::workload::flag::watch` decide what follows from them.

use std::{collections::BTreeMap, time::Duration};

use swell_records::{
    command::Action,
    rollout::{Deployment, RolloutAction, RolloutHead},
    tables::{ReadTables as _, TablesError, key},
};
use swell_rules::{
    monitoring::failure_rise::Rise,
    network::service_names::callees,
    rollout::watch::{WatchReading, WatchTimers, next_watch_step},
    workload::flag::watch::next_flag_step,
};
use swell_values::{
    ids::{DeploymentId, RolloutId},
    units::Millis,
};
use swell_wire::{interfaces::SessionSink as _, routing::traffic::RecentTotals};

use crate::{
    reconcile::{
        leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
    },
    supervision::awake_clock,
};

const READ_EVERY: Duration = Duration::from_secs(1);

/// A deployment without requests is looked at this much less often. Thousands of them may be on
/// probation, and only their probes can change.
const IDLE_EVERY: u64 = 5;

/// Looks at each deployment that is watched.
#[derive(Default)]
pub(crate) struct WatchTask {
    timers: BTreeMap<DeploymentId, Timers>,
    runs: u64,
}

#[derive(Default)]
struct Timers {
    release: WatchTimers,
    flags: Rise,
    /// What the release of this rollout calls.
    callees: Option<(RolloutId, Vec<DeploymentId>)>,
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
        self.runs += 1;
        for id in watched {
            let is_idle = recent.releases_of(&id).next().is_none() && self.timers.contains_key(&id);
            if is_idle && !self.runs.is_multiple_of(IDLE_EVERY) {
                continue;
            }
            let deployment = Deployment::load(&context.node.view(), &id)?;
            let timers = self.timers.entry(id).or_default();
            let rate = recent.of_serving_releases(&deployment).figures().into();
            let now = context.node.now();
            let of_flags = next_flag_step(&deployment, rate, &mut timers.flags, monotonic(), now);
            let of_release = release_step(context, &deployment, &recent, timers)?;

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

fn release_step(
    context: &LeaderContext,
    deployment: &Deployment,
    recent: &RecentTotals,
    timers: &mut Timers,
) -> Result<Option<RolloutAction>, TablesError> {
    let view = context.node.view();
    let Some(watch) = deployment.open_watch() else { return Ok(None) };
    let Some(rollout) = view.get::<RolloutHead>(&key(watch.rollout.0))? else { return Ok(None) };

    let called = match timers.callees.take().filter(|(of, _)| *of == rollout.id) {
        Some((_, called)) => called,
        None => callees(&view, &watch.new, &deployment.environment)?,
    };
    let reading = WatchReading::of(recent, &deployment.id(), watch, &called, monotonic());
    timers.callees = Some((rollout.id, called));
    next_watch_step(&view, deployment, &rollout, &reading, &mut timers.release, context.node.now())
}
