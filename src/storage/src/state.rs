//! The database `state/`: entities, and the log index up to which entries were applied.
//!
//! The write-ahead log is written but not synced. After a power loss its tail may be missing, and
//! consensus applies those entries again. The database is therefore opened at its last consistent
//! point (`PointInTime`). The state that remains is exactly the result of some prefix of the log,
//! and records where that prefix ends. The node compares this position with the log, and refuses to
//! start if entries in between are gone.
//!
//! Tolerating only an incomplete last record would not be enough. Blocks that were never synced
//! reach the disk in any order, so the database would refuse to open after many power losses.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use rocksdb::{
    ColumnFamily, DB, DBCompactionStyle, DBRecoveryMode, Snapshot, WriteBatch, WriteOptions,
    checkpoint::Checkpoint,
};

use super::{StorageError, open_database::OpenDatabase, recent_writes::RecentWrites, rocks};
use swell_records::tables::Table;

const META: &str = "meta";
const APPLIED_INDEX: &[u8] = b"applied_index";
const APPLIED: &[u8] = b"applied";
const LOG_FLUSHED: &[u8] = b"log_flushed";

/// Number of tombstones that a forward scan may skip before RocksDB flushes their table and
/// compacts them away. Tables that act as queues, such as open builds and stored answers, would
/// otherwise begin with a hundred thousand tombstones, which every scan would have to skip.
const TOMBSTONES_MAX: usize = 2000;

/// The tables that use universal compaction: their keys rise, and their records stay for days.
/// Leveled compaction merges only files whose keys overlap, so each flush of such a table would
/// leave a small file.
///
/// Universal compaction does not suit the other tables. It keeps the tombstones of a queue that
/// empties, and a merge may need as much free space as the whole table takes.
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

/// The position in the log up to which state is applied.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Applied {
    /// Index of the last log entry that was applied.
    pub index: u64,
    /// Index of the last entry, at most [`Applied::index`], that this server's own log had on disk
    /// when state was written. It lags behind `index` if the other servers formed a quorum without
    /// this server.
    ///
    /// A log that ends before this index has lost entries. A log that only ends before `index` has
    /// not. `None` if the index is unknown, because nothing was on disk or state came from another
    /// server's snapshot.
    pub log_flushed: Option<u64>,
    /// Further data that consensus stores with the index, in its own encoding: the entry's id and
    /// the membership.
    pub details: Vec<u8>,
}

/// A RocksDB snapshot of state after one write. All views share it until the next write, since
/// taking a snapshot locks the whole database.
pub(super) struct Committed {
    pub applied: Option<Applied>,
    snapshot: Snapshot<'static>,
    /// Declared after `snapshot`, which borrows the database and must be dropped first.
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
    /// Declared after `committed` and `db`, so that the database is closed before its directory is
    /// removed.
    folder: GenerationFolder,
    recent_writes: Mutex<RecentWrites>,
}

struct GenerationFolder {
    path: PathBuf,
    /// Whether another generation has replaced this one. If so, the directory is removed when the
    /// last reader is done.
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
    pub(super) fn open(path: &Path) -> Result<Self, StorageError> {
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

        Self::of(DB::open_cf_descriptors(&options, path, families).map_err(failed)?, path)
    }

    /// Opens the tables that exist, and changes no file.
    pub(super) fn open_read_only(path: &Path) -> Result<Self, StorageError> {
        let failed = |error| StorageError::rocks("open", path, error);
        let mut options = rocks::options();
        options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);

        let names = DB::list_cf(&options, path).map_err(failed)?;
        let families = rocks::families(&options, names.iter().map(String::as_str));
        let db = DB::open_cf_descriptors_read_only(&options, path, families, false);
        Self::of(db.map_err(failed)?, path)
    }

    fn of(db: DB, path: &Path) -> Result<Self, StorageError> {
        let db = Arc::new(OpenDatabase::new(db));
        let committed = ArcSwap::new(Committed::new(&db, read_applied(&db, path)?));
        let folder = GenerationFolder { path: path.to_owned(), is_retired: AtomicBool::new(false) };
        Ok(Self { committed, db, folder, recent_writes: Mutex::default() })
    }

    /// Reads every record as long as `go_on` returns true, so that a damaged block is found before
    /// it is needed. Takes as long as reading all files once.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] with the name of the first damaged file.
    pub fn verify(&self, go_on: impl Fn() -> bool) -> Result<(), StorageError> {
        for family in Table::ALL.iter().map(|table| table.name()).chain([META]) {
            let records = self.db.raw_iterator_cf_opt(self.family(family)?, rocks::once());
            rocks::verify(records, &go_on)
                .map_err(|error| StorageError::rocks("read", &self.folder.path, error))?;
        }
        Ok(())
    }

    /// The underlying database. Views show direct writes to it only after the next
    /// [`StateDb::write`].
    pub(super) fn rocks(&self) -> &DB {
        &self.db
    }

    pub(super) fn recent_writes(&self) -> MutexGuard<'_, RecentWrites> {
        self.recent_writes.lock()
    }

    /// Marks this generation as replaced, so that its directory is removed after the last read.
    pub(super) fn retire(&self) {
        self.folder.is_retired.store(true, Ordering::Release);
    }

    /// Returns the directory of the database.
    pub fn path(&self) -> &Path {
        &self.folder.path
    }

    pub(super) fn family(&self, name: &str) -> Result<&ColumnFamily, StorageError> {
        self.db.cf_handle(name).ok_or_else(|| {
            StorageError::damaged(
                &self.folder.path,
                format!("the database has no column family {name}"),
            )
        })
    }

    /// The position up to which state is applied, or `None` if nothing was applied yet.
    pub fn applied(&self) -> Option<Applied> {
        self.committed.load().applied.clone()
    }

    pub(super) fn committed(&self) -> Arc<Committed> {
        self.committed.load_full()
    }

    /// Writes `batch`, which advances state to `applied`, and makes it visible to later views. Only
    /// the single writer may call this.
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

    /// Clears `log_flushed` after a snapshot is installed. The value describes the log of the
    /// server that took the snapshot, and means nothing for this server.
    pub(super) fn forget_flushed_log(&self) -> Result<(), StorageError> {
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
    /// When the sync fails. The disk's contents are then unknown, and the node must stop.
    pub fn sync(&self) -> Result<(), StorageError> {
        swell_system::crash::point("storage::before_state_sync");
        self.db
            .flush_wal(true)
            .map_err(|error| StorageError::rocks("sync", &self.folder.path, error))?;
        swell_system::crash::point("storage::after_state_sync");
        Ok(())
    }

    /// Copies the database to the directory `to`, which must not exist. The large files are
    /// hard-linked. No entries may be applied during the call.
    pub fn checkpoint(&self, to: &Path) -> Result<(), StorageError> {
        let failed = |error| StorageError::rocks("take a checkpoint in", to, error);
        Checkpoint::new(&self.db).map_err(failed)?.create_checkpoint(to).map_err(failed)
    }
}

fn read_applied(db: &DB, path: &Path) -> Result<Option<Applied>, StorageError> {
    let meta = db
        .cf_handle(META)
        .ok_or_else(|| StorageError::damaged(path, "the database has no column family meta"))?;
    let get =
        |key: &[u8]| db.get_cf(meta, key).map_err(|error| StorageError::rocks("read", path, error));
    let number = |bytes: Vec<u8>| match bytes.try_into() {
        Ok(bytes) => Ok(u64::from_be_bytes(bytes)),
        Err(_) => Err(StorageError::damaged(path, "the applied index is not eight bytes long")),
    };
    let Some(index) = get(APPLIED_INDEX)?.map(number).transpose()? else { return Ok(None) };
    let log_flushed = get(LOG_FLUSHED)?.map(number).transpose()?;
    Ok(Some(Applied { index, log_flushed, details: get(APPLIED)?.unwrap_or_default() }))
}

/// The position up to which the state in a checkpoint is applied, read from the checkpoint itself.
///
/// # Errors
/// When the checkpoint cannot be opened.
pub fn applied_of_checkpoint(path: &Path) -> Result<Option<Applied>, StorageError> {
    let mut options = rocksdb::Options::default();
    // This must match the writer's option. Otherwise RocksDB 11.8 tries to remove the logs that the
    // manifest lists, which crashes a read-only open.
    options.set_track_and_verify_wals_in_manifest(true);
    let db = DB::open_cf_for_read_only(&options, path, [META], false);
    read_applied(
        &OpenDatabase::new(db.map_err(|error| StorageError::rocks("open", path, error))?),
        path,
    )
}

#[cfg(test)]
mod tests;
