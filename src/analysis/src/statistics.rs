//! Formulas that several statistical tests share.

use std::{collections::BTreeSet, f64::consts::PI};

use libm::{log, sqrt};

use crate::{limits::REQUESTS_MIN, totals::Totals};

/// A stall or restart of up to two seconds overlaps at most this many clock seconds.
pub(crate) const BURST_SECONDS: u32 = 3;

/// Each second is compared with this many seconds before and after it.
const NEARBY_SECONDS: u32 = 5;

/// The minimum error rate that is assumed for the old release while it has too few requests.
const ASSUMED_ERROR_SHARE: f64 = 0.04;

/// The number of events that are due to short bursts. `counts` has the count of each second, sorted
/// by second in either direction.
///
/// First, a second whose count is far above that of its neighbors is reduced to their level. Then
/// the highest remaining counts are reduced to the fourth highest. The result is the total that was
/// removed. Events in fewer than four different seconds are therefore always attributed to bursts.
pub(crate) fn bursts(counts: impl Iterator<Item = (u32, u64)>) -> u64 {
    let counts: Vec<(u32, u64)> = counts.filter(|(_, count)| *count > 0).collect();
    let flatten = |(at, &(second, count)): (usize, &(u32, u64))| {
        if count <= 2 {
            return count;
        }
        let reach = NEARBY_SECONDS as usize;
        let nearby = counts[at.saturating_sub(reach)..].iter().take(2 * reach + 1);
        let level = level(
            nearby
                .filter(|(other, _)| other.abs_diff(second) <= NEARBY_SECONDS)
                .map(|(_, count)| *count),
        );
        if count > level.saturating_add(1).saturating_mul(2) { level } else { count }
    };

    let flattened: Vec<u64> = counts.iter().enumerate().map(flatten).collect();
    let level = level(flattened.iter().copied());
    counts
        .iter()
        .zip(flattened)
        .map(|((_, count), flat)| count - flat.min(level))
        .fold(0, u64::saturating_add)
}

/// The number of these seconds that are too far apart to belong to the same burst.
pub(crate) fn occasions(seconds: impl Iterator<Item = u32>) -> u64 {
    let mut count = 0;
    let mut next = 0;
    for second in BTreeSet::from_iter(seconds) {
        if second >= next {
            count += 1;
            next = second.saturating_add(BURST_SECONDS);
        }
    }
    count
}

/// The highest count that is reached in more than `BURST_SECONDS` seconds, so that one burst cannot
/// explain it.
fn level(counts: impl Iterator<Item = u64>) -> u64 {
    let mut worst = [0; BURST_SECONDS as usize + 1];
    for count in counts {
        if count > worst[0] {
            worst[0] = count;
            worst.sort_unstable();
        }
    }
    worst[0]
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

    /// The error rate of the old release. If it has too few requests, they are padded with a
    /// pessimistic guess, so that a clearly failing new release still stands out.
    pub(crate) fn of_old(old: &Totals) -> Self {
        let seen = Self::new(old.errors, old.requests);
        let requests = REQUESTS_MIN as f64;
        if seen.requests >= requests {
            seen
        } else {
            Self { events: seen.share().max(ASSUMED_ERROR_SHARE) * requests, requests }
        }
    }

    /// Counts each share as one request, and as that part of an event.
    pub(crate) fn of_shares(shares: impl Iterator<Item = f64>) -> Self {
        let mut rate = Self::new(0, 0);
        for share in shares {
            rate.events += share;
            rate.requests += 1.0;
        }
        rate
    }

    /// By how many standard deviations this share exceeds the other one plus `gap`.
    pub(crate) fn deviations_above(self, other: Self, gap: f64) -> f64 {
        sqrt(2.0 * self.likelihood_above(other, gap))
    }

    /// Evidence that this share exceeds the other one plus `gap`, as the logarithm of an e-value.
    ///
    /// It is the likelihood ratio, less the most that a gambler loses by having to learn both
    /// shares along the way (the regret of the Krichevsky-Trofimov estimator).
    pub(crate) fn evidence_above(self, other: Self, gap: f64) -> f64 {
        let regret = |rate: Self| log(PI * rate.requests + 1.0) / 2.0;
        self.likelihood_above(other, gap) - regret(self) - regret(other)
    }

    /// The log likelihood ratio against the best explanation in which the shares differ by `gap`.
    fn likelihood_above(self, other: Self, gap: f64) -> f64 {
        if other.requests == 0.0 || self.share() <= other.share() + gap {
            return 0.0;
        }

        // The ratio is convex in the other's true share, so a ternary search finds its minimum.
        let ratio = |share: f64| self.divergence(share + gap) + other.divergence(share);
        let mut low = other.share();
        let mut high = self.share() - gap;
        for _ in 0..30 {
            let third = (high - low) / 3.0;
            if ratio(low + third) < ratio(high - third) {
                high -= third;
            } else {
                low += third;
            }
        }
        ratio(low.midpoint(high))
    }

    pub(crate) fn share(self) -> f64 {
        self.events / self.requests.max(1.0)
    }

    /// By how many standard deviations this rate exceeds `ratio` times the other one.
    pub(crate) fn excess_over(self, other: Self, ratio: f64) -> f64 {
        let expected = ratio * self.requests / (ratio * self.requests + other.requests);
        Self { events: self.events, requests: self.events + other.events }
            .excess_over_share(expected)
    }

    /// By how many standard deviations this rate exceeds a known share, or 0 if it does not. Uses
    /// the likelihood ratio, which also works for small counts.
    pub(crate) fn excess_over_share(self, expected: f64) -> f64 {
        if self.share() <= expected {
            return 0.0;
        }
        sqrt(2.0 * self.divergence(expected))
    }

    /// The log likelihood ratio of the observed share against an expected one.
    fn divergence(self, expected: f64) -> f64 {
        let term = |count: f64, share: f64| {
            if count > 0.0 { count * log(count / (self.requests * share)) } else { 0.0 }
        };
        (term(self.events, expected) + term(self.requests - self.events, 1.0 - expected)).max(0.0)
    }
}

/// The share of pairs in which the value from `first` is the greater one. A tie counts half.
/// `second` must be sorted.
pub(crate) fn share_of_greater_pairs(first: &[f64], second: &[f64]) -> f64 {
    let halves = |value: &f64| {
        second.partition_point(|other| other < value)
            + second.partition_point(|other| other <= value)
    };
    first.iter().map(|value| halves(value) as f64).sum::<f64>()
        / (2.0 * first.len() as f64 * second.len() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bursts_are_short_and_a_lasting_change_is_none() {
        let of = |parts: &[&[u64]]| bursts((0..).zip(parts.concat()));
        assert_eq!(of(&[&[1, 1]]), 2);
        assert_eq!(of(&[&[1; 9], &[40, 90, 30], &[1; 9], &[20, 20], &[1; 9]]), 195);
        assert_eq!(of(&[&[0; 9], &[50; 4]]), 0);
    }

    #[test]
    fn excess_is_close_to_the_normal_approximation() {
        assert!((Rate::new(5150, 10_000).excess_over_share(0.5) - 3.0).abs() < 0.01);
        assert_eq!(Rate::new(20, 100).excess_over(Rate::new(100, 1000), 2.5), 0.0);
    }
}
