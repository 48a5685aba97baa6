//! A volume: the data directories of one instance, with their snapshots.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{DeploymentId, ReleaseId, RolloutId, ServiceName, TaskId},
    secret::SecretId,
    units::Timestamp,
};

use super::{
    fingerprint::Comparison,
    job::{Failure, Job, Work},
    names::{Home, VolumeId, VolumeKey, VolumeName},
    snapshot::{Cause, Method, Snapshot},
    transfer::Transfer,
};
use crate::tables::{Key, ReadTables, Record, SCAN_RECORDS_MAX, Scan, Table, TablesError};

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
    /// last transfer.
    pub since: Timestamp,
    /// The `last_number` at that time. Snapshots up to it do not satisfy the schedule. Numbers say
    /// what came first even if a clock has jumped.
    pub since_number: u64,
    /// Oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The number of the newest job or transfer. A snapshot has the number of its job.
    pub last_number: u64,
    /// What an agent has to do now.
    pub job: Option<Job>,
    /// What the snapshot of that job will record.
    pub basis: Basis,
    /// Why the last attempt at a snapshot failed. The next one that succeeds clears it.
    pub failure: Option<Failure>,
    /// Why PostgreSQL's WAL is not being saved. The next piece that arrives clears it.
    pub wal_failure: Option<Failure>,
    /// The snapshots that the latest deploys have asked for, oldest first. An accessory's deploy
    /// and its application's may both wait.
    pub guards: Vec<Guard>,
    /// What shows the effect of the latest migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Box<Comparison>>,
    /// The last attempt to start its backup in a clone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test: Option<crate::backup_test::BackupTest>,
    /// The running restore or move, or else the most recent one.
    pub transfer: Option<Transfer>,
    /// Targets that a move has left after a final snapshot. Their files hold nothing else.
    pub left_behind: RoaringBitmap,
    /// The log index at which an agent's orders last changed.
    pub revision: u64,
}

/// What belonged to the data when a job began. The fields are those of [`Snapshot`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Basis {
    pub release: Option<ReleaseId>,
    pub application: Option<ReleaseId>,
    pub secrets: BTreeMap<SecretId, u32>,
    pub undone_migrations: Vec<TaskId>,
}

/// A snapshot or restore point that a deploy waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guard {
    pub rollout: RolloutId,
    pub state: GuardState,
    /// The volume's `last_number` at the request. Only a later job answers it.
    pub after: u64,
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
    /// A volume that is in use, and has no id, directories or snapshots yet.
    pub fn new(deployment: DeploymentId, service: ServiceName, home: Home, now: Timestamp) -> Self {
        Self {
            deployment,
            id: VolumeId(0),
            service,
            directories: BTreeSet::new(),
            home,
            is_in_use: true,
            is_exempt: false,
            is_orphaned: false,
            since: now,
            since_number: 0,
            snapshots: Vec::new(),
            last_number: 0,
            job: None,
            basis: Basis::default(),
            failure: None,
            wal_failure: None,
            guards: Vec::new(),
            comparison: None,
            test: None,
            transfer: None,
            left_behind: RoaringBitmap::new(),
            revision: 0,
        }
    }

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

    /// Its name for people, with no more than tells it from the others of its deployment.
    pub fn name<T: ReadTables>(&self, tables: &T) -> Result<VolumeName, TablesError> {
        let mut others = Self::of(tables, &self.deployment)?;
        others.retain(|other| other.id != self.id);
        let has_other_service = others.iter().any(|other| other.service != self.service);
        let has_other_instance = others.iter().any(|other| other.service == self.service);
        Ok(VolumeName {
            key: self.volume_key(),
            service: has_other_service.then(|| self.service.clone()),
            from: has_other_instance.then(|| self.home.name.clone()),
        })
    }

    /// The snapshot with this number, if it is still kept.
    pub fn snapshot(&self, number: u64) -> Option<&Snapshot> {
        self.snapshots.iter().find(|snapshot| snapshot.number == number)
    }

    /// The snapshots that are not known to be damaged, newest first.
    pub fn good(&self) -> impl Iterator<Item = &Snapshot> {
        self.snapshots.iter().rev().filter(|snapshot| snapshot.damage.is_none())
    }

    /// The good snapshots that were taken of the data itself, and not imported, newest first.
    pub fn own(&self) -> impl Iterator<Item = &Snapshot> {
        self.good().filter(|snapshot| snapshot.cause != Cause::Import)
    }

    /// The data that the last restore has replaced. A restore that failed has replaced nothing.
    pub fn replaced_by_restore(&self) -> Option<&Snapshot> {
        let mut replaced = self.snapshots.iter().filter(|it| it.cause == Cause::Restore);
        replaced.rfind(|snapshot| snapshot.number <= self.since_number)
    }

    /// Whether a service with these entries in `data` uses the volume.
    pub fn is_used_by(&self, entries: &[String]) -> bool {
        entries.iter().any(|entry| self.directories.contains(entry))
    }

    /// Whether another job may begin. A scheduled snapshot and an inspection give way to any other.
    pub fn is_free(&self) -> bool {
        let work = self.job.as_ref().map(|job| &job.work);
        matches!(work, None | Some(Work::Inspect | Work::Snapshot { cause: Cause::Schedule, .. }))
    }

    /// Stops saving the WAL.
    pub fn close_chains(&mut self) {
        let chains = self.snapshots.iter_mut().filter_map(|snapshot| snapshot.wal.as_mut());
        chains.for_each(|wal| wal.is_open = false);
        self.wal_failure = None;
    }

    /// Notes that the data is no longer what the snapshots so far were taken of.
    pub fn begin_anew(&mut self, now: Timestamp) {
        self.close_chains();
        self.since = now;
        self.since_number = self.last_number;
        self.job = None;
        self.comparison = None;
        self.failure = None;
    }

    /// The deploys that wait for a snapshot.
    pub fn wanted_guards(&self) -> impl Iterator<Item = &Guard> {
        self.guards.iter().filter(|guard| guard.state == GuardState::Wanted)
    }

    /// Ends the wait of the deploys that asked for a snapshot before the job `number` began.
    pub fn settle_guards(&mut self, number: u64, state: GuardState, at: Timestamp) {
        for guard in &mut self.guards {
            if guard.state == GuardState::Wanted && guard.after < number {
                *guard = Guard { state, at, ..*guard };
            }
        }
    }

    /// The latest moment that the destination could bring back.
    pub fn safe_until(&self) -> Option<Timestamp> {
        self.own().filter_map(|snapshot| snapshot.safe_until).max()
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
