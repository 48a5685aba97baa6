//! The database `events/`: the event log by sequence number, with an index by subject and an index
//! of audited events. It is append-only, and is not part of state or its snapshots.
//!
//! Events are written before the state that they belong to, without a sync. A server that dies in
//! between applies the same entries again and writes the same bytes. Readers do not see an event
//! until state includes it. After a power loss, the newest events may be missing although state
//! includes them. [`EventStore::last_written`] reveals this, and the node then applies the log
//! again from an older state.
//!
//! A [`Gap`] records events that a server never had, because it installed a snapshot, or no longer
//! has, because the cluster agreed to forget them. A reader that follows the log never skips a gap
//! unknowingly.

mod gaps;

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use rocksdb::{ColumnFamily, DB, DBRecoveryMode, Direction, IteratorMode, ReadOptions, WriteBatch};

use super::{
    StorageError,
    codec::{self, encode_key},
    files,
    open_database::OpenDatabase,
    rocks,
};
use swell_records::{event::Event, tables::key};
use swell_values::{
    event_seq::EventSeq,
    subject::Subject,
    units::{Millis, Timestamp},
};

pub use gaps::Gap;
use gaps::Gaps;

const BY_SEQ: &str = "by_seq";
const BY_SUBJECT: &str = "by_subject";
const AUDITED: &str = "audited";
const META: &str = "meta";
const GAPS: &[u8] = b"gaps";

/// The prefix of the keys in [`META`] that mark the start of a *stretch*: a run of events whose
/// times rise. A new one starts when clocks that were ahead are corrected. A key ends with the
/// sequence number of the stretch's first event, and its value is the time of that event.
const STRETCH: &[u8] = b"stretch/";

/// The largest step back in time that starts no stretch. Commands can overtake each other.
const JITTER_MAX: Millis = Millis::from_secs(1);

/// Maximum number of events that one read returns.
pub const EVENTS_READ_MAX: usize = 10_000;

/// Estimated bytes of one event in a write batch, including its index keys. Most events take fewer.
const EVENT_BYTES_USUAL: usize = 768;

/// Number of forgotten events that one write removes.
const FORGOTTEN_AT_ONCE: usize = 1000;

/// Why events cannot be read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum EventsError {
    /// This server lacks the events after the cursor: they were forgotten, or never received. Other
    /// servers or the archive may have them.
    #[error(
        "events up to {resume_after} are not kept on this server; read the present state, then follow from there"
    )]
    Gone {
        /// The oldest event after the gap, or `None` if none has been appended since.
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
    /// The newest event that state includes. Readers see no later event.
    visible: Mutex<EventSeq>,
    /// The last event that the cluster agreed to forget. The lock is held while a gap is being
    /// filled.
    forgotten: Mutex<EventSeq>,
    /// Whether another server may have the missing events.
    is_fetching: AtomicBool,
    /// The time of the event that was appended last. It begins at the maximum, so that the first
    /// event after opening starts a stretch. A needless stretch does no harm.
    appended_at: AtomicU64,
}

impl Shared {
    fn family(&self, name: &str) -> Result<&ColumnFamily, StorageError> {
        self.db.cf_handle(name).ok_or_else(|| {
            StorageError::damaged(&self.path, format!("the database has no column family {name}"))
        })
    }

    fn failed(&self, tried: &'static str) -> impl Fn(rocksdb::Error) -> StorageError + '_ {
        move |error| StorageError::rocks(tried, &self.path, error)
    }

    fn write(&self, batch: WriteBatch) -> Result<(), StorageError> {
        self.db.write(batch).map_err(self.failed("write"))
    }

    fn gaps(&self) -> Gaps {
        self.gaps.lock().clone()
    }

    /// Changes the gaps atomically with the writes of `batch`.
    fn change_gaps(
        &self,
        mut batch: WriteBatch,
        change: impl FnOnce(&mut Gaps),
    ) -> Result<(), StorageError> {
        let mut gaps = self.gaps.lock();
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

/// Encodes `seq` as twelve bytes that sort as sequence numbers do.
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
    /// Opens the database in `path`, or creates an empty one. No event is visible until
    /// [`EventStore::show_up_to`] is called.
    ///
    /// # Errors
    /// When the database is damaged, in use, or not writable.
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
        let gaps = Mutex::default();
        let visible = Mutex::default();

        let shared = Shared {
            db: OpenDatabase::new(db),
            path: path.to_owned(),
            gaps,
            visible,
            forgotten: Mutex::default(),
            is_fetching: AtomicBool::new(false),
            appended_at: AtomicU64::new(u64::MAX),
        };

        if let Some(bytes) =
            shared.db.get_cf(shared.family(META)?, GAPS).map_err(shared.failed("read"))?
        {
            *shared.gaps.lock() = codec::decode(&bytes).map_err(|error| shared.unusable(error))?;
        }
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Number of clones of this store, including this one.
    pub fn holders(&self) -> usize {
        Arc::strong_count(&self.shared)
    }

    /// Writes `events`, which are in the page cache when this returns. Writing the same events
    /// again changes nothing.
    ///
    /// # Errors
    /// When the events could not be written. The node must then stop.
    pub fn append<'e>(
        &self,
        events: impl IntoIterator<Item = &'e Event>,
    ) -> Result<(), StorageError> {
        let shared = &*self.shared;
        let by_seq = shared.family(BY_SEQ)?;
        let by_subject = shared.family(BY_SUBJECT)?;
        let audited = shared.family(AUDITED)?;
        let events = events.into_iter();
        let mut batch = WriteBatch::with_capacity_bytes(EVENT_BYTES_USUAL * events.size_hint().0);
        for event in events {
            let value = codec::encode(event).map_err(|error| shared.unusable(error))?;
            batch.put_cf(by_seq, key_of_seq(event.seq), value);
            batch.put_cf(by_subject, subject_key(&event.subject, event.seq), []);
            if event.is_audited() {
                batch.put_cf(audited, key_of_seq(event.seq), []);
            }

            let previous = Timestamp(shared.appended_at.swap(event.at.0, Ordering::Relaxed));
            if previous.since(event.at) > JITTER_MAX {
                let start = [STRETCH, key_of_seq(event.seq).as_slice()].concat();
                batch.put_cf(shared.family(META)?, start, event.at.0.to_be_bytes());
            }
        }
        if batch.is_empty() { Ok(()) } else { shared.write(batch) }
    }

    /// Makes the events up to `last` visible to readers. Their state must already be committed.
    pub fn show_up_to(&self, last: EventSeq) {
        *self.shared.visible.lock() = last;
    }

    /// The newest event that readers see; `0.0` before the first.
    pub fn last(&self) -> EventSeq {
        *self.shared.visible.lock()
    }

    /// The newest event that was written, or the end of the last gap if that is later.
    pub fn last_written(&self) -> Result<EventSeq, StorageError> {
        let shared = &*self.shared;
        let mut iterator = shared.db.raw_iterator_cf(shared.family(BY_SEQ)?);
        iterator.seek_to_last();
        let last = iterator.key().map(|key| shared.seq_of(key)).transpose()?;
        iterator.status().map_err(shared.failed("read"))?;
        Ok(last.unwrap_or_default().max(shared.gaps().end()))
    }

    /// The oldest event after the last gap. Readers that begin there or later see every event.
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

    /// The oldest events after `after`, at most `limit` and at most [`EVENTS_READ_MAX`]. Empty if
    /// no event has followed yet.
    ///
    /// # Errors
    /// [`EventsError::Gone`] if this server lacks the events right after `after`.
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

        // The first events may have been forgotten since the check above.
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

    /// The events about `subject` that this server has, at most `limit` and at most
    /// [`EVENTS_READ_MAX`]. They follow `after`, oldest first. With `backwards` they precede
    /// `after`, newest first. Skips gaps.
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

        let first = subject_key(subject, first);
        let end = subject_key(subject, end);
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(first.clone());
        options.set_iterate_upper_bound(end.clone());
        let mode = if backwards { IteratorMode::End } else { IteratorMode::Start };
        self.indexed(BY_SUBJECT, prefix.len(), options, mode, limit)
    }

    /// The oldest audited events after `after`, at most `limit` and at most [`EVENTS_READ_MAX`].
    /// Skips gaps.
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

    /// Up to `limit` events before `before`, newest first. With `only_audited`, returns only
    /// audited events. Skips gaps.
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

    /// Finds a position from which on every event is later than `at`. A binary search works from
    /// the last stretch that starts by `at`, because the stretches after it lie wholly after `at`.
    /// Version 0.1.0 marked no stretches, so the search also passes over events that are later than
    /// the newest one.
    pub fn end_at(&self, at: Timestamp) -> Result<EventSeq, StorageError> {
        let start_of = |index| EventSeq { index, ordinal: 0 };
        let newest = self.newest(next(self.last()), false, 1)?.first().map(|event| event.at);
        let mut low = self.last_stretch_by(at)?.index;
        let mut high = self.last().index + 1;
        while low < high {
            let middle = high - (high - low) / 2;
            let is_later = self
                .newest(start_of(middle), false, 1)?
                .first()
                .is_some_and(|event| event.at > at && Some(event.at) <= newest);
            (low, high) = if is_later { (low, middle - 1) } else { (middle, high) };
        }
        // The events of the entry `low` may have different times.
        Ok(start_of(low + 1))
    }

    /// The first event of the last [`STRETCH`] that starts at `at` or earlier; `0.0` if none does.
    fn last_stretch_by(&self, at: Timestamp) -> Result<EventSeq, StorageError> {
        let shared = &*self.shared;
        for item in shared.db.iterator_cf(shared.family(META)?, IteratorMode::End) {
            let (key, value) = item.map_err(shared.failed("read"))?;
            let Some(seq) = key.strip_prefix(STRETCH) else { continue };
            let time = <[u8; 8]>::try_from(&value[..]).map_err(|error| shared.unusable(error))?;
            if u64::from_be_bytes(time) <= at.0 {
                return shared.seq_of(seq);
            }
        }
        Ok(EventSeq::default())
    }

    /// Reads the events that an index lists. Each key of the index has the sequence number after
    /// `prefix` bytes.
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
            let seq = seq.ok_or_else(|| shared.unusable("an index key is truncated"))?;
            // The event may have been forgotten between the two reads.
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

    /// Removes every event up to `last`. A segment of the archive or another server must keep these
    /// events.
    ///
    /// Reads of the events fail with [`EventsError::Gone`] from the start of the call. Forgetting
    /// the same events again does nothing. The removal stops early if `go_on` returns false, and
    /// the next call removes the rest.
    ///
    /// # Errors
    /// When the database cannot be written. Another call resumes where this one stopped.
    pub fn forget_up_to(
        &self,
        last: EventSeq,
        go_on: impl Fn() -> bool,
    ) -> Result<(), StorageError> {
        let shared = &*self.shared;
        *shared.forgotten.lock() = last;
        // The gap is recorded first, so that a reader either sees all of these events or learns
        // that they are gone.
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

    /// Records that the events up to `last` were never received, because state came from a snapshot
    /// that is ahead of this event log.
    pub fn skip_to(&self, last: EventSeq) -> Result<(), StorageError> {
        let after = self.last_written()?;
        if last <= after {
            return Ok(());
        }
        tracing::warn!(%after, up_to = %last, "events are missing on this server, others have them");
        self.shared.change_gaps(WriteBatch::default(), |gaps| gaps.add(Gap { after, up_to: last }))
    }

    /// The gaps whose events were not forgotten, and that other servers may therefore be able to
    /// fill.
    pub fn missing(&self) -> Vec<Gap> {
        self.shared.gaps().beyond(self.forgotten())
    }

    /// The end of the gap that contains the position right after `after`, if there is such a gap.
    pub fn gap_end(&self, after: EventSeq) -> Option<EventSeq> {
        self.shared.gaps().at(after).map(|gap| gap.up_to)
    }

    /// The last event that was passed to [`EventStore::forget_up_to`] since the database was
    /// opened, or `0.0` if there was no call.
    pub fn forgotten(&self) -> EventSeq {
        *self.shared.forgotten.lock()
    }

    /// Sets whether readers of missing events are told to wait for them, instead of to continue
    /// without them.
    pub fn set_fetching(&self, is_fetching: bool) {
        self.shared.is_fetching.store(is_fetching, Ordering::Relaxed);
    }

    /// Whether some event after `after` is still to come from another server.
    pub fn is_fetching_after(&self, after: EventSeq) -> bool {
        self.shared.is_fetching.load(Ordering::Relaxed)
            && self.missing().iter().any(|gap| gap.up_to > after)
    }

    /// Fills part of a gap with `events`, which must directly follow `after`. Does nothing if some
    /// of them have been forgotten in the meantime.
    pub fn fill(&self, after: EventSeq, events: &[Event]) -> Result<(), StorageError> {
        let forgotten = self.shared.forgotten.lock();
        if *forgotten > after {
            return Ok(());
        }
        let Some(last) = events.last() else { return Ok(()) };
        self.append(events)?;
        self.shared
            .change_gaps(WriteBatch::default(), |gaps| gaps.remove(Gap { after, up_to: last.seq }))
    }

    /// Removes the events after `last`, which are at most those of one batch. Their entries reached
    /// neither state nor the log, and never will.
    ///
    /// # Errors
    /// When the events cannot be read or removed.
    pub fn discard_after(&self, last: EventSeq) -> Result<(), StorageError> {
        let shared = &*self.shared;
        let from = key_of_seq(next(last));
        let mut batch = WriteBatch::default();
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
    /// When the sync fails. The node must then stop.
    pub fn sync(&self) -> Result<(), StorageError> {
        self.shared.db.flush_wal(true).map_err(self.shared.failed("sync"))
    }

    /// Returns the directory of the event log.
    pub fn path(&self) -> &Path {
        &self.shared.path
    }
}

/// The key in the index by subject: the encoded subject, followed by the sequence number.
fn subject_key(subject: &Subject, seq: EventSeq) -> Vec<u8> {
    let mut bytes = encode_key(&key(subject.to_string().as_str()));
    bytes.extend(key_of_seq(seq));
    bytes
}

#[cfg(test)]
mod tests;
