//! The database `raft/`, which stores the log and the vote as opaque bytes, independent of any Raft
//! library.
//!
//! A dedicated thread writes. It drains its bounded queue into one batch, writes and syncs that
//! batch once, and answers in the order of the queue. Nothing is acknowledged before it is on disk,
//! and no answer overtakes another. Entries that are queued but not yet written are read from
//! memory, so an entry is readable as soon as it is queued.
//!
//! RocksDB's write-ahead log is opened in the mode `TolerateCorruptedTailRecords`. A kill in the
//! middle of a write leaves a truncated last record. That record was never acknowledged, and is
//! dropped. Any other damage is refused, including changed bytes in the last record. The other
//! modes do not fit: `AbsoluteConsistency` would refuse to open after every such kill, and
//! `PointInTime` would silently drop acknowledged entries behind a flipped byte.
//!
//! A truncated file cannot show by itself that acknowledged entries are missing. The node detects
//! that by comparing the end of the log with state.

use std::{ops::Range, path::Path, sync::Arc, thread};

use parking_lot::Mutex;
use rocksdb::{DB, DBRecoveryMode, ReadOptions};
use tokio::sync::{mpsc, oneshot};

use super::{StorageError, files, open_database::OpenDatabase, planted_bug::PlantedBug, rocks};

mod contents;
#[cfg(feature = "testing")]
pub mod gate;
mod writer;

pub use contents::FlushedLog;
use contents::{Change, ENTRIES, META, PURGED, Shared, State, VOTE};
pub use writer::Done;
use writer::{Request, write};

/// Maximum number of changes that wait for the writer. Further callers wait until the queue has
/// room.
const QUEUE_MAX: usize = 1024;

/// An empty column family that keeps earlier versions out of a data directory. They check no format
/// before they vote and apply entries. But they open the log first, and RocksDB then fails with the
/// name of the family that they do not know.
const FENCE: &str =
    "a version later than 0.2.0 has used this directory; run that version, or restore a backup";

/// The fence that version 0.2.0 left in its data directories.
const FORMER_FENCE: &str =
    "a version later than 0.1.0 has used this directory; run that version, or restore a backup";

/// The log and the vote. Cheap to clone. Dropping the last clone waits until all queued changes are
/// written and the database is closed. The directory may then be opened again, and the process may
/// exit.
#[derive(Clone)]
pub struct RaftLog {
    open: Arc<Open>,
}

struct Open {
    shared: Arc<Shared>,
    /// `None` only while the log is being closed.
    queue: Option<mpsc::Sender<Request>>,
    writer: Option<thread::JoinHandle<()>>,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.queue = None;
        let Some(writer) = self.writer.take() else { return };
        // The writer must not join itself. This can run on its thread, since one of its callbacks
        // may hold the last clone.
        if writer.thread().id() != thread::current().id() && writer.join().is_err() {
            tracing::error!(path = %self.shared.path.display(), "the writer of the log panicked");
        }
    }
}

impl RaftLog {
    /// Opens the log in `path`, or creates an empty one. Reads the whole log once, to find damage
    /// early.
    ///
    /// # Errors
    /// When the log is damaged, in use, or not writable.
    pub fn open(path: &Path) -> Result<Self, StorageError> {
        Self::open_with(path, false)
    }

    /// Whether earlier versions refuse this log. That holds for every log that this version
    /// created.
    pub fn is_fenced(&self) -> bool {
        self.open.shared.db.cf_handle(FENCE).is_some()
    }

    /// Makes earlier versions refuse this log for good. The log must have no clones.
    ///
    /// # Errors
    /// When the log cannot be opened again.
    pub fn fence(self) -> Result<Self, StorageError> {
        let path = self.path().to_owned();
        drop(self);
        Self::open_with(&path, true)
    }

    fn open_with(path: &Path, adds_fence: bool) -> Result<Self, StorageError> {
        files::create_dir(path)?;
        let mut options = rocks::options();
        options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);

        // A new log has no list. If the list is damaged, opening the database says so.
        let present = DB::list_cf(&options, path).unwrap_or_default();
        let has = |name: &str| present.iter().any(|family| family == name);
        let mut families = Vec::new();
        if adds_fence || has(FENCE) || !has(ENTRIES) {
            families.push(FENCE);
        }
        if has(FORMER_FENCE) {
            families.push(FORMER_FENCE);
        }
        families.extend([ENTRIES, META]);

        let db = DB::open_cf_descriptors(&options, path, rocks::families(&options, families));
        let db = db.map_err(|error| StorageError::rocks("open", path, error))?;

        let shared = Shared {
            db: OpenDatabase::new(db),
            path: path.to_owned(),
            state: Mutex::default(),
            failed: Mutex::default(),
            flushed: FlushedLog::default(),
            #[cfg(feature = "testing")]
            gate: gate::WriterGate::default(),
        };

        let mut state = State { vote: shared.meta(VOTE)?, ..State::default() };
        if let Some(value) = shared.meta(PURGED)? {
            let (first, id) = value.split_at_checked(8).ok_or_else(|| {
                shared.damaged("the record of the last purged entry is truncated")
            })?;
            state.first = shared.index_of(first)?;
            state.purged = Some(id.to_vec());
        }

        let held = shared.verify(state.first)?;
        state.first = held.start;
        state.next = held.end;
        shared.flushed.set_end(state.next);
        *shared.state() = state;

        let shared = Arc::new(shared);
        let (queue, requests) = mpsc::channel(QUEUE_MAX);
        let writing = Arc::clone(&shared);
        let writer = thread::Builder::new()
            .name("raft-log".into())
            .spawn(move || writer::run(&writing, requests));
        let writer = writer.map_err(|error| StorageError::io("write", path, &error))?;
        Ok(Self { open: Arc::new(Open { shared, queue: Some(queue), writer: Some(writer) }) })
    }

    /// Number of clones of this log. If there is only one, dropping it closes the log.
    pub fn holders(&self) -> usize {
        Arc::strong_count(&self.open)
    }

    fn shared(&self) -> &Shared {
        &self.open.shared
    }

    /// Waits until the queue has room, and reserves a slot.
    async fn reserve(&self) -> Result<mpsc::Permit<'_, Request>, StorageError> {
        let queue = self.open.queue.as_ref().ok_or_else(|| self.ended_error())?;
        queue.reserve().await.map_err(|_| self.ended_error())
    }

    /// Returns the directory of the log.
    pub fn path(&self) -> &Path {
        &self.shared().path
    }

    /// The range of indexes in the log, and the encoded id of the last purged entry.
    pub fn bounds(&self) -> (Range<u64>, Option<Vec<u8>>) {
        let state = self.shared().state();
        (state.first..state.next, state.purged.clone())
    }

    /// A handle that tells how far the log is on disk, without keeping the log open.
    pub fn flushed(&self) -> FlushedLog {
        self.shared().flushed.clone()
    }

    /// The gate with which tests pause the writer.
    #[cfg(feature = "testing")]
    pub fn writer_gate(&self) -> gate::WriterGate {
        self.shared().gate.clone()
    }

    /// The vote, if there ever was one.
    pub fn vote(&self) -> Option<Vec<u8>> {
        self.shared().state().vote.clone()
    }

    /// Saves the vote, and returns once it is on disk.
    ///
    /// # Errors
    /// When the write or its sync fails.
    pub async fn save_vote(&self, vote: Vec<u8>) -> Result<(), StorageError> {
        self.on_disk(|_| Some(Change::Vote(vote))).await
    }

    /// Appends `entries`, whose indexes must continue the log. The entries are readable when this
    /// returns, and on disk when `done` is called.
    ///
    /// # Errors
    /// When the entries would leave a hole, or the writer has ended.
    pub async fn append(
        &self,
        entries: Vec<(u64, Vec<u8>)>,
        mut done: Done,
    ) -> Result<(), StorageError> {
        let permit = self.reserve().await?;
        let mut state = self.shared().state();
        let change = self.shared().appended(&mut state, entries)?;
        if PlantedBug::AcknowledgeBeforeSync.is_on() {
            std::mem::replace(&mut done, Box::new(drop))(Ok(()));
        }
        // Queued under the lock: the order in the queue is the order in the log.
        state.queued += 1;
        permit.send(Request { change, done });
        Ok(())
    }

    /// Like [`RaftLog::append`], but writes on the calling thread if no other change is pending.
    /// That saves waking the writer thread, which takes about as long as the disk does. Use this if
    /// the caller has nothing to do until the entries are on disk.
    ///
    /// # Errors
    /// The same as for [`RaftLog::append`].
    pub async fn append_here(
        &self,
        entries: Vec<(u64, Vec<u8>)>,
        done: Done,
    ) -> Result<(), StorageError> {
        let shared = self.shared();
        if let Some(mut failed) = shared.failed.try_lock() {
            let mut state = shared.state();
            if state.queued == 0 {
                let change = shared.appended(&mut state, entries)?;
                drop(state);
                write(shared, &mut failed, vec![Request { change, done }]);
                return Ok(());
            }
        }
        self.append(entries, done).await
    }

    /// Removes every entry from `from` on; returns once that is on disk.
    ///
    /// # Errors
    /// When the write or its sync fails.
    pub async fn truncate(&self, from: u64) -> Result<(), StorageError> {
        let change = |state: &mut State| {
            let removed = from.max(state.first)..state.next;
            if removed.is_empty() {
                return None;
            }
            state.next = removed.start;
            state.tail.split_off(&removed.start);
            Some(Change::Truncate(removed))
        };
        self.on_disk(change).await
    }

    /// Removes every entry up to `last`, whose encoded id is `id`; returns once that is on disk.
    ///
    /// # Errors
    /// When the write or its sync fails.
    pub async fn purge(&self, last: u64, id: Vec<u8>) -> Result<(), StorageError> {
        let change = |state: &mut State| {
            let removed = state.first..last + 1;
            if state.purged.is_some() && removed.is_empty() {
                return None;
            }
            state.first = removed.end.max(state.first);
            state.next = state.next.max(state.first);
            let kept = state.first;
            state.tail = state.tail.split_off(&kept);
            state.purged = Some(id.clone());
            Some(Change::Purge(removed, id))
        };
        self.on_disk(change).await
    }

    /// The log's entries in `range`, up to a total size of `bytes`, but at least one entry.
    ///
    /// # Errors
    /// When an entry is missing or cannot be read.
    pub fn read(&self, range: Range<u64>, bytes: usize) -> Result<Vec<Arc<[u8]>>, StorageError> {
        let state = self.shared().state();
        let start = range.start.max(state.first);
        let end = range.end.min(state.next);
        if start >= end {
            return Ok(Vec::new());
        }
        let in_memory: Vec<Arc<[u8]>> =
            state.tail.range(start..end).map(|(_, entry)| Arc::clone(entry)).collect();
        let on_disk = start..end - in_memory.len() as u64;
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(on_disk.end.to_be_bytes());
        // The iterator is created under the lock, so that it sees every entry that is not in the
        // tail, and no later purge. It reads after the lock is released.
        let mut iterator =
            self.shared().db.raw_iterator_cf_opt(self.shared().family(ENTRIES)?, options);
        drop(state);

        let mut entries = Vec::new();
        let mut size = 0;
        if !on_disk.is_empty() {
            iterator.seek(on_disk.start.to_be_bytes());
        }
        for index in on_disk {
            let Some((key, value)) = iterator.item().filter(|(key, _)| *key == index.to_be_bytes())
            else {
                iterator
                    .status()
                    .map_err(|error| StorageError::rocks("read", &self.shared().path, error))?;
                return Err(self.shared().damaged(format!("the log has no entry {index}")));
            };
            debug_assert_eq!(key.len(), 8);
            size += value.len();
            entries.push(value.into());
            if size >= bytes {
                return Ok(entries);
            }
            iterator.next();
        }
        for entry in in_memory {
            size += entry.len();
            entries.push(entry);
            if size >= bytes {
                break;
            }
        }
        Ok(entries)
    }

    async fn on_disk(
        &self,
        change: impl FnOnce(&mut State) -> Option<Change>,
    ) -> Result<(), StorageError> {
        let permit = self.reserve().await?;
        let (done, written) = oneshot::channel();
        {
            let mut state = self.shared().state();
            let Some(change) = change(&mut state) else { return Ok(()) };
            state.queued += 1;
            // The receiver is gone if the caller has stopped waiting.
            permit.send(Request { change, done: Box::new(move |result| drop(done.send(result))) });
        }
        written.await.map_err(|_| self.ended_error())?
    }

    fn ended_error(&self) -> StorageError {
        let cause = "the thread that writes the log has stopped".to_owned();
        StorageError::Failed { tried: "write", path: self.shared().path.clone(), cause }
    }
}

#[cfg(test)]
mod tests;
