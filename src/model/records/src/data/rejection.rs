//! Reasons for which a command on a volume is rejected.

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{DeploymentId, TargetName},
    secret::SecretId,
};

use super::names::VolumeName;

/// Why a command on a volume is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum DataRejection {
    #[error("{0} has no such data")]
    NoVolume(DeploymentId),
    #[error("no release of {0} uses this data")]
    Unused(DeploymentId),
    #[error("{0} has no such snapshot, or none that is old enough")]
    NoSnapshot(VolumeName),
    #[error("that time is in the future")]
    Future,
    #[error("snapshot {snapshot} of {volume} is damaged: {why}")]
    Damaged { volume: VolumeName, snapshot: u64, why: String },
    #[error("a snapshot of {0} is being taken")]
    Busy(VolumeName),
    #[error("the data of {0} is being restored or moved")]
    Transferring(VolumeName),
    #[error("{0} has no restore or move that could still be canceled")]
    NotCancelable(VolumeName),
    #[error("{0} is not connected")]
    Away(TargetName),
    #[error("the agent of {0} is too old to copy data")]
    TooOld(TargetName),
    #[error("the data of {volume} was on {gone}, which cannot be reached")]
    NeedsTarget { volume: VolumeName, gone: TargetName },
    #[error("the data of {volume} cannot be copied from {gone}, which cannot be reached")]
    SourceGone { volume: VolumeName, gone: TargetName, to: TargetName },
    #[error("the data belongs to a version of the secret {0} that was revoked")]
    RevokedSecret(SecretId),
    #[error("this target has no such job")]
    NotWorker,
}

impl DataRejection {
    /// The stable code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NoVolume(_) | Self::Unused(_) => "no_volume",
            Self::NoSnapshot(_) | Self::Future => "no_snapshot",
            Self::Damaged { .. } => "snapshot_damaged",
            Self::Busy(_) | Self::Transferring(_) | Self::NotCancelable(_) => "data_busy",
            Self::Away(_) | Self::TooOld(_) => "data_unreachable",
            Self::NeedsTarget { .. } | Self::SourceGone { .. } => "data_unreachable",
            Self::RevokedSecret(_) => "snapshot_secret_revoked",
            Self::NotWorker => "not_worker",
        }
    }
}
