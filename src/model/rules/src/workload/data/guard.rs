//! Takes snapshots before a deploy that may harm data: before its migration, and before a new
//! release of the data's own service, which may convert it as it starts. A rollback waits for none.

use swell_records::{
    cluster::Cluster,
    data::{Cause, FailureKind, Guard, GuardState, Job, Mark, Volume, Work},
    rejection::RuleError,
    release::Release,
    rollout::{BlockReason, Deployment, RolloutHead},
    tables::{ReadTables, Tables, TablesError},
};
use swell_values::{
    ids::RolloutId,
    units::{Millis, Timestamp},
};

use super::{
    jobs::{self, is_ready},
    volumes::{settings_of, volumes_for},
};
use crate::{context::Context, workload::task::lifecycle::needs_migration};

/// A snapshot is taken again if its deploy has not started this long after it.
const FRESH_FOR: Millis = Millis::from_secs(600);

/// A deploy waits this long for the copy. After that, the snapshot counts as failed.
const TAKEN_WITHIN: Millis = Millis::from_secs(1800);

/// A WAL is intact only if its agent has confirmed it this recently.
const CONFIRMED_WITHIN: Millis = Millis::from_secs(180);

/// An accessory and its application each have one deploy that is next.
const GUARDS_MAX: usize = 2;

/// The most restore points in the WAL of one snapshot. A restore finds older moments by time.
const MARKS_MAX: usize = 50;

/// What a deploy needs from the volumes that it may change.
pub(crate) enum Need {
    Nothing,
    /// The snapshots have to be asked for.
    Request,
    Wait(BlockReason),
}

/// Reads what the deploy `rollout` of `release` needs before it starts.
pub(crate) fn need<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    release: &Release,
) -> Result<Need, TablesError> {
    let has_migration = needs_migration(tables, release, &rollout.environment)?;
    let volumes = endangered(tables, rollout, has_migration)?;
    let now = Cluster::load(tables)?.clock.real();
    if volumes.iter().any(|volume| state_for(volume, rollout.id, now).is_none()) {
        return Ok(Need::Request);
    }

    let may_wait_for_person = has_migration && rollout.clearance.bakes_skipped.is_none();
    for volume in volumes {
        let has_failed = match state_for(&volume, rollout.id, now) {
            Some(GuardState::Wanted) => false,
            // Data that never had a snapshot is no worse off than before.
            Some(GuardState::Failed) if may_wait_for_person && volume.own().next().is_some() => {
                true
            }
            _ => continue,
        };
        return Ok(Need::Wait(BlockReason::Snapshot { volume: volume.volume_key(), has_failed }));
    }
    Ok(Need::Nothing)
}

/// A failure stays, until a later attempt of the schedule succeeds.
fn state_for(volume: &Volume, rollout: RolloutId, now: Timestamp) -> Option<GuardState> {
    let guard = volume.guards.iter().find(|guard| guard.rollout == rollout)?;
    let is_stale = guard.state == GuardState::Taken && now.since(guard.at) > FRESH_FOR;
    (!is_stale).then_some(guard.state)
}

fn endangered<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    has_migration: bool,
) -> Result<Vec<Volume>, TablesError> {
    let id = rollout.deployment_id();
    let all = if has_migration { volumes_for(tables, &id)? } else { Volume::of(tables, &id)? };
    let mut volumes = Vec::new();
    for volume in all.into_iter().filter(|volume| volume.is_in_use && !volume.is_exempt) {
        let deployment = Deployment::load(tables, &volume.deployment)?;
        let has_service = settings_of(tables, &deployment, &volume)?.is_some();
        // The data of a detached deployment may be elsewhere, or not be back yet.
        if has_service && !deployment.is_detached() {
            volumes.push(volume);
        }
    }
    Ok(volumes)
}

/// Asks for the snapshots that the deploy `rollout` lacks.
pub(crate) fn request<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &RolloutHead,
) -> Result<(), RuleError> {
    let release = context.release(&rollout.release)?;
    let has_migration = needs_migration(context.tables, &release, &rollout.environment)?;
    for mut volume in endangered(context.tables, rollout, has_migration)? {
        if state_for(&volume, rollout.id, context.at).is_some() {
            continue;
        }
        volume.guards.retain(|guard| guard.rollout != rollout.id);
        volume.guards.push(Guard {
            rollout: rollout.id,
            state: GuardState::Wanted,
            after: volume.last_number,
            at: context.at,
        });
        volume.guards.drain(..volume.guards.len().saturating_sub(GUARDS_MAX));
        if is_due(&volume, context.at) {
            take_step(context, &mut volume)?;
        }
        jobs::save(context, volume)?;
    }
    Ok(())
}

/// Whether the guard of `volume` can take a step now.
pub(super) fn is_due(volume: &Volume, now: Timestamp) -> bool {
    let Some(guard) = volume.wanted_guards().next() else { return false };
    if now.since(guard.at) > TAKEN_WITHIN {
        return true;
    }
    match &volume.job {
        _ if volume.open_transfer().is_some() => false,
        None => true,
        Some(job) if job.work == Work::Inspect => false,
        Some(job) if is_for_deploy(job) && guard.after < job.number => false,
        Some(job) => volume.is_free() || job.work != Work::Mark && has_intact_wal(volume, now),
    }
}

fn is_for_deploy(job: &Job) -> bool {
    matches!(job.work, Work::Mark | Work::Snapshot { cause: Cause::Deploy(_), .. })
}

/// Takes the step for which [`is_due`] holds.
pub(super) fn take_step<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
) -> Result<(), TablesError> {
    let Some(guard) = volume.wanted_guards().next().copied() else { return Ok(()) };
    let home = volume.home.index;
    if context.at.since(guard.at) > TAKEN_WITHIN || !is_ready(context.tables, home)? {
        let why =
            format!("{} did not take the snapshot before {}", volume.home.name, guard.rollout);
        jobs::note_failure(context, volume, FailureKind::Unreachable, &why);
        return Ok(());
    }
    if !has_intact_wal(volume, context.at) {
        // This takes the place of a scheduled snapshot, whose chunks need not be sent again.
        let work = Work::Snapshot { cause: Cause::Deploy(guard.rollout), is_stopped: false };
        return jobs::begin(context, volume, home, work);
    }
    if volume.job.is_none() {
        return jobs::begin(context, volume, home, Work::Mark);
    }
    // A base backup may run for hours, and frequent deploys must not keep it from ending.
    mark(volume, None, context.at);
    Ok(())
}

pub(super) fn has_intact_wal(volume: &Volume, now: Timestamp) -> bool {
    let mut chains = volume.open_chains().filter(|snapshot| snapshot.damage.is_none());
    volume.wal_failure.is_none() && chains.any(|it| now.since(it.until()) <= CONFIRMED_WITHIN)
}

/// Records a restore point for the deploys that wait.
pub(super) fn mark(volume: &mut Volume, position: Option<u64>, at: Timestamp) {
    let marks = Vec::from_iter(volume.wanted_guards().map(|guard| Mark {
        rollout: guard.rollout,
        at,
        position,
        application: volume.basis.application.clone(),
    }));
    let chains = volume.snapshots.iter_mut().filter_map(|snapshot| snapshot.wal.as_mut());
    for wal in chains.filter(|wal| wal.is_open) {
        wal.marks.extend(marks.iter().cloned());
        wal.marks.drain(..wal.marks.len().saturating_sub(MARKS_MAX));
    }
    volume.settle_guards(u64::MAX, GuardState::Taken, at);
}
