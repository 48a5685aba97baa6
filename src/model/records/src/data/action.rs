//! The commands on volumes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, TargetName},
    units::{Millis, Timestamp},
};

use super::{
    job::{FailureKind, JobReport},
    names::VolumeKey,
    snapshot::Moment,
    volume::Volume,
};

/// Actions on volumes. People propose them, unless a variant says otherwise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum DataAction {
    /// Asks for a snapshot now: `data.snapshot-requested`. It will have the number of the volume's
    /// job. Rejected while the volume has another job or a transfer.
    TakeSnapshot { volume: VolumeKey },
    /// Begins a restore: `data.restore-started`.
    Restore(RestoreRequest),
    /// Begins a move: `data.move-started`.
    Move { volume: VolumeKey, to: TargetName, why: Option<String> },
    /// Ends the transfer and keeps the present data: `data.transfer-failed`. Rejected once the data
    /// is being replaced.
    Cancel { volume: VolumeKey },
    /// Records an uploaded tar file as a snapshot, which a restore can then name: `data.imported`.
    Import { volume: VolumeKey, root: Digest, bytes: u64, directories: BTreeSet<String> },
    /// Records that a person reads a snapshot, before any of it is sent: `data.exported`.
    Export { volume: VolumeKey, snapshot: u64 },
    /// Deletes one snapshot, or else all of them: `data.snapshot-removed`. A volume that is not in
    /// use goes with its last snapshot.
    Remove { volume: VolumeKey, snapshot: Option<u64>, why: Option<String> },
    /// Takes the steps that are due for the volumes of a deployment. Proposed by the leader.
    Advance { deployment: DeploymentId },
    /// Records a report on a job: `data.snapshot-taken`, `data.snapshot-failed`. Proposed on behalf
    /// of the job's agent, after the server has found all objects of a stored snapshot.
    Report { volume: VolumeKey, job: u64, report: JobReport },
    /// Records that the open WAL of a snapshot has grown from the position `from` to `end`, or has
    /// stayed complete. Appends no event. Proposed on behalf of the agent of the volume's target.
    ExtendWal {
        volume: VolumeKey,
        snapshot: u64,
        from: u64,
        end: u64,
        head: Option<Digest>,
        /// The time since the database had written no more than `end`. None if more is waiting.
        age: Option<Millis>,
    },
    /// Records why the WAL is not being saved. Proposed on behalf of that agent too.
    FailWal { volume: VolumeKey, kind: FailureKind, why: String },
    /// Records that the destination has a snapshot up to `until`, or with None, that it does not
    /// have it. Appends no event. Proposed by the leader.
    RecordCopy { volume: VolumeKey, snapshot: u64, until: Option<Timestamp> },
    /// Records that no intact copy of a snapshot's object exists: `data.snapshot-damaged`. Proposed
    /// by the leader.
    RecordDamage { volume: VolumeKey, snapshot: u64, why: String },
    /// Takes over the snapshots from the destination's record of a volume, which may be newer than
    /// the backup that the cluster was restored from. Proposed by the restore, or by an admin.
    Adopt(Box<Volume>),
}

impl DataAction {
    /// The volume that it names. None if it names a whole deployment, or brings its own volume.
    pub fn volume(&self) -> Option<&VolumeKey> {
        self.subject().ok()
    }

    /// The deployment whose data it concerns.
    pub fn deployment(&self) -> &DeploymentId {
        self.subject().map_or_else(|deployment| deployment, |volume| &volume.deployment)
    }

    fn subject(&self) -> Result<&VolumeKey, &DeploymentId> {
        match self {
            Self::TakeSnapshot { volume }
            | Self::Restore(RestoreRequest { volume, .. })
            | Self::Move { volume, .. }
            | Self::Cancel { volume }
            | Self::Import { volume, .. }
            | Self::Export { volume, .. }
            | Self::Remove { volume, .. }
            | Self::Report { volume, .. }
            | Self::ExtendWal { volume, .. }
            | Self::FailWal { volume, .. }
            | Self::RecordCopy { volume, .. }
            | Self::RecordDamage { volume, .. } => Ok(volume),
            Self::Advance { deployment } => Err(deployment),
            Self::Adopt(volume) => Err(&volume.deployment),
        }
    }
}

/// A request to put a snapshot in the place of a volume's data.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RestoreRequest {
    pub volume: VolumeKey,
    pub moment: Moment,
    /// Default: the target that has the data now.
    pub to: Option<TargetName>,
    /// Restores although the snapshot's password was revoked. The service then gets the current
    /// one, which a person has to set in the database.
    pub allows_revoked_secrets: bool,
    pub why: Option<String>,
}
