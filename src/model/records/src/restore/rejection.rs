//! The reasons for which a command is refused after a restore.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, ReleaseId, ServiceName, TargetName},
    secret::SecretId,
};

/// A target that may run a detached deployment, and that no deploy could reach now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MissingTarget {
    /// It has not reported since the restore.
    Silent(TargetName),
    /// Gateways route to it, and it has not joined the restored cluster.
    Stranger(TargetName),
    /// It has an instance with data, and is drained.
    Drained(TargetName),
    /// It has an instance with data, and needs `labels` to be in the environment.
    Outside { target: TargetName, labels: BTreeMap<String, String> },
}

/// Why a command is not safe while the cluster knows less than its fleet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum RestoreRejection {
    #[error("{} is detached in {} since the cluster was restored", .0.pipeline, .0.environment)]
    Detached(DeploymentId),
    #[error("some targets of {0} have not reported since the cluster was restored")]
    Unreported(EnvironmentName),
    #[error("{release} is older than {running}, which the fleet ran before the restore")]
    Older { release: ReleaseId, running: ReleaseId },
    #[error(
        "{0} was built from code that was restored from a backup, and the fleet may run newer \
         code"
    )]
    MaybeOlder(ReleaseId),
    #[error("the migration `{task}` of {release} may have run before the restore")]
    Migration { release: ReleaseId, task: String },
    #[error(
        "service {service} could start without its data, which may be on a target that is outside the environment or has not reported since the restore"
    )]
    DataUnlocated {
        deployment: DeploymentId,
        service: ServiceName,
        /// None if the cluster knows of no target that could have the data.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        suspect: Option<Box<MissingTarget>>,
    },
    /// `target` is where the backup has the data, unless that target was removed.
    #[error("no target runs service {service}, and its data may have moved since the backup")]
    DataUnconfirmed { deployment: DeploymentId, service: ServiceName, target: Option<TargetName> },
    #[error("targets report the data of service {service} in another place than the backup does")]
    DataConflict { deployment: DeploymentId, service: ServiceName },
    #[error(
        "the secret {name} was changed after the backup, and the release would get its old value"
    )]
    StaleSecret { name: SecretId, version: u32 },
    #[error("the task began before the cluster was restored")]
    EarlierTask,
}

impl RestoreRejection {
    /// The stable code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Detached(_) | Self::Unreported(_) => "detached",
            Self::Older { .. } | Self::MaybeOlder(_) => "older_than_fleet",
            Self::Migration { .. } => "migration_undecided",
            Self::DataUnlocated { .. } | Self::DataUnconfirmed { .. } => "data_unlocated",
            Self::DataConflict { .. } => "data_conflict",
            Self::StaleSecret { .. } => "secret_stale",
            Self::EarlierTask => "task_before_restore",
        }
    }
}
