//! The API's view of the caches of an attempt.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use swell_model::build::cache::{CacheOutcome, CacheResult};

/// Use that an attempt made of one `[[cache]]`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CacheView {
    /// First of its paths.
    pub path: String,
    /// `hit`, `fallback` for an older cache with another key, or `miss`.
    pub result: CacheResult,
    /// Id of the build that saved what was restored.
    pub restored_from: Option<String>,
    /// Time to fetch and mount it.
    pub restore_ms: u64,
    /// Bytes that the cluster did not have yet; null unless the attempt saved it.
    pub uploaded_bytes: Option<u64>,
}

impl CacheView {
    pub(super) fn of(outcome: &CacheOutcome) -> Self {
        Self {
            path: outcome.path.clone(),
            result: outcome.result,
            restored_from: outcome.restored_from.map(|build| build.to_string()),
            restore_ms: outcome.restore_time.0,
            uploaded_bytes: outcome.uploaded_bytes,
        }
    }
}
