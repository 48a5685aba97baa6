//! Sets of targets, as a count and the first few names. The state stores targets by index, and a
//! set may have 50,000 of them.

use serde::{Deserialize, Serialize};
use swell_records::rollout::TargetSample;
use utoipa::ToSchema;

/// How many targets of a set are listed by name.
pub const NAMED_MAX: usize = 200;

/// Set of targets.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TargetSet {
    /// Number of targets.
    pub count: u64,
    /// Names of the first targets, at most 200.
    pub names: Vec<String>,
}

impl From<TargetSample> for TargetSet {
    fn from(sample: TargetSample) -> Self {
        Self { count: sample.count, names: sample.names.iter().map(ToString::to_string).collect() }
    }
}
