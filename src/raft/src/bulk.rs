//! Fills the data directory of a new server as if the server had applied many log entries.
//! Benchmarks use this to begin with a long history. Nothing is synced before the end, so an
//! unfinished directory is unusable.

use std::path::Path;

use super::{
    error::Error,
    folder::{EVENTS, LOG, SNAPSHOTS, STATE},
    format::{first_vote, sole_voter},
};
use swell_records::{
    cluster::Cluster,
    command::{Command, Outcome},
    event::Event,
    rejection::RuleError,
    tables::{Key, ReadTables, Tables},
};
use swell_rules::apply::apply;
use swell_storage::{
    EventStore, StateStore, StateTx, StorageError, View, checkpoint::SnapshotStore, log::RaftLog,
    state::Applied,
};
use swell_values::{digest::Digest, event_seq::EventSeq};

/// The data directory of one server, and how far its history has been filled.
pub struct BulkFolder {
    log: RaftLog,
    state: StateStore,
    events: EventStore,
    node: u64,
    index: u64,
}

impl BulkFolder {
    /// Begins a history in `data_dir`, which must not hold a server's data yet. `node` is the id of
    /// the server.
    pub fn create(data_dir: &Path, node: u64) -> Result<Self, Error> {
        let log = RaftLog::open(&data_dir.join(LOG))?;
        let state = StateStore::open(&data_dir.join(STATE))?;
        let events = EventStore::open(&data_dir.join(EVENTS))?;
        Ok(Self { log, state, events, node, index: 1 })
    }

    /// State as it is now.
    pub fn view(&self) -> View {
        self.state.view()
    }

    /// The event log. [`Batch`] only returns events, so the caller appends those that it wants to
    /// keep.
    pub fn events(&self) -> EventStore {
        self.events.clone()
    }

    /// Runs `work` in one transaction. A few hundred commands are a good size for a batch.
    ///
    /// # Errors
    /// When a command is rejected, or the directory cannot be written.
    pub fn batch<T>(
        &mut self,
        work: impl FnOnce(&mut Batch<'_>) -> Result<T, RuleError>,
    ) -> Result<T, Error> {
        let db = self.state.current();
        let mut batch = Batch { tx: db.transaction(), index: self.index };
        let done = work(&mut batch).map_err(|error| Error::Stopped(error.to_string()))?;
        let Batch { tx, index } = batch;
        let details =
            sole_voter(self.node, index).map_err(|error| Error::Stopped(error.to_string()))?;
        tx.commit(&Applied { index, log_flushed: None, details })?;
        self.index = index;
        Ok(done)
    }

    /// Syncs the directory, so that a server can be started on it.
    pub async fn finish(self) -> Result<(), Error> {
        let vote = first_vote(self.node).map_err(|error| Error::Stopped(error.to_string()))?;
        self.log.save_vote(vote).await?;
        let state = self.state.current();
        let events = self.events.clone();
        let synced =
            tokio::task::spawn_blocking(move || events.sync().and_then(|()| state.sync())).await;
        let synced: Result<(), StorageError> =
            synced.map_err(|error| Error::Stopped(error.to_string()))?;
        Ok(synced?)
    }
}

/// Takes a snapshot in the data directory of a stopped server, as the server itself would.
///
/// # Errors
/// When the directory is in use, or cannot be read or written.
pub fn take_snapshot(data_dir: &Path) -> Result<(), Error> {
    let state = StateStore::open(&data_dir.join(STATE))?;
    let snapshots = SnapshotStore::open(&data_dir.join(SNAPSHOTS))?;
    let unfinished = snapshots.begin(&state.current())?;
    snapshots.finish(&unfinished)?;
    Ok(())
}

/// Log entries of one transaction.
pub struct Batch<'a> {
    tx: StateTx<'a>,
    index: u64,
}

impl Batch<'_> {
    /// State, including this transaction's writes so far.
    pub fn tables(&self) -> &impl ReadTables {
        &self.tx
    }

    /// Applies `command` as the next log entry. Returns the command's events without storing them.
    ///
    /// # Errors
    /// When the command is rejected.
    pub fn apply(&mut self, command: &Command) -> Result<(Outcome, Vec<Event>), RuleError> {
        self.index += 1;
        let applied = apply(&mut self.tx, EventSeq { index: self.index, ordinal: 0 }, command)?;
        Ok((applied.outcome, applied.events))
    }

    /// Adds `count` synthetic events as the next log entry, without applying any rule. `event`
    /// builds each one from its sequence number and the chain hash of the previous event.
    pub fn note(
        &mut self,
        count: u32,
        event: impl Fn(EventSeq, Digest) -> Event,
    ) -> Result<Vec<Event>, RuleError> {
        self.index += 1;
        let mut cluster: Cluster = self.tx.get(&Key::all())?.unwrap_or_default();
        let mut events = Vec::with_capacity(count as usize);
        for ordinal in 0..count {
            let event = event(EventSeq { index: self.index, ordinal }, cluster.event_head);
            cluster.event_head = event.chain_hash();
            cluster.last_event = event.seq;
            cluster.event_count += 1;
            events.push(event);
        }
        self.tx.put(&cluster)?;
        Ok(events)
    }
}
