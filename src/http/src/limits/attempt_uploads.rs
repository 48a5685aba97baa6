//! Counts what each live attempt has uploaded to this server since the server started, so that no
//! attempt can upload without limit.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use swell_artifacts::store::Stored;
use swell_values::{digest::Digest, ids::RunnerName, image::LAYERS_MAX};

/// Maximum number of layers that one attempt uploads, for all of its images together.
const UPLOADED_LAYERS_MAX: usize = 4 * LAYERS_MAX;
use swell_wire::build::{assignment::AttemptKey, report::UploadKind};

/// Maximum number of distinct objects per attempt. An attempt needs three, plus another log each
/// time its runner restarts at the wrong moment.
pub const OBJECTS_MAX: usize = 12;

/// What one attempt has uploaded, or begun to.
#[derive(Default)]
struct Uploads {
    objects: BTreeSet<Digest>,
    /// The layers of its image, each with its size once it is complete.
    layers: BTreeMap<Digest, Option<u64>>,
}

/// Uploads, by runner and attempt.
#[derive(Default)]
pub struct AttemptUploads(Mutex<BTreeMap<RunnerName, BTreeMap<AttemptKey, Uploads>>>);

impl AttemptUploads {
    /// Counts an upload, and returns false if it exceeds [`OBJECTS_MAX`], or the layers that an
    /// image can have. Also forgets the runner's attempts that are not in `live`.
    pub fn admit(
        &self,
        runner: RunnerName,
        live: &BTreeSet<AttemptKey>,
        attempt: AttemptKey,
        kind: UploadKind,
        digest: Digest,
    ) -> bool {
        let mut runners = self.0.lock();
        let attempts = runners.entry(runner).or_default();
        attempts.retain(|attempt, _| live.contains(attempt));
        let Uploads { objects, layers } = attempts.entry(attempt).or_default();
        if kind == UploadKind::Layer {
            if layers.len() < UPLOADED_LAYERS_MAX {
                layers.entry(digest).or_default();
            }
            return layers.contains_key(&digest);
        }

        if objects.len() < OBJECTS_MAX {
            objects.insert(digest);
        }
        objects.contains(&digest)
    }

    /// Notes that the attempt has sent all bytes of an admitted layer.
    pub fn complete_layer(&self, runner: &RunnerName, attempt: AttemptKey, layer: Stored) {
        let mut runners = self.0.lock();
        if let Some(uploads) = runners.get_mut(runner).and_then(|all| all.get_mut(&attempt)) {
            uploads.layers.insert(layer.digest, Some(layer.size));
        }
    }

    /// The sizes of the attempt's complete layers.
    pub fn layers(&self, runner: &RunnerName, attempt: AttemptKey) -> BTreeMap<Digest, u64> {
        let runners = self.0.lock();
        let uploads = runners.get(runner).and_then(|all| all.get(&attempt));
        let layers = uploads.into_iter().flat_map(|uploads| &uploads.layers);
        layers.filter_map(|(digest, size)| Some((*digest, (*size)?))).collect()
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
        let mut attempts = self.0.lock();
        if attempts.len() >= COUNTED_MAX && !attempts.contains_key(&attempt) {
            attempts.pop_first();
        }
        *attempts.entry(attempt).and_modify(|sum| *sum += bytes).or_insert(bytes)
    }
}
