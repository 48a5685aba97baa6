//! Counts and latencies of a set of requests, without their users or times.

use serde::{Deserialize, Serialize};

use crate::{
    ending::{Class, Ending},
    histogram::{Histogram, bucket_of},
    observation::Observation,
};

/// The result of one request, as the gateway saw it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub failed: bool,
    /// The latency. `None` if there was no response to measure.
    pub latency_us: Option<u64>,
}

impl From<Outcome> for Observation<'_> {
    fn from(outcome: Outcome) -> Self {
        let status = if outcome.failed { 500 } else { 200 };
        Self::of(Ending::Status(status), outcome.latency_us)
    }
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
    /// Number of requests of [`Class::Unusual`].
    #[serde(default)]
    pub unusual: u64,
    pub(crate) latencies: Histogram,
    /// The requests that the other fields leave out, because they look like a scanner's or exceed
    /// the weight of their address. They never roll a release back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ignored: Option<Ignored>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) health: Option<HealthCounts>,
}

/// What only a deployment's health depends on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HealthCounts {
    /// The counted requests that got a 404 on a route that used to be served.
    pub(crate) lost: u64,
    /// The ignored requests of main clients, and the errors and such 404s among them.
    pub(crate) main_requests: u64,
    pub(crate) main_errors: u64,
    pub(crate) main_lost: u64,
    /// The failed requests, counted or ignored, whose users got an answer from a retry.
    #[serde(default)]
    pub(crate) saved: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ignored {
    requests: u64,
    errors: u64,
    unusual: u64,
}

impl Totals {
    /// Counts one request. Allocates only for a latency outside the range seen so far.
    pub fn record(&mut self, outcome: Outcome) {
        let seen = Observation::from(outcome);
        self.count(&seen, seen.ending.class());
    }

    /// Counts an exchange of `class`, without the limits that protect the judge from scanners.
    pub fn count(&mut self, seen: &Observation<'_>, class: Class) {
        self.requests = self.requests.saturating_add((!seen.is_late).into());
        self.errors = self.errors.saturating_add((class == Class::Failed).into());
        self.unusual = self.unusual.saturating_add((class == Class::Unusual).into());
        if let Some(latency_us) = seen.latency_us {
            self.latencies.record(bucket_of(latency_us), 1);
        }
    }

    /// Adds the requests that `other` has counted.
    pub fn add(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.unusual = self.unusual.saturating_add(other.unusual);
        self.latencies.add(&other.latencies);
        if let Some(ignored) = other.ignored {
            self.add_ignored(ignored);
        }
        if let Some(health) = other.health {
            self.add_health(health);
        }
    }

    pub(crate) fn add_health(&mut self, more: HealthCounts) {
        let health = self.health.get_or_insert_default();
        health.lost = health.lost.saturating_add(more.lost);
        health.main_requests = health.main_requests.saturating_add(more.main_requests);
        health.main_errors = health.main_errors.saturating_add(more.main_errors);
        health.main_lost = health.main_lost.saturating_add(more.main_lost);
        health.saved = health.saved.saturating_add(more.saved);
    }

    /// The totals of all requests, including those that decisions ignore.
    pub fn unweighted(&self) -> Self {
        let Ignored { requests, errors, unusual } = self.ignored.unwrap_or_default();
        let mut all = Self { requests, errors, unusual, ..Self::default() };
        all.add(self);
        all.ignored = None;
        all
    }

    /// The counts and latencies alone, without what only decisions use.
    pub fn into_plain(self) -> Self {
        Self { ignored: None, health: None, ..self }
    }

    pub(crate) fn ignore(&mut self, seen: &Observation<'_>, class: Class) {
        self.add_ignored(Ignored {
            requests: (!seen.is_late).into(),
            errors: (class == Class::Failed).into(),
            unusual: (class == Class::Unusual).into(),
        });
    }

    /// Ignores failed requests that were already counted.
    pub(crate) fn discount_errors(&mut self, count: u64) {
        self.requests = self.requests.saturating_sub(count);
        self.errors = self.errors.saturating_sub(count);
        self.add_ignored(Ignored { requests: count, errors: count, unusual: 0 });
    }

    fn add_ignored(&mut self, more: Ignored) {
        let ignored = self.ignored.get_or_insert_default();
        ignored.requests = ignored.requests.saturating_add(more.requests);
        ignored.errors = ignored.errors.saturating_add(more.errors);
        ignored.unusual = ignored.unusual.saturating_add(more.unusual);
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
        assert_eq!(figures.requests, 1000);
        assert_eq!(figures.errors, 100);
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
