//! Decides which records and events move from state to the archive, and which segments are merged.
//! The leader's archiver carries out these decisions.

use std::collections::BTreeMap;

use swell_records::{
    archive::{
        ARCHIVED_AT_ONCE_MAX, ArchiveEntry, ArchiveKind, ArchiveSegment, due_for_archive,
        segments_of,
    },
    build::{Build, BuildByCommit},
    cluster::Cluster,
    pipeline::{ConsideredRef, considered_key},
    release::{Artifact, Release, ReleaseUse, release_key},
    repository::CommitId,
    rollout::{Deployment, RolloutHead, deployment_key},
    tables::{Archivable, ReadTables, Scan, TablesError, key},
};
use swell_values::{
    digest::Digest,
    event_seq::EventSeq,
    ids::PipelineName,
    units::{Millis, Timestamp},
};

use crate::artifact::release::{retention::age_of, uses::history_of};

/// Number of segments of one level that are merged at once. State lists fewer than this many
/// segments per kind and level.
pub const SEGMENTS_MERGED: usize = 32;

/// Maximum total size, in bytes, of segments whose records are rewritten into one segment. Larger
/// sets are merged into an index that lists them, because rewriting takes ten times their size in
/// memory.
pub const REWRITTEN_BYTES_MAX: u64 = 8 << 20;

/// Settings of the archiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchiveSettings {
    /// Age up to which events stay in the servers' event logs. Default: a day.
    pub events_kept: Millis,
    /// Maximum number of events in one segment.
    pub events_at_once: u64,
    /// Maximum time that due records wait for a segment to fill up. Default: a day, so that a quiet
    /// cluster writes one segment of each kind per day.
    pub wait: Millis,
}

impl Default for ArchiveSettings {
    fn default() -> Self {
        Self { events_kept: Millis(86_400_000), events_at_once: 100_000, wait: Millis(86_400_000) }
    }
}

/// Delay before a record that is still referenced becomes due again.
const POSTPONED_FOR: Millis = Millis(86_400_000);

/// Decision on a due entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryDecision {
    /// The record may leave state.
    Archive {
        /// Revision of the record; 0 for a release, which never changes.
        revision: u64,
    },
    /// The record stays, because something refers to it or its pipeline's retention keeps it
    /// longer.
    Postpone { until: Timestamp },
    /// The entry is removed. Either the record has already left state, or it will get a new entry
    /// once it is no longer used.
    Drop,
}

/// Decides on `entry` at `now`, assuming that a segment holds its record.
pub fn decide_entry<T: ReadTables>(
    tables: &T,
    entry: &ArchiveEntry,
    now: Timestamp,
) -> Result<EntryDecision, TablesError> {
    // An entry only says when to look at a record again. Since it was written, the record may have
    // come into use, or its pipeline's retention may have grown. Rules cannot read the archive, so
    // a record must stay in state for as long as a rule may look it up. That is why everything is
    // decided again here, and why it is decided twice: by the archiver before it writes a segment,
    // and again when its command is applied.
    //
    // Builds and rollouts have no count of their uses, so nothing tells us when the last reference
    // goes. They are postponed, and looked at again a day later.
    let later = now.plus(POSTPONED_FOR);
    match &entry.what {
        Archivable::Build(id) => {
            let Some(build) = tables.get::<Build>(&key(id.0))? else {
                return Ok(EntryDecision::Drop);
            };
            let newest: Option<BuildByCommit> = tables.get(&BuildByCommit::key_of(
                &build.pipeline,
                &build.commit,
                &build.git_ref,
            ))?;
            let is_newest = newest.is_some_and(|newest| newest.build == *id);
            let is_named =
                is_newest && is_latest(tables, &build.pipeline, &build.git_ref, &build.commit)?;
            match build.ended_at {
                Some(ended_at) if build.state.is_end() && !is_named => {
                    kept_or_archived(tables, &build.pipeline, ended_at, now, build.revision)
                }
                _ => Ok(EntryDecision::Postpone { until: later }),
            }
        }
        Archivable::Rollout(id) => {
            let Some(rollout) = tables.get::<RolloutHead>(&key(id.0))? else {
                return Ok(EntryDecision::Drop);
            };
            let deployment: Option<Deployment> =
                tables.get(&deployment_key(&rollout.environment, &rollout.pipeline))?;
            let is_named = deployment.is_some_and(|deployment| {
                deployment.history.iter().any(|past| past.rollout == *id)
                    || deployment.quarantined.iter().any(|kept| kept.rollout == *id)
            });
            match rollout.ended_at {
                Some(ended_at) if rollout.state.is_end() && !is_named => {
                    kept_or_archived(tables, &rollout.pipeline, ended_at, now, rollout.revision)
                }
                _ => Ok(EntryDecision::Postpone { until: later }),
            }
        }
        Archivable::Release(id) => {
            // The uses of a release are recorded, and the end of the last one writes a new entry.
            // So this entry can go, and a release that runs for years is not looked at every day.
            if tables.get::<ReleaseUse>(&release_key(id))?.is_some() {
                return Ok(EntryDecision::Drop);
            }
            let Some(release) = tables.get::<Release>(&release_key(id))? else {
                return Ok(EntryDecision::Drop);
            };

            // The newest release stays regardless of its age, because it describes what the
            // pipeline deploys.
            let newest: Vec<Release> =
                tables.scan(&Scan::prefix(key(id.pipeline.as_str())).backwards(), 1)?;
            let is_newest = newest.first().is_some_and(|newest| newest.id == *id);
            if is_newest || is_latest(tables, &id.pipeline, &release.git_ref, &release.commit)? {
                return Ok(EntryDecision::Postpone { until: later });
            }

            // Keep the release while its artifact is retained, because an artifact is deployed
            // through its release. Use the release's own age, because every build of the same bytes
            // extends the artifact's expiry.
            let until = release.created_at.plus(age_of(tables, &id.pipeline)?);
            let artifact: Option<Artifact> = tables.get(&key(release.artifact.hex().as_str()))?;
            let is_kept =
                until > now && artifact.is_some_and(|artifact| artifact.deleted_at.is_none());
            Ok(if is_kept {
                EntryDecision::Postpone { until }
            } else {
                EntryDecision::Archive { revision: 0 }
            })
        }
    }
}

/// Postpones a record whose retention is not over yet, and otherwise archives it. The retention may
/// have been extended since the entry was created.
fn kept_or_archived<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    ended_at: Timestamp,
    now: Timestamp,
    revision: u64,
) -> Result<EntryDecision, TablesError> {
    let until = ended_at.plus(history_of(tables, pipeline)?);
    Ok(if until > now {
        EntryDecision::Postpone { until }
    } else {
        EntryDecision::Archive { revision }
    })
}

/// Whether the ref is still at the commit, so that its build and release are the latest of the
/// branch. A tag never moves on, so it would keep them in state forever.
fn is_latest<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    git_ref: &str,
    commit: &CommitId,
) -> Result<bool, TablesError> {
    let head: Option<ConsideredRef> = tables.get(&considered_key(pipeline, git_ref))?;
    Ok(crate::source::tags::tag_name(git_ref).is_none()
        && head.is_some_and(|head| head.commit == *commit))
}

/// The archiver's next step for records that are due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordStep {
    /// Postpones or drops entries whose records cannot leave state now.
    Postpone(Vec<ArchiveEntry>),
    /// Writes the records to one segment and removes them from state.
    Seal(ArchiveKind, Vec<ArchiveEntry>),
}

/// Decides on the records that are due at `now`. None if no records are due, or while waiting for
/// enough records to fill a segment.
pub fn next_record_step<T: ReadTables>(
    tables: &T,
    now: Timestamp,
    settings: &ArchiveSettings,
) -> Result<Option<RecordStep>, TablesError> {
    let due = due_for_archive(tables, now, ARCHIVED_AT_ONCE_MAX)?;
    let Some(oldest) = due.first() else { return Ok(None) };
    let is_full = due.len() == ARCHIVED_AT_ONCE_MAX;
    if !is_full && now.since(oldest.due_at) < settings.wait {
        return Ok(None);
    }

    let mut postponed = Vec::new();
    let mut by_kind: BTreeMap<ArchiveKind, Vec<ArchiveEntry>> = BTreeMap::new();
    for entry in due {
        match decide_entry(tables, &entry, now)? {
            EntryDecision::Archive { .. } => {
                by_kind.entry(ArchiveKind::of(&entry.what)).or_default().push(entry)
            }
            EntryDecision::Postpone { .. } | EntryDecision::Drop => postponed.push(entry),
        }
    }

    // Handle these entries first, because they would keep later due entries out of the scan.
    if !postponed.is_empty() {
        return Ok(Some(RecordStep::Postpone(postponed)));
    }
    let largest = by_kind.into_iter().max_by_key(|(_, entries)| entries.len());
    Ok(largest.map(|(kind, entries)| RecordStep::Seal(kind, entries)))
}

/// A range of events to write to a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventsToSeal {
    /// The last event that was archived. The range begins after it.
    pub after: EventSeq,
    /// The chain's hash at that event.
    pub previous: Digest,
    /// Only events before this time are included.
    pub before: Timestamp,
    pub count_max: u64,
    /// Minimum number of events for which a segment is written.
    pub count_min: u64,
}

/// Decides which events to archive at `now`, given the time of the oldest event in the event log.
/// None while there are too few.
pub fn events_to_seal<T: ReadTables>(
    tables: &T,
    now: Timestamp,
    oldest: Timestamp,
    settings: &ArchiveSettings,
) -> Result<Option<EventsToSeal>, TablesError> {
    let before = Timestamp(now.0.saturating_sub(settings.events_kept.0));
    if oldest >= before {
        return Ok(None);
    }

    let cluster = Cluster::load(tables)?;
    let sealed: u64 =
        segments_of(tables, ArchiveKind::Events)?.iter().map(|segment| segment.summary.count).sum();
    let left = cluster.event_count.saturating_sub(sealed);
    let is_overdue = before.since(oldest) >= settings.wait;
    if !is_overdue && left < settings.events_at_once {
        return Ok(None);
    }

    Ok(Some(EventsToSeal {
        after: cluster.events_archived_to,
        previous: cluster.events_archived_head,
        before,
        count_max: settings.events_at_once,
        // Archiving appends an event of its own. An idle cluster must not write a segment for just
        // that event.
        count_min: if is_overdue {
            2.min(settings.events_at_once)
        } else {
            settings.events_at_once
        },
    }))
}

/// Segments to merge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Merge {
    pub kind: ArchiveKind,
    pub level: u32,
    /// The oldest segments of the level, oldest first.
    pub segments: Vec<ArchiveSegment>,
    /// Whether the new segment is an index that lists these segments, instead of containing their
    /// records.
    pub is_index: bool,
}

/// Returns the segments to merge next. None while no level has [`SEGMENTS_MERGED`].
pub fn next_merge<T: ReadTables>(tables: &T) -> Result<Option<Merge>, TablesError> {
    for kind in ArchiveKind::ALL {
        let mut by_level: BTreeMap<u32, Vec<ArchiveSegment>> = BTreeMap::new();
        for segment in segments_of(tables, kind)?.into_iter().rev() {
            by_level.entry(segment.level).or_default().push(segment);
        }
        for (level, mut segments) in by_level {
            if segments.len() < SEGMENTS_MERGED {
                continue;
            }
            segments.truncate(SEGMENTS_MERGED);
            let bytes: u64 = segments.iter().map(|segment| segment.summary.bytes).sum();
            let is_index = kind == ArchiveKind::Events
                || bytes > REWRITTEN_BYTES_MAX
                || segments.iter().any(|segment| segment.summary.is_index);
            return Ok(Some(Merge { kind, level, segments, is_index }));
        }
    }
    Ok(None)
}
