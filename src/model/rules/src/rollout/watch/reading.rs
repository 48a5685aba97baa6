//! What the gateways have measured of a deployment, and what the leader remembers of that.

use swell_analysis::{Slot, TIMELINE_SECONDS, Timeline};
use swell_records::{failing_requests::FailureRate, rollout::watch::Watch};
use swell_values::{
    ids::{DeploymentId, RolloutId},
    units::Millis,
};
use swell_wire::routing::traffic::RecentTotals;

use crate::monitoring::failure_rise::Rise;

/// Instances need some time to recover from an outage of what they depend on.
const AFTERMATH_SECONDS: u64 = 30;

/// The last minute of one deployment.
#[derive(Debug, Clone, Default)]
pub struct WatchReading {
    pub new: Timeline,
    pub old: Timeline,
    /// The requests that found no instance.
    pub unserved: Timeline,
    /// The requests of the services that the deployment calls, from all their callers.
    pub callees: Timeline,
    /// Whether the new release serves users from many addresses, and not only a monitor.
    pub has_users: bool,
    /// Whether a release has not served the pages that lately failed. Its few failures then do not
    /// show that it does better.
    pub is_old_untried: bool,
    pub is_new_untried: bool,
    /// The time by the leader's monotonic clock.
    pub monotonic: Millis,
}

impl WatchReading {
    /// Picks what concerns the `watch` of the deployment `id` from `recent`.
    pub fn of(
        recent: &RecentTotals,
        id: &DeploymentId,
        watch: &Watch,
        callees: &[DeploymentId],
        monotonic: Millis,
    ) -> Self {
        let mut reading =
            Self { callees: recent.timeline_of(callees), monotonic, ..Self::default() };
        for (release, traffic) in recent.releases_of(id) {
            let timeline = traffic.timeline.clone();
            match release {
                None => reading.unserved = timeline,
                Some(release) if *release == watch.old => {
                    reading.old = timeline;
                    reading.is_old_untried = traffic.serves_what_failed == Some(false);
                }
                Some(release) if *release == watch.new => {
                    reading.new = timeline;
                    reading.has_users = traffic.has_users;
                    reading.is_new_untried = traffic.serves_what_failed == Some(false);
                }
                Some(_) => {}
            }
        }
        reading
    }

    /// The requests that certainly came within the last `seconds`.
    pub(super) fn last(&self, seconds: u64) -> Sample {
        Sample {
            new: self.new.last(seconds),
            old: self.old.last(seconds),
            unserved: self.unserved.last(seconds),
            callees: self.callees.last(seconds),
        }
    }
}

/// The requests of some stretch of time.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    pub new: Slot,
    pub old: Slot,
    pub unserved: Slot,
    pub callees: Slot,
}

impl Sample {
    /// All requests to the deployment.
    pub fn own(self) -> Slot {
        self.new.plus(self.old).plus(self.unserved)
    }

    fn plus(self, other: Self) -> Self {
        Self {
            new: self.new.plus(other.new),
            old: self.old.plus(other.old),
            unserved: self.unserved.plus(other.unserved),
            callees: self.callees.plus(other.callees),
        }
    }
}

/// The requests since some moment. Gateways report only a minute, so each one is added up when it
/// is complete. A few seconds are lost that way, but none is counted twice.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Span {
    began: Millis,
    earlier: Sample,
    added_at: Millis,
}

impl Span {
    fn starting(now: Millis) -> Self {
        Self { began: now, earlier: Sample::default(), added_at: now }
    }

    /// Returns the minute that has just become complete, if any.
    fn advance(&mut self, reading: &WatchReading) -> Option<Sample> {
        if seconds_between(self.added_at, reading.monotonic) < TIMELINE_SECONDS {
            return None;
        }
        let minute = reading.last(TIMELINE_SECONDS);
        self.earlier = self.earlier.plus(minute);
        self.added_at = reading.monotonic;
        Some(minute)
    }

    /// How long it has lasted.
    pub fn seconds(&self, reading: &WatchReading) -> u64 {
        seconds_between(self.began, reading.monotonic)
    }

    /// Its requests within the last `seconds`.
    pub fn last(&self, reading: &WatchReading, seconds: u64) -> Sample {
        reading.last(seconds.min(self.seconds(reading)))
    }

    /// All its requests.
    pub fn total(&self, reading: &WatchReading) -> Sample {
        self.earlier.plus(reading.last(seconds_between(self.added_at, reading.monotonic)))
    }
}

fn seconds_between(earlier: Millis, later: Millis) -> u64 {
    later.0.saturating_sub(earlier.0) / 1000
}

/// The circumstances under which requests are comparable. Counting starts over when one changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stage {
    pub steps: u32,
    pub has_gone_back: bool,
    pub is_migrating: bool,
    /// Whether something other than the release makes requests fail, or did until a moment ago.
    pub is_disturbed: bool,
    /// Whether the instances that should have the users are in place.
    pub is_settled: bool,
}

/// What the leader has seen of one watch. A new leader starts over, which only delays the next
/// step.
#[derive(Debug, Clone, Default)]
pub struct WatchTimers {
    rollout: Option<RolloutId>,
    stage_is: Option<Stage>,
    /// The requests of the current [`Stage`].
    pub(super) stage: Span,
    /// All requests since the leader began to look.
    pub(super) whole: Span,
    /// The requests that the new release has served while users came from many addresses.
    pub(super) served_to_many: u64,
    /// Whether the deployment has been seen to work since its migration.
    pub(super) was_fine: bool,
    /// The failures just before the rollback that is being watched.
    pub(super) before_going_back: FailureRate,
    /// When another cause of the failures was last seen, by the monotonic clock.
    pub(super) disturbed_at: Option<Millis>,
    pub(super) own_rise: Rise,
    pub(super) slow_rise: Rise,
    pub(super) callees_rise: Rise,
    pub(super) risen: Timer,
    pub(super) down: Timer,
}

impl WatchTimers {
    /// Whether another cause of the failures was seen so lately that its errors may still come.
    pub(super) fn is_disturbed(&self, reading: &WatchReading) -> bool {
        self.disturbed_at
            .is_some_and(|at| seconds_between(at, reading.monotonic) < AFTERMATH_SECONDS)
    }

    /// Takes note of `reading`, which was taken in `stage` of the watch over `rollout`.
    pub(super) fn follow(&mut self, rollout: RolloutId, stage: Stage, reading: &WatchReading) {
        let now = reading.monotonic;
        if self.rollout != Some(rollout) {
            *self = Self { rollout: Some(rollout), whole: Span::starting(now), ..Self::default() };
        }

        let before = self.stage_is.replace(stage);
        if stage.has_gone_back && before.is_none_or(|before| !before.has_gone_back) {
            let minute = FailureRate::from(reading.last(TIMELINE_SECONDS).own());
            let lately = FailureRate::from(reading.last(17).own());
            self.before_going_back = if lately.share() > minute.share() { lately } else { minute };
        }
        if before != Some(stage) {
            self.stage = Span::starting(now);
            self.own_rise = Rise::default();
            self.slow_rise = Rise::default();
            self.callees_rise = Rise::default();
            self.risen = Timer::default();
        }

        self.stage.advance(reading);
        if let Some(minute) = self.whole.advance(reading)
            && reading.has_users
        {
            self.served_to_many = self.served_to_many.saturating_add(served(minute.new));
        }
    }
}

/// The number of `requests` that did not fail.
pub(super) fn served(requests: Slot) -> u64 {
    requests.requests.saturating_sub(requests.errors)
}

#[derive(Debug, Clone, Default)]
pub(super) struct Timer(Option<Millis>);

impl Timer {
    /// For how long `holds` has been true at each call.
    pub fn elapsed(&mut self, holds: bool, now: Millis) -> Millis {
        self.0 = holds.then(|| self.0.unwrap_or(now));
        Millis(self.0.map_or(0, |since| now.0.saturating_sub(since.0)))
    }
}
