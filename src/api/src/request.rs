//! The parts of requests that operations on many kinds of resources share.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The reason for an action.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Why {
    /// Reason, recorded in the event log.
    pub why: Option<String>,
}
