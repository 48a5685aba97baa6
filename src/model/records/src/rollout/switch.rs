//! A switch: the way to deploy a migration that the old release does not survive. The old release
//! stops on all targets before the migration runs, and gateways hold requests meanwhile.

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{ReleaseId, ServiceName},
    image::Image,
};

use crate::release::Artifact;
pub use crate::switch_step::{SwitchStage, SwitchStep};

/// What a switch asks of the targets that do not have its release yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    pub step: SwitchStep,
    /// The new release, with the artifact and the images that targets fetch ahead.
    pub release: ReleaseId,
    pub artifact: Artifact,
    pub images: Vec<(ServiceName, Image)>,
}
