//! The record of a clone. It exists for as long as the clone may run, and keeps no result.

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{BuildId, CloneId, DeploymentId, ReleaseId, RolloutId, TaskId},
    units::Timestamp,
};

use crate::{
    data::{Home, Source, VolumeKey},
    tables::{Key, ReadTables, Record, SCAN_RECORDS_MAX, Scan, Table, TablesError},
};

/// Names a clone in commands and requests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CloneKey {
    /// The application, also for a clone of one of its accessories.
    pub deployment: DeploymentId,
    pub id: CloneId,
}

impl CloneKey {
    /// The key of the clone's record.
    pub fn key(&self) -> Key {
        Key::all().then_deployment(&self.deployment).then(self.id.0)
    }
}

/// A copy of an application on one target, in a network that leads nowhere.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DataClone {
    pub key: CloneKey,
    pub purpose: ClonePurpose,
    pub target: Home,
    /// The releases that it has: those of accessories, and last the application's, if any.
    pub releases: Vec<ReleaseId>,
    pub volumes: Vec<ClonedVolume>,
    /// The build for whose rehearsal it was prepared ahead.
    pub build: Option<BuildId>,
    /// The application's newest migration when the clone was created.
    pub last_migration: Option<TaskId>,
    pub created_at: Timestamp,
    /// When it ends at the latest, by the cluster's own clock.
    pub expires_at: Timestamp,
    /// The log index at which its agent's orders last changed.
    pub revision: u64,
}

/// Why a clone exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClonePurpose {
    /// It rehearses the migration of a deploy. None while that deploy's release is being built.
    Rehearsal(Option<RolloutId>),
    /// It shows whether the data at the destination starts.
    BackupTest,
    /// A person's command runs on it.
    Inspection(TaskId),
}

/// The copy of one volume in a clone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClonedVolume {
    pub volume: VolumeKey,
    /// Whether migrations change it.
    pub holds_schema: bool,
    pub data: ClonedData,
}

/// Where the data of a [`ClonedVolume`] comes from.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClonedData {
    /// It needs a fresh snapshot, and its volume is busy.
    Wanted,
    /// The volume's job with this number takes that snapshot.
    Awaited(u64),
    Snapshot(Source),
    /// It has no snapshot, and starts empty.
    Empty,
}

impl DataClone {
    /// Reads one clone.
    pub fn load<T: ReadTables>(tables: &T, key: &CloneKey) -> Result<Option<Self>, TablesError> {
        tables.get(&key.key())
    }

    /// Reads the clones of an application, oldest first.
    pub fn of<T: ReadTables>(tables: &T, id: &DeploymentId) -> Result<Vec<Self>, TablesError> {
        tables.scan(&Scan::prefix(Key::all().then_deployment(id)), SCAN_RECORDS_MAX)
    }

    /// The target that runs it. None until all its snapshots exist.
    pub fn worker(&self) -> Option<u32> {
        let has_data =
            |it: &ClonedVolume| matches!(it.data, ClonedData::Snapshot(_) | ClonedData::Empty);
        self.volumes.iter().all(has_data).then_some(self.target.index)
    }

    /// The deploy that it rehearses.
    pub fn rollout(&self) -> Option<RolloutId> {
        if let ClonePurpose::Rehearsal(rollout) = self.purpose { rollout } else { None }
    }
}

impl Record for DataClone {
    const TABLE: Table = Table::Clones;

    fn key(&self) -> Key {
        self.key.key()
    }
}
