//! Implements openraft's log storage on top of the log in `storage`.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{Stream, TryStreamExt as _, stream};
use openraft::{
    OptionalSend, RaftLogReader,
    entry::RaftEntry,
    storage::{IOFlushed, LogState, RaftLogStorage},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::{
    format::{decode_entry, decode_id, decode_vote, encode_entry, encode_id, encode_vote},
    log_size::LogParts,
    machine::Machine,
    options::Options,
    recent::RecentEntries,
    types::{Entry, LogId, Types, Vote},
};
use swell_storage::log::RaftLog;

/// Maximum bytes of entries in one read for sending or applying. A larger entry is read alone.
const READ_BYTES_MAX: usize = 1 << 20;

/// The log, together with the state machine. The state machine's databases must be synced before
/// entries are purged.
#[derive(Clone)]
pub struct LogStore {
    log: RaftLog,
    machine: Machine,
    recent: Arc<Mutex<RecentEntries>>,
    pub parts: LogParts,
    election_timeout: Duration,
    /// The index after the last entry that was appended since the start.
    pub end: watch::Sender<u64>,
    /// Whether the newest appended membership has only one voter. Consensus then has nothing to do
    /// while an entry is synced, since there is no server to send the entry to.
    is_sole_voter: bool,
    /// The index after the last entry that this clone read for its follower.
    next_to_send: u64,
}

impl LogStore {
    pub fn new(log: RaftLog, machine: Machine, options: &Options, is_sole_voter: bool) -> Self {
        Self {
            log,
            machine,
            recent: Arc::default(),
            parts: LogParts::new(options.snapshot_every_bytes),
            election_timeout: options.election_timeout_min,
            end: watch::Sender::new(0),
            is_sole_voter,
            next_to_send: 0,
        }
    }

    fn recent(&self) -> MutexGuard<'_, RecentEntries> {
        self.recent.lock()
    }

    /// Reads entries. Recently appended entries, which are usually the ones to apply and replicate,
    /// come from memory. Older entries are read on a thread that may block.
    async fn read(&self, range: Range<u64>, bytes: usize) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.recent().read(range.clone(), bytes) {
            return Ok(entries);
        }
        let log = self.log.clone();
        let read = move || -> io::Result<Vec<Entry>> {
            log.read(range, bytes)?.iter().map(|entry| decode_entry(entry)).collect()
        };
        let entries = tokio::task::spawn_blocking(read).await.map_err(io::Error::other).flatten();
        entries.inspect_err(|error| self.machine.stop_signal.stop(error))
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(half_open(&range), usize::MAX).await
    }

    /// Returns only one entry, unless the read continues the previous one. A new leader finds the
    /// end of a follower's log by bisection, and commits nothing until then, so each bisection step
    /// must be small.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let entries = self
            .read(start..end, if start == self.next_to_send { READ_BYTES_MAX } else { 0 })
            .await?;
        self.next_to_send = start + entries.len() as u64;
        Ok(entries)
    }

    /// Reads the entries in pieces, because a server that catches up may have its whole log to
    /// apply.
    async fn entries_stream<R>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let store = &*self;
        let pieces = stream::try_unfold(half_open(&range), move |left| async move {
            let piece = if left.is_empty() {
                Vec::new()
            } else {
                store.read(left.clone(), READ_BYTES_MAX).await?
            };
            let rest = piece.last().map(|last| last.log_id.index + 1..left.end);
            io::Result::Ok(
                rest.map(|rest| (stream::iter(piece.into_iter().map(io::Result::Ok)), rest)),
            )
        });
        Box::pin(pieces.try_flatten())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.log.vote().as_deref().map(decode_vote).transpose()
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let (held, purged) = self.log.bounds();
        let last_purged_log_id: Option<LogId> = purged.as_deref().map(decode_id).transpose()?;
        let last_log_id = match held.clone().last() {
            None => last_purged_log_id,
            Some(last) => {
                self.read(last..last + 1, usize::MAX).await?.first().map(RaftEntry::log_id)
            }
        };
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let began = Instant::now();
        let saved = self.log.save_vote(encode_vote(vote)?).await;
        // During an election, a voter hears nothing from the winner for as long as two such writes
        // take.
        if !self.is_sole_voter && 2 * began.elapsed() > self.election_timeout {
            let hint = "use a faster disk, or raise `election_timeout` on all servers";
            tracing::warn!(
                sync_ms = began.elapsed().as_millis() as u64,
                hint,
                "disk is too slow for elections"
            );
        }
        saved.map_err(|error| self.machine.stop_signal.stopped_by(error))
    }

    /// Returns once the entries are queued and readable; `flushed` is completed once they are on
    /// disk.
    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries
            .into_iter()
            .map(|entry| Ok((encode_entry(&entry)?, entry)))
            .collect::<io::Result<Vec<_>>>()?;
        if let Some(members) = entries.iter().rev().find_map(|(_, entry)| entry.get_membership()) {
            self.is_sole_voter = members.voter_ids().count() == 1;
        }

        for (bytes, entry) in entries.iter() {
            self.parts.append(entry.log_id.index, bytes.len());
        }
        let last = entries.last().map(|(_, entry)| entry.log_id.index);
        let entries = {
            let mut recent = self.recent();
            let note = |(bytes, entry): (Vec<u8>, Entry)| {
                let index = entry.log_id.index;
                recent.push(entry, bytes.len());
                (index, bytes)
            };
            entries.into_iter().map(note).collect()
        };

        let stop_signal = Arc::clone(&self.machine.stop_signal);
        let done = Box::new(move |result: Result<(), _>| {
            flushed.io_completed(result.map_err(|error| stop_signal.stopped_by(error)))
        });
        let appended = match self.is_sole_voter {
            true => self.log.append_here(entries, done).await,
            false => self.log.append(entries, done).await,
        };
        if let Some(last) = last {
            self.end.send_replace(last + 1);
        }
        appended.map_err(|error| self.machine.stop_signal.stopped_by(error))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        self.recent().truncate(from);
        let truncated = self.log.truncate(from).await;
        truncated.map_err(|error| self.machine.stop_signal.stopped_by(error))
    }

    /// Purged entries can never be applied again, so events and state are synced first. A leader
    /// sends no heartbeat during that sync, but usually the preceding snapshot has already synced
    /// them.
    async fn purge(&mut self, last: LogId) -> io::Result<()> {
        if !self.machine.is_synced(last.index) {
            self.machine.sync().await?;
        }
        self.recent().purge(last.index);
        let purged = self.log.purge(last.index, encode_id(last)?).await;
        purged.map_err(|error| self.machine.stop_signal.stopped_by(error))
    }
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&before) => before + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&last) => last + 1,
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}
