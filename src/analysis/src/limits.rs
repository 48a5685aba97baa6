//! How much worse a release may be, and how sure the judge must be. Knows nothing of measurements.

use serde::{Deserialize, Serialize};

use crate::split::Shares;

/// With fewer requests than this on either side, a release counts as not judged.
pub const REQUESTS_MIN: u64 = 50;

/// The chance that the sequential tests fail a good release, over all rounds of a rollout.
const FALSE_ALARMS: f64 = 0.01;

/// A latency must also grow by this much to count as slower. Nobody notices 3 ms instead of 1 ms.
const SLOWER_US_MIN: f64 = 25_000.0;

/// The error rate must grow by at least this share of all requests.
const ERROR_GROWTH_MIN: f64 = 0.002;

/// Ratios of the new release to the old one that count as worse, in thousandths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    pub error_rate: u32,
    /// Applies to typical latencies as well as to the 99th percentile.
    pub p99: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self { error_rate: 2000, p99: 1500 }
    }
}

impl Limits {
    /// The ratio of error rates that must be found. It is above 1, so that it differs from the
    /// margin.
    pub(crate) fn error_ratio(self) -> f64 {
        f64::from(self.error_rate.max(1010)) / 1000.0
    }

    /// The ratio of error rates up to which nothing should fire: a fifth of the way to the limit.
    pub(crate) fn error_margin(self) -> f64 {
        1.0 + (self.error_ratio() - 1.0) / 5.0
    }

    /// The share of failed requests above which the new release counts as worse than one that fails
    /// `old_share`. Shares run from 0 to 1.
    pub fn error_share_max(self, old_share: f64) -> f64 {
        (old_share * self.error_ratio()).max(old_share + ERROR_GROWTH_MIN)
    }

    /// The latency above which the new release counts as slower than `old_us`.
    pub fn slow_us(self, old_us: f64) -> f64 {
        (old_us * f64::from(self.p99) / 1000.0).max(old_us + SLOWER_US_MIN)
    }
}

/// What the judge needs to know beside the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// Must be the shares that the report was recorded with.
    pub shares: Shares,
    pub limits: Limits,
    /// Counts from 1 through the whole rollout. Later rounds need more evidence.
    pub round: u32,
    /// The number of reports (services × regions) that share the round's error budget.
    pub groups: u32,
    /// Whether the sequential tests may fail the release. If not, only the plain rule applies.
    pub sequential: bool,
}

impl Rules {
    /// The logarithm of 1/α for a test that gets `share` of this report's error budget.
    pub(crate) fn evidence_needed(&self, share: f64) -> f64 {
        let round = f64::from(self.round.max(1));
        libm::log(round * (round + 1.0) * f64::from(self.groups.max(1)) / (FALSE_ALARMS * share))
    }
}
