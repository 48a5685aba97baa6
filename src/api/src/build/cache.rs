//! The API's view of the caches of an attempt.

use serde::{Deserialize, Serialize};
use swell_records::build::cache::{CacheOutcome, CacheResult};
use utoipa::ToSchema;

use crate::open::Open;

/// How an attempt used one `[[cache]]` of the pipeline file.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CacheView {
    /// First path of the cache.
    pub path: String,
    /// `hit`, `fallback` for an older cache with another key, or `miss`.
    #[schema(value_type = CacheResult)]
    pub result: Open<CacheResult>,
    /// Id of the build that saved the restored cache.
    pub restored_from: Option<String>,
    /// Time taken to fetch and mount the cache.
    pub restore_ms: u64,
    /// Bytes uploaded because the cluster did not have them yet. Null unless the attempt saved the
    /// cache.
    pub uploaded_bytes: Option<u64>,
}

impl CacheView {
    pub(super) fn of(outcome: &CacheOutcome) -> Self {
        Self {
            path: outcome.path.clone(),
            result: Open::Known(outcome.result),
            restored_from: outcome.restored_from.map(|build| build.to_string()),
            restore_ms: outcome.restore_time.0,
            uploaded_bytes: outcome.uploaded_bytes,
        }
    }
}
