//! Applies commands on the cluster as a whole.

use swell_records::{
    archive::{ArchiveKind, ArchiveRejection, SegmentSummary},
    backup::BackupStatus,
    cluster::actor_failure::{ActorFailure, actor_failure_key},
    command::ClusterAction,
    event::{DataKey, EventKind},
    rejection::{Rejection, RuleError},
    tables::Tables,
};
use swell_values::{
    check::{Check, is_enforced},
    digest::Digest,
    event_seq::EventSeq,
    subject::Subject,
    text::cut,
};

use crate::context::{Context, invalid};

/// Maximum length of an actor's error in state, in bytes.
const ACTOR_FAILURE_BYTES_MAX: usize = 500;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &ClusterAction,
) -> Result<Subject, RuleError> {
    match action {
        ClusterAction::BeginEpoch { epoch, server } => {
            let now = context.cluster.epoch;
            if *epoch <= now {
                return Err(Rejection::StaleEpoch { sent: *epoch, now }.into());
            }
            context.cluster.epoch = *epoch;
            context.cluster.leader = *server;
            context
                .event(Subject::Cluster, EventKind::ClusterEpochBegun)
                .moved(now.0, epoch.0)
                .data(DataKey::Server, server);
            Ok(Subject::Cluster)
        }
        ClusterAction::CleanUp { subject } => {
            crate::control_plane::lifecycle::cleanup::step(context, subject)
        }
        ClusterAction::BeginGeneration { generation } => {
            let before = std::mem::replace(&mut context.cluster.generation, *generation);
            if *generation <= before {
                return Err(invalid("generation", format!("it must be later than {before}")));
            }
            context
                .event(Subject::Cluster, EventKind::ClusterGenerationBegun)
                .moved(before, generation);
            Ok(Subject::Cluster)
        }
        ClusterAction::BeginBackup => {
            context.event(Subject::Cluster, EventKind::BackupStarted);
            Ok(Subject::Cluster)
        }
        ClusterAction::RecordBackup { manifest, missing_objects } => {
            let now = Some(context.at);
            let status = BackupStatus {
                created_at: now,
                missing_objects: *missing_objects,
                seal_key_exported_at: now,
                ..BackupStatus::load(context.tables)?
            };
            context.tables.put(&status)?;
            context
                .event(Subject::Cluster, EventKind::BackupCreated)
                .data(DataKey::Manifest, manifest);
            Ok(Subject::Cluster)
        }
        ClusterAction::RecordBackupSchedule { server, schedule } => {
            let mut status = BackupStatus::load(context.tables)?;
            match schedule {
                Some(schedule) => status.schedules.insert(*server, schedule.clone()),
                None => status.schedules.remove(server),
            };
            context.tables.put(&status)?;
            Ok(Subject::Cluster)
        }
        ClusterAction::RecordConditions { present, ended } => {
            crate::monitoring::condition::apply::record(context, present, ended)
        }
        ClusterAction::ExportSealKey => {
            let status = BackupStatus {
                seal_key_exported_at: Some(context.at),
                ..BackupStatus::load(context.tables)?
            };
            context.tables.put(&status)?;
            context.event(Subject::Cluster, EventKind::ClusterSealKeyExported);
            Ok(Subject::Cluster)
        }
        ClusterAction::ArchiveEvents { up_to, chain_head, segment, lost_up_to } => {
            archive_events(context, *up_to, *chain_head, segment, *lost_up_to)
        }
        ClusterAction::ConfirmTime => confirm_time(context),
        ClusterAction::RecordNotified { cursor } => {
            context.tables.put(cursor)?;
            Ok(Subject::Cluster)
        }
        ClusterAction::RecordActorFailure { subject, why } => {
            record_actor_failure(context, subject, why.as_deref())
        }
    }
}

fn confirm_time<T: Tables>(context: &mut Context<'_, T>) -> Result<Subject, RuleError> {
    let clock = context.cluster.clock;
    if !clock.is_steadily_ahead() && is_enforced(Check::ClockConfirmation) {
        return Err(Rejection::ClockUnsteady.into());
    }
    context.cluster.clock.confirm(context.wall);
    let now = context.cluster.clock.now;
    context.event(Subject::Cluster, EventKind::ClusterTimeConfirmed).moved(clock.now.0, now.0);
    Ok(Subject::Cluster)
}

/// Records why the actor of `subject` fails, or that it has recovered if `why` is None.
fn record_actor_failure<T: Tables>(
    context: &mut Context<'_, T>,
    subject: &Subject,
    why: Option<&str>,
) -> Result<Subject, RuleError> {
    let known = context.tables.get::<ActorFailure>(&actor_failure_key(subject))?;
    match (known, why) {
        (None, None) => {}
        (Some(_), None) => {
            context.tables.delete::<ActorFailure>(&actor_failure_key(subject))?;
            context.event(subject.clone(), EventKind::ActorRecovered);
        }
        (known, Some(why)) => {
            let since = known.map_or(context.at, |known| known.since);
            let why = cut(why, ACTOR_FAILURE_BYTES_MAX);
            context.event(subject.clone(), EventKind::ActorFailed).why(&why);
            context.tables.put(&ActorFailure { subject: subject.clone(), why, since })?;
        }
    }
    Ok(subject.clone())
}

/// Records that the events of `segment` may be removed from the servers' event logs. The chain then
/// continues from `chain_head`. Events are not in state, so this rule cannot verify `chain_head`;
/// the proposer compares it with its own event log.
fn archive_events<T: Tables>(
    context: &mut Context<'_, T>,
    up_to: EventSeq,
    chain_head: Digest,
    segment: &SegmentSummary,
    lost_up_to: Option<EventSeq>,
) -> Result<Subject, RuleError> {
    let first = context.cluster.events_archived_to;
    let last = context.cluster.last_event;
    if up_to <= first || up_to > last {
        return Err(ArchiveRejection::EventRange { up_to, first, last }.into());
    }
    if segment.kind != ArchiveKind::Events || segment.is_index {
        return Err(ArchiveRejection::SegmentKind(segment.kind).into());
    }
    if let Some(lost_up_to) = lost_up_to {
        context
            .event(Subject::Cluster, EventKind::ClusterEventsLost)
            .data(DataKey::After, first)
            .data(DataKey::UpTo, lost_up_to);
    }

    context.cluster.events_archived_to = up_to;
    context.cluster.events_archived_head = chain_head;
    let event = context.event(Subject::Cluster, EventKind::ClusterEventsArchived);
    event.data(DataKey::UpTo, up_to).data(DataKey::Segment, segment.digest);
    crate::control_plane::archive::apply::add_segment(context, 0, segment)?;
    Ok(Subject::Cluster)
}
