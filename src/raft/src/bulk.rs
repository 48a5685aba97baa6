//! Fills the folder of a server that never ran as if it had applied many log entries: for
//! benchmarks that begin with a history. Nothing is synced before the end, and a folder that was
//! not finished is of no use.

use std::path::Path;

use super::{
    error::Error,
    folder::{EVENTS, LOG, SNAPSHOTS, STATE},
    format::{first_vote, sole_voter},
};
use swell_model::{
    apply::apply,
    cluster::Cluster,
    command::{Command, Outcome},
    digest::Digest,
    event::{Event, EventSeq},
    rejection::RuleError,
    tables::{Key, ReadTables, Tables},
};
use swell_storage::{
    EventStore, StateStore, StateTx, StorageError, View, checkpoint::SnapshotStore, log::RaftLog,
    state::Applied,
};

/// The folder of one server, and how far its history has come.
pub struct BulkFolder {
    log: RaftLog,
    state: StateStore,
    events: EventStore,
    node: u64,
    index: u64,
}

impl BulkFolder {
    /// Begins in `data_dir`, which holds no server's data yet. `node`: the number of the server.
    ///
    /// # Errors
    /// When the folder may not be written.
    pub fn create(data_dir: &Path, node: u64) -> Result<Self, Error> {
        let log = RaftLog::open(&data_dir.join(LOG))?;
        let (state, events) =
            (StateStore::open(&data_dir.join(STATE))?, EventStore::open(&data_dir.join(EVENTS))?);
        Ok(Self { log, state, events, node, index: 1 })
    }

    /// State as it is now.
    pub fn view(&self) -> View {
        self.state.view()
    }

    /// The event log. What [`Batch`] does not write there is for the caller to keep.
    pub fn events(&self) -> EventStore {
        self.events.clone()
    }

    /// Writes what `work` does in one transaction. Some hundreds of commands are a good size.
    ///
    /// # Errors
    /// When a command is refused, or the folder cannot be written.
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

    /// Syncs the folder, which a server may be started on then.
    ///
    /// # Errors
    /// When it cannot be written.
    pub async fn finish(self) -> Result<(), Error> {
        let vote = first_vote(self.node).map_err(|error| Error::Stopped(error.to_string()))?;
        self.log.save_vote(vote).await?;
        let (state, events) = (self.state.current(), self.events.clone());
        let synced =
            tokio::task::spawn_blocking(move || events.sync().and_then(|()| state.sync())).await;
        let synced: Result<(), StorageError> =
            synced.map_err(|error| Error::Stopped(error.to_string()))?;
        Ok(synced?)
    }
}

/// Takes a snapshot of the folder of a server that does not run, as it would.
///
/// # Errors
/// When the folder is in use, or cannot be read or written.
pub fn take_snapshot(data_dir: &Path) -> Result<(), Error> {
    let (state, snapshots) =
        (StateStore::open(&data_dir.join(STATE))?, SnapshotStore::open(&data_dir.join(SNAPSHOTS))?);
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
    /// State with what was written so far.
    pub fn tables(&self) -> &impl ReadTables {
        &self.tx
    }

    /// Carries out `command` as the next log entry and returns its events, which it does not keep.
    ///
    /// # Errors
    /// When it is refused.
    pub fn apply(&mut self, command: &Command) -> Result<(Outcome, Vec<Event>), RuleError> {
        self.index += 1;
        let applied = apply(&mut self.tx, EventSeq { index: self.index, ordinal: 0 }, command)?;
        Ok((applied.outcome, applied.events))
    }

    /// Lets `count` events happen in the next log entry that no rule has a part in, as `event`
    /// makes them of the last one's chain hash.
    ///
    /// # Errors
    /// When state cannot be written.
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
