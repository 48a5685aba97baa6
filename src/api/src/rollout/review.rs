//! The API's view of what an approver is asked to approve.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::rehearsal::RehearsalView;
use crate::build::{difference::DifferenceView, release::ReleaseView};

/// What an approval of a rollout covers. `listCommits` has the commits between its two releases.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ReviewView {
    /// The release of the rollout.
    pub release: ReleaseView,
    /// The release that it replaces. Null for a first deploy.
    pub stable: Option<ReleaseView>,
    /// Name of the environment.
    pub environment: String,
    /// Sentences that say who made the artifact, and from what.
    pub origin: Vec<String>,
    /// Sentences about everything that the commits do not show.
    pub warnings: Vec<String>,
    /// The rehearsals of this release: that of the rollout, and the newest in each environment.
    #[serde(default)]
    pub rehearsals: Vec<RehearsalView>,
    /// Changed keys of the pipeline file.
    pub settings: Vec<DifferenceView>,
    /// Changed version numbers of the secrets that services and tasks get.
    pub secrets: Vec<DifferenceView>,
    /// Changed digests of the images of the build and of the services.
    pub images: Vec<DifferenceView>,
}
