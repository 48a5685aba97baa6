//! The counters for each release that a gateway exports as metrics. The measurements that it sends
//! to servers are in `traffic`.

use serde::{Deserialize, Serialize};

/// Inclusive upper bounds of the latency buckets, in microseconds. One additional bucket holds the
/// slower responses.
pub const LATENCY_BOUNDS_US: [u64; 23] = [
    250, 500, 1_000, 2_000, 3_000, 5_000, 7_500, 10_000, 15_000, 20_000, 30_000, 50_000, 75_000,
    100_000, 150_000, 200_000, 300_000, 500_000, 1_000_000, 2_000_000, 5_000_000, 10_000_000,
    30_000_000,
];

/// Number of latency buckets, including the one without a bound.
pub const LATENCY_BUCKETS: usize = LATENCY_BOUNDS_US.len() + 1;

/// Counts of attempts to get an answer from an instance. A request that was retried at another
/// instance counts at both, so that retries do not hide a release whose instances fail.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counts {
    /// Answers by class: 1xx, 2xx, 3xx, 4xx, 5xx.
    pub responses: [u64; 5],
    /// Attempts without an answer: the connection was refused or reset, or timed out.
    pub unanswered: u64,
    /// Responses whose body was cut off. They also count in `responses`.
    pub broken: u64,
    /// Sum of the latencies, from the request until the response headers arrive, in microseconds.
    pub latency_us_sum: u64,
    /// Answers by latency, in the buckets of [`LATENCY_BOUNDS_US`].
    pub latency: [u64; LATENCY_BUCKETS],
    pub assets: AssetCounts,
}

/// What became of the requests for fingerprinted files that reached one release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AssetCounts {
    /// The release had the file, for one of its own users or for a user of another release.
    pub served: u64,
    /// The release lacked the file, and another release served it.
    pub fallbacks: u64,
    /// The release lacked the file, and no other release served it.
    pub missing: u64,
}

impl AssetCounts {
    /// Adds `other`. The counts saturate instead of overflowing.
    pub fn merge(&mut self, other: Self) {
        self.served = self.served.saturating_add(other.served);
        self.fallbacks = self.fallbacks.saturating_add(other.fallbacks);
        self.missing = self.missing.saturating_add(other.missing);
    }

    /// The growth since an `earlier` reading of the same counters.
    pub fn since(self, earlier: Self) -> Self {
        Self {
            served: self.served.saturating_sub(earlier.served),
            fallbacks: self.fallbacks.saturating_sub(earlier.fallbacks),
            missing: self.missing.saturating_sub(earlier.missing),
        }
    }
}

impl Counts {
    /// Counts an answer with the HTTP status `status`.
    pub fn count_answer(&mut self, status: u16, latency_us: u64) {
        let class = usize::from(status / 100).clamp(1, 5) - 1;
        self.responses[class] += 1;
        self.latency_us_sum += latency_us;
        self.latency[LATENCY_BOUNDS_US.partition_point(|bound| *bound < latency_us)] += 1;
    }

    /// Number of all attempts, answered or not.
    pub fn requests(&self) -> u64 {
        self.responses.iter().sum::<u64>() + self.unanswered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_is_counted_in_first_bucket_that_holds_it() {
        let mut counts = Counts::default();
        for (status, latency_us) in [(200, 0), (200, 250), (404, 251), (503, u64::from(u32::MAX))] {
            counts.count_answer(status, latency_us);
        }
        assert_eq!(counts.responses, [0, 2, 0, 1, 1]);
        assert_eq!(
            (counts.latency[0], counts.latency[1], counts.latency[LATENCY_BUCKETS - 1]),
            (2, 1, 1)
        );
        assert_eq!(counts.requests(), 4);
    }
}
