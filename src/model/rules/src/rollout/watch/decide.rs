//! Chooses the watch's next step from state and from the leader's readings.

use roaring::RoaringBitmap;
use swell_analysis::Weight;
use swell_records::{
    failing_requests::FailureRate,
    fleet::{
        ObservedSets, connected_of, members,
        observation::{Observation, TargetFailure, observation_key},
    },
    gate::Gate,
    rollout::{
        Deployment, Evidence, FailureCause, PauseReason, RolloutAction, RolloutHead, Split,
        TargetSample,
        reason::bounded,
        watch::{Obstacle, Recheck, Watch, WatchOutcome, WatchStep},
    },
    tables::{ReadTables, TablesError},
};
use swell_values::units::{Millis, Timestamp};

use super::{
    obstacle,
    recheck::{Comparison, Look},
};
use crate::{
    monitoring::failure_rise::{Rise, is_elevated},
    rollout::warm::is_warm_enough,
    workload::{
        placement::Reported,
        precedence::{self, Activity},
    },
};

/// The time after a recheck until its failures have left the last minute's figures.
const RECHECK_AGAIN_AFTER: Millis = Millis::from_secs(70);
/// A release that stays down for this long without any load is not merely overloaded.
const DOWN_MAX: Millis = Millis::from_secs(15);
/// The same if its probes time out, since they may wait in a queue. Users lose nothing meanwhile,
/// and healing usually empties the queue by a restart.
const TIMING_OUT_MAX: Millis = Millis::from_secs(60);
/// A fault this soon after the switch began with it. A [`WatchReading`] reaches back as far.
const JUST_SWITCHED: Millis = Millis::from_secs(60);
/// The time that the old release may take to restart while a recheck is held.
const COLD_MAX: Millis = Millis::from_secs(60);
/// How long before its end the warm time is extended.
const EXTEND_BEFORE: Millis = Millis::from_secs(45);

/// What the gateways have measured of one deployment.
#[derive(Debug, Clone, Default)]
pub struct WatchReading {
    /// The last minute of the new release.
    pub new: FailureRate,
    /// The last minute of the old release.
    pub old: FailureRate,
    /// The current round of a recheck, for each service.
    pub comparisons: Vec<Comparison>,
    /// The time by the leader's monotonic clock.
    pub monotonic: Millis,
}

/// How long the leader has seen each circumstance. A new leader starts over, which only delays the
/// next step.
#[derive(Debug, Clone, Default)]
pub struct WatchTimers {
    rise: Rise,
    down: Timer,
    cold: Timer,
    round: Timer,
    round_number: u32,
}

#[derive(Debug, Clone, Default)]
struct Timer(Option<Millis>);

impl Timer {
    /// For how long `holds` has been true at each call.
    fn elapsed(&mut self, holds: bool, now: Millis) -> Millis {
        self.0 = holds.then(|| self.0.unwrap_or(now));
        Millis(self.0.map_or(0, |since| now.0.saturating_sub(since.0)))
    }
}

/// The next step of the watch over the release of `rollout`, at the wall-clock time `now`.
pub fn next_watch_step<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    rollout: &RolloutHead,
    reading: &WatchReading,
    timers: &mut WatchTimers,
    now: Timestamp,
) -> Result<Option<RolloutAction>, TablesError> {
    let Some((watch, split)) = deployment.open_watch().zip(deployment.split.as_ref()) else {
        return Ok(None);
    };
    let scene = Scene { tables, deployment, rollout, watch, split, reading, now };

    let step = match (scene.when_down(timers)?, deployment.recheck()) {
        (Some(step), _) => Some(step),
        (None, Some(recheck)) => scene.during(recheck, timers)?,
        (None, None) => scene.when_failures_rise(timers)?,
    };
    Ok(step.map(|step| RolloutAction::Watch { rollout: rollout.id, round: split.rounds, step }))
}

/// Everything that a step depends on.
struct Scene<'a, T> {
    tables: &'a T,
    deployment: &'a Deployment,
    rollout: &'a RolloutHead,
    watch: &'a Watch,
    split: &'a Split,
    reading: &'a WatchReading,
    now: Timestamp,
}

impl<T: ReadTables> Scene<'_, T> {
    fn when_failures_rise(
        &self,
        timers: &mut WatchTimers,
    ) -> Result<Option<WatchStep>, TablesError> {
        let Self { tables, deployment, rollout, watch, reading, now, .. } = *self;
        let is_rising = timers.rise.is_confirmed(reading.new, watch.usual, reading.monotonic);
        let is_settled = rollout.state.is_end() || rollout.gate == Gate::Bake;
        let is_too_soon = matches!(watch.outcome, Some(WatchOutcome::Returned(_)))
            && watch.concluded_at.is_some_and(|at| now.since(at) < RECHECK_AGAIN_AFTER);
        if !is_rising || !is_settled || is_too_soon || self.split.weight() < Weight::ALL {
            return Ok(None);
        }

        if !precedence::allows(deployment, Activity::Recheck) {
            return Ok(None);
        }

        Ok(match obstacle::to_recheck(tables, deployment, rollout, watch, now)? {
            Some(obstacle) => self.alert(obstacle),
            None => Some(WatchStep::Begin(reading.new)),
        })
    }

    /// People get one alert, unless a recheck has concluded since.
    fn alert(&self, obstacle: Obstacle) -> Option<WatchStep> {
        let is_repeated = matches!(self.watch.outcome, Some(WatchOutcome::Alerted(_)));
        (!is_repeated).then_some(WatchStep::Alert(obstacle))
    }

    fn during(
        &self,
        recheck: &Recheck,
        timers: &mut WatchTimers,
    ) -> Result<Option<WatchStep>, TablesError> {
        let monotonic = self.reading.monotonic;
        let is_same_round = timers.round_number == recheck.round;
        timers.round_number = recheck.round;
        let seen_for = timers.round.elapsed(is_same_round, monotonic);

        let is_cold = !is_warm_enough(self.tables, self.deployment)?;
        if timers.cold.elapsed(is_cold, monotonic) >= COLD_MAX {
            return Ok(Some(WatchStep::Alert(Obstacle::NotWarm)));
        }
        // Somebody who looks into a held recheck with `swell run` must not end it by that.
        let obstacle = self.obstacle()?;
        if obstacle.is_some() && !recheck.stage.is_held() {
            return Ok(obstacle.map(WatchStep::Alert));
        }

        let comparisons = self.reading.comparisons.iter();
        let worst = comparisons.max_by_key(|comparison| comparison.suspicion(self.watch.usual));
        let Some(comparison) = worst else { return Ok(None) };
        let look = Look {
            watch: self.watch,
            recheck,
            comparison,
            limits: self.rollout.settings.analysis.limits(),
            elapsed: seen_for.max(comparison.evidence.watched),
            has_never_worked: self.has_never_worked(),
        };
        Ok(match look.next_step() {
            Some(WatchStep::RollBack(_)) if obstacle.is_some() => None,
            step => step,
        })
    }

    /// Whether a blue-green release has failed from its switch on. No surge explains that, because
    /// an overloaded release still answers its first requests.
    fn has_never_worked(&self) -> bool {
        let is_all_read =
            self.watch.switched_at.is_some_and(|at| self.now.since(at) < JUST_SWITCHED);
        !self.rollout.state.is_end() && is_all_read && self.reading.new.share() > 0.9
    }

    /// A release that fails its probes has lost its users to the old one, so no requests can be
    /// compared. It is bad if it stays down while the old release carries the same load.
    fn when_down(&self, timers: &mut WatchTimers) -> Result<Option<WatchStep>, TablesError> {
        let down = self.down_targets()?;
        let is_replaced = !down.is_empty()
            && !self.split.is_irreversible
            && is_warm_enough(self.tables, self.deployment)?;
        let old = self.reading.old;
        let is_old_fine = old.requests > 0 && !is_elevated(old, self.watch.usual);
        let down_for = timers.down.elapsed(is_replaced && is_old_fine, self.reading.monotonic);

        if down_for >= DOWN_MAX && self.obstacle()?.is_none() {
            let failure = self.first_failure(&down)?;
            let may_have_queue = failure.as_ref().is_some_and(TargetFailure::is_timeout)
                && !self.hangs_by_itself(down_for);
            if !may_have_queue || down_for >= TIMING_OUT_MAX {
                return Ok(Some(WatchStep::RollBack(Evidence::NoneHealthy {
                    failed: TargetSample::of(self.tables, &down)?,
                    cause: failure.map(|failure| FailureCause::Reported(bounded(&failure.reason))),
                })));
            }
        }
        let ends_soon =
            self.split.warm_until().is_some_and(|at| at.since(self.now) < EXTEND_BEFORE);
        Ok((is_replaced && ends_soon).then_some(WatchStep::KeepWarm))
    }

    /// Whether the release went down right after a blue-green switch, or again after a restart.
    fn hangs_by_itself(&self, down_for: Millis) -> bool {
        let Some(switched_at) = self.watch.switched_at else { return false };
        let down_at = Timestamp(self.now.0.saturating_sub(down_for.0));
        let is_at_switch =
            !self.rollout.state.is_end() && down_at.since(switched_at) < JUST_SWITCHED;

        let healed_at = self.deployment.healing.as_ref().map(|healing| healing.at);
        is_at_switch || healed_at.is_some_and(|at| (switched_at..down_at).contains(&at))
    }

    /// The targets of a service that the new release serves nowhere. While a rollout is paused by
    /// timeouts, those on which it still fails. Otherwise a rollout's own gates judge its targets.
    fn down_targets(&self) -> Result<RoaringBitmap, TablesError> {
        let pause = self.rollout.paused.as_ref().map(|pause| &pause.reason);
        let has_timed_out =
            matches!(pause, Some(PauseReason::Suspect(Evidence::TimedOutUnderLoad { .. })));
        if !self.rollout.state.is_end() && !has_timed_out {
            return Ok(RoaringBitmap::new());
        }

        let id = self.deployment.id();
        let members = members(self.tables, &id.environment)?;
        let mut observed = ObservedSets::of(self.tables, &id, &members)?;
        let changed = observed.releases.remove(&Some(self.watch.new.clone())).unwrap_or_default();
        let reported = Reported::of(self.tables, &id, &changed)?;

        let mut down = RoaringBitmap::new();
        for name in &self.split.services {
            let service = reported.service(name);
            if has_timed_out || service.serving.is_empty() {
                down |= service.present.targets() - service.serving.targets();
            }
        }
        connected_of(self.tables, &down)
    }

    fn first_failure(&self, down: &RoaringBitmap) -> Result<Option<TargetFailure>, TablesError> {
        let key = observation_key(&self.deployment.id(), down.min().unwrap_or_default());
        Ok(self.tables.get::<Observation>(&key)?.and_then(|seen| seen.report.failure))
    }

    fn obstacle(&self) -> Result<Option<Obstacle>, TablesError> {
        obstacle::to_old_release(self.tables, self.deployment, self.rollout, self.watch)
    }
}
