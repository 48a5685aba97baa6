//! This server's own meters. Must not know of state.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::metrics_text::MetricsText;

/// Upper bounds of the buckets of proposal latency, in milliseconds; a bucket without a bound follows.
const BOUNDS_MS: [u64; 12] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000];

/// Meters of this server's API: proposal latency, and bytes of artifacts served.
#[derive(Debug, Default)]
pub struct Meters {
    artifact_bytes: AtomicU64,
    buckets: [AtomicU64; BOUNDS_MS.len() + 1],
    sum_us: AtomicU64,
}

impl Meters {
    /// Records the latency of one proposal.
    pub fn record(&self, took: Duration) {
        let place = BOUNDS_MS.partition_point(|bound| Duration::from_millis(*bound) < took);
        self.buckets[place].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(took.as_micros() as u64, Ordering::Relaxed);
    }

    /// Counts bytes of a served artifact.
    pub fn artifact_served(&self, bytes: u64) {
        self.artifact_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Writes the meters as metrics.
    pub fn write(&self, out: &mut MetricsText) {
        let bytes = self.artifact_bytes.load(Ordering::Relaxed) as f64;
        out.one("swell_artifact_bytes_served_total", "counter", "Bytes of artifacts served.", bytes);
        out.head("swell_propose_seconds", "histogram", "Latency of proposals made by this server's API.");
        let mut count = 0;
        for (place, bucket) in self.buckets.iter().enumerate() {
            count += bucket.load(Ordering::Relaxed);
            let bound = BOUNDS_MS.get(place).map_or("+Inf".to_owned(), |bound| (*bound as f64 / 1000.0).to_string());
            out.line("swell_propose_seconds_bucket", Some(("le", &bound)), count as f64);
        }
        out.line("swell_propose_seconds_sum", None, self.sum_us.load(Ordering::Relaxed) as f64 / 1e6);
        out.line("swell_propose_seconds_count", None, count as f64);
    }
}
