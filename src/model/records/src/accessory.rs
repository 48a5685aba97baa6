//! The request to deploy an accessory, and the reasons to refuse it. An accessory has no records of
//! its own kind: it is a deployment with releases and rollouts, under a name such as `shop+db`.

use serde::{Deserialize, Serialize};
use swell_values::ids::{
    DeploymentId, EnvironmentName, PipelineName, ReleaseId, RolloutId, ServiceName,
};

use crate::restore::Consent;

/// A person's request to start an accessory, or to restart it with another definition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ApplyAccessory {
    /// The application's deployment.
    pub deployment: DeploymentId,
    pub accessory: ServiceName,
    /// The application's release that has the definition. Default: the one that is deployed.
    pub release: Option<ReleaseId>,
    /// Applies the definition although it is unchanged.
    pub force: bool,
    pub consent: Consent,
    pub why: Option<String>,
}

/// Why a command that concerns an accessory is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum AccessoryRejection {
    #[error("{release} has no accessory `{name}`")]
    Undefined { release: ReleaseId, name: ServiceName },
    #[error("{0} has no pending change")]
    Unchanged(DeploymentId),
    #[error("the accessory {accessory} did not start in {rollout}")]
    NotStarted {
        accessory: PipelineName,
        rollout: RolloutId,
        /// The environment and the release of the deploy that needed it. Version 0.2.0 left it out.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        deploy: Option<(EnvironmentName, ReleaseId)>,
    },
    #[error("the accessory {accessory} has not run since the restore, and only a person starts it")]
    Stopped { accessory: DeploymentId, release: ReleaseId },
    #[error("{accessory} would start without data, {doubt}")]
    StartsEmpty { accessory: DeploymentId, release: ReleaseId, doubt: DataDoubt },
    #[error("a service of this release has the name of the running accessory {0}")]
    NameInUse(DeploymentId),
    #[error("{0} is the name of an accessory, and this command is for pipelines")]
    NoPipeline(PipelineName),
}

/// Why an accessory's new, empty directory is probably a mistake.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum DataDoubt {
    #[error("because it no longer names its directory `{0}`")]
    Directory(String),
    /// An accessory or a service with data is gone from the file, as after a rename.
    #[error("while `{0}`, which the file no longer has in that form, keeps its data")]
    Predecessor(ServiceName),
    #[error("and the restored cluster may not know the target that has the data")]
    Restored,
}

impl AccessoryRejection {
    /// The stable code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Undefined { .. } => "undefined",
            Self::Unchanged(_) => "accessory_unchanged",
            Self::NotStarted { .. } => "accessory_failed",
            Self::Stopped { .. } => "accessory_stopped",
            Self::StartsEmpty { .. } => "accessory_empty",
            Self::NameInUse(_) | Self::NoPipeline(_) => "accessory_name",
        }
    }
}
