//! Opens the parts of a node's data directory, and checks that they are consistent with each other.

use std::{
    cell::Cell,
    fs::File,
    io,
    path::Path,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use openraft::EntryPayload;
use swell_records::{
    command::Action,
    server::{STATE_FORMAT, ServerAction, Servers},
};
use swell_rules::control_plane::upgrade::{self, Age};
use swell_storage::{
    EventStore, StateStore, StorageError, View, checkpoint::SnapshotStore, log::RaftLog,
    state::StateDb,
};

use crate::{
    error::Error,
    format::{decode_entry, decode_id},
    machine::last_event,
    options::Options,
    stop_signal::StopSignal,
    types::LogId,
};

pub(super) const LOG: &str = "raft";
pub(super) const STATE: &str = "state";
pub(super) const EVENTS: &str = "events";
pub(super) const SNAPSHOTS: &str = "snapshots";

/// The subdirectories that a node keeps in its data directory.
pub const FOLDERS: [&str; 4] = [LOG, STATE, EVENTS, SNAPSHOTS];

/// A marker file next to the log. It keeps a server with an outdated log from starting again.
pub(super) const OUTDATED: &str = "OUTDATED";

/// Number of first log entries among which one has founded the cluster.
const FOUNDED_WITHIN: u64 = 16;

/// The opened parts of a data directory.
pub struct Opened {
    pub log: RaftLog,
    pub state: StateStore,
    pub snapshots: SnapshotStore,
    pub events: EventStore,
}

/// Opens the parts of the data directory, and makes sure that they are consistent. The log is
/// opened first, because its lock guards the whole directory.
pub fn open(options: &Options) -> Result<Opened, Error> {
    let data_dir = &options.data_dir;
    if data_dir.join(LOG).join(OUTDATED).exists() {
        return Err(Error::Outdated { server: options.node_id, log: data_dir.join(LOG) });
    }

    let opened = open_parts(data_dir)?;
    if !options.awaits_conversion && is_unconverted(&opened.log, &opened.state.view())? {
        return Err(Error::Unconverted);
    }
    Ok(opened)
}

/// Whether the state is that of the previous release.
///
/// # Errors
/// [`Error::TooOld`] or [`Error::TooNew`], if this version can neither read nor convert it.
pub fn is_unconverted(log: &RaftLog, state: &View) -> Result<bool, Error> {
    match Age::of(format_of(log, state)?) {
        Age::Current => Ok(false),
        Age::Previous => Ok(true),
        Age::TooOld => Err(Error::TooOld),
        Age::TooNew => Err(Error::TooNew),
    }
}

/// While state is empty, the entry that founded the cluster tells its format.
fn format_of(log: &RaftLog, state: &View) -> Result<u32, Error> {
    let servers = Servers::load(state).map_err(Error::stopped)?;
    if !servers.members.is_empty() {
        return Ok(servers.format);
    }

    for bytes in log.read(0..FOUNDED_WITHIN, usize::MAX)? {
        let entry = decode_entry(&bytes).map_err(Error::stopped)?;
        let EntryPayload::Normal(group) = entry.payload else { continue };
        for command in group.commands.iter() {
            if let Action::Server(ServerAction::Found { info, .. }) = &command.action {
                return Ok(info.format);
            }
        }
    }
    Ok(STATE_FORMAT)
}

/// Opens the log, and takes the directory over if an earlier version used it last. That version
/// cannot return afterward, so everything that would send the operator back is checked first.
fn open_log(data_dir: &Path) -> Result<RaftLog, Error> {
    let log = RaftLog::open(&data_dir.join(LOG))?;
    if log.is_fenced() {
        return Ok(log);
    }

    if let Some(state) = StateStore::peek(&data_dir.join(STATE))?
        && is_unconverted(&log, &state)?
    {
        let machines = upgrade::left_behind(&state).map_err(Error::stopped)?;
        if machines.count > 0 {
            return Err(Error::MachinesTooOld(machines));
        }
    }
    Ok(log.fence()?)
}

/// Like `open`, but accepts an outdated log, which may be the best copy that is left.
pub fn open_parts(data_dir: &Path) -> Result<Opened, Error> {
    let log = open_log(data_dir)?;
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
    if is_unconverted(&log, &state.view())? {
        // The current rules would not write the missing events as the previous release did.
        events.skip_to(last_event(&state).map_err(Error::stopped)?)?;
    } else {
        recover_events(bounds, &state, &snapshots, &events)?;
    }

    // openraft purges a log that ends before state. Without a new snapshot, a lagging server could
    // then get neither the entries nor a snapshot that covers them.
    let applied = state.current().applied().map(|applied| applied.index);
    if applied > bounds.end
        && snapshots.newest()?.is_some_and(|newest| Some(newest.manifest().applied) < applied)
    {
        events.sync()?;
        snapshots.finish(&snapshots.begin(&state.current())?)?;
    }
    Ok(Opened { log, state, snapshots, events })
}

/// Records on disk that the log lacks acknowledged entries, since the next leader may not know
/// that. Returns the matching error.
pub fn mark_outdated(options: &Options) -> Error {
    let log = options.data_dir.join(LOG);
    if let Err(error) = File::create(log.join(OUTDATED)).and_then(|_| File::open(&log)?.sync_all())
    {
        tracing::error!(%error, log = %log.display(), "failed to mark the log as outdated");
    }
    Error::Outdated { server: options.node_id, log }
}

/// Reads all of state once on a separate thread, so that damage is found soon without delaying the
/// start. The thread uses a fifth of one processor, because reconnecting agents need the rest.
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

/// The bounds of the log in a data directory.
#[derive(Debug, Clone, Copy)]
struct LogBounds {
    /// Index of the log's last entry, or of the last purged entry if the log is empty.
    end: Option<u64>,
    /// Index of the last entry that was purged.
    purged: Option<u64>,
}

/// Makes sure that the log, state and snapshots are consistent, before anything reads them. There
/// are three cases:
///
/// - State is behind the purged part of the log, so the entries in between are gone. The newest
///   snapshot that covers them replaces state. openraft would continue without noticing the hole.
/// - The log ends before the index that it had on disk when state was written, so acknowledged
///   entries are missing. State that is merely ahead of the log is healthy, because openraft
///   applies entries that a quorum of other servers has on disk.
/// - State and the log are both behind the newest snapshot. That snapshot came from another server
///   and its installation was interrupted, so it is installed now.
///
/// # Errors
/// [`StorageError::LogLost`] and [`StorageError::StateBehindLog`], which name the directories and
/// say how to recover.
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

/// Makes sure that every event up to the last one in state is either stored or recorded as a gap.
///
/// A power loss may lose the newest events while state survives. State is then replaced by an older
/// state, and applying the log from there writes the events again.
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
        // Without a snapshot, state can be rebuilt only from a log that still has every entry since
        // the first.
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
