//! Counts and latencies of a set of requests, without their users or times.

use serde::{Deserialize, Serialize};

use crate::histogram::{Histogram, bucket_of};

/// The result of one request, as the gateway saw it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub failed: bool,
    /// The latency. `None` if there was no response to measure.
    pub latency_us: Option<u64>,
}

/// A summary of [`Totals`] for people to read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures {
    pub requests: u64,
    /// Number of failed requests. Never more than `requests`.
    pub errors: u64,
    /// The median latency, within 5 %. `None` when no request was timed.
    pub p50_us: Option<u64>,
    pub p99_us: Option<u64>,
}

/// Requests, errors and a histogram of latencies. Counts saturate instead of overflowing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub requests: u64,
    pub errors: u64,
    pub(crate) latencies: Histogram,
}

impl Totals {
    /// Counts one request. Allocates only for a latency outside the range seen so far.
    pub fn record(&mut self, outcome: Outcome) {
        self.requests = self.requests.saturating_add(1);
        self.errors = self.errors.saturating_add(outcome.failed.into());
        if let Some(latency_us) = outcome.latency_us {
            self.latencies.record(bucket_of(latency_us), 1);
        }
    }

    /// Adds the requests that `other` has counted.
    pub fn add(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.latencies.add(&other.latencies);
    }

    /// The counts, with the median and the 99th percentile of the latencies.
    pub fn figures(&self) -> Figures {
        let quantile = |share| self.latencies.quantile(share).map(|latency_us| latency_us as u64);
        Figures {
            requests: self.requests,
            errors: self.errors.min(self.requests),
            p50_us: quantile(0.5),
            p99_us: quantile(0.99),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn totals_of(milliseconds: impl Iterator<Item = u64>) -> Totals {
        let mut totals = Totals::default();
        milliseconds.for_each(|ms| {
            totals.record(Outcome { failed: ms % 10 == 0, latency_us: Some(ms * 1000) })
        });
        totals
    }

    #[test]
    fn figures_give_counts_and_quantiles() {
        let figures = totals_of((1..=1000).rev()).figures();
        assert_eq!((figures.requests, figures.errors), (1000, 100));
        assert!(
            figures.p50_us.unwrap().abs_diff(500_000) < 25_000
                && figures.p99_us.unwrap().abs_diff(990_000) < 50_000
        );
        assert_eq!(Totals::default().figures(), Figures::default());
    }

    #[test]
    fn sum_of_totals_equals_the_totals_of_all_requests() {
        let mut sum = totals_of(500..=1000);
        sum.add(&totals_of(1..500));
        assert_eq!(sum, totals_of(1..=1000));
    }

    #[test]
    fn totals_are_small_on_the_wire() {
        let totals = totals_of(1..=1000);
        let bytes = rmp_serde::to_vec_named(&totals).unwrap();
        assert!(bytes.len() < 150, "{}", bytes.len());
        assert_eq!(rmp_serde::from_slice::<Totals>(&bytes).unwrap(), totals);
    }
}
