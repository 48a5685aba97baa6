//! The API's view of a detached deployment: what the backup says, beside what runs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A deployment that the cluster leaves alone after a restore or a recovery.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DetachmentView {
    /// Stable release according to the backup. Null if the backup does not run the pipeline here.
    pub backup: Option<String>,
    /// Releases that targets report, newest first.
    pub running: Vec<String>,
    /// What the backup says, what runs, and every other difference, in phrases.
    pub summary: String,
    /// How to end the differences.
    pub hint: String,
}
