//! The contents of the log, on disk and queued. Readers and the writer share them.

use std::{
    collections::BTreeMap,
    ops::Range,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::{Mutex, MutexGuard};
use rocksdb::{ColumnFamily, DB};

#[cfg(feature = "testing")]
use super::gate;
use crate::{StorageError, open_database::OpenDatabase, rocks};

pub const ENTRIES: &str = "entries";
pub const META: &str = "meta";
pub const VOTE: &[u8] = b"vote";
pub const PURGED: &[u8] = b"purged";

#[derive(Default)]
pub struct State {
    pub vote: Option<Vec<u8>>,
    pub purged: Option<Vec<u8>>,
    pub first: u64,
    pub next: u64,
    /// The entries that are queued but not yet written. They are always the end of the log.
    pub tail: BTreeMap<u64, Arc<[u8]>>,
    /// How many changes are queued and not yet answered.
    pub queued: usize,
}

pub enum Change {
    Append(Vec<(u64, Arc<[u8]>)>),
    Vote(Vec<u8>),
    /// Removes the entries of this range from the end of the log.
    Truncate(Range<u64>),
    /// Removes the entries of this range from the start of the log, and stores the id of the last
    /// removed entry.
    Purge(Range<u64>, Vec<u8>),
}

pub struct Shared {
    pub db: OpenDatabase<DB>,
    pub path: PathBuf,
    pub state: Mutex<State>,
    /// The error of a failed write or sync. After such a failure the disk's contents are unknown,
    /// so nothing more is acknowledged. The writing thread holds this lock, and takes it before
    /// `state`.
    pub failed: Mutex<Option<StorageError>>,
    pub flushed: FlushedLog,
    #[cfg(feature = "testing")]
    pub gate: gate::WriterGate,
}

/// How far the log is on disk. Cheap to clone; does not keep the log open.
#[derive(Debug, Clone, Default)]
pub struct FlushedLog {
    /// Index after the last entry on disk.
    end: Arc<AtomicU64>,
}

impl FlushedLog {
    /// Index of the last entry that is on disk or was purged, or `None` if there never was one.
    pub fn last(&self) -> Option<u64> {
        self.end().checked_sub(1)
    }

    pub(super) fn end(&self) -> u64 {
        self.end.load(Ordering::Acquire)
    }

    pub(super) fn set_end(&self, end: u64) {
        self.end.store(end, Ordering::Release);
    }
}

impl Shared {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub fn family(&self, name: &str) -> Result<&ColumnFamily, StorageError> {
        self.db.cf_handle(name).ok_or_else(|| {
            StorageError::damaged(&self.path, format!("the database has no column family {name}"))
        })
    }

    pub fn meta(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.db
            .get_cf(self.family(META)?, key)
            .map_err(|error| StorageError::rocks("read", &self.path, error))
    }

    pub fn damaged(&self, cause: impl Into<String>) -> StorageError {
        StorageError::damaged(&self.path, cause)
    }

    pub fn index_of(&self, key: &[u8]) -> Result<u64, StorageError> {
        let bytes = key.try_into().map_err(|_| self.damaged("a key of the log is not an index"))?;
        Ok(u64::from_be_bytes(bytes))
    }

    /// Makes `entries` readable as the end of the log, and returns the change that writes them.
    pub fn appended(
        &self,
        state: &mut State,
        entries: Vec<(u64, Vec<u8>)>,
    ) -> Result<Change, StorageError> {
        let mut next = state.next;
        let empty = state.first == state.next;
        for (position, (index, _)) in entries.iter().enumerate() {
            if *index != next && !(empty && position == 0 && *index >= next) {
                return Err(self.damaged(format!(
                    "entry {index} would leave a hole after {}",
                    next.saturating_sub(1)
                )));
            }
            next = index + 1;
        }

        if empty && let Some((first, _)) = entries.first() {
            state.first = *first;
        }
        state.next = next;

        let entries: Vec<(u64, Arc<[u8]>)> =
            entries.into_iter().map(|(index, bytes)| (index, bytes.into())).collect();
        state.tail.extend(entries.iter().map(|(index, bytes)| (*index, Arc::clone(bytes))));
        Ok(Change::Append(entries))
    }

    /// Reads every entry, so that damage and holes are found early. Returns the range of indexes in
    /// the log.
    pub fn verify(&self, first: u64) -> Result<Range<u64>, StorageError> {
        let failed = |error| StorageError::rocks("read", &self.path, error);
        rocks::verify(self.db.raw_iterator_cf_opt(self.family(META)?, rocks::once()), || true)
            .map_err(failed)?;
        let mut iterator = self.db.raw_iterator_cf_opt(self.family(ENTRIES)?, rocks::once());

        // Seeks to the purge point instead of the first key, which avoids scanning the tombstones
        // of purged entries.
        iterator.seek(first.to_be_bytes());
        let mut held: Option<Range<u64>> = None;
        while let Some(key) = iterator.key() {
            let index = self.index_of(key)?;
            held = Some(match held {
                None => index..index + 1,
                Some(held) if held.end == index => held.start..index + 1,
                Some(held) => {
                    return Err(self.damaged(format!("the log has no entry {}", held.end)));
                }
            });
            iterator.next();
        }

        iterator.status().map_err(failed)?;
        match held {
            Some(held) if first > 0 && held.start != first => {
                Err(self.damaged(format!("the log has no entry {first}")))
            }
            held => Ok(held.unwrap_or(first..first)),
        }
    }
}
