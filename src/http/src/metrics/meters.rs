//! The metrics that this server measures in memory. They do not depend on replicated state.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use super::declarations::{ARTIFACT_BYTES_SERVED, PROPOSE_SECONDS};
use swell_system::metrics::Scrape;

/// Upper bounds of the proposal latency buckets, in milliseconds. A final bucket has no bound.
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

    /// Adds the current values to a scrape.
    pub fn write(&self, out: &mut Scrape) {
        out.add(&ARTIFACT_BYTES_SERVED, &[], self.artifact_bytes.load(Ordering::Relaxed) as f64);
        let bounds = BOUNDS_MS.map(|bound| bound as f64 / 1000.0);
        let counts = self.buckets.each_ref().map(|bucket| bucket.load(Ordering::Relaxed));
        out.add_histogram(
            &PROPOSE_SECONDS,
            &[],
            &bounds,
            &counts,
            self.sum_us.load(Ordering::Relaxed) as f64 / 1e6,
        );
    }
}
