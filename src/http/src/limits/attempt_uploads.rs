//! The objects that live attempts have uploaded to this server since it started, so that none
//! uploads without end. Knows nothing of their bytes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use swell_model::{build::assignment::AttemptKey, digest::Digest, ids::RunnerName};

/// The most different objects of one attempt. It needs three, and another log for each restart of
/// its runner at the wrong moment.
pub const OBJECTS_MAX: usize = 12;

/// Digests of uploads, by runner and attempt.
#[derive(Default)]
pub struct AttemptUploads(Mutex<BTreeMap<RunnerName, BTreeMap<AttemptKey, BTreeSet<Digest>>>>);

impl AttemptUploads {
    /// Counts an upload; false beyond [`OBJECTS_MAX`]. Forgets the runner's attempts that are not
    /// among the `live` ones.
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

/// The attempts whose uploads of caches are counted: many more than run at a time.
const COUNTED_MAX: usize = 16_384;

/// Bytes of caches that the newest attempts have uploaded.
#[derive(Default)]
pub struct CacheUploads(Mutex<BTreeMap<AttemptKey, u64>>);

impl CacheUploads {
    /// Counts an upload, and returns the attempt's sum.
    pub fn add(&self, attempt: AttemptKey, bytes: u64) -> u64 {
        let mut attempts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if attempts.len() >= COUNTED_MAX && !attempts.contains_key(&attempt) {
            attempts.pop_first();
        }
        *attempts.entry(attempt).and_modify(|sum| *sum += bytes).or_insert(bytes)
    }
}
