//! Concludes from the requests during a withdrawal whether the failures have ended.
//!
//! A withdrawal alone never convicts a release, because any short outage ends during it. The
//! failures must also come back with the release, and end again in the second withdrawal.

use swell_analysis::Slot;
use swell_records::{
    failing_requests::FailureRate,
    rollout::{
        Evidence,
        finding::{Finding, FindingKind, Obstacle, Rates},
        watch::{Depth, Symptom, WatchStep, Withdrawal},
    },
    tables::ReadTables,
};

use super::{
    compare::{ERRORS_MIN, goes_on, has_ended, is_queuing},
    reading::{Sample, WatchTimers, served},
    scene::{Decision, JUST_NOW, LATELY, Scene},
};
use crate::rollout::warm::is_warm_enough;

/// How long each depth lasts if the failures go on, in seconds.
const DEPTH_SECONDS: u64 = 30;
/// How long a withdrawal lasts at most, once the old release is in place.
const SECONDS_MAX: u64 = 60;
/// The same while no request fails, too few have come, and no deploy waits.
const QUIET_SECONDS_MAX: u64 = 900;
/// The time that the old release has to start.
const START_SECONDS_MAX: u64 = 120;

/// After this many other requests, users are not expected to ask for what failed.
const UNPROVEN_REQUESTS_MAX: u64 = 30;

/// The fewest requests that show a latency.
const TIMED_REQUESTS_MIN: u64 = 20;

/// The next step of `withdrawal`. `is_settled` says whether the old release is in place.
pub(super) fn during_withdrawal<T: ReadTables>(
    scene: &Scene<'_, T>,
    withdrawal: Withdrawal,
    is_settled: bool,
    timers: &WatchTimers,
) -> Decision {
    let test = Test { scene, withdrawal, timers, seconds: timers.stage.seconds(scene.reading) };
    let case = scene.case();
    if let Some(obstacle) = case.other_cause()?.or(case.to_old_release()?) {
        return test.conclude(FindingKind::Untested(obstacle));
    }

    let may_deepen = withdrawal.depth == Depth::Users && case.may_recall()?;
    let has_lost_old =
        withdrawal.depth == Depth::Users && !is_warm_enough(scene.tables, scene.deployment)?;
    if has_lost_old && may_deepen {
        return Ok(Some(WatchStep::Deepen));
    }
    if has_lost_old || !is_settled && test.seconds >= START_SECONDS_MAX {
        return test.conclude(FindingKind::Untested(Obstacle::NotWarm));
    }

    if test.is_old_worse() {
        return test.conclude(FindingKind::OldIsWorse);
    }
    if is_settled { test.next_step(may_deepen) } else { Ok(None) }
}

/// One look at a running withdrawal.
struct Test<'a, T> {
    scene: &'a Scene<'a, T>,
    withdrawal: Withdrawal,
    timers: &'a WatchTimers,
    /// The time at the present depth.
    seconds: u64,
}

impl<T: ReadTables> Test<'_, T> {
    fn next_step(&self, may_deepen: bool) -> Decision {
        let total = self.total();
        if self.has_ended(self.last(LATELY)) || self.has_ended(total) {
            return self.without_failures();
        }

        let just_now = self.last(JUST_NOW);
        let latest = if just_now.requests >= ERRORS_MIN { just_now } else { total };
        if self.seconds >= DEPTH_SECONDS && self.goes_on(latest) {
            let is_latency = matches!(self.withdrawal.trigger.symptom, Symptom::Latency { .. });
            if may_deepen && !is_latency {
                return Ok(Some(WatchStep::Deepen));
            }
            if self.withdrawal.depth == Depth::Instances || self.seconds >= SECONDS_MAX {
                return self.when_unchanged();
            }
        }

        if self.seconds < if self.is_harmless() { QUIET_SECONDS_MAX } else { SECONDS_MAX } {
            return Ok(None);
        }
        if self.goes_on(total) {
            self.when_unchanged()
        } else {
            self.conclude(FindingKind::TooFewRequests)
        }
    }

    /// Failures have ended only if the old release has served what the new one failed.
    fn without_failures(&self) -> Decision {
        let is_unproven = self.withdrawal.trigger.symptom == Symptom::Failures
            && self.scene.reading.is_old_untried;
        if !is_unproven {
            return if self.seconds < self.seconds_min() { Ok(None) } else { self.when_ended() };
        }

        let may_wait = self.total().requests < UNPROVEN_REQUESTS_MAX && self.is_harmless();
        if self.seconds < if may_wait { QUIET_SECONDS_MAX } else { SECONDS_MAX } {
            return Ok(None);
        }
        self.conclude(FindingKind::TooFewRequests)
    }

    /// Nobody is harmed while nothing fails, so a quiet site can wait for its requests.
    fn is_harmless(&self) -> bool {
        self.total().errors == 0 && self.scene.deployment.next.is_none()
    }

    /// How long the failures must stay away.
    fn seconds_min(&self) -> u64 {
        let Withdrawal { trigger, came_back_after, .. } = self.withdrawal;
        // After a surge, a good release needs time to work off its queue.
        if is_queuing(trigger.requests) {
            return SECONDS_MAX;
        }
        if served(trigger.requests) == 0 {
            return JUST_NOW;
        }
        // A fault that comes and goes by itself would come again within the time that it took last.
        (LATELY + came_back_after.map_or(0, |after| after.0 / 1000)).min(SECONDS_MAX)
    }

    fn when_ended(&self) -> Decision {
        // If the failures came and went even without the release, it did not cause them.
        let lingering = self.last(self.seconds.saturating_sub(DEPTH_SECONDS));
        if self.withdrawal.came_back_after.is_none() || self.goes_on(lingering) {
            return self.conclude(FindingKind::FailuresEnded);
        }
        let finding = Finding::new(self.withdrawal.trigger.symptom.conviction(), self.rates());
        Ok(Some(WatchStep::RollBack(Evidence::Watch(Box::new(finding)))))
    }

    fn when_unchanged(&self) -> Decision {
        let trigger = self.withdrawal.trigger;
        self.conclude(if trigger.follows_migration {
            FindingKind::MigrationBrokeBoth
        } else if trigger.is_new_better {
            FindingKind::OldIsWorse
        } else if self.scene.watch.fallback.is_some() && self.scene.rollout.state.is_end() {
            FindingKind::OldIsUntried
        } else {
            FindingKind::Elsewhere
        })
    }

    /// Whether the withdrawal itself does harm. An outage that was just beginning looks the same in
    /// the new release's last minute, so that release's worst seconds are the measure.
    fn is_old_worse(&self) -> bool {
        let reading = self.scene.reading;
        let old = FailureRate::from(self.timers.stage.total(reading).old);
        let risen = FailureRate::from(self.withdrawal.trigger.requests).share();
        let before = if self.withdrawal.trigger.symptom == Symptom::Failures { risen } else { 0.0 };
        !self.scene.is_canary()
            && !reading.new.is_empty()
            && !reading.is_new_untried
            && old.errors >= 2 * ERRORS_MIN
            && old.share() > 2.0 * reading.new.peak().max(before) + 0.05
    }

    fn conclude(&self, kind: FindingKind) -> Decision {
        let names_migration = self.withdrawal.trigger.follows_migration && kind.is_explanation();
        let mut rates = self.rates();
        // In a canary, the trigger counts the requests of the old release.
        let compares = matches!(kind, FindingKind::OldIsWorse | FindingKind::MigrationBrokeBoth);
        if compares && self.scene.is_canary() {
            rates.new = self.timers.whole.total(self.scene.reading).new.into();
        }
        Ok(Some(WatchStep::Return(if names_migration {
            self.scene.blaming(kind, rates)?
        } else {
            Finding::new(kind, rates)
        })))
    }

    /// The requests without the new release, and those with it.
    fn rates(&self) -> Rates {
        let lately = self.last(LATELY);
        let without = if lately.requests >= ERRORS_MIN { lately } else { self.total() };
        Rates { old: without.into(), new: self.withdrawal.trigger.requests.into() }
    }

    fn has_ended(&self, requests: Slot) -> bool {
        let trigger = self.withdrawal.trigger;
        if matches!(trigger.symptom, Symptom::Latency { .. }) {
            return requests.requests >= TIMED_REQUESTS_MIN && !self.goes_on(requests);
        }
        let usual = self.scene.watch.usual_for(trigger.symptom);
        has_ended(requests.into(), trigger.requests.into(), usual)
    }

    fn goes_on(&self, requests: Slot) -> bool {
        let trigger = self.withdrawal.trigger;
        if let Symptom::Latency { usual_us } = trigger.symptom {
            // Halfway between the two, on the logarithmic scale on which latencies are compared.
            let limit_us = usual_us.saturating_mul(trigger.requests.typical_us()).isqrt();
            return requests.typical_us() > limit_us;
        }
        let usual = self.scene.watch.usual_for(trigger.symptom);
        goes_on(requests.into(), trigger.requests.into(), usual)
    }

    fn last(&self, seconds: u64) -> Slot {
        self.pick(self.timers.stage.last(self.scene.reading, seconds))
    }

    fn total(&self) -> Slot {
        self.pick(self.timers.stage.total(self.scene.reading))
    }

    fn pick(&self, sample: Sample) -> Slot {
        match self.withdrawal.trigger.symptom {
            Symptom::CalleeFailures => sample.callees,
            Symptom::Failures | Symptom::Latency { .. } => sample.old.plus(sample.unserved),
        }
    }
}
