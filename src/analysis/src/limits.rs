//! The judge's thresholds: how much worse a release may be, and how certain the judge must be.

use serde::{Deserialize, Serialize};

use crate::split::{Shares, Weight};

/// With fewer requests than this on either side, a release counts as not judged.
pub const REQUESTS_MIN: u64 = 50;

/// The chance that the sequential tests fail a good release, over all rounds of a rollout.
const FALSE_ALARMS: f64 = 0.01;

/// Minimum absolute increase for a latency to count as slower, in addition to the ratio. Nobody
/// notices 3 ms instead of 1 ms.
const SLOWER_US_MIN: f64 = 25_000.0;

/// Minimum absolute increase of the error rate, as a share of all requests.
const ERROR_GROWTH_MIN: f64 = 0.002;

/// Ratios of the new release to the old one that count as worse, in thousandths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    pub error_rate: u32,
    /// The latency ratio. It applies to typical latencies as well as to the 99th percentile.
    pub p99: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self { error_rate: 2000, p99: 1500 }
    }
}

impl Limits {
    /// The ratio of error rates that the judge must detect. It is always above 1, so that it
    /// differs from the margin.
    pub(crate) fn error_ratio(self) -> f64 {
        f64::from(self.error_rate.max(1010)) / 1000.0
    }

    /// The ratio of error rates up to which no test should fire. It lies a fifth of the way from 1
    /// to the limit.
    pub(crate) fn error_margin(self) -> f64 {
        1.0 + (self.error_ratio() - 1.0) / 5.0
    }

    /// The error rate above which the new release counts as worse, if the old release's rate is
    /// `old_share`. Rates run from 0 to 1.
    pub fn error_share_max(self, old_share: f64) -> f64 {
        (old_share * self.error_ratio()).max(old_share + ERROR_GROWTH_MIN)
    }

    /// The latency above which the new release counts as slower than `old_us`.
    pub fn slow_us(self, old_us: f64) -> f64 {
        (old_us * f64::from(self.p99) / 1000.0).max(old_us + SLOWER_US_MIN)
    }
}

/// The judge's inputs besides the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// Must be the shares that the report was recorded with.
    pub shares: Shares,
    pub limits: Limits,
    /// Number of the round, counted from 1 through the whole rollout. Later rounds need more
    /// evidence.
    pub round: u32,
    /// The number of reports (services × regions) that share the round's budget of false alarms.
    pub groups: u32,
    /// Whether the sequential tests may fail the release. If not, a release with a control group is
    /// judged only by the plain rule.
    pub sequential: bool,
}

impl Rules {
    /// Whether the sequential tests are wanted, and have two groups to compare.
    pub(crate) fn has_sequential_tests(&self) -> bool {
        self.sequential && self.shares.has_control() && self.shares.weight > Weight::ZERO
    }

    /// The evidence threshold, log(1/α), for a test that gets `share` of this report's budget of
    /// false alarms.
    pub(crate) fn evidence_needed(&self, share: f64) -> f64 {
        let round = f64::from(self.round.max(1));
        libm::log(round * (round + 1.0) * f64::from(self.groups.max(1)) / (FALSE_ALARMS * share))
    }
}
