//! Formulas that several tests share. Knows nothing of reports.

use libm::{log, sqrt};

/// A stall or restart of up to two seconds touches at most this many seconds of the clock.
pub(crate) const BURST_SECONDS: u32 = 3;

/// The part of these counts for each second that one burst explains: what the worst seconds have above the next worst.
pub(crate) fn burst(counts: impl Iterator<Item = u64>) -> u64 {
    let mut worst = [0; BURST_SECONDS as usize + 1];
    for count in counts {
        if count > worst[0] {
            worst[0] = count;
            worst.sort_unstable();
        }
    }
    worst.iter().map(|count| count - worst[0]).fold(0, u64::saturating_add)
}

/// Events among a number of requests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rate {
    pub(crate) events: f64,
    pub(crate) requests: f64,
}

impl Rate {
    pub(crate) fn new(events: u64, requests: u64) -> Self {
        Self { events: events.min(requests) as f64, requests: requests as f64 }
    }

    pub(crate) fn share(self) -> f64 {
        self.events / self.requests.max(1.0)
    }

    /// By how many standard deviations this rate exceeds `ratio` times the other one.
    pub(crate) fn excess_over(self, other: Self, ratio: f64) -> f64 {
        let expected = ratio * self.requests / (ratio * self.requests + other.requests);
        Self { events: self.events, requests: self.events + other.events }.excess_over_share(expected)
    }

    /// By how many standard deviations this rate exceeds a known share, or 0. The likelihood ratio suits small counts too.
    pub(crate) fn excess_over_share(self, expected: f64) -> f64 {
        if self.share() <= expected {
            return 0.0;
        }
        let term = |count: f64, share: f64| if count > 0.0 { count * log(count / (self.requests * share)) } else { 0.0 };
        sqrt(2.0 * (term(self.events, expected) + term(self.requests - self.events, 1.0 - expected)).max(0.0))
    }
}

/// The share of pairs in which the value from `first` is the greater one. A tie counts half. `second` must be sorted.
pub(crate) fn share_of_greater_pairs(first: &[f64], second: &[f64]) -> f64 {
    let halves = |value: &f64| second.partition_point(|other| other < value) + second.partition_point(|other| other <= value);
    first.iter().map(|value| halves(value) as f64).sum::<f64>() / (2.0 * first.len() as f64 * second.len() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_is_what_three_seconds_have_above_the_fourth() {
        assert_eq!(burst([1, 40, 90, 2, 30, 1].into_iter()), 154);
        assert_eq!(burst([5, 7].into_iter()), 12);
        assert_eq!(burst([5; 9].into_iter()), 0);
    }

    #[test]
    fn excess_is_close_to_the_normal_approximation() {
        assert!((Rate::new(5150, 10_000).excess_over_share(0.5) - 3.0).abs() < 0.01);
        assert_eq!(Rate::new(20, 100).excess_over(Rate::new(100, 1000), 2.5), 0.0);
    }
}
