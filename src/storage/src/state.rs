//! The database `state/`: entities, and the log index up to which entries were applied. Knows
//! nothing of how servers agreed on it.
//!
//! Each time a snapshot of another server is installed, a new generation of the database takes the
//! old one's place: a folder with a higher number. Renaming it into `state/` is what makes it
//! count; the highest number is the present one. Readers of the old one keep it until they are
//! done.
//!
//! The write-ahead log is written and not synced: after a power loss a tail of it may be missing,
//! and consensus applies that again. So the database is opened at the last consistent point
//! (`PointInTime`): whatever remains is exactly what some prefix of the log led to, and how far it
//! goes is in it. The node compares that with what the log still holds, and refuses when entries
//! between are gone. Tolerating only an incomplete last record would refuse to start after many
//! power losses, since blocks that were never synced reach the disk in any order.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwap;
use rocksdb::{
    ColumnFamily, DB, DBCompactionStyle, DBRecoveryMode, Snapshot, WriteBatch, WriteOptions,
    checkpoint::Checkpoint,
};

use super::{
    StateTx, StorageError, View, checkpoint::SnapshotDir, files, open_database::OpenDatabase,
    recent_writes::RecentWrites, rocks,
};
use swell_model::tables::Table;

const META: &str = "meta";
const APPLIED_INDEX: &[u8] = b"applied_index";
const APPLIED: &[u8] = b"applied";
const LOG_FLUSHED: &[u8] = b"log_flushed";

/// A forward scan that skips so many deleted records makes RocksDB flush their table and compact
/// them away. Tables that are queues, such as open builds and kept answers, would otherwise begin
/// with a hundred thousand of them, which every scan skips.
const TOMBSTONES_MAX: usize = 2000;

/// Tables whose keys rise and whose records stay for days. Compaction by levels merges no files
/// whose keys do not overlap, so each flush would leave a small file. These have universal
/// compaction, which is not for all: it keeps the deleted records of a queue that empties, and a
/// merge may need as much free space as its table takes.
const APPENDED: [Table; 11] = [
    Table::ArchiveEntries,
    Table::ArtifactExpiries,
    Table::Builds,
    Table::BuildsByPipeline,
    Table::Releases,
    Table::RolloutEvidence,
    Table::RolloutPlans,
    Table::RolloutPlanTargets,
    Table::Rollouts,
    Table::RolloutsByPipeline,
    Table::RolloutTargets,
];

/// How far state has come.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Applied {
    /// Index of the last log entry that was applied.
    pub index: u64,
    /// Index of the last entry, up to [`Applied::index`], that this server's own log had on disk by
    /// then. It lags where the others made a quorum without this server. A log that ends before it
    /// has lost entries; one that only ends before `index` has not. `None` where that is not known:
    /// nothing was on disk, or state came as a snapshot of another server.
    pub log_flushed: Option<u64>,
    /// What consensus keeps beside the index (the entry's id, the membership), in its own encoding.
    pub details: Vec<u8>,
}

/// State as one write left it. All views until the next write share it, since taking a snapshot
/// takes a lock of the whole database.
pub(super) struct Committed {
    pub applied: Option<Applied>,
    snapshot: Snapshot<'static>,
    /// After `snapshot`, which borrows it.
    _db: Arc<OpenDatabase<DB>>,
}

impl Committed {
    fn new(db: &Arc<OpenDatabase<DB>>, applied: Option<Applied>) -> Arc<Self> {
        // SAFETY: the database neither moves nor is closed while the snapshot exists: a clone of
        // its `Arc` is dropped after the snapshot.
        let snapshot =
            unsafe { std::mem::transmute::<Snapshot<'_>, Snapshot<'static>>(db.snapshot()) };
        Arc::new(Self { applied, snapshot, _db: Arc::clone(db) })
    }

    pub fn snapshot(&self) -> &Snapshot<'_> {
        &self.snapshot
    }
}

/// One generation of the database.
pub struct StateDb {
    committed: ArcSwap<Committed>,
    db: Arc<OpenDatabase<DB>>,
    /// After `committed` and `db`: the database is closed before its folder is removed.
    folder: GenerationFolder,
    recent_writes: Mutex<RecentWrites>,
}

struct GenerationFolder {
    path: PathBuf,
    /// Another generation took its place: the folder is removed with the last reader.
    is_retired: AtomicBool,
}

impl Drop for GenerationFolder {
    fn drop(&mut self) {
        if self.is_retired.load(Ordering::Acquire)
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "failed to remove a former generation of state, the next start tries again");
        }
    }
}

impl StateDb {
    fn open(path: &Path) -> Result<Self, StorageError> {
        let failed = |error| StorageError::rocks("open", path, error);
        let flush_trigger = format!("memtable_op_scan_flush_trigger={TOMBSTONES_MAX}");
        let mut options =
            rocks::options().get_options_from_string(flush_trigger).map_err(failed)?;
        options.add_compact_on_deletion_collector_factory(TOMBSTONES_MAX, TOMBSTONES_MAX / 4, 0.0);
        options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
        let others = Table::ALL
            .iter()
            .filter(|table| !APPENDED.contains(table))
            .map(|table| table.name())
            .chain([META]);
        let mut families = rocks::families(&options, others);
        let mut merging = options.clone();
        merging.set_compaction_style(DBCompactionStyle::Universal);
        families.extend(rocks::families(&merging, APPENDED.map(Table::name)));
        let db = Arc::new(OpenDatabase::new(
            DB::open_cf_descriptors(&options, path, families).map_err(failed)?,
        ));
        let committed = ArcSwap::new(Committed::new(&db, read_applied(&db, path)?));
        let folder = GenerationFolder { path: path.to_owned(), is_retired: AtomicBool::new(false) };
        Ok(Self { committed, db, folder, recent_writes: Mutex::default() })
    }

    /// Reads every record while `go_on` says so, so that a damaged block is found before somebody
    /// needs it. Takes as long as reading all files once.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] with the name of the first file that is not as it was written.
    pub fn verify(&self, go_on: impl Fn() -> bool) -> Result<(), StorageError> {
        for family in Table::ALL.iter().map(|table| table.name()).chain([META]) {
            let records = self.db.raw_iterator_cf_opt(self.family(family)?, rocks::once());
            rocks::verify(records, &go_on)
                .map_err(|error| StorageError::rocks("read", &self.folder.path, error))?;
        }
        Ok(())
    }

    /// Views show what is written to it only after the next [`StateDb::write`].
    pub(super) fn rocks(&self) -> &DB {
        &self.db
    }

    pub(super) fn recent_writes(&self) -> MutexGuard<'_, RecentWrites> {
        self.recent_writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the folder of the database.
    pub fn path(&self) -> &Path {
        &self.folder.path
    }

    pub(super) fn family(&self, name: &str) -> Result<&ColumnFamily, StorageError> {
        self.db.cf_handle(name).ok_or_else(|| {
            StorageError::damaged(&self.folder.path, format!("it has no column family {name}"))
        })
    }

    /// Begins a transaction. There is one writer: two at a time would overwrite each other's
    /// records.
    pub fn transaction(&self) -> StateTx<'_> {
        StateTx::new(self)
    }

    /// How far state has come; `None` where nothing was applied yet.
    pub fn applied(&self) -> Option<Applied> {
        self.committed.load().applied.clone()
    }

    pub(super) fn committed(&self) -> Arc<Committed> {
        self.committed.load_full()
    }

    /// Writes `batch`, after which state has come as far as `applied`, and shows it to later views.
    /// For the one writer.
    pub(super) fn write(
        &self,
        batch: WriteBatch,
        options: &WriteOptions,
        applied: Option<Applied>,
    ) -> Result<(), StorageError> {
        self.db
            .write_opt(batch, options)
            .map_err(|error| StorageError::rocks("write", &self.folder.path, error))?;
        self.committed.store(Committed::new(&self.db, applied));
        Ok(())
    }

    pub(super) fn put_applied(
        &self,
        batch: &mut WriteBatch,
        applied: &Applied,
    ) -> Result<(), StorageError> {
        let meta = self.family(META)?;
        batch.put_cf(meta, APPLIED_INDEX, applied.index.to_be_bytes());
        match applied.log_flushed {
            Some(index) => batch.put_cf(meta, LOG_FLUSHED, index.to_be_bytes()),
            None => batch.delete_cf(meta, LOG_FLUSHED),
        }
        batch.put_cf(meta, APPLIED, &applied.details);
        Ok(())
    }

    /// A snapshot says how far the log of the server that took it was on disk, which means nothing
    /// for this one.
    fn forget_flushed_log(&self) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        batch.delete_cf(self.family(META)?, LOG_FLUSHED);
        self.write(
            batch,
            &WriteOptions::default(),
            self.applied().map(|applied| Applied { log_flushed: None, ..applied }),
        )?;
        self.sync()
    }

    /// Syncs everything that was committed.
    ///
    /// # Errors
    /// When the disk refuses; nothing is known about it then, and the node must stop.
    pub fn sync(&self) -> Result<(), StorageError> {
        swell_system::crash::point("storage::before_state_sync");
        self.db
            .flush_wal(true)
            .map_err(|error| StorageError::rocks("sync", &self.folder.path, error))?;
        swell_system::crash::point("storage::after_state_sync");
        Ok(())
    }

    /// A copy of the database in the folder `to`, which must not exist, that shares the large
    /// files. Take it where nothing is applied beside it.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn checkpoint(&self, to: &Path) -> Result<(), StorageError> {
        let failed = |error| StorageError::rocks("take a checkpoint in", to, error);
        Checkpoint::new(&self.db).map_err(failed)?.create_checkpoint(to).map_err(failed)
    }
}

fn read_applied(db: &DB, path: &Path) -> Result<Option<Applied>, StorageError> {
    let meta = db
        .cf_handle(META)
        .ok_or_else(|| StorageError::damaged(path, "it has no column family meta"))?;
    let get =
        |key: &[u8]| db.get_cf(meta, key).map_err(|error| StorageError::rocks("read", path, error));
    let number = |bytes: Vec<u8>| match bytes.try_into() {
        Ok(bytes) => Ok(u64::from_be_bytes(bytes)),
        Err(_) => Err(StorageError::damaged(path, "the applied index has not eight bytes")),
    };
    let Some(index) = get(APPLIED_INDEX)?.map(number).transpose()? else { return Ok(None) };
    let log_flushed = get(LOG_FLUSHED)?.map(number).transpose()?;
    Ok(Some(Applied { index, log_flushed, details: get(APPLIED)?.unwrap_or_default() }))
}

/// How far the state in a checkpoint has come, read from the checkpoint itself.
///
/// # Errors
/// When it cannot be opened.
pub fn applied_of_checkpoint(path: &Path) -> Result<Option<Applied>, StorageError> {
    let mut options = rocksdb::Options::default();
    // As the writer did. Otherwise RocksDB 11.8 tries to remove the logs that the manifest lists,
    // which crashes a read-only open.
    options.set_track_and_verify_wals_in_manifest(true);
    let db = DB::open_cf_for_read_only(&options, path, [META], false);
    read_applied(
        &OpenDatabase::new(db.map_err(|error| StorageError::rocks("open", path, error))?),
        path,
    )
}

/// The present generation of the database, wherever it is used.
#[derive(Clone)]
pub struct StateStore {
    dir: PathBuf,
    current: Arc<ArcSwap<StateDb>>,
}

impl StateStore {
    /// Opens the database in `dir`, and makes an empty one where there is none. Most damage is
    /// found only when it is read, or by
    /// [`StateDb::verify`]: a start does not take longer because state is large.
    ///
    /// # Errors
    /// When it is damaged, in use, or may not be written.
    pub fn open(dir: &Path) -> Result<Self, StorageError> {
        files::create_dir(dir)?;
        let mut generations = Vec::new();
        for path in files::entries(dir)? {
            match generation_of(&path) {
                Some(generation) => generations.push(generation),
                // What was not renamed into its place never counted.
                None => files::remove(&path)?,
            }
        }
        let present = generations.iter().copied().max().unwrap_or(1);
        for old in generations.into_iter().filter(|old| *old < present) {
            files::remove(&folder(dir, old))?;
        }
        let db = StateDb::open(&folder(dir, present))?;
        Ok(Self { dir: dir.to_owned(), current: Arc::new(ArcSwap::from_pointee(db)) })
    }

    /// The present generation.
    pub fn current(&self) -> Arc<StateDb> {
        self.current.load_full()
    }

    /// State as it is now.
    pub fn view(&self) -> View {
        View::new(self.current())
    }

    /// How many clones of this there are, this one included.
    pub fn holders(&self) -> usize {
        Arc::strong_count(&self.current)
    }

    /// Puts the snapshot in the place of what is there. The snapshot's files remain as they are.
    /// Verify a snapshot that came over the network first, with [`SnapshotDir::verify`]: this
    /// compares sizes only.
    ///
    /// # Errors
    /// When the snapshot is damaged or cannot be copied: the present state remains.
    pub fn install(&self, snapshot: &SnapshotDir) -> Result<(), StorageError> {
        self.replace(|coming| {
            snapshot.copy_database(coming)?;
            StateDb::open(coming)?.forget_flushed_log()
        })
    }

    /// Puts an empty database in the place of what is there, for a log that still has every entry.
    ///
    /// # Errors
    /// When it cannot be made: the present state remains.
    pub fn start_over(&self) -> Result<(), StorageError> {
        self.replace(|coming| StateDb::open(coming)?.sync())
    }

    fn replace(
        &self,
        fill: impl FnOnce(&Path) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let old = self.current();
        let generation = generation_of(old.path()).unwrap_or(0) + 1;
        let coming = self.dir.join(format!("coming-{generation}"));
        files::remove(&coming)?;
        fill(&coming)?;
        let path = folder(&self.dir, generation);
        swell_system::crash::point("storage::before_install");
        files::rename(&coming, &path)?;
        swell_system::crash::point("storage::after_install");
        let new = StateDb::open(&path)?;
        self.current.store(Arc::new(new));
        old.folder.is_retired.store(true, Ordering::Release);
        Ok(())
    }
}

fn folder(dir: &Path, generation: u64) -> PathBuf {
    dir.join(format!("{generation:06}"))
}

fn generation_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.parse().ok()
}

#[cfg(test)]
mod tests;
