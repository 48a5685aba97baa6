//! Applies commands on the archive, which remove records from state once a segment holds them. A
//! record stays in state while another record refers to it, or if it has changed since it was
//! written to the segment.

use swell_records::{
    archive::{
        ARCHIVED_AT_ONCE_MAX, ArchiveAction, ArchiveEntry, ArchiveKind, ArchiveRejection,
        ArchiveSegment, SealedEntry, SegmentSummary, segment_prefix,
    },
    build::{Build, BuildByCommit, index},
    event::{DataKey, EventKind},
    rejection::RuleError,
    release::{Release, release_key},
    rollout::record,
    secret::ReleaseSecrets,
    tables::{Archivable, Record, Scan, Tables, TablesError, key},
};
use swell_values::{
    ids::{BuildId, ReleaseId},
    subject::Subject,
};

use super::decide::{EntryDecision, decide_entry};
use crate::{artifact::release::uses, context::Context};

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &ArchiveAction,
) -> Result<Subject, RuleError> {
    match action {
        ArchiveAction::ArchiveRecords { entries, segment } => remove(context, entries, segment)?,
        ArchiveAction::PostponeRecords { entries } => postpone(context, entries)?,
        ArchiveAction::MergeSegments { level, numbers, into } => {
            merge(context, *level, numbers, into)?
        }
    }
    Ok(Subject::Cluster)
}

fn remove<T: Tables>(
    context: &mut Context<'_, T>,
    entries: &[SealedEntry],
    segment: &SegmentSummary,
) -> Result<(), RuleError> {
    check_due(context, entries.iter().map(|sealed| &sealed.entry))?;
    if segment.is_index
        || entries.iter().any(|sealed| ArchiveKind::of(&sealed.entry.what) != segment.kind)
    {
        return Err(ArchiveRejection::SegmentKind(segment.kind).into());
    }

    let mut removed = 0;
    for SealedEntry { entry, revision } in entries {
        match settle(context, entry, Some(*revision))? {
            EntryDecision::Archive { .. } => removed += 1,
            _ => continue,
        }
        let (subject, kind) = match &entry.what {
            Archivable::Build(id) => (Subject::Build(*id), EventKind::BuildArchived),
            Archivable::Rollout(id) => (Subject::Rollout(*id), EventKind::RolloutArchived),
            Archivable::Release(id) => (Subject::Release(id.clone()), EventKind::ReleaseArchived),
        };
        context.event(subject, kind).data(DataKey::Segment, segment.digest);
    }

    // If no record was removed, the segment is not listed. Nothing then refers to it, and the sweep
    // deletes it.
    if removed > 0 { add_segment(context, 0, segment) } else { Ok(()) }
}

fn postpone<T: Tables>(
    context: &mut Context<'_, T>,
    entries: &[ArchiveEntry],
) -> Result<(), RuleError> {
    check_due(context, entries.iter())?;
    for entry in entries {
        settle(context, entry, None)?;
    }
    Ok(())
}

fn check_due<'e, T: Tables>(
    context: &Context<'_, T>,
    entries: impl ExactSizeIterator<Item = &'e ArchiveEntry>,
) -> Result<(), RuleError> {
    if entries.len() > ARCHIVED_AT_ONCE_MAX {
        return Err(ArchiveRejection::TooManyEntries(entries.len() as u64).into());
    }
    for entry in entries {
        if entry.due_at > context.steady {
            return Err(ArchiveRejection::NotDue(entry.what.clone()).into());
        }
    }
    Ok(())
}

/// Decides on a due entry and carries out the decision. `sealed` is the record's revision in the
/// segment. The record leaves state only if that revision is still current.
fn settle<T: Tables>(
    context: &mut Context<'_, T>,
    entry: &ArchiveEntry,
    sealed: Option<u64>,
) -> Result<EntryDecision, RuleError> {
    if context.tables.get::<ArchiveEntry>(&entry.key())?.is_none() {
        return Ok(EntryDecision::Drop);
    }
    let decision = match decide_entry(context.tables, entry, context.steady)? {
        EntryDecision::Archive { revision } if sealed != Some(revision) => {
            EntryDecision::Postpone { until: context.steady }
        }
        decision => decision,
    };

    context.tables.delete::<ArchiveEntry>(&entry.key())?;
    match decision {
        EntryDecision::Archive { .. } => match &entry.what {
            Archivable::Build(id) => remove_build(context.tables, *id)?,
            Archivable::Rollout(id) => record::remove(context.tables, *id)?,
            Archivable::Release(id) => remove_release(context.tables, id)?,
        },
        EntryDecision::Postpone { until } => {
            context.tables.put(&ArchiveEntry { due_at: until, what: entry.what.clone() })?
        }
        EntryDecision::Drop => {}
    }
    Ok(decision)
}

pub(crate) fn remove_build<T: Tables>(tables: &mut T, id: BuildId) -> Result<(), TablesError> {
    let Some(build) = tables.get::<Build>(&key(id.0))? else { return Ok(()) };
    let by_commit = BuildByCommit::key_of(&build.pipeline, &build.commit, &build.git_ref);
    let newest: Option<BuildByCommit> = tables.get(&by_commit)?;
    if newest.is_some_and(|newest| newest.build == id) {
        tables.delete::<BuildByCommit>(&by_commit)?;
    }
    index::update(tables, Some(&build), None)?;
    tables.delete::<Build>(&key(id.0))
}

pub(crate) fn remove_release<T: Tables>(tables: &mut T, id: &ReleaseId) -> Result<(), TablesError> {
    let Some(release) = tables.get::<Release>(&release_key(id))? else { return Ok(()) };
    tables.delete::<Release>(&release_key(id))?;
    tables.delete::<ReleaseSecrets>(&release_key(id))?;
    release.artifacts().into_iter().try_for_each(|digest| uses::remove_release(tables, digest))
}

/// Adds `segment` to the list of segments in state.
pub(crate) fn add_segment<T: Tables>(
    context: &mut Context<'_, T>,
    level: u32,
    segment: &SegmentSummary,
) -> Result<(), RuleError> {
    let number = context.cluster.next_segment;
    context.cluster.next_segment += 1;
    Ok(context.tables.put(&ArchiveSegment { level, number, summary: segment.clone() })?)
}

/// Replaces the oldest segments of a level with one segment of the next level.
fn merge<T: Tables>(
    context: &mut Context<'_, T>,
    level: u32,
    numbers: &[u64],
    into: &SegmentSummary,
) -> Result<(), RuleError> {
    let oldest = Scan::prefix(segment_prefix(into.kind).then(level));
    let oldest: Vec<ArchiveSegment> =
        context.tables.scan(&oldest, numbers.len().min(ARCHIVED_AT_ONCE_MAX))?;
    if numbers.len() < 2 || !oldest.iter().map(|segment| segment.number).eq(numbers.iter().copied())
    {
        return Err(ArchiveRejection::NotOldest { kind: into.kind, level }.into());
    }

    let count: u64 = oldest.iter().map(|segment| segment.summary.count).sum();
    // A rewritten segment may have fewer records, because two segments can hold the same record.
    if into.count > count || into.is_index && into.count != count {
        return Err(ArchiveRejection::Count { found: into.count, expected: count }.into());
    }

    for segment in &oldest {
        context.tables.delete::<ArchiveSegment>(&segment.key())?;
    }
    add_segment(context, level + 1, into)
}
