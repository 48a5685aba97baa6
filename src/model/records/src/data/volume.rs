//! A volume: the data directories of one instance, with their snapshots.

use std::{collections::BTreeSet, fmt, num::ParseIntError, str::FromStr};

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{DeploymentId, RolloutId, ServiceName, TargetName},
    units::Timestamp,
};

use super::{
    job::{Failure, Job},
    snapshot::{Method, Snapshot},
    transfer::Transfer,
};
use crate::tables::{Key, ReadTables, Record, SCAN_RECORDS_MAX, Scan, Table, TablesError};

/// Identifies a volume in all generations of the cluster. The key that encrypts its snapshots is
/// derived from it. Written as 16 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VolumeId(pub u64);

impl fmt::Display for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for VolumeId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

/// Names a volume in commands and requests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VolumeKey {
    pub deployment: DeploymentId,
    pub id: VolumeId,
}

impl VolumeKey {
    /// The key of the volume's record.
    pub fn key(&self) -> Key {
        Key::all().then_deployment(&self.deployment).then(self.id.0)
    }
}

/// A target, by its number and by the name that it had when it was chosen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    pub index: u32,
    pub name: TargetName,
}

/// The data directories that one instance has, together with the services that share them. A volume
/// keeps its identity when its data moves, and outlives its deployment until a person removes it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Volume {
    pub deployment: DeploymentId,
    pub id: VolumeId,
    /// The first of the services that use the directories. Its settings decide on backups.
    pub service: ServiceName,
    /// The entries of `data`, as they are written in the pipeline file.
    pub directories: BTreeSet<String>,
    /// The target that has the data.
    pub home: Home,
    /// Whether a deployed release uses the volume. Only then are snapshots taken.
    pub is_in_use: bool,
    /// Whether its service says `backup = false`.
    pub is_exempt: bool,
    /// Whether its pipeline or environment was removed. Another one may have taken the name since,
    /// so only administrators have access.
    pub is_orphaned: bool,
    /// Since when the data on `home` exists in its present form: its first start, or the end of the
    /// last transfer. Earlier snapshots do not satisfy the schedule.
    pub since: Timestamp,
    /// Oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The number of the newest job or transfer. A snapshot has the number of its job.
    pub last_number: u64,
    /// What an agent has to do now.
    pub job: Option<Job>,
    /// Why the last attempt at a snapshot failed. The next one that succeeds clears it.
    pub failure: Option<Failure>,
    /// Why PostgreSQL's WAL is not being saved. The next piece that arrives clears it.
    pub wal_failure: Option<Failure>,
    /// The snapshot that the latest deploy has asked for.
    pub guard: Option<Guard>,
    /// The running restore or move, or else the most recent one.
    pub transfer: Option<Transfer>,
    /// Targets that a move has left after a final snapshot. Their files hold nothing else.
    pub left_behind: RoaringBitmap,
    /// The log index at which an agent's orders last changed.
    pub revision: u64,
}

/// A snapshot or restore point that a deploy waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guard {
    pub rollout: RolloutId,
    pub state: GuardState,
    /// When `state` last changed.
    pub at: Timestamp,
}

/// How far a [`Guard`] has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GuardState {
    Wanted,
    /// The data is copied on its target. The upload may still run.
    Taken,
    Failed,
}

impl Volume {
    /// Reads one volume.
    pub fn load<T: ReadTables>(tables: &T, key: &VolumeKey) -> Result<Option<Self>, TablesError> {
        tables.get(&key.key())
    }

    /// Reads the volumes under the name of `deployment`, including orphaned ones.
    pub fn named<T: ReadTables>(
        tables: &T,
        deployment: &DeploymentId,
    ) -> Result<Vec<Self>, TablesError> {
        tables.scan(&Scan::prefix(Key::all().then_deployment(deployment)), SCAN_RECORDS_MAX)
    }

    /// Reads the volumes that belong to `deployment`.
    pub fn of<T: ReadTables>(
        tables: &T,
        deployment: &DeploymentId,
    ) -> Result<Vec<Self>, TablesError> {
        let mut volumes = Self::named(tables, deployment)?;
        volumes.retain(|volume| !volume.is_orphaned);
        Ok(volumes)
    }

    /// Its name in commands.
    pub fn volume_key(&self) -> VolumeKey {
        VolumeKey { deployment: self.deployment.clone(), id: self.id }
    }

    /// The snapshot with this number, if it is still kept.
    pub fn snapshot(&self, number: u64) -> Option<&Snapshot> {
        self.snapshots.iter().find(|snapshot| snapshot.number == number)
    }

    /// The snapshots that are not known to be damaged, newest first.
    pub fn good(&self) -> impl Iterator<Item = &Snapshot> {
        self.snapshots.iter().rev().filter(|snapshot| snapshot.damage.is_none())
    }

    /// The latest moment that the destination could bring back.
    pub fn safe_until(&self) -> Option<Timestamp> {
        self.good().filter_map(|snapshot| snapshot.safe_until).max()
    }

    /// The snapshots to which the home target adds WAL.
    pub fn open_chains(&self) -> impl Iterator<Item = &Snapshot> {
        self.snapshots.iter().filter(|it| it.wal.as_ref().is_some_and(|wal| wal.is_open))
    }

    /// Whether an agent has found PostgreSQL in the directories.
    pub fn is_postgres(&self) -> bool {
        self.snapshots.iter().any(|snapshot| snapshot.method == Method::BaseBackup)
    }

    /// The restore or move that has not ended.
    pub fn open_transfer(&self) -> Option<&Transfer> {
        self.transfer.as_ref().filter(|transfer| transfer.is_open())
    }

    /// The targets that have something to do for this volume. No other target gets its key or its
    /// snapshots.
    pub fn workers(&self) -> BTreeSet<u32> {
        let mut targets = BTreeSet::from_iter(self.job.as_ref().map(|job| job.target));
        targets.extend(self.open_transfer().map(|transfer| transfer.to.index));
        if self.open_chains().next().is_some() {
            targets.insert(self.home.index);
        }
        targets
    }
}

impl Record for Volume {
    const TABLE: Table = Table::Volumes;

    fn key(&self) -> Key {
        self.volume_key().key()
    }
}
