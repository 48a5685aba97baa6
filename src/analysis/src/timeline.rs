//! The requests of the last minute in slots of five seconds, so that a server can tell what has
//! happened since a moment of its choice.

use serde::{Deserialize, Serialize};

/// The length of a slot, in seconds.
pub(crate) const SLOT_SECONDS: u64 = 5;

/// The slots of a minute, and the one that has just begun.
pub(crate) const TIMELINE_SLOTS: usize = 13;

/// How old a gateway's report may be when it is read, in seconds.
const DELAY_SECONDS: u64 = 2;

/// The time after which [`Timeline::last`] covers all slots, in seconds.
pub const TIMELINE_SECONDS: u64 = TIMELINE_SLOTS as u64 * SLOT_SECONDS + DELAY_SECONDS;

/// The fewest failures from which a share says something.
const PEAK_ERRORS_MIN: u64 = 5;

/// Some requests. It is sent as an array, because every release has thirteen of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[u64; 3]", into = "[u64; 3]")]
pub struct Slot {
    pub requests: u64,
    pub errors: u64,
    /// The median latency of each slot times its requests, in microseconds.
    pub weighted_us: u64,
}

impl From<[u64; 3]> for Slot {
    fn from([requests, errors, weighted_us]: [u64; 3]) -> Self {
        Self { requests, errors, weighted_us }
    }
}

impl From<Slot> for [u64; 3] {
    fn from(slot: Slot) -> Self {
        [slot.requests, slot.errors, slot.weighted_us]
    }
}

impl Slot {
    /// The requests of both. The counts saturate instead of overflowing.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            errors: self.errors.saturating_add(other.errors),
            weighted_us: self.weighted_us.saturating_add(other.weighted_us),
        }
    }

    /// The typical latency, in microseconds. Zero without requests.
    pub fn typical_us(self) -> u64 {
        self.weighted_us / self.requests.max(1)
    }

    fn share(self) -> f64 {
        self.errors as f64 / self.requests.max(self.errors).max(1) as f64
    }
}

/// The slots of the last minute, newest first. Empty slots at the end may be left out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timeline(Vec<Slot>);

impl FromIterator<Slot> for Timeline {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> Self {
        let mut slots = Vec::from_iter(slots.into_iter().take(TIMELINE_SLOTS));
        while slots.last() == Some(&Slot::default()) {
            slots.pop();
        }
        Self(slots)
    }
}

impl Timeline {
    /// Requests of which it is only known that they were in the last minute.
    pub fn undated(requests: Slot) -> Self {
        std::iter::repeat_n(Slot::default(), TIMELINE_SLOTS - 1).chain([requests]).collect()
    }

    /// Whether it has no requests.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the requests that `other` has for the same times.
    pub fn add(&mut self, other: &Self) {
        let length = self.0.len().max(other.0.len()).min(TIMELINE_SLOTS);
        self.0.resize(length, Slot::default());
        for (slot, more) in self.0.iter_mut().zip(&other.0) {
            *slot = slot.plus(*more);
        }
    }

    /// The requests that certainly came within the last `seconds`.
    pub fn last(&self, seconds: u64) -> Slot {
        let count = seconds.min(TIMELINE_SECONDS).saturating_sub(DELAY_SECONDS) / SLOT_SECONDS;
        self.0.iter().take(count as usize).copied().fold(Slot::default(), Slot::plus)
    }

    /// The highest share of failures within five or ten seconds, or else that of the minute.
    pub fn peak(&self) -> f64 {
        let pairs = self.0.windows(2).map(|pair| pair[0].plus(pair[1]));
        let spans = self.0.iter().copied().chain(pairs);
        let shares = spans.filter(|span| span.errors >= PEAK_ERRORS_MIN).map(Slot::share);
        shares.fold(self.last(TIMELINE_SECONDS).share(), f64::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(errors: &[u64]) -> Timeline {
        errors.iter().map(|errors| Slot::from([10, *errors, 0])).collect()
    }

    #[test]
    fn requests_from_before_a_moment_are_never_counted_for_the_time_after_it() {
        let timeline = of(&[0, 0, 10, 10]);
        assert_eq!(timeline.last(6).requests, 0);
        assert_eq!(timeline.last(16), Slot::from([20, 0, 0]));
        assert_eq!(timeline.last(u64::MAX).errors, 20);
    }

    #[test]
    fn undated_requests_count_only_for_the_whole_minute() {
        let timeline = Timeline::undated(Slot::from([7, 1, 0]));
        assert_eq!(timeline.last(TIMELINE_SECONDS - 1).requests, 0);
        assert_eq!(timeline.last(TIMELINE_SECONDS).requests, 7);
    }

    #[test]
    fn peak_shows_an_outage_that_has_just_begun_and_ignores_a_few_failures() {
        assert_eq!(of(&[10, 0, 0, 0]).peak(), 1.0);
        assert_eq!(of(&[4, 0, 0, 0]).peak(), 0.1);
    }

    #[test]
    fn overlong_report_is_cut_to_a_minute() {
        let mut sum = Timeline::default();
        sum.add(&Timeline(vec![Slot::from([1, 0, 0]); 1000]));
        assert_eq!(sum.0.len(), TIMELINE_SLOTS);
    }
}
