//! Moves old records and events from state and the event log into the archive, and merges the
//! archive's segments. `rules::control_plane::archive::decide` decides what is due, and how much to
//! move at once.
//!
//! Each step writes an object to the content store, and then proposes the command that refers to
//! it. A crash in between leaves an unreferenced object, which the content sweep deletes. Repeating
//! a step that was already applied changes nothing.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;

use crate::{
    reconcile::{
        leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
    },
    supervision::supervise::blocking,
};
use swell_artifacts::{
    segments::{
        Limits, Sealed, SegmentError, SegmentReader,
        events::{EventsWriter, SealedEvents},
        list,
        records::{self, ArchivedRecord},
    },
    store::{ContentStore, stream_of},
};
use swell_raft::{EventStore, EventsError, Node, View};
use swell_records::{
    archive::{ArchiveAction, SealedEntry, SegmentSummary},
    build::Build,
    cluster::Cluster,
    command::{Action, ClusterAction, Outcome},
    release::{Release, release_key},
    rollout::Rollout,
    tables::{Archivable, ReadTables, TablesError, key},
};
use swell_rules::control_plane::archive::decide::{
    ArchiveSettings, EntryDecision, Merge, RecordStep, decide_entry, events_to_seal, next_merge,
    next_record_step,
};
use swell_values::{event_seq::EventSeq, subject::Subject};
use swell_wire::interfaces::ProposeError;

/// Interval at which the archiver checks whether anything is due.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Delay before sealing events is tried again, after a segment could not be filled or this server
/// lacked some events.
const SEAL_AGAIN_AFTER: Duration = Duration::from_secs(600);

/// Maximum number of steps in one pass, so that the actor can stop promptly. The next pass does the
/// rest.
const STEPS_A_PASS: usize = 16;

/// How many events are read from the event log at once.
const EVENTS_READ: usize = 1000;

/// Why a step of the archiver failed.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error(transparent)]
    Segment(#[from] SegmentError),
    #[error("failed to read the events to archive: {0}")]
    Events(#[from] EventsError),
    #[error(transparent)]
    Tables(#[from] TablesError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The process is ending.
    #[error("failed to archive old records: the server is stopping")]
    Ending,
}

/// A function that proposes commands with the principal and epoch of the archiver's owner.
pub type Propose<'p> =
    &'p (dyn Fn(Action) -> BoxFuture<'p, Result<Outcome, ProposeError>> + Send + Sync);

/// Provides the state and events to archive, normally those of this server.
pub trait ArchiveSource: Send + Sync + 'static {
    /// State as it is now.
    fn view(&self) -> View;

    /// The event log.
    fn events(&self) -> EventStore;
}

impl ArchiveSource for Node {
    fn view(&self) -> View {
        Node::view(self)
    }

    fn events(&self) -> EventStore {
        Node::events(self)
    }
}

/// Archives step by step. It keeps no data that it could not read again.
pub struct Archiver {
    source: Arc<dyn ArchiveSource>,
    content: Arc<dyn ContentStore>,
    settings: ArchiveSettings,
    /// The time at which sealing events is tried again.
    seal_events_at: Option<Instant>,
    /// The end of the gap in the event log at which the last try failed. If no server has filled
    /// the gap by the next try, the archive continues after it.
    gap_end: Option<EventSeq>,
}

impl Archiver {
    /// An archiver over the state and events of `source`.
    pub fn new(
        source: Arc<dyn ArchiveSource>,
        content: Arc<dyn ContentStore>,
        settings: ArchiveSettings,
    ) -> Self {
        Self { source, content, settings, seal_events_at: None, gap_end: None }
    }

    /// The archiver of a leader.
    pub(crate) fn of_leader(context: &LeaderContext) -> Self {
        Self::new(Arc::new(context.node.clone()), Arc::clone(&context.content), context.archive)
    }

    /// Takes the next step. Returns false if nothing is due.
    ///
    /// # Errors
    /// When state, events or the content store fail, or the command is refused. Nothing is lost;
    /// try again later.
    pub async fn step(&mut self, propose: Propose<'_>) -> Result<bool, ArchiveError> {
        Ok(self.seal_events(propose).await?
            || self.archive_records(propose).await?
            || self.merge(propose).await?)
    }

    async fn seal_events(&mut self, propose: Propose<'_>) -> Result<bool, ArchiveError> {
        if self.seal_events_at.is_some_and(|at| Instant::now() < at) {
            return Ok(false);
        }
        let view = self.source.view();
        let events = self.source.events();
        let settings = self.settings;
        let gap_end = self.gap_end;
        let sealed = blocking(move || due_events(&view, &events, &settings, gap_end))
            .await
            .ok_or(ArchiveError::Ending)?;
        if let Err(ArchiveError::Events(EventsError::Gone { resume_after, .. })) = &sealed {
            self.gap_end = Some(*resume_after);
        }

        let sealed = sealed
            .inspect_err(|_| self.seal_events_at = Some(Instant::now() + SEAL_AGAIN_AFTER))?;
        let (SealedEvents { sealed, up_to, head }, lost_up_to) = match sealed {
            Due::Sealed { events, lost_up_to } => (*events, lost_up_to),
            Due::Wait => {
                self.seal_events_at = Some(Instant::now() + SEAL_AGAIN_AFTER);
                return Ok(false);
            }
            Due::Nothing => return Ok(false),
        };

        let segment = self.store(sealed).await?;
        tracing::info!(%up_to, count = segment.count, bytes = segment.bytes, segment = %segment.digest, "events sealed");
        propose(
            ClusterAction::ArchiveEvents { up_to, chain_head: head, segment, lost_up_to }.into(),
        )
        .await?;
        swell_system::crash::point("archiver::events_forgotten");
        Ok(true)
    }

    async fn archive_records(&self, propose: Propose<'_>) -> Result<bool, ArchiveError> {
        let view = self.source.view();
        let settings = self.settings;
        let due =
            blocking(move || due_records(&view, &settings)).await.ok_or(ArchiveError::Ending)??;
        let (entries, sealed) = match due {
            None => return Ok(false),
            Some(DueRecords::Postpone(action)) => {
                propose(action.into()).await?;
                return Ok(true);
            }
            Some(DueRecords::Sealed(entries, sealed)) => (entries, sealed),
        };

        let segment = self.store(sealed).await?;
        tracing::info!(kind = %segment.kind, count = segment.count, bytes = segment.bytes, "records archived");
        propose(ArchiveAction::ArchiveRecords { entries, segment }.into()).await?;
        swell_system::crash::point("archiver::records_removed");
        Ok(true)
    }

    async fn merge(&self, propose: Propose<'_>) -> Result<bool, ArchiveError> {
        let view = self.source.view();
        let merge = blocking(move || next_merge(&view)).await.ok_or(ArchiveError::Ending)??;
        let Some(Merge { kind, level, segments, is_index }) = merge else { return Ok(false) };
        let numbers = segments.iter().map(|segment| segment.number).collect();
        let latest_first: Vec<_> =
            segments.into_iter().rev().map(|segment| segment.summary).collect();
        let sealed = if is_index {
            list::write(latest_first)?
        } else {
            let mut reader =
                SegmentReader::new(Arc::clone(&self.content), Limits::of_background_work());
            let merged = records::merge(&mut reader, kind, &latest_first).await;
            match merged {
                // A list needs no reading, and still finds a lost segment that comes back.
                Err(error) if error.is_loss() => {
                    tracing::warn!(%error, "failed to merge segments of the archive, listing them");
                    list::write(latest_first)?
                }
                merged => merged?,
            }
        };

        let into = self.store(sealed).await?;
        tracing::info!(%kind, level, count = into.count, bytes = into.bytes, "segments of the archive merged");
        propose(ArchiveAction::MergeSegments { level, numbers, into }.into()).await?;
        swell_system::crash::point("archiver::segments_merged");
        Ok(true)
    }

    /// Stores a segment durably. This must happen before state refers to it.
    async fn store(&self, sealed: Sealed) -> Result<SegmentSummary, ArchiveError> {
        swell_system::crash::point("archiver::segment_written");
        let Sealed { summary, bytes } = sealed;
        self.content
            .put(stream_of(bytes), Some(summary.digest))
            .await
            .map_err(SegmentError::from)?;
        swell_system::crash::point("archiver::segment_stored");
        Ok(summary)
    }
}

/// The next action for the oldest events.
enum Due {
    Nothing,
    /// A segment cannot be filled yet.
    Wait,
    Sealed {
        events: Box<SealedEvents>,
        lost_up_to: Option<EventSeq>,
    },
}

/// Seals the oldest events. A segment is one unbroken hash chain, so it ends before a gap in the
/// log. A gap that ends at `gap_end` is skipped, and the segment begins after it.
fn due_events(
    view: &View,
    events: &EventStore,
    settings: &ArchiveSettings,
    gap_end: Option<EventSeq>,
) -> Result<Due, ArchiveError> {
    let cluster = Cluster::load(view)?;

    // This server may lack the oldest events, for example after it installed a snapshot. Another
    // server may still have them, and skipping them would lose them for good. So the first time,
    // the gap is an error. The caller remembers where it ends, and waits while events are fetched
    // from the other servers. Only if the same gap is still there is it skipped.
    let (start, page) = match events.range(cluster.events_archived_to, 1) {
        Err(EventsError::Gone { resume_after, .. }) if gap_end == Some(resume_after) => {
            (resume_after, events.range(resume_after, 1)?)
        }
        page => (cluster.events_archived_to, page?),
    };
    let Some(oldest) = page.first() else { return Ok(Due::Nothing) };

    // An event from a wrong clock counts as old. It would otherwise hold back all later events.
    let age_from = |at| if cluster.clock.is_mistaken(at) { Default::default() } else { at };
    let Some(mut wanted) = events_to_seal(view, cluster.clock.now, age_from(oldest.at), settings)?
    else {
        return Ok(Due::Nothing);
    };

    // Each event has the hash of the one before it. After a gap, the chain cannot continue from the
    // archive's head, so it restarts at the oldest event that we have. The command records the
    // loss, so that the break is not taken for tampering.
    let lost_up_to = (start != wanted.after).then_some(start);
    if lost_up_to.is_some() {
        tracing::warn!(after = %wanted.after, up_to = %start, "no server has these events, archiving those after them");
        wanted.previous = oldest.previous;
    }

    let mut writer = EventsWriter::new(wanted.previous);
    let mut cursor = start;
    'read: while writer.count() < wanted.count_max {
        let page = match events.range(cursor, EVENTS_READ) {
            Err(EventsError::Gone { .. }) => {
                return Ok(Due::Sealed { events: Box::new(writer.finish()?), lost_up_to });
            }
            page => page?,
        };
        let Some(last) = page.last() else { break };
        cursor = last.seq;
        for event in &page {
            // Events that are newer than this view of state are not sealed.
            let is_shown = event.seq <= cluster.last_event;
            if !is_shown
                || age_from(event.at) >= wanted.before
                || writer.count() >= wanted.count_max
                || writer.is_full()
            {
                break 'read;
            }
            writer.push(event)?;
        }
    }

    // State lists the segments, so many small ones are a cost. Too few events wait for more, unless
    // the segment is full. A segment that ends at a gap was returned above whatever its size,
    // because it can never grow.
    if writer.count() < wanted.count_min && !writer.is_full() {
        return Ok(Due::Wait);
    }
    Ok(Due::Sealed { events: Box::new(writer.finish()?), lost_up_to })
}

enum DueRecords {
    Postpone(ArchiveAction),
    Sealed(Vec<SealedEntry>, Sealed),
}

fn due_records(
    view: &View,
    settings: &ArchiveSettings,
) -> Result<Option<DueRecords>, ArchiveError> {
    let cluster = Cluster::load(view)?;
    let now = cluster.clock.now;
    let (kind, due) = match next_record_step(view, now, settings)? {
        None => return Ok(None),
        Some(RecordStep::Postpone(entries)) => {
            return Ok(Some(DueRecords::Postpone(ArchiveAction::PostponeRecords { entries })));
        }
        Some(RecordStep::Seal(kind, entries)) => (kind, entries),
    };

    let mut entries = Vec::new();
    let mut sealed = Vec::new();
    for entry in due {
        let EntryDecision::Archive { revision } = decide_entry(view, &entry, now)? else {
            continue;
        };
        let Some(record) = record(view, &entry.what)? else { continue };
        // A build that was retried may be due twice.
        if !sealed.iter().any(|other: &ArchivedRecord| {
            (&other.pipeline, other.number) == (&record.pipeline, record.number)
        }) {
            sealed.push(record);
        }
        entries.push(SealedEntry { entry, revision });
    }
    Ok(Some(DueRecords::Sealed(entries, records::write(kind, sealed)?)))
}

/// Returns the record to archive for `what`.
fn record(view: &View, what: &Archivable) -> Result<Option<ArchivedRecord>, ArchiveError> {
    Ok(match what {
        Archivable::Build(id) => {
            let build: Option<Build> = view.get(&key(id.0))?;
            build
                .map(|build| {
                    ArchivedRecord::new(build.pipeline.clone(), id.0, build.created_at, &build)
                })
                .transpose()?
        }
        Archivable::Rollout(id) => {
            let rollout = Rollout::load(view, *id)?;
            rollout
                .map(|rollout| {
                    ArchivedRecord::new(
                        rollout.pipeline.clone(),
                        id.0,
                        rollout.created_at,
                        &rollout,
                    )
                })
                .transpose()?
        }
        Archivable::Release(id) => {
            let release: Option<Release> = view.get(&release_key(id))?;
            release
                .map(|release| {
                    ArchivedRecord::new(
                        id.pipeline.clone(),
                        id.number,
                        release.created_at,
                        &release,
                    )
                })
                .transpose()?
        }
    })
}

impl PeriodicTask for Archiver {
    const NAME: &'static str = "archiver";
    const FIRST_AFTER: Duration = Duration::ZERO;

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let propose =
            |action: Action| -> BoxFuture<'_, _> { Box::pin(context.propose(Self::NAME, action)) };
        for _ in 0..STEPS_A_PASS {
            match self.step(&propose).await {
                Ok(true) => {}
                Ok(false) => {
                    context.task_failures.clear(Self::NAME, Subject::Archive);
                    return Ok(POLL_INTERVAL);
                }
                Err(ArchiveError::Tables(error)) => return Err(error.into()),
                Err(ArchiveError::Propose(error)) => return Err(error.into()),
                // The data that is due stays in place. Builds and rollouts do not depend on the
                // archive.
                Err(error) => {
                    tracing::warn!(%error, retry_in_s = POLL_INTERVAL.as_secs(), "failed to archive old records");
                    context.task_failures.count(Self::NAME, Subject::Archive, error.to_string());
                    return Ok(POLL_INTERVAL);
                }
            }
        }
        Ok(Duration::ZERO)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
