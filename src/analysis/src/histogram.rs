//! A histogram of latencies. Each bucket is 9 % wider than the previous one, and the range goes
//! from a microsecond to over an hour.

use serde::{Deserialize, Serialize};

const BUCKETS: usize = 256;

/// Buckets for each doubling of the latency.
pub(crate) const PER_DOUBLING: f64 = 8.0;

/// 256 × 2^(k/8) for k from 1 to 7: where the buckets within one doubling begin.
const STARTS: [u64; 7] = [279, 304, 332, 362, 395, 431, 470];

/// The bucket of a latency. Bucket numbers are logarithms, so their mean gives the geometric mean
/// of the latencies.
pub(crate) fn bucket_of(latency_us: u64) -> u8 {
    let latency_us = latency_us.clamp(1, u32::MAX.into());
    let doublings = latency_us.ilog2();
    let leading = (latency_us << 8) >> doublings;
    doublings as u8 * 8 + STARTS.iter().filter(|start| leading >= **start).count() as u8
}

/// The latency in the middle of a bucket, in microseconds.
pub(crate) fn latency_of(bucket: f64) -> f64 {
    libm::exp2((bucket + 0.5) / PER_DOUBLING)
}

/// Counts for the buckets from the lowest to the highest one in use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u8, Vec<u64>)")]
pub(crate) struct Histogram(u8, Vec<u64>);

impl From<(u8, Vec<u64>)> for Histogram {
    fn from((first, mut counts): (u8, Vec<u64>)) -> Self {
        counts.truncate(BUCKETS - usize::from(first));
        counts.shrink_to_fit();
        Self(first, counts)
    }
}

impl Histogram {
    pub(crate) fn record(&mut self, bucket: u8, count: u64) {
        let Self(first, counts) = self;
        if counts.is_empty() {
            *first = bucket;
        } else if bucket < *first {
            counts.splice(..0, std::iter::repeat_n(0, usize::from(*first - bucket)));
            *first = bucket;
        }
        let at = usize::from(bucket - *first);
        if at >= counts.len() {
            counts.resize(at + 1, 0);
        }
        counts[at] = counts[at].saturating_add(count);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (bucket, count) in other.buckets() {
            self.record(bucket, count);
        }
    }

    /// Halves every count, rounding down.
    pub(crate) fn halve(&mut self) {
        for count in &mut self.1 {
            *count /= 2;
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.1.iter().copied().fold(0, u64::saturating_add)
    }

    /// Counts the latencies in buckets that lie wholly above `latency_us`.
    pub(crate) fn count_above(&self, latency_us: f64) -> u64 {
        let limit = bucket_of(latency_us as u64);
        self.buckets()
            .filter(|(bucket, _)| *bucket > limit)
            .map(|(_, count)| count)
            .fold(0, u64::saturating_add)
    }

    /// The latency in microseconds that this share of the requests does not exceed, within 5 %.
    pub(crate) fn quantile(&self, share: f64) -> Option<f64> {
        let rank = libm::ceil(self.count() as f64 * share) as u64;
        let mut seen = 0_u64;
        let (bucket, _) = self.buckets().find(|(_, count)| {
            seen = seen.saturating_add(*count);
            seen >= rank
        })?;
        Some(latency_of(bucket.into()))
    }

    /// The mean of the bucket numbers and its standard error. Both are NaN if the histogram is
    /// empty.
    pub(crate) fn mean_bucket(&self) -> (f64, f64) {
        let total = self.count() as f64;
        let mean_of = |value: &dyn Fn(f64) -> f64| {
            self.buckets().map(|(bucket, count)| value(bucket.into()) * count as f64).sum::<f64>()
                / total
        };
        let mean = mean_of(&|bucket| bucket);
        (mean, libm::sqrt(mean_of(&|bucket| (bucket - mean) * (bucket - mean)) / total))
    }

    fn buckets(&self) -> impl Iterator<Item = (u8, u64)> {
        (self.0..=u8::MAX).zip(self.1.iter().copied()).filter(|(_, count)| *count > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_is_within_five_percent_of_its_latencies() {
        for latency in (1..2_000).chain((2_000..4_000_000_000).step_by(999_983)) {
            let ratio = latency_of(bucket_of(latency).into()) / latency as f64;
            assert!((0.95..1.05).contains(&ratio), "{latency}: {ratio}");
        }
        assert_eq!(bucket_of(0), 0);
        assert_eq!(bucket_of(u64::MAX), 255);
    }

    #[test]
    fn oversized_histogram_is_cut_when_read() {
        let mut histogram: Histogram =
            serde_json::from_value(serde_json::json!([250, vec![u64::MAX; 1000]])).unwrap();
        histogram.add(&histogram.clone());
        assert_eq!(histogram.1.len(), 6);
        assert_eq!(histogram.count(), u64::MAX);
        assert!(histogram.quantile(0.99).is_some());
    }
}
