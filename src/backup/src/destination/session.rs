//! What the leader's jobs share. All of it is read from the destination again when the leader or
//! the destination changes.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use parking_lot::Mutex;
use swell_records::{
    cluster::Cluster,
    command::Action,
    data::{DataAction, Destination, Snapshot, Volume, VolumeId},
};
use swell_snapshots::{DataKey, InStore, Objects, is_damage};
use swell_values::{digest::Digest, event_seq::EventSeq, ids::Epoch, principal::Principal};
use swell_wire::interfaces::{Proposal, Proposer as _};
use tokio::runtime::Handle;

use super::generation::{BackupEntry, Head, Lineage, if_intact, numbers_in};
use crate::{create::Backups, error::Result, keys::Recipients};

/// A kind of work, of which one runs at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Job {
    Open,
    Heartbeat,
    Complete,
    Catalog(VolumeId),
    Snapshot(VolumeId),
    Backup,
    Check(VolumeId),
    CheckBackup,
    Sweep,
    Prune,
}

/// The time for which this server leads, and the destination stays the same.
pub(super) struct Tenure {
    pub backups: Backups,
    pub epoch: Epoch,
    pub local: InStore,
    is_over: AtomicBool,
}

impl Tenure {
    pub fn new(backups: Backups, epoch: Epoch) -> Self {
        let local = InStore::new(Arc::clone(&backups.content), Handle::current());
        Self { backups, epoch, local, is_over: AtomicBool::new(false) }
    }

    /// Makes all jobs fail at their next step.
    pub fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    pub fn check(&self) -> io::Result<()> {
        if self.is_over.load(Ordering::Relaxed) {
            return Err(io::Error::other("the leader or the destination has changed"));
        }
        Ok(())
    }

    /// Asks the majority whether this server still leads, as it must before it deletes.
    pub fn confirm(&self) -> io::Result<()> {
        let view = Handle::current().block_on(self.backups.node.linearizable_view());
        let cluster = Cluster::load(&view.map_err(io::Error::other)?).map_err(io::Error::other)?;
        if cluster.epoch != self.epoch {
            self.end();
        }
        self.check()
    }

    pub fn key_of(&self, volume: VolumeId) -> DataKey {
        DataKey::of_volume(&self.backups.seal_key, volume)
    }

    /// Proposes what a job has found. A failure is no fault of the destination, and the next round
    /// proposes it again.
    pub async fn propose(&self, action: impl Into<Action>) {
        let proposal = Proposal::new(action, Principal::system("destination"));
        let proposal = Proposal { epoch: Some(self.epoch), ..proposal };
        if let Err(error) = self.backups.node.propose(proposal).await {
            tracing::debug!(%error, "failed to record the state of a copy");
        }
    }

    /// Records that a snapshot is damaged if `result` says so, and returns None then.
    pub fn unless_damaged<T>(
        &self,
        volume: &Volume,
        snapshot: u64,
        result: io::Result<T>,
    ) -> io::Result<Option<T>> {
        match result {
            Err(error) if is_damage(&error) => {
                tracing::error!(volume = %volume.id, snapshot, %error, "snapshot is damaged");
                let why = error.to_string();
                let damage =
                    DataAction::RecordDamage { volume: volume.volume_key(), snapshot, why };
                Handle::current().block_on(self.propose(damage));
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

/// What the destination has of one volume.
#[derive(Debug, Clone, Default)]
pub(super) struct Copied {
    pub catalog: Option<Volume>,
    /// Snapshots whose objects are there, and that no catalog lists yet.
    pub arrived: Vec<Snapshot>,
    /// Whether the catalog's file has to be written even if it would not change.
    pub is_doubted: bool,
}

impl Copied {
    pub fn snapshots(&self) -> impl Iterator<Item = &Snapshot> {
        self.catalog.iter().flat_map(|catalog| &catalog.snapshots).chain(&self.arrived)
    }

    /// The part of `snapshot` that is there. Its WAL may be shorter.
    pub fn part_of(&self, snapshot: &Snapshot) -> Option<&Snapshot> {
        self.snapshots().find(|it| it.number == snapshot.number && it.root == snapshot.root)
    }
}

/// The backups of the cluster in this generation.
#[derive(Default)]
pub(super) struct Shelf {
    /// Newest first.
    pub entries: Vec<BackupEntry>,
    /// No event up to this one calls for another backup.
    pub seen: EventSeq,
    /// Whether an object of the newest was found damaged.
    pub is_damaged: bool,
}

/// The objects that the sweep must leave, although nothing in the destination names them yet.
///
/// A job does not write an object that is there already, and that object may be garbage which the
/// sweep is about to delete. So a job pins an object before it looks for it, and the sweep deletes
/// only while it holds this lock. The pins of a job that ends during a sweep outlast that sweep,
/// which has not seen the job's result.
#[derive(Default)]
pub(super) struct Pins {
    of_jobs: HashMap<Job, HashSet<Digest>>,
    /// None unless a sweep runs.
    pub of_ended_jobs: Option<HashSet<Digest>>,
}

impl Pins {
    pub fn contains(&self, digest: &Digest) -> bool {
        self.of_jobs.values().chain(&self.of_ended_jobs).any(|pins| pins.contains(digest))
    }

    pub fn release(&mut self, job: Job) {
        let pins = self.of_jobs.remove(&job).unwrap_or_default();
        if let Some(ended) = &mut self.of_ended_jobs {
            ended.extend(pins);
        }
    }
}

/// The leader's knowledge of its generation in the destination.
pub(super) struct Session {
    pub tenure: Arc<Tenure>,
    pub lineage: Arc<Lineage>,
    pub recipients: Recipients,
    pub volumes: Mutex<BTreeMap<VolumeId, Copied>>,
    pub shelf: Mutex<Shelf>,
    pub pins: Mutex<Pins>,
    pub other_generations: Mutex<BTreeSet<u64>>,
    /// When the last sweep began. None if there is garbage that should not wait.
    pub swept_at: Mutex<Option<Instant>>,
    /// As it was last written. It is locked while it is being written.
    head: Mutex<Head>,
    is_complete: AtomicBool,
}

impl Session {
    /// Reads what the generation has, and writes its key and its head. A damaged file counts as
    /// missing, and so is written again.
    pub fn open(
        tenure: Arc<Tenure>,
        lineage: Arc<Lineage>,
        destination: &Destination,
    ) -> Result<Self> {
        let own = &lineage.own;
        own.place.check_marker(Some(&own.seal_key))?;
        let recipients = Recipients::parse(&destination.recipients)?;
        own.wrap_key(&recipients)?;

        let now = tenure.backups.node.now();
        let first = Head { began_at: now, ancestors: lineage.ancestors.clone(), ..Head::default() };
        let mut head = Head { alive_at: now, ..if_intact(own.head())?.unwrap_or(first) };
        head.catalogs.extend(own.volumes()?);
        own.write_head(&head)?;

        let mut volumes = BTreeMap::new();
        for id in head.catalogs.iter().copied() {
            let catalog = if_intact(own.catalog(id))?;
            volumes
                .insert(id, Copied { is_doubted: catalog.is_none(), catalog, arrived: Vec::new() });
        }

        let session = Self {
            shelf: Mutex::new(Self::read_shelf(&lineage)?),
            volumes: Mutex::new(volumes),
            is_complete: AtomicBool::new(head.is_complete),
            head: Mutex::new(head),
            pins: Mutex::default(),
            other_generations: Mutex::default(),
            swept_at: Mutex::default(),
            tenure,
            lineage,
            recipients,
        };
        session.list_other_generations()?;
        Ok(session)
    }

    fn read_shelf(lineage: &Lineage) -> io::Result<Shelf> {
        let mut entries = Vec::new();
        for index in lineage.own.backups()? {
            match if_intact(lineage.own.backup(index))? {
                Some(entry) => entries.push(entry),
                None => lineage.own.remove_backup(index)?,
            }
        }
        let seen = entries.first().map(|newest| newest.point.last_event).unwrap_or_default();
        Ok(Shelf { entries, seen, is_damaged: false })
    }

    pub fn list_other_generations(&self) -> io::Result<()> {
        let own = &self.lineage.own;
        let mut others = BTreeSet::from_iter(numbers_in(&own.place)?);
        others.remove(&own.number);
        *self.other_generations.lock() = others;
        Ok(())
    }

    /// Renews the head, which also shows that an idle cluster still reaches its destination.
    pub fn renew_head(&self, is_complete: bool) -> io::Result<()> {
        self.change_head(|head| head.is_complete |= is_complete)
    }

    /// Makes the head say whether `volume` has a catalog.
    pub fn list_catalog(&self, volume: VolumeId, is_there: bool) -> io::Result<()> {
        if self.head.lock().catalogs.contains(&volume) == is_there {
            return Ok(());
        }
        self.change_head(|head| {
            if is_there {
                head.catalogs.insert(volume);
            } else {
                head.catalogs.remove(&volume);
            }
        })
    }

    /// If somebody else has changed the generation, nothing that is known about it holds any more.
    fn change_head(&self, change: impl FnOnce(&mut Head)) -> io::Result<()> {
        let own = &self.lineage.own;
        let mut head = self.head.lock();
        own.place.check_marker(Some(&own.seal_key))?;
        if if_intact(own.head())?.as_ref() != Some(&*head) {
            self.tenure.end();
        }
        self.tenure.check()?;

        let alive_at = self.tenure.backups.node.now();
        let mut renewed = Head { alive_at, ..head.clone() };
        change(&mut renewed);
        own.write_head(&renewed)?;
        self.is_complete.store(renewed.is_complete, Ordering::Relaxed);
        *head = renewed;
        Ok(())
    }

    /// Whether the head says that this generation needs no ancestor.
    pub fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Relaxed)
    }

    pub fn copied(&self, volume: VolumeId) -> Copied {
        self.volumes.lock().get(&volume).cloned().unwrap_or_default()
    }

    /// Keeps the sweep from an object until `job` has ended.
    pub fn pin(&self, job: Job, digest: Digest) -> io::Result<()> {
        self.pins.lock().of_jobs.entry(job).or_default().insert(digest);
        self.tenure.check()
    }

    /// Makes sure that this generation has an object intact, and returns it.
    pub fn copy(&self, job: Job, key: &DataKey, digest: Digest) -> io::Result<Vec<u8>> {
        self.pin(job, digest)?;
        let present = if_intact(self.lineage.own.get(digest))?;
        let is_missing = present.is_none();
        let object = present.map_or_else(|| self.get(digest), Ok)?;
        key.check(digest, &object)?;
        if is_missing {
            self.lineage.put(digest, object.clone())?;
        }
        Ok(object)
    }
}

/// The objects of snapshots, wherever they are.
impl Objects for Session {
    fn missing(&self, digests: &[Digest]) -> io::Result<Vec<Digest>> {
        self.tenure.local.missing(digests)
    }

    fn put(&self, digest: Digest, bytes: Vec<u8>) -> io::Result<()> {
        self.tenure.local.put(digest, bytes)
    }

    /// An object is lost only if both places have answered.
    fn get(&self, digest: Digest) -> io::Result<Vec<u8>> {
        self.tenure
            .local
            .get(digest)
            .or_else(|here| if_intact(self.lineage.get(digest))?.ok_or(here))
    }
}
