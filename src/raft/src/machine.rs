//! The replicated state machine. It applies each batch of entries in one transaction, and takes and
//! installs snapshots.
//!
//! The result depends only on the entries and on state. Time and identity arrive inside the
//! commands.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
};

use futures::{Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend,
    entry::RaftEntry,
    storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine},
};
use parking_lot::Mutex;
use tokio::{sync::watch, task::spawn_blocking};

use super::{
    feed::Publisher,
    format::{Position, decode_position, encode_position},
    progress::Progress,
    stop_signal::StopSignal,
    types::{Answers, Commands, Entry, LogId, Membership, Snapshot, SnapshotMeta, Ticket, Types},
};
use swell_records::{
    change::{AppliedBatch, Change},
    cluster::Cluster,
    rejection::RuleError,
    tables::{Key, ReadTables},
};
use swell_rules::apply::apply;
use swell_storage::{
    EventStore, StateStore, StateTx,
    checkpoint::{SnapshotDir, SnapshotStore},
    log::FlushedLog,
    state::{Applied, StateDb},
};
use swell_values::event_seq::EventSeq;

/// Maximum number of entries in one transaction, which stays in memory until it is committed.
const BATCH_ENTRIES_MAX: usize = 64;

/// The last applied entry and the membership, as `db` records them.
pub(super) fn position(db: &StateDb) -> io::Result<Position> {
    position_of(&db.applied().unwrap_or_default())
}

/// Decodes the position. The details are empty if nothing has been applied yet.
fn position_of(applied: &Applied) -> io::Result<Position> {
    if applied.details.is_empty() {
        Ok(Position::default())
    } else {
        decode_position(&applied.details)
    }
}

/// The state machine. Cheap to clone.
#[derive(Clone)]
pub struct Machine {
    pub state: StateStore,
    pub snapshots: Arc<SnapshotStore>,
    /// A cache of the last snapshot that was described. A newer snapshot may have replaced it.
    described: Arc<Mutex<Option<Snapshot>>>,
    pub events: EventStore,
    /// The index after the last entry whose state and events are known to be on disk.
    synced_end: Arc<AtomicU64>,
    /// How far this server's own log is on disk.
    flushed: FlushedLog,
    pub last_event: watch::Sender<EventSeq>,
    pub feed: Publisher,
    pub progress: Arc<Progress>,
    /// The thread that removes archived events. Removing a day's events takes too long to do while
    /// applying entries.
    forgetter: Arc<Mutex<Option<JoinHandle<()>>>>,
    pub stop_signal: Arc<StopSignal>,
}

pub type Raft = openraft::Raft<Types, Machine>;

impl Machine {
    pub fn new(
        state: StateStore,
        snapshots: Arc<SnapshotStore>,
        events: EventStore,
        flushed: FlushedLog,
        feed_bytes_max: usize,
        stop_signal: Arc<StopSignal>,
    ) -> io::Result<Self> {
        let last_event = watch::Sender::new(EventSeq::default());
        let feed = Publisher::new(feed_bytes_max);
        let forgetter = Arc::default();
        let (described, synced_end, progress) = Default::default();
        let machine = Self {
            state,
            snapshots,
            described,
            events,
            synced_end,
            flushed,
            last_event,
            feed,
            progress,
            forgetter,
            stop_signal,
        };
        machine.announce()?;
        Ok(machine)
    }

    /// Makes the events visible up to the last one in state, and wakes the tasks that wait for new
    /// events.
    fn announce(&self) -> io::Result<()> {
        let Cluster { last_event: last, events_archived_to, .. } = cluster(&self.state)?;
        self.events.show_up_to(last);
        self.forget_events(events_archived_to)?;
        self.last_event.send_if_modified(|seen| std::mem::replace(seen, last) != last);
        self.progress.skipped(position(&self.state.current())?.last);
        Ok(())
    }

    /// Removes the events that the cluster has archived. Called again after each start, since a
    /// killed process may have left some behind.
    fn forget_events(&self, up_to: EventSeq) -> io::Result<()> {
        if up_to == EventSeq::default() {
            return Ok(());
        }
        let mut forgetter = self.forgetter.lock();
        let events = self.events.clone();
        let stop_signal = Arc::clone(&self.stop_signal);
        let before = forgetter.take();
        let forget = move || {
            if before.is_some_and(|before| before.join().is_err()) {
                tracing::error!("the thread that removes forgotten events panicked");
            }
            if let Err(error) = events.forget_up_to(up_to, || stop_signal.stopped().is_none()) {
                stop_signal.stop(&error);
            }
        };
        *forgetter = Some(thread::Builder::new().name("forget-events".to_owned()).spawn(forget)?);
        Ok(())
    }

    /// Takes the thread that is still removing events, so that the caller can wait for it.
    pub fn take_forgetter(&self) -> Option<JoinHandle<()>> {
        self.forgetter.lock().take()
    }

    /// Whether `node` is the only voter, as far as state knows.
    pub fn is_sole_voter(&self, node: u64) -> io::Result<bool> {
        Ok(position(&self.state.current())?.membership.membership().voter_ids().eq([node]))
    }

    /// Whether the state and events of the entries up to `index` were synced since the start.
    pub fn is_synced(&self, index: u64) -> bool {
        index < self.synced_end.load(Ordering::Acquire)
    }

    /// Syncs state and events. Applying entries writes them without a sync.
    pub async fn sync(&self) -> io::Result<()> {
        self.blocking(|machine| {
            let state = machine.state.current();
            // The index is read before the syncs, because applying continues meanwhile. The events
            // of an entry are written before its state, so the syncs cover both up to this index.
            let end = state.applied().map_or(0, |applied| applied.index + 1);
            machine.events.sync()?;
            state.sync()?;
            machine.synced_end.fetch_max(end, Ordering::Release);
            Ok(())
        })
        .await
    }

    /// Runs `work` on a thread that may block. Any error stops the node.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Machine) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let machine = self.clone();
        let result =
            spawn_blocking(move || work(&machine)).await.map_err(io::Error::other).flatten();
        result.inspect_err(|error| self.stop_signal.stop(error))
    }

    fn apply_batch(
        &self,
        mut position: Position,
        batch: Vec<EntryResponder<Types>>,
    ) -> io::Result<()> {
        let db = self.state.current();
        let mut tx = db.transaction();
        let before: Cluster = tx.get(&Key::all()).map_err(io::Error::other)?.unwrap_or_default();
        let mut answers = Vec::new();
        let mut responders = Vec::new();
        let mut applied = AppliedBatch::default();
        for (entry, responder) in batch {
            answers.extend(apply_entry(&mut tx, &mut position, &mut applied, entry)?);
            responders.extend(responder);
        }

        applied.index = position.last.map_or(0, |last| last.index);
        // Events are written before state. A server that dies in between applies the batch again,
        // and writes the same events.
        self.events.append(applied.events.iter().map(Arc::as_ref))?;
        swell_system::crash::point("raft::events_appended");

        let written_bytes = tx.written_bytes();
        let log_flushed = self.flushed.last().map(|last| last.min(applied.index));
        tx.commit(&Applied {
            index: applied.index,
            log_flushed,
            details: encode_position(&position)?,
        })?;

        let last = applied.events.last().map(|event| event.seq);
        if let Some(last) = last {
            self.events.show_up_to(last);
            // Updates the value without a notification. Readers see it at once, but waiting tasks
            // are woken only after the proposers.
            self.last_event.send_if_modified(|seen| {
                *seen = last;
                false
            });
        }

        // Answers from this thread, so that proposers need not wait until openraft's task runs
        // again.
        self.progress.applied(position.last, answers);
        for responder in responders {
            responder.send(());
        }

        let forgotten = applied.changes.iter().rev().find_map(|change| match change {
            Change::Cluster(cluster) => Some(cluster.events_archived_to),
            _ => None,
        });
        if let Some(forgotten) =
            forgotten.filter(|forgotten| *forgotten > before.events_archived_to)
        {
            self.forget_events(forgotten)?;
        }

        self.feed.applied(applied, written_bytes);
        if last.is_some() {
            self.last_event.send_modify(|_| ());
        }
        Ok(())
    }

    /// Installs a snapshot. The snapshot is adopted before it replaces state, so a server that dies
    /// in between finishes the installation at its next start: see `folder::reconcile`.
    fn install(&self, snapshot: &SnapshotDir) -> io::Result<()> {
        snapshot.verify()?;
        let kept = self.snapshots.adopt(snapshot)?;
        swell_system::crash::point("raft::snapshot_adopted");
        self.state.install(&kept)?;
        self.events.skip_to(last_event(&self.state)?)?;
        self.announce()?;
        self.feed.installed();
        Ok(())
    }

    /// Returns the newest snapshot. openraft asks for it several times a second while a server that
    /// needs it is down, and applying waits during each call. Each call therefore reads only the
    /// manifest, and the snapshot's database is opened once.
    fn newest(&self) -> io::Result<Option<Snapshot>> {
        let Some(dir) = self.snapshots.newest()? else { return Ok(None) };
        let mut described = self.described.lock();
        if described.as_ref().is_none_or(|described| described.snapshot != dir) {
            *described = Some(describe(dir)?);
        }
        Ok(described.clone())
    }
}

/// Applies each command of one entry. The writes of a rejected command are undone.
pub(super) fn apply_entry(
    tx: &mut StateTx<'_>,
    position: &mut Position,
    batch: &mut AppliedBatch,
    entry: Entry,
) -> io::Result<Option<(Ticket, Answers)>> {
    let id = entry.log_id();
    position.last = Some(id);
    let Commands { ticket, commands } = match entry.payload {
        EntryPayload::Blank => return Ok(None),
        EntryPayload::Membership(membership) => {
            position.membership = Membership::new(Some(id), membership);
            return Ok(None);
        }
        EntryPayload::Normal(commands) => commands,
    };

    let mut next = EventSeq { index: id.index, ordinal: 0 };
    let mut answers = Vec::with_capacity(commands.len());
    for command in commands.iter() {
        tx.savepoint();
        match apply(tx, next, command) {
            Ok(applied) => {
                next.ordinal += applied.events.len() as u32;
                batch.changes.extend(applied.changes);
                batch.events.extend(applied.events.into_iter().map(Arc::new));
                answers.push(Ok(applied.outcome));
            }
            Err(RuleError::Rejected(rejection)) => {
                tx.rollback_to_savepoint();
                answers.push(Err(rejection));
            }
            // No part of the batch is committed. This server stops, and applies the batch again at
            // its next start.
            Err(RuleError::Tables(error)) => return Err(io::Error::other(error)),
        }
    }
    Ok(Some((ticket, answers)))
}

/// Pairs a snapshot with the metadata that openraft needs, which is read from the snapshot itself.
pub fn describe(dir: SnapshotDir) -> io::Result<Snapshot> {
    let position = position_of(&dir.applied()?)?;
    let meta = SnapshotMeta { last_log_id: position.last, last_membership: position.membership };
    Ok(Snapshot { meta, snapshot: dir })
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotDir;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        let position = position(&self.state.current())?;
        Ok((position.last, position.membership))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(BATCH_ENTRIES_MAX);
        while let Some(batch) = batches.next().await {
            let batch = batch
                .into_iter()
                .collect::<io::Result<Vec<_>>>()
                .inspect_err(|error| self.stop_signal.stop(error))?;
            self.feed.ready().await;
            let position = position(&self.state.current())
                .inspect_err(|error| self.stop_signal.stop(error))?;
            if position.membership.membership().nodes().count() == 1 {
                // A single server applies on this thread. No other server waits for its heartbeats,
                // and waking another thread takes longer than most batches do.
                self.apply_batch(position, batch)
                    .inspect_err(|error| self.stop_signal.stop(error))?;
            } else {
                self.blocking(move |machine| machine.apply_batch(position, batch)).await?;
            }
        }
        Ok(())
    }

    /// Takes the checkpoint here, where no entries are applied concurrently. The builder does the
    /// slow remainder later.
    async fn get_snapshot_builder(&mut self) -> Builder {
        let begun =
            self.blocking(|machine| Ok(machine.snapshots.begin(&machine.state.current())?)).await;
        Builder { machine: self.clone(), begun: Some(begun) }
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMeta,
        snapshot: SnapshotDir,
    ) -> io::Result<()> {
        self.blocking(move |machine| machine.install(&snapshot)).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.blocking(Machine::newest).await
    }
}

/// A snapshot whose checkpoint was taken.
pub struct Builder {
    machine: Machine,
    begun: Option<io::Result<PathBuf>>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotDir;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let begun = self
            .begun
            .take()
            .unwrap_or_else(|| Err(io::Error::other("this snapshot was already built")))?;
        // A server that loses events in a power loss falls back to this snapshot, so the events
        // that the snapshot covers must be on disk.
        self.machine.sync().await?;
        self.machine.blocking(move |machine| describe(machine.snapshots.finish(&begun)?)).await
    }
}

/// The cluster's record in the current state.
fn cluster(state: &StateStore) -> io::Result<Cluster> {
    Ok(state.view().get(&Key::all()).map_err(io::Error::other)?.unwrap_or_default())
}

/// The newest event according to the current state.
pub(super) fn last_event(state: &StateStore) -> io::Result<EventSeq> {
    Ok(cluster(state)?.last_event)
}
