//! The counts that one bake hands to the next, so that rare requests add up.
//!
//! The same users return in each bake, so the sums are no independent evidence. They can pause a
//! rollout, but never roll it back. Latencies are not carried, because caches warm up.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{concern::Count, statistics::Rate};

/// The sums of a rollout's bakes so far, for one service in one region.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Carried {
    pub(crate) failures: Pooled,
    pub(crate) unusual: Pooled,
    /// The failures on routes that the new release has hardly served yet.
    pub(crate) routes: BTreeMap<String, Pooled>,
}

/// The counts of both releases over several bakes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pooled {
    pub(crate) new: Count,
    pub(crate) old: Count,
    /// The new release's affected requests that neither a burst nor one user explains.
    lasting: u64,
    /// How many of the new release's requests would have been affected at the old release's rate
    /// in each bake, in thousandths.
    expected: u64,
}

impl Pooled {
    /// Adds one bake.
    pub(crate) fn with(self, new: Count, lasting: u64, old: Count) -> Self {
        let expected = (old.share() * new.requests as f64 * 1000.0) as u64;
        Self {
            new: self.new.plus(new),
            old: self.old.plus(old),
            lasting: self.lasting.saturating_add(lasting),
            expected: self.expected.saturating_add(expected),
        }
    }

    pub(crate) fn new_rate(self) -> Rate {
        Rate::new(self.lasting, self.new.requests)
    }

    /// The old release's rate, as if its requests had come when the new release's did.
    ///
    /// The new release gets most of its requests in the last bakes. Plain sums would therefore
    /// blame it for a late outage that hit both releases alike (Simpson's paradox).
    pub(crate) fn old_rate(self) -> Rate {
        let expected = self.expected as f64 / 1000.0 / self.new.requests.max(1) as f64;
        let requests = self.old.requests as f64;
        Rate { events: expected.max(self.old.share()).min(1.0) * requests, requests }
    }
}
