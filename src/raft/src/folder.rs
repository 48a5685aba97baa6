//! A node's folder: its parts, and whether they belong together. Knows nothing of other servers.

use std::{
    cell::Cell,
    fs::File,
    io,
    path::Path,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use swell_storage::{
    EventStore, StateStore, StorageError, checkpoint::SnapshotStore, log::RaftLog, state::StateDb,
};

use crate::{
    error::Error, format::decode_id, machine::last_event, options::Options,
    stop_signal::StopSignal, types::LogId,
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

/// Opens what is in the folder, and makes sure that its parts belong together. The log first: its
/// lock guards the folder.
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
    let damaged = |error: io::Error| StorageError::Damaged {
        path: log.path().to_owned(),
        cause: error.to_string(),
    };
    let purged: Option<LogId> = purged.as_deref().map(decode_id).transpose().map_err(damaged)?;
    let purged = purged.map(|id| id.index);
    let bounds = LogBounds { end: held.last().or(purged), purged };
    reconcile(bounds, &state, &snapshots, log.path())?;
    recover_events(bounds, &state, &snapshots, &events)?;
    // openraft purges a log that ends before state. A server that is behind could then get neither
    // the entries nor a snapshot with them.
    let applied = state.current().applied().map(|applied| applied.index);
    if applied > bounds.end
        && snapshots.newest()?.is_some_and(|newest| Some(newest.manifest().applied) < applied)
    {
        events.sync()?;
        snapshots.finish(&snapshots.begin(&state.current())?)?;
    }
    Ok(Opened { log, state, snapshots, events })
}

/// Notes that the log lacks acknowledged entries, which the next leader may not know, and returns
/// the error that says so.
pub fn mark_outdated(options: &Options) -> Error {
    let log = options.data_dir.join(LOG);
    if let Err(error) = File::create(log.join(OUTDATED)).and_then(|_| File::open(&log)?.sync_all())
    {
        tracing::error!(%error, log = %log.display(), "failed to mark the log as outdated");
    }
    Error::Outdated { server: options.node_id, log }
}

/// Reads all of state once, on a thread of its own, so that damage is found soon and a start does
/// not wait for it. It takes a fifth of one processor: agents that come back need the others.
pub fn verify_in_background(
    state: Arc<StateDb>,
    stop_signal: Arc<StopSignal>,
) -> Result<JoinHandle<()>, Error> {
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

/// How far the log of a folder goes.
#[derive(Debug, Clone, Copy)]
struct LogBounds {
    /// Index of its last entry, or of the last that was purged.
    end: Option<u64>,
    /// Index of the last entry that was purged.
    purged: Option<u64>,
}

/// Makes sure that the log, state and snapshots of a folder belong together, before anything reads
/// them.
///
/// - State behind what was purged from the log: the entries between are gone; the newest snapshot
///   that covers them takes the state's place. openraft would go on without noticing.
/// - The log ends before what it had on disk when state was written: acknowledged entries are
///   missing. State that is only ahead of the log is healthy: openraft applies what a quorum of
///   other servers has on disk.
/// - State and log behind the newest snapshot: it came from another server and was not installed to
///   the end; it is now.
///
/// # Errors
/// [`StorageError::LogLost`] and [`StorageError::StateBehindLog`], which name the folders and the
/// way out.
fn reconcile(
    log: LogBounds,
    state: &StateStore,
    snapshots: &SnapshotStore,
    log_path: &Path,
) -> Result<(), StorageError> {
    let db = state.current();
    let recorded = db.applied();
    let applied = recorded.as_ref().map(|applied| applied.index);
    let log_flushed = recorded.and_then(|applied| applied.log_flushed);
    let newest = snapshots.newest()?;
    let covered = newest.as_ref().map(|snapshot| snapshot.manifest().applied);
    if log.purged > applied {
        let Some(snapshot) =
            newest.filter(|snapshot| Some(snapshot.manifest().applied) >= log.purged)
        else {
            return Err(StorageError::StateBehindLog {
                state: db.path().to_owned(),
                applied: applied.unwrap_or(0),
                log: log_path.to_owned(),
                purged: log.purged.unwrap_or(0),
            });
        };
        tracing::warn!(snapshot = %snapshot.path().display(), ?applied, purged = ?log.purged, "state lacks purged entries, installing the snapshot");
        return state.install(&snapshot);
    }
    if log_flushed > log.end {
        return Err(StorageError::LogLost {
            log: log_path.to_owned(),
            end: log.end,
            flushed: log_flushed.unwrap_or(0),
            state: db.path().to_owned(),
        });
    }
    if let Some(snapshot) = newest
        && covered > applied
        && covered > log.end
    {
        tracing::warn!(snapshot = %snapshot.path().display(), ?applied, "installing a received snapshot");
        return state.install(&snapshot);
    }
    Ok(())
}

/// Makes sure that every event that state shows is there, or that a gap says so. A power loss may
/// take the events' tail and leave state: then an older state takes its place, and applying from
/// there writes the events again.
///
/// # Errors
/// When a database fails.
fn recover_events(
    log: LogBounds,
    state: &StateStore,
    snapshots: &SnapshotStore,
    events: &EventStore,
) -> Result<(), StorageError> {
    let failed = |error: io::Error| StorageError::Failed {
        tried: "read",
        path: state.current().path().to_owned(),
        cause: error.to_string(),
    };
    let written = events.last_written()?;
    if last_event(state).map_err(failed)? <= written {
        return Ok(());
    }
    let applied = state.current().applied().map(|applied| applied.index);
    let newest = snapshots.newest()?.filter(|snapshot| {
        let covers = Some(snapshot.manifest().applied);
        covers >= log.purged && covers < applied
    });
    match newest {
        // Only a log with every entry since the first leads to the same state again.
        None if log.purged.is_none() && log.end >= applied => {
            tracing::warn!(%written, ?applied, "events are missing, applying the whole log again");
            state.start_over()?;
        }
        None => {}
        Some(snapshot) => {
            tracing::warn!(%written, ?applied, snapshot = %snapshot.path().display(), "events are missing, applying again from the snapshot");
            state.install(&snapshot)?;
        }
    }
    events.skip_to(last_event(state).map_err(failed)?)
}

#[cfg(test)]
#[path = "tests/reconcile.rs"]
mod reconcile_tests;
