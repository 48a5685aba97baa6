//! Counts what each live attempt has uploaded to this server since the server started, so that no
//! attempt can upload without limit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use swell_values::{digest::Digest, ids::RunnerName};
use swell_wire::build::assignment::AttemptKey;

/// Maximum number of distinct objects per attempt. An attempt needs three, plus another log each
/// time its runner restarts at the wrong moment.
pub const OBJECTS_MAX: usize = 12;

/// Digests of uploads, by runner and attempt.
#[derive(Default)]
pub struct AttemptUploads(Mutex<BTreeMap<RunnerName, BTreeMap<AttemptKey, BTreeSet<Digest>>>>);

impl AttemptUploads {
    /// Counts an upload, and returns false if it exceeds [`OBJECTS_MAX`]. Also forgets the runner's
    /// attempts that are not in `live`.
    pub fn admit(
        &self,
        runner: RunnerName,
        live: &BTreeSet<AttemptKey>,
        attempt: AttemptKey,
        digest: Digest,
    ) -> bool {
        let mut runners = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let attempts = runners.entry(runner).or_default();
        attempts.retain(|attempt, _| live.contains(attempt));
        let digests = attempts.entry(attempt).or_default();
        if digests.len() < OBJECTS_MAX {
            digests.insert(digest);
        }
        digests.contains(&digest)
    }
}

/// Maximum number of attempts whose cache uploads are counted. This is far more than run at a time.
const COUNTED_MAX: usize = 16_384;

/// Bytes of build caches that each of the newest attempts has uploaded.
#[derive(Default)]
pub struct CacheUploads(Mutex<BTreeMap<AttemptKey, u64>>);

impl CacheUploads {
    /// Counts an upload, and returns the attempt's total.
    pub fn add(&self, attempt: AttemptKey, bytes: u64) -> u64 {
        let mut attempts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if attempts.len() >= COUNTED_MAX && !attempts.contains_key(&attempt) {
            attempts.pop_first();
        }
        *attempts.entry(attempt).and_modify(|sum| *sum += bytes).or_insert(bytes)
    }
}
