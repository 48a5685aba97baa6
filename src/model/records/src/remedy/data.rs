//! The remedies that concern the snapshots of a volume.

use serde::{Deserialize, Serialize};
use swell_values::ids::{RolloutId, ServiceName, TargetName};

use crate::data::VolumeName;

/// A command on a volume, or a step that lets its snapshots succeed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataRemedy {
    /// Reads its snapshots, and the progress of its transfer.
    Show(VolumeName),
    Snapshot(VolumeName),
    /// Restores the newest moment. Without `to`, the person chooses the target.
    Restore {
        volume: VolumeName,
        to: Option<TargetName>,
    },
    /// Restores the moment before a rollout.
    RestoreBefore {
        volume: VolumeName,
        rollout: RolloutId,
    },
    /// Copies the data to another target. Without `to`, the person chooses it.
    Move {
        volume: VolumeName,
        to: Option<TargetName>,
    },
    Cancel(VolumeName),
    RemoveSnapshot {
        volume: VolumeName,
        snapshot: u64,
    },
    SetDestination,
    ShowDestination,
    /// Gives the service a longer pause or a dump, or exempts it.
    ChooseMethod(ServiceName),
    Exempt(ServiceName),
    FreeSpace(TargetName),
    UpgradeAgent(TargetName),
    /// Repeats a restore with the current password, which the person then sets in the database.
    AllowRevokedSecrets,
}
