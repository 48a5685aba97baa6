//! A node's folder: its parts, and whether they belong together. Knows nothing of other servers.

use std::{
    cell::Cell,
    fs::File,
    path::Path,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use swell_storage::{EventStore, StateStore, StorageError, checkpoint::SnapshotStore, log::RaftLog, state::StateDb};

use crate::{
    error::Error,
    format::decode_id,
    machine::{LogBounds, reconcile, recover_events},
    options::Options,
    stop_signal::StopSignal,
    types::LogId,
};

pub(super) const LOG: &str = "raft";
pub(super) const STATE: &str = "state";
pub(super) const EVENTS: &str = "events";
pub(super) const SNAPSHOTS: &str = "snapshots";

/// All that a node keeps in its data folder.
pub const FOLDERS: [&str; 4] = [LOG, STATE, EVENTS, SNAPSHOTS];

/// A file beside the log that keeps the server from starting again.
pub(super) const OUTDATED: &str = "OUTDATED";

/// The parts of a folder.
pub struct Opened {
    pub log: RaftLog,
    pub state: StateStore,
    pub snapshots: SnapshotStore,
    pub events: EventStore,
}

/// Opens what is in the folder, and makes sure that its parts belong together. The log first: its lock guards the folder.
pub fn open(options: &Options) -> Result<Opened, Error> {
    let data_dir = &options.data_dir;
    if data_dir.join(LOG).join(OUTDATED).exists() {
        return Err(Error::Outdated { server: options.node_id, log: data_dir.join(LOG) });
    }
    open_parts(data_dir)
}

/// The same even if the log is outdated: it may be the best that is left.
pub fn open_parts(data_dir: &Path) -> Result<Opened, Error> {
    let log = RaftLog::open(&data_dir.join(LOG))?;
    let state = StateStore::open(&data_dir.join(STATE))?;
    let snapshots = SnapshotStore::open(&data_dir.join(SNAPSHOTS))?;
    let events = EventStore::open(&data_dir.join(EVENTS))?;
    let (held, purged) = log.bounds();
    let damaged = |error: std::io::Error| StorageError::Damaged { path: log.path().to_owned(), cause: error.to_string() };
    let purged: Option<LogId> = purged.as_deref().map(decode_id).transpose().map_err(damaged)?;
    let purged = purged.map(|id| id.index);
    let bounds = LogBounds { end: held.last().or(purged), purged };
    reconcile(bounds, &state, &snapshots, log.path())?;
    recover_events(bounds, &state, &snapshots, &events)?;
    // openraft purges a log that ends before state. A server that is behind could then get neither the entries nor a snapshot with them.
    let applied = state.current().applied().map(|applied| applied.index);
    if applied > bounds.end && snapshots.newest()?.is_some_and(|newest| Some(newest.manifest().applied) < applied) {
        events.sync()?;
        snapshots.finish(&snapshots.begin(&state.current())?)?;
    }
    Ok(Opened { log, state, snapshots, events })
}

/// Notes that the log lacks acknowledged entries, which the next leader may not know, and returns the error that says so.
pub fn mark_outdated(options: &Options) -> Error {
    let log = options.data_dir.join(LOG);
    if let Err(error) = File::create(log.join(OUTDATED)).and_then(|_| File::open(&log)?.sync_all()) {
        tracing::error!(%error, log = %log.display(), "failed to mark the log as outdated");
    }
    Error::Outdated { server: options.node_id, log }
}

/// Reads all of state once, on a thread of its own, so that damage is found soon and a start does not wait for it. It takes a fifth of one
/// processor: agents that come back need the others.
pub fn verify_in_background(state: Arc<StateDb>, stop_signal: Arc<StopSignal>) -> Result<JoinHandle<()>, Error> {
    const PAUSE_MAX: Duration = Duration::from_millis(100);
    let verify = move || {
        let resumed = Cell::new(Instant::now());
        let go_on = || {
            thread::sleep((4 * resumed.get().elapsed()).min(PAUSE_MAX));
            resumed.set(Instant::now());
            stop_signal.stopped().is_none()
        };
        if let Err(error) = state.verify(go_on) {
            stop_signal.stop(&error);
        }
    };
    let thread = thread::Builder::new().name("verify-state".to_owned()).spawn(verify);
    thread.map_err(|error| Error::Stopped(format!("failed to start a thread: {error}")))
}
