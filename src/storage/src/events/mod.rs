//! The database `events/`: what happened, by sequence number, by subject, and those of the audit.
//! Append-only, outside state and its snapshots. Knows nothing of who reads.
//!
//! Events are written before the state that they belong to, without a sync. A server that dies in
//! between applies the same entries again and writes the same bytes; what state does not show yet
//! is not read either. After a power loss the tail may be missing although state is further:
//! [`EventStore::last_written`] shows it, and the node applies from an older state again.
//!
//! What a server never had (it installed a snapshot) or no longer has (the cluster agreed to forget
//! it) is a [`Gap`]. Readers never pass over one unaware.

mod gaps;

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use rocksdb::{ColumnFamily, DB, DBRecoveryMode, Direction, IteratorMode, ReadOptions, WriteBatch};

use super::{
    StorageError,
    codec::{self, encode_key},
    files,
    open_database::OpenDatabase,
    rocks,
};
use swell_model::{
    event::{Event, EventSeq, Subject},
    tables::key,
    units::Timestamp,
};

pub use gaps::Gap;
use gaps::Gaps;

const BY_SEQ: &str = "by_seq";
const BY_SUBJECT: &str = "by_subject";
const AUDITED: &str = "audited";
const META: &str = "meta";
const GAPS: &[u8] = b"gaps";

/// The most events that one read returns.
pub const EVENTS_READ_MAX: usize = 10_000;

/// Most events take fewer bytes of a batch, with their keys in the indexes.
const EVENT_BYTES_USUAL: usize = 768;

/// How many events are forgotten in one write.
const FORGOTTEN_AT_ONCE: usize = 1000;

/// Why events cannot be read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum EventsError {
    /// What follows the cursor is not here: forgotten, or never received. Other servers or the
    /// archive may have it.
    #[error(
        "events up to {resume_after} are not kept on this server; read the present state, then follow from there"
    )]
    Gone {
        /// The oldest event after the gap; `None` where none was appended since.
        first_kept: Option<EventSeq>,
        /// The cursor that continues after the gap.
        resume_after: EventSeq,
    },
    /// The events after the cursor are still to come from another server.
    #[error("this server is still fetching earlier events from the others")]
    Fetching,
    /// The database fails.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The database of events. Cheap to clone; every clone is the same database.
#[derive(Clone)]
pub struct EventStore {
    shared: Arc<Shared>,
}

struct Shared {
    db: OpenDatabase<DB>,
    path: PathBuf,
    gaps: Mutex<Gaps>,
    /// The newest event that state shows.
    visible: Mutex<EventSeq>,
    /// The last event that the cluster agreed to forget. Held while a gap is filled.
    forgotten: Mutex<EventSeq>,
    /// Whether another server may have the missing events.
    is_fetching: AtomicBool,
}

impl Shared {
    fn family(&self, name: &str) -> Result<&ColumnFamily, StorageError> {
        self.db.cf_handle(name).ok_or_else(|| {
            StorageError::damaged(&self.path, format!("it has no column family {name}"))
        })
    }

    fn failed(&self, tried: &'static str) -> impl Fn(rocksdb::Error) -> StorageError + '_ {
        move |error| StorageError::rocks(tried, &self.path, error)
    }

    fn write(&self, batch: WriteBatch) -> Result<(), StorageError> {
        self.db.write(batch).map_err(self.failed("write"))
    }

    fn gaps(&self) -> Gaps {
        self.gaps.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Changes the gaps together with what `batch` writes.
    fn change_gaps(
        &self,
        mut batch: WriteBatch,
        change: impl FnOnce(&mut Gaps),
    ) -> Result<(), StorageError> {
        let mut gaps = self.gaps.lock().unwrap_or_else(PoisonError::into_inner);
        let mut changed = gaps.clone();
        change(&mut changed);
        batch.put_cf(
            self.family(META)?,
            GAPS,
            codec::encode(&changed).map_err(|error| self.unusable(error))?,
        );
        self.write(batch)?;
        *gaps = changed;
        Ok(())
    }

    fn unusable(&self, cause: impl ToString) -> StorageError {
        StorageError::damaged(&self.path, cause.to_string())
    }

    fn seq_of(&self, key: &[u8]) -> Result<EventSeq, StorageError> {
        seq_of_key(key).ok_or_else(|| self.unusable("a key is not a sequence number"))
    }
}

/// Twelve bytes, ordered as sequence numbers are.
fn key_of_seq(seq: EventSeq) -> [u8; 12] {
    let mut key = [0; 12];
    key[..8].copy_from_slice(&seq.index.to_be_bytes());
    key[8..].copy_from_slice(&seq.ordinal.to_be_bytes());
    key
}

fn seq_of_key(key: &[u8]) -> Option<EventSeq> {
    let (index, ordinal) = key.split_at_checked(8)?;
    Some(EventSeq {
        index: u64::from_be_bytes(index.try_into().ok()?),
        ordinal: u32::from_be_bytes(ordinal.try_into().ok()?),
    })
}

/// The first sequence number after `seq`.
fn next(seq: EventSeq) -> EventSeq {
    match seq.ordinal.checked_add(1) {
        Some(ordinal) => EventSeq { ordinal, ..seq },
        None => EventSeq { index: seq.index.saturating_add(1), ordinal: 0 },
    }
}

impl EventStore {
    /// Opens the database in `path`, and makes an empty one where there is none. Shows nothing
    /// until [`EventStore::show_up_to`].
    ///
    /// # Errors
    /// When it is damaged, in use, or may not be written.
    pub fn open(path: &Path) -> Result<Self, StorageError> {
        files::create_dir(path)?;
        let mut options = rocks::options();
        options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
        let db = DB::open_cf_descriptors(
            &options,
            path,
            rocks::families(&options, [BY_SEQ, BY_SUBJECT, AUDITED, META]),
        );
        let db = db.map_err(|error| StorageError::rocks("open", path, error))?;
        let (gaps, visible) = (Mutex::default(), Mutex::default());
        let shared = Shared {
            db: OpenDatabase::new(db),
            path: path.to_owned(),
            gaps,
            visible,
            forgotten: Mutex::default(),
            is_fetching: AtomicBool::new(false),
        };
        if let Some(bytes) =
            shared.db.get_cf(shared.family(META)?, GAPS).map_err(shared.failed("read"))?
        {
            *shared.gaps.lock().unwrap_or_else(PoisonError::into_inner) =
                codec::decode(&bytes).map_err(|error| shared.unusable(error))?;
        }
        Ok(Self { shared: Arc::new(shared) })
    }

    /// How many clones of this there are, this one included.
    pub fn holders(&self) -> usize {
        Arc::strong_count(&self.shared)
    }

    /// Writes `events`, in the page cache when this returns. Writing the same ones again changes
    /// nothing.
    ///
    /// # Errors
    /// When they could not be written: the node must stop.
    pub fn append<'e>(
        &self,
        events: impl IntoIterator<Item = &'e Event>,
    ) -> Result<(), StorageError> {
        let shared = &*self.shared;
        let (by_seq, by_subject, audited) =
            (shared.family(BY_SEQ)?, shared.family(BY_SUBJECT)?, shared.family(AUDITED)?);
        let events = events.into_iter();
        let mut batch = WriteBatch::with_capacity_bytes(EVENT_BYTES_USUAL * events.size_hint().0);
        for event in events {
            let value = codec::encode(event).map_err(|error| shared.unusable(error))?;
            batch.put_cf(by_seq, key_of_seq(event.seq), value);
            batch.put_cf(by_subject, subject_key(&event.subject, event.seq), []);
            if event.is_audited() {
                batch.put_cf(audited, key_of_seq(event.seq), []);
            }
        }
        if batch.is_empty() { Ok(()) } else { shared.write(batch) }
    }

    /// Lets readers see events up to `last`: those that belong to state that is committed.
    pub fn show_up_to(&self, last: EventSeq) {
        *self.shared.visible.lock().unwrap_or_else(PoisonError::into_inner) = last;
    }

    /// The newest event that readers see; `0.0` before the first.
    pub fn last(&self) -> EventSeq {
        *self.shared.visible.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The newest event that was written, or the end of a gap after it.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn last_written(&self) -> Result<EventSeq, StorageError> {
        let shared = &*self.shared;
        let mut iterator = shared.db.raw_iterator_cf(shared.family(BY_SEQ)?);
        iterator.seek_to_last();
        let last = iterator.key().map(|key| shared.seq_of(key)).transpose()?;
        iterator.status().map_err(shared.failed("read"))?;
        Ok(last.unwrap_or_default().max(shared.gaps().end()))
    }

    /// The oldest event after the last gap. Readers that begin there or later see every event.
    ///
    /// # Errors
    /// When it cannot be read.
    #[cfg(any(test, feature = "testing"))]
    pub fn first_kept(&self) -> Result<Option<EventSeq>, StorageError> {
        self.first_after(self.shared.gaps().end())
    }

    fn first_after(&self, after: EventSeq) -> Result<Option<EventSeq>, StorageError> {
        let shared = &*self.shared;
        let visible = self.last();
        let mut iterator = shared.db.raw_iterator_cf(shared.family(BY_SEQ)?);
        iterator.seek(key_of_seq(next(after)));
        let first = iterator.key().map(|key| shared.seq_of(key)).transpose()?;
        iterator.status().map_err(shared.failed("read"))?;
        Ok(first.filter(|first| *first <= visible))
    }

    /// The oldest events after `after`, at most `limit` and at most [`EVENTS_READ_MAX`]. Empty
    /// where nothing followed yet.
    ///
    /// # Errors
    /// [`EventsError::Gone`] where what follows `after` is not kept.
    pub fn range(&self, after: EventSeq, limit: usize) -> Result<Vec<Event>, EventsError> {
        let shared = &*self.shared;
        let gaps = shared.gaps();
        self.check_kept(&gaps, after)?;
        let last = gaps.first_from(after).map_or(self.last(), |gap| gap.after.min(self.last()));
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(key_of_seq(next(last)));
        let from = key_of_seq(next(after));
        let mut events = Vec::new();
        if last <= after {
            return Ok(events);
        }
        let found = shared.db.iterator_cf_opt(
            shared.family(BY_SEQ)?,
            options,
            IteratorMode::From(&from, Direction::Forward),
        );
        for item in found.take(limit.min(EVENTS_READ_MAX)) {
            let (_, value) = item.map_err(shared.failed("read"))?;
            events.push(self.decode(&value)?);
        }
        // The first ones may have been forgotten since the check above.
        self.check_kept(&shared.gaps(), after)?;
        Ok(events)
    }

    fn check_kept(&self, gaps: &Gaps, after: EventSeq) -> Result<(), EventsError> {
        let Some(gap) = gaps.at(after) else { return Ok(()) };
        if self.shared.is_fetching.load(Ordering::Relaxed) && after >= self.forgotten() {
            return Err(EventsError::Fetching);
        }
        Err(EventsError::Gone { first_kept: self.first_after(gap.up_to)?, resume_after: gap.up_to })
    }

    /// The events about `subject` that this server has: at most `limit` (and [`EVENTS_READ_MAX`]),
    /// after `after` and oldest first, or before `after` and newest first where `backwards` is set.
    /// Leaves out what stands in a gap.
    ///
    /// # Errors
    /// When they cannot be read.
    pub fn by_subject(
        &self,
        subject: &Subject,
        after: Option<EventSeq>,
        backwards: bool,
        limit: usize,
    ) -> Result<Vec<Event>, StorageError> {
        let prefix = encode_key(&key(subject.to_string().as_str()));
        let visible = next(self.last());
        let (first, end) = match (backwards, after) {
            (false, Some(after)) => (next(after), visible),
            (true, Some(before)) => (EventSeq::default(), before.min(visible)),
            (_, None) => (EventSeq::default(), visible),
        };
        if first >= end {
            return Ok(Vec::new());
        }
        let (first, end) = (subject_key(subject, first), subject_key(subject, end));
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(first.clone());
        options.set_iterate_upper_bound(end.clone());
        let mode = if backwards { IteratorMode::End } else { IteratorMode::Start };
        self.indexed(BY_SUBJECT, prefix.len(), options, mode, limit)
    }

    /// The oldest events after `after` that the audit lists, at most `limit` and at most
    /// [`EVENTS_READ_MAX`]. Leaves out what stands in a gap.
    ///
    /// # Errors
    /// When they cannot be read.
    pub fn audited(&self, after: EventSeq, limit: usize) -> Result<Vec<Event>, StorageError> {
        let end = next(self.last());
        if next(after) >= end {
            return Ok(Vec::new());
        }
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(key_of_seq(next(after)));
        options.set_iterate_upper_bound(key_of_seq(end));
        self.indexed(AUDITED, 0, options, IteratorMode::Start, limit)
    }

    /// Up to `limit` events before `before`, newest first: all, or only those that the audit lists.
    /// Skips gaps.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn newest(
        &self,
        before: EventSeq,
        only_audited: bool,
        limit: usize,
    ) -> Result<Vec<Event>, StorageError> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(key_of_seq(before.min(next(self.last()))));
        self.indexed(
            if only_audited { AUDITED } else { BY_SEQ },
            0,
            options,
            IteratorMode::End,
            limit,
        )
    }

    /// A position from which on every event happened after `at`, at most one log entry too late.
    /// Searches by halves: the time of events never runs backwards.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn end_at(&self, at: Timestamp) -> Result<EventSeq, StorageError> {
        let start_of = |index| EventSeq { index, ordinal: 0 };
        let (mut low, mut high) = (0, self.last().index + 1);
        while low < high {
            let middle = high - (high - low) / 2;
            let is_later =
                self.newest(start_of(middle), false, 1)?.first().is_some_and(|event| event.at > at);
            (low, high) = if is_later { (low, middle - 1) } else { (middle, high) };
        }
        // The events of the entry `low` may have different times.
        Ok(start_of(low + 1))
    }

    /// The events whose sequence numbers stand in the keys of an index, after `prefix` bytes.
    fn indexed(
        &self,
        index: &str,
        prefix: usize,
        options: ReadOptions,
        mode: IteratorMode<'_>,
        limit: usize,
    ) -> Result<Vec<Event>, StorageError> {
        let shared = &*self.shared;
        let mut events = Vec::new();
        for item in shared
            .db
            .iterator_cf_opt(shared.family(index)?, options, mode)
            .take(limit.min(EVENTS_READ_MAX))
        {
            let (key, _) = item.map_err(shared.failed("read"))?;
            let seq =
                key.split_at_checked(prefix).map(|(_, seq)| shared.seq_of(seq)).transpose()?;
            let seq = seq.ok_or_else(|| shared.unusable("a key of an index is cut short"))?;
            // Forgotten between the two reads.
            let Some(value) = shared
                .db
                .get_cf(shared.family(BY_SEQ)?, key_of_seq(seq))
                .map_err(shared.failed("read"))?
            else {
                continue;
            };
            events.push(self.decode(&value)?);
        }
        Ok(events)
    }

    fn decode(&self, value: &[u8]) -> Result<Event, StorageError> {
        codec::decode(value).map_err(|error| self.shared.unusable(error))
    }

    /// Removes every event up to `last`, which a segment of the archive or another server keeps.
    /// Reading them is answered with [`EventsError::Gone`] from the first moment. Forgetting again
    /// what is forgotten does nothing. Stops early where `go_on` says so; what is left goes with
    /// the next call.
    ///
    /// # Errors
    /// When it cannot be written. Call it again: it goes on where it was.
    pub fn forget_up_to(
        &self,
        last: EventSeq,
        go_on: impl Fn() -> bool,
    ) -> Result<(), StorageError> {
        let shared = &*self.shared;
        *shared.forgotten.lock().unwrap_or_else(PoisonError::into_inner) = last;
        // First the gap: a reader sees all of the rest, or that it is gone.
        shared.change_gaps(WriteBatch::default(), |gaps| {
            gaps.add(Gap { after: EventSeq::default(), up_to: last })
        })?;
        let end = key_of_seq(next(last));
        while go_on() {
            let mut options = ReadOptions::default();
            options.set_iterate_upper_bound(end);
            let found =
                shared.db.iterator_cf_opt(shared.family(BY_SEQ)?, options, IteratorMode::Start);
            let mut batch = WriteBatch::default();
            let mut newest = None;
            for item in found.take(FORGOTTEN_AT_ONCE) {
                let (key, value) = item.map_err(shared.failed("read"))?;
                let event = self.decode(&value)?;
                batch.delete_cf(shared.family(BY_SUBJECT)?, subject_key(&event.subject, event.seq));
                newest = Some(shared.seq_of(&key)?);
            }
            let Some(newest) = newest else { return Ok(()) };
            for family in [BY_SEQ, AUDITED] {
                batch.delete_range_cf(
                    shared.family(family)?,
                    key_of_seq(EventSeq::default()),
                    key_of_seq(next(newest)),
                );
            }
            shared.write(batch)?;
        }
        Ok(())
    }

    /// Notes that events up to `last` were never received: state came as a snapshot that goes
    /// further than what was written here.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn skip_to(&self, last: EventSeq) -> Result<(), StorageError> {
        let after = self.last_written()?;
        if last <= after {
            return Ok(());
        }
        tracing::warn!(%after, up_to = %last, "events are missing on this server, others have them");
        self.shared.change_gaps(WriteBatch::default(), |gaps| gaps.add(Gap { after, up_to: last }))
    }

    /// The gaps whose events were not forgotten: other servers may have them.
    pub fn missing(&self) -> Vec<Gap> {
        self.shared.gaps().beyond(self.forgotten())
    }

    /// The end of the gap in which the event after `after` would stand, if there is one.
    pub fn gap_end(&self, after: EventSeq) -> Option<EventSeq> {
        self.shared.gaps().at(after).map(|gap| gap.up_to)
    }

    /// The last event that was given to [`EventStore::forget_up_to`] since the database was opened;
    /// `0.0` before that.
    pub fn forgotten(&self) -> EventSeq {
        *self.shared.forgotten.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets whether readers of missing events are told to wait for them, instead of to go on
    /// without.
    pub fn set_fetching(&self, is_fetching: bool) {
        self.shared.is_fetching.store(is_fetching, Ordering::Relaxed);
    }

    /// Whether some event after `after` is still to come from another server.
    pub fn is_fetching_after(&self, after: EventSeq) -> bool {
        self.shared.is_fetching.load(Ordering::Relaxed)
            && self.missing().iter().any(|gap| gap.up_to > after)
    }

    /// Writes `events`, which follow `after` without a hole, into a gap. Does nothing where some of
    /// them were forgotten meanwhile.
    ///
    /// # Errors
    /// When they cannot be written.
    pub fn fill(&self, after: EventSeq, events: &[Event]) -> Result<(), StorageError> {
        let forgotten = self.shared.forgotten.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(last) = events.last().filter(|_| *forgotten <= after) else { return Ok(()) };
        self.append(events)?;
        self.shared
            .change_gaps(WriteBatch::default(), |gaps| gaps.remove(Gap { after, up_to: last.seq }))
    }

    /// Removes the events after `last`, those of one batch at most: their entries reached neither
    /// state nor the log, and never will.
    ///
    /// # Errors
    /// When they cannot be read or removed.
    pub fn discard_after(&self, last: EventSeq) -> Result<(), StorageError> {
        let (shared, from, mut batch) =
            (&*self.shared, key_of_seq(next(last)), WriteBatch::default());
        for item in shared
            .db
            .iterator_cf(shared.family(BY_SEQ)?, IteratorMode::From(&from, Direction::Forward))
        {
            let (key, value) = item.map_err(shared.failed("read"))?;
            let event = self.decode(&value)?;
            batch.delete_cf(shared.family(BY_SUBJECT)?, subject_key(&event.subject, event.seq));
            batch.delete_cf(shared.family(AUDITED)?, &key);
            batch.delete_cf(shared.family(BY_SEQ)?, &key);
        }
        shared.write(batch)
    }

    /// Syncs everything that was appended.
    ///
    /// # Errors
    /// When the disk refuses; the node must stop.
    pub fn sync(&self) -> Result<(), StorageError> {
        self.shared.db.flush_wal(true).map_err(self.shared.failed("sync"))
    }

    /// Returns the folder of the event log.
    pub fn path(&self) -> &Path {
        &self.shared.path
    }
}

/// The subject as the start of a key, then the sequence number.
fn subject_key(subject: &Subject, seq: EventSeq) -> Vec<u8> {
    let mut bytes = encode_key(&key(subject.to_string().as_str()));
    bytes.extend(key_of_seq(seq));
    bytes
}

#[cfg(test)]
mod tests;
