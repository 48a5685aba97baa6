//! Applies the commands on the destination of backups. A snapshot counts as copied only in the
//! place and the generation in which it was read back.

use std::collections::BTreeSet;

use swell_records::{
    backup::BackupStatus,
    data::{CopyProgress, Destination, DestinationAction, DestinationSettings, Volume},
    event::{DataKey, EventKind},
    rejection::RuleError,
    tables::{Key, Scan, Tables, TablesError},
};
use swell_values::subject::Subject;

use crate::context::{Context, invalid};

/// The generations that a restore looks back through.
const ANCESTORS_MAX: usize = 16;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &DestinationAction,
) -> Result<Subject, RuleError> {
    match action {
        DestinationAction::Set(settings) => set(context, settings)?,
        DestinationAction::Remove => remove(context)?,
        DestinationAction::Prune { generations } => prune(context, generations)?,
        DestinationAction::RecordProgress { revision, progress } => {
            record_progress(context, *revision, progress)?
        }
    }
    Ok(Subject::Cluster)
}

/// Notes that a restored or recovered cluster has copied nothing yet.
pub(crate) fn begin_generation<T: Tables>(context: &mut Context<'_, T>) -> Result<(), TablesError> {
    let Some(mut destination) = Destination::load(context.tables)? else { return Ok(()) };
    destination.ancestors.insert(0, destination.generation);
    destination.ancestors.truncate(ANCESTORS_MAX);
    destination.generation = context.cluster.generation;
    destination.pruned.clear();
    destination.progress = CopyProgress::default();
    context.tables.put(&destination)
}

fn set<T: Tables>(
    context: &mut Context<'_, T>,
    settings: &DestinationSettings,
) -> Result<(), RuleError> {
    let DestinationSettings { location, bucket, recipients, is_on_server } = settings.clone();
    let former = Destination::load(context.tables)?.unwrap_or_default();
    let mut destination = Destination {
        location,
        bucket,
        recipients,
        is_on_server,
        revision: context.index,
        generation: context.cluster.generation,
        ..former.clone()
    };
    if place_of(&destination) != place_of(&former) {
        destination.pruned.clear();
        destination.progress = CopyProgress::default();
        forget_copies(context.tables)?;
    }

    context
        .event(Subject::Cluster, EventKind::ClusterDestinationSet)
        .data(DataKey::Addresses, &destination.location)
        .data(DataKey::Count, destination.recipients.len());
    Ok(context.tables.put(&destination)?)
}

fn place_of(destination: &Destination) -> (&str, Option<&str>) {
    let endpoint = destination.bucket.as_ref().and_then(|bucket| bucket.endpoint.as_deref());
    (&destination.location, endpoint)
}

fn remove<T: Tables>(context: &mut Context<'_, T>) -> Result<(), RuleError> {
    let location = existing(context)?.location;
    context.tables.delete::<Destination>(&Key::all())?;
    context
        .event(Subject::Cluster, EventKind::ClusterDestinationRemoved)
        .data(DataKey::Addresses, location);
    Ok(forget_copies(context.tables)?)
}

fn prune<T: Tables>(
    context: &mut Context<'_, T>,
    generations: &BTreeSet<u64>,
) -> Result<(), RuleError> {
    let mut destination = existing(context)?;
    if generations.contains(&context.cluster.generation) {
        return Err(invalid("generation", "it is the one that this cluster writes"));
    }
    destination.pruned.clone_from(generations);
    context
        .event(Subject::Cluster, EventKind::ClusterDestinationPruned)
        .data(DataKey::Count, generations.len());
    Ok(context.tables.put(&destination)?)
}

fn record_progress<T: Tables>(
    context: &mut Context<'_, T>,
    revision: u64,
    progress: &CopyProgress,
) -> Result<(), TablesError> {
    let Some(mut destination) = Destination::load(context.tables)? else { return Ok(()) };
    if destination.revision != revision {
        return Ok(());
    }

    if progress.backed_up_at > destination.progress.backed_up_at {
        let status = BackupStatus {
            created_at: Some(context.at),
            missing_objects: progress.missing_objects,
            seal_key_exported_at: Some(context.at),
            ..BackupStatus::load(context.tables)?
        };
        context.tables.put(&status)?;
    }
    // A confirmation is spent once its generation is deleted. If that cluster turns out to be
    // alive and writes again, its backups are safe.
    let deleted = &destination.progress.other_generations - &progress.other_generations;
    destination.pruned = &destination.pruned - &deleted;
    destination.progress = progress.clone();
    context.tables.put(&destination)
}

fn existing<T: Tables>(context: &Context<'_, T>) -> Result<Destination, RuleError> {
    Destination::load(context.tables)?.ok_or_else(|| invalid("destination", "none is set"))
}

fn forget_copies<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    let mut copied = Vec::new();
    tables.for_each(Scan::all(), |volume: Volume| {
        if volume.snapshots.iter().any(|snapshot| snapshot.safe_until.is_some()) {
            copied.push(volume);
        }
    })?;
    for mut volume in copied {
        volume.snapshots.iter_mut().for_each(|snapshot| snapshot.safe_until = None);
        tables.put(&volume)?;
    }
    Ok(())
}
