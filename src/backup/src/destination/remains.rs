//! Reads what a lost cluster has left in its destination, with the recovery key alone. It writes
//! nothing there.

use std::{collections::BTreeMap, io, path::Path, sync::Arc};

use swell_records::{
    backup::{BackupManifest, RecoveryPoint},
    command::Action,
    data::{DataAction, Destination, DestinationAction, Snapshot, Volume, VolumeId},
    tables::{ReadTables as _, Scan},
};
use swell_security::SealKey;
use swell_snapshots::{DataKey, InStore, Objects as _, is_damage, parallel, stream};
use swell_system::error_chain::chain;
use swell_values::units::Timestamp;
use tokio::runtime::Handle;

use super::{
    generation::{
        BackupEntry, Content, Generation, Head, Lineage, if_intact, is_spoiled, numbers_in,
        unwrap_key,
    },
    machine::MachineFiles,
    place::{Address, Place},
    volumes::for_each_object,
};
use crate::{
    error::{BackupError, Result},
    format::Reader,
    keys::RecoveryKey,
    restore::{Backup, ServerData},
};

/// One generation of a destination, opened with a recovery key.
pub struct Remains {
    pub(super) lineage: Lineage,
    /// Whether to do without what is damaged, instead of failing.
    skips_damaged: bool,
}

/// A backup of the cluster in a destination.
pub struct StoredBackup(BackupEntry);

impl StoredBackup {
    /// The time at which it was written.
    pub fn at(&self) -> Timestamp {
        self.0.at
    }

    /// The point in the cluster's history that it holds.
    pub fn point(&self) -> &RecoveryPoint {
        &self.0.point
    }

    /// The files of the machine that wrote it.
    pub fn machine(&self) -> &MachineFiles {
        &self.0.machine
    }
}

impl Remains {
    /// Opens `generation`, or else the newest one that has a backup.
    pub fn open(
        address: Address,
        key: &RecoveryKey,
        generation: Option<u64>,
        skips_damaged: bool,
    ) -> Result<Self> {
        let place = Arc::new(Place::open(address)?);
        place.check_marker(None)?;
        let numbers = numbers_in(&place)?;
        let seal_key = seal_key_in(&place, &numbers, key)?;
        let any = Generation { place, number: 0, seal_key };

        let mut usable = Vec::new();
        for number in numbers {
            if !any.beside(number).backups()?.is_empty() {
                usable.push(number);
            }
        }
        let own = any.beside(match generation {
            Some(number) if usable.contains(&number) => number,
            Some(number) => return Err(BackupError::NoSuchGeneration(number, usable)),
            None => newest(&any, &usable)?,
        });
        let ancestors = if_intact(own.head())?.unwrap_or_default().ancestors;
        Ok(Self { lineage: Lineage { own, ancestors }, skips_damaged })
    }

    /// The cluster's seal key.
    pub fn seal_key(&self) -> &SealKey {
        &self.lineage.own.seal_key
    }

    /// Returns None for something that is damaged and may be skipped. `what` names it.
    pub(super) fn unless_skipped<T>(&self, what: &str, read: io::Result<T>) -> Result<Option<T>> {
        match read {
            Ok(value) => Ok(Some(value)),
            Err(error) if !is_spoiled(&error) => Err(error.into()),
            Err(_) if self.skips_damaged => Ok(None),
            Err(error) => Err(BackupError::Spoiled { what: what.to_owned(), why: chain(&error) }),
        }
    }

    /// The newest backup of the cluster whose state is intact.
    pub fn newest_backup(&self) -> Result<StoredBackup> {
        let own = &self.lineage.own;
        let key = own.backup_key();
        for index in own.backups()? {
            let read = own.backup(index).and_then(|entry| {
                own.contents_of(&entry)?;
                io::copy(&mut stream::Reader::open(&key, own, entry.state)?, &mut io::sink())?;
                Ok(entry)
            });
            if let Some(entry) = self.unless_skipped("the newest backup of the cluster", read)? {
                return Ok(StoredBackup(entry));
            }
        }
        Err(BackupError::NoBackup)
    }

    /// Restores the state, the events and the content of `backup`, and checks all of it.
    pub fn restore(&self, backup: &StoredBackup, into: &ServerData) -> Result<BackupManifest> {
        let own = &self.lineage.own;
        let key = own.backup_key();
        let frames = Reader::plain(stream::Reader::open(&key, own, backup.0.state)?)?;
        let manifest = Backup::begin(frames)?.read(Some(into))?;
        into.compare(&manifest)?;

        for Content { digest, stream_root, bytes, .. } in own.contents_of(&backup.0)? {
            let opened = stream::Reader::open(&key, &self.lineage, stream_root);
            let stored = match opened {
                Ok(mut reader) => into.store_from(digest, bytes, &mut reader)?,
                Err(error) => Err(error),
            };
            self.unless_skipped("an artifact, an image or a repository", stored)?;
        }
        Ok(manifest)
    }

    /// The catalogs, by volume. A generation that has never had everything still relies on its
    /// ancestors for the snapshots that it lacks.
    pub(super) fn catalogs(&self) -> Result<BTreeMap<VolumeId, Volume>> {
        let Lineage { own, ancestors } = &self.lineage;
        let mut catalogs: BTreeMap<VolumeId, Volume> = BTreeMap::new();
        for number in [&own.number].into_iter().chain(ancestors) {
            let generation = own.beside(*number);
            // An ancestor may have been pruned. But this generation must have its head, or the loss
            // of a catalog could be hidden by removing that too.
            let head = if *number == own.number {
                self.unless_skipped("the list of the volumes", generation.head())?
            } else {
                if_intact(generation.head())?
            };
            let Head { catalogs: mut listed, is_complete, .. } = head.unwrap_or_default();
            listed.extend(generation.volumes()?);

            for id in listed {
                let what = format!("the catalog of volume {id}");
                let Some(found) = self.unless_skipped(&what, generation.catalog(id))? else {
                    continue;
                };
                let merged = catalogs.entry(id).or_insert_with(|| found.clone());
                // The sort is stable, so the later generation's record of a snapshot stays.
                merged.snapshots.extend(found.snapshots);
                merged.snapshots.sort_by_key(|snapshot| snapshot.number);
                merged.snapshots.dedup_by_key(|snapshot| snapshot.number);
            }
            if is_complete {
                break;
            }
        }
        Ok(catalogs)
    }

    /// Fetches the newest data of each volume that is in use, which proves that it can be restored.
    /// Returns the commands with which the restored cluster, whose data directory is `data`, takes
    /// over the snapshots and this destination.
    pub fn take_over(&self, restored: &ServerData, data: &Path) -> Result<Vec<Action>> {
        let view = restored.folder.state().view();
        let mut catalogs = self.catalogs()?;
        view.for_each(Scan::all(), |mut volume: Volume| {
            // Without a catalog, only what the cluster had recorded as copied can be there.
            volume.snapshots.retain(|snapshot| snapshot.safe_until.is_some());
            catalogs.entry(volume.id).or_insert(volume);
        })?;

        let mut actions = Vec::new();
        let local = InStore::new(Arc::clone(&restored.content), Handle::current());
        for mut catalog in catalogs.into_values() {
            if catalog.is_in_use && !catalog.is_exempt {
                self.fetch_newest(&mut catalog, &local)?;
            }
            actions.push(DataAction::Adopt(Box::new(catalog)).into());
        }

        // The destination may be mounted elsewhere here, or have other credentials.
        let recipients = Destination::load(&view)?.unwrap_or_default().recipients;
        let settings = self.lineage.own.place.settings(self.seal_key(), recipients, data)?;
        actions.push(DestinationAction::Set(Box::new(settings)).into());
        Ok(actions)
    }

    /// Copies the newest intact snapshot of `catalog` to `local`, and marks those that it skips.
    fn fetch_newest(&self, catalog: &mut Volume, local: &InStore) -> Result<()> {
        let key = DataKey::of_volume(self.seal_key(), catalog.id);
        for snapshot in newest_first(catalog) {
            let fetched = self.fetch(&key, &snapshot, local);
            let why = fetched.as_ref().err().filter(|error| is_damage(error)).map(|it| chain(it));
            if self.unless_skipped(&name_of(catalog, &snapshot), fetched)?.is_some() {
                break;
            }
            for listed in catalog.snapshots.iter_mut().filter(|it| it.number == snapshot.number) {
                listed.damage.clone_from(&why);
            }
        }
        Ok(())
    }

    fn fetch(&self, key: &DataKey, snapshot: &Snapshot, local: &InStore) -> io::Result<()> {
        let mut objects = Vec::new();
        for_each_object(key, &self.lineage, snapshot, |digest| objects.push(digest))?;
        objects.sort_unstable();
        objects.dedup();
        let fetch = |digest| {
            let object = self.lineage.get(digest)?;
            key.check(digest, &object)?;
            local.put(digest, object)
        };
        parallel::map(objects, parallel::TRANSFERS, fetch).map(drop)
    }
}

/// The snapshots from which a restore of the newest data would choose, in that order.
pub(super) fn newest_first(catalog: &Volume) -> Vec<Snapshot> {
    let mut snapshots = Vec::from_iter(catalog.own().cloned());
    snapshots.sort_by_key(Snapshot::until);
    snapshots.reverse();
    snapshots
}

/// A snapshot in a sentence.
pub(super) fn name_of(catalog: &Volume, snapshot: &Snapshot) -> String {
    let deployment = &catalog.deployment;
    format!("snapshot {} of {} in {}", snapshot.number, deployment.pipeline, deployment.environment)
}

/// All generations have the same seal key, so the first that opens will do.
fn seal_key_in(place: &Place, numbers: &[u64], key: &RecoveryKey) -> Result<SealKey> {
    let mut first_error = None;
    for number in numbers {
        match unwrap_key(place, *number, key) {
            Ok(seal_key) => return Ok(seal_key),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or(BackupError::NoBackup))
}

/// The first of `numbers`, unless another was written after it began. It may then be a drill, which
/// lacks all that the real cluster has written since.
fn newest(any: &Generation, numbers: &[u64]) -> Result<u64> {
    let mut heads: Vec<(u64, Option<Head>)> = Vec::new();
    for number in numbers {
        heads.push((*number, if_intact(any.beside(*number).head())?));
    }
    let ((newest, head), older) = heads.split_first().ok_or(BackupError::NoBackup)?;
    let has_ended_before = |other: &Option<Head>| {
        other.as_ref().zip(head.as_ref()).is_some_and(|(old, new)| old.alive_at <= new.began_at)
    };
    if older.iter().all(|(_, other)| has_ended_before(other)) {
        return Ok(*newest);
    }

    let describe = |(number, head): &(u64, Option<Head>)| match head {
        Some(head) => {
            format!("{number} (written from {} to {})", utc(head.began_at), utc(head.alive_at))
        }
        None => number.to_string(),
    };
    Err(BackupError::AmbiguousGeneration(Vec::from_iter(heads.iter().map(describe)).join(", ")))
}

fn utc(at: Timestamp) -> jiff::Timestamp {
    jiff::Timestamp::from_second((at.0 / 1000) as i64).unwrap_or_default()
}
