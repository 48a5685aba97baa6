//! Takes a restore or a move through its stages.
//!
//! All that can fail for a reason of its own comes first, while the service still runs: the new
//! target downloads the data, checks it, and builds the directories beside the present ones. Only
//! then does anything stop. Until the new target reports that it has installed the data, the
//! binding is unchanged, so ending a transfer is always the same: the halt is lifted, and the
//! present data is in charge again. One command then changes the binding, and there is no moment at
//! which two copies may run, or none is whole.

use swell_records::{
    data::{
        Cause, DataRejection, Failure, FailureKind, Home, JobReport, Purpose, Source, Stage,
        Transfer, Until, Volume, Work,
    },
    event::{DataKey, EventKind},
    fleet::{Target, existing_of, lost_of},
    placement::PlacementRejection,
    rejection::{Rejection, RuleError},
    restore::RestoreRejection,
    rollout::Deployment,
    secret::ReleaseSecrets,
    tables::{ReadTables, Tables, TablesError, key},
    task::TaskHistory,
};
use swell_values::{
    check::{Check, is_enforced},
    subject::Subject,
    units::{Millis, Timestamp},
};

use super::{
    halt,
    jobs::{self, check_ready, event, failure, is_gone, release_of},
    plan,
};
use crate::{
    context::Context,
    workload::{
        data_at_risk,
        placement::moves,
        precedence::{self, Activity},
        reported::Reported,
        task,
    },
};

/// The longest wait for a rollout to end, or for instances to stop.
const WAIT_MAX: Millis = Millis::from_secs(1800);

/// The application starts after this time even if its database does not serve yet.
const STARTED_WITHIN: Millis = Millis::from_secs(600);

/// What a transfer needs, apart from the reports on its jobs.
pub(super) enum Step {
    /// The present stage waited for something that has happened.
    Proceed,
    Fail(FailureKind, String),
}

/// A transfer of `volume` that has yet to [`start`].
pub(super) fn new<T: Tables>(
    context: &Context<'_, T>,
    volume: &Volume,
    purpose: Purpose,
    to: Home,
) -> Transfer {
    Transfer {
        number: volume.last_number + 1,
        purpose,
        from: volume.home.clone(),
        to,
        stage: Stage::Preparing,
        since: context.at,
        by: context.principal.clone(),
        started_at: context.at,
        stopped_at: None,
        source: None,
        moment: None,
        application: None,
        saved: None,
        failure: None,
    }
}

/// Checks that `transfer` can be carried out, and begins its first job.
pub(super) fn start<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    transfer: Transfer,
) -> Result<(), RuleError> {
    release_of(context.tables, volume)?;
    check_alone(context, volume)?;
    check_ready(context.tables, &transfer.to)?;
    check_target(context.tables, volume, &transfer.to)?;
    if transfer.purpose == Purpose::Move {
        check_ready(context.tables, &transfer.from)?;
    }

    let home = volume.home.index;
    let first = match transfer.source {
        None => Some(Work::Snapshot { cause: Cause::Move, is_stopped: false }),
        Some((number, Until::Time(at))) => {
            let lacks_wal = volume.snapshot(number).is_some_and(|it| it.until() < at);
            lacks_wal.then_some(Work::Mark)
        }
        Some(_) => None,
    };
    volume.last_number = transfer.number;
    volume.transfer = Some(transfer);
    volume.guards.clear();
    volume.comparison = None;
    halt::announce(context, volume, false)?;
    match first {
        Some(work) => Ok(jobs::begin(context, volume, home, work)?),
        None => enter(context, volume, Stage::Fetching),
    }
}

/// Refuses a transfer while something else changes the application, or if stopping it does harm.
fn check_alone<T: Tables>(context: &Context<'_, T>, volume: &Volume) -> Result<(), RuleError> {
    for deployment in halt::family(context.tables, volume)? {
        if let Some(hold) = &deployment.transfer {
            let other = plan::load(context.tables, &hold.volume)?;
            return Err(DataRejection::Transferring(other.name(context.tables)?).into());
        }
        if !context.allows_data_loss {
            data_at_risk::check_restart(context.tables, &deployment, &deployment.data_at_risk)?;
        }
    }
    if !is_down(context.tables, volume)? {
        for deployment in halt::affected(context.tables, volume)? {
            let Some(rollout) = deployment.running_rollout() else { continue };
            let subject = Subject::Environment(deployment.environment);
            return Err(Rejection::Held { subject, holder: Subject::Rollout(rollout) }.into());
        }
    }
    if is_kept_running(context.tables, volume)? {
        return Err(RestoreRejection::Detached(volume.deployment.clone()).into());
    }
    // An upload that a person or a deploy has asked for must not be lost.
    if !volume.is_free() {
        return Err(DataRejection::Busy(volume.name(context.tables)?).into());
    }
    Ok(())
}

/// Whether the data serves nobody. A transfer then waits for no rollout, because that rollout may
/// well be waiting for the data.
pub(super) fn is_down<T: ReadTables>(tables: &T, volume: &Volume) -> Result<bool, TablesError> {
    let home = volume.home.index;
    let reported = Reported::of(tables, &volume.deployment, &[home].into())?;
    Ok(is_gone(tables, home)? || reported.service(&volume.service).serving.is_empty())
}

/// Whether a target still runs the service from before a restore of the cluster. It has the only
/// copy of its release, and perhaps newer data than the backup knows of.
fn is_kept_running<T: ReadTables>(tables: &T, volume: &Volume) -> Result<bool, TablesError> {
    let keepers = Deployment::load(tables, &volume.deployment)?.keeping();
    let keepers = &keepers - lost_of(tables, &keepers)?;
    let reported = Reported::of(tables, &volume.deployment, &keepers)?;
    Ok(!reported.service(&volume.service).with_data.is_empty())
}

/// Whether a transfer of `volume` could begin, once the commands before it have ended.
pub(crate) fn is_possible<T: ReadTables>(tables: &T, volume: &Volume) -> Result<bool, TablesError> {
    match release_of(tables, volume) {
        Err(RuleError::Tables(error)) => Err(error),
        release => Ok(release.is_ok() && !is_kept_running(tables, volume)?),
    }
}

/// Refuses a target that could not run the services of `volume`.
fn check_target<T: ReadTables>(tables: &T, volume: &Volume, to: &Home) -> Result<(), RuleError> {
    let deployment = Deployment::load(tables, &volume.deployment)?;
    if deployment.placement.binding(&volume.service, volume.home.index).is_none() {
        let service = volume.service.clone();
        return Err(PlacementRejection::NotBound { deployment: deployment.id(), service }.into());
    }
    let target: Option<Target> = tables.get(&key(to.index))?;
    let target = target.ok_or_else(|| Rejection::NotFound(Subject::Target(to.name.clone())))?;
    moves::check_transfer(tables, &deployment, &volume.service, volume.home.index, &target)
}

/// The step that the open transfer of `volume` needs at `now`.
pub(super) fn due_step<T: ReadTables>(
    tables: &T,
    volume: &Volume,
    now: Timestamp,
) -> Result<Option<Step>, TablesError> {
    let Some(transfer) = volume.open_transfer() else { return Ok(None) };
    if let Some(gone) = needed_but_gone(tables, volume, transfer)? {
        let why = format!("{} cannot be reached", gone.name);
        return Ok(Some(Step::Fail(FailureKind::Unreachable, why)));
    }

    let waited = now.since(transfer.since);
    let (is_over, awaited) = match transfer.stage {
        Stage::Waiting => (
            is_down(tables, volume)? || may_switch(tables, volume)?,
            "a rollout or a migration did not end",
        ),
        Stage::StoppingUsers => {
            (halt::have_users_stopped(tables, volume)?, "the application did not stop")
        }
        Stage::Stopping => {
            let is_over = has_stopped(tables, volume)? || is_gone(tables, transfer.from.index)?;
            (is_over, "the service did not stop")
        }
        Stage::Starting => (waited > STARTED_WITHIN || has_started(tables, volume)?, ""),
        _ => return Ok(None),
    };
    if is_over {
        return Ok(Some(Step::Proceed));
    }
    let why = format!("{awaited} within {WAIT_MAX}");
    Ok((waited > WAIT_MAX).then_some(Step::Fail(FailureKind::Other, why)))
}

/// The target without which `transfer` cannot go on, if that is lost or removed.
fn needed_but_gone<'t, T: ReadTables>(
    tables: &T,
    volume: &Volume,
    transfer: &'t Transfer,
) -> Result<Option<&'t Home>, TablesError> {
    let Transfer { from, to, stage, .. } = transfer;
    if *stage == Stage::Starting {
        return Ok(None);
    }
    // Nobody knows which data a silent target has installed in place, so the service must not start
    // there before it has said so.
    if *stage == Stage::Installing && from.index == to.index {
        return Ok(existing_of(tables, &[to.index].into())?.is_empty().then_some(to));
    }
    let works_on_from = volume.job.as_ref().is_some_and(|job| job.target == from.index);
    let needs_from = works_on_from || transfer.purpose == Purpose::Move && *stage < Stage::Saving;
    if needs_from && is_gone(tables, from.index)? {
        return Ok(Some(from));
    }
    Ok(is_gone(tables, to.index)?.then_some(to))
}

fn may_switch<T: ReadTables>(tables: &T, volume: &Volume) -> Result<bool, TablesError> {
    for deployment in halt::affected(tables, volume)? {
        let history = TaskHistory::load(tables, &deployment.pipeline, &deployment.environment)?;
        let runs = history.open_runs(tables)?;
        let is_migrating = runs.iter().any(|it| it.is_migrating());
        if is_migrating || !precedence::allows(&deployment, Activity::Transfer) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether the volume's target has said that nothing uses the data. It stays halted after that.
fn has_stopped<T: ReadTables>(tables: &T, volume: &Volume) -> Result<bool, TablesError> {
    let deployment = Deployment::load(tables, &volume.deployment)?;
    let home = volume.home.index;
    let is_running = halt::not_stopped(tables, &deployment)?.contains(home);
    let has_stopped = deployment.fence.held.contains(home) && !is_running;
    Ok(has_stopped || !is_enforced(Check::TransferAwaitsStop))
}

/// Whether the service serves from its new data, or nothing would start it.
fn has_started<T: ReadTables>(tables: &T, volume: &Volume) -> Result<bool, TablesError> {
    let deployment = Deployment::load(tables, &volume.deployment)?;
    let home = volume.home.index;
    let mut entries = deployment.placement.entries(&volume.service);
    let is_placed = entries.any(|entry| entry.placed.on(home) > 0);
    if deployment.stable.is_none() || !is_placed || is_gone(tables, home)? {
        return Ok(true);
    }
    let reported = Reported::of(tables, &volume.deployment, &[home].into())?;
    let is_serving = !reported.service(&volume.service).serving.is_empty();
    Ok(is_serving && !deployment.fence.targets.contains(home))
}

/// Ends the present stage, whose job has ended with `report`, or which has no job.
pub(super) fn proceed<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    report: Option<(u64, &JobReport)>,
) -> Result<(), RuleError> {
    let Some(mut transfer) = volume.open_transfer().cloned() else { return Ok(()) };
    let stored = report.filter(|(_, it)| matches!(it, JobReport::Stored { .. })).map(|it| it.0);
    let is_move = transfer.purpose == Purpose::Move;
    if is_move && let Some(number) = stored {
        transfer.source = Some((number, Until::Snapshot));
    }
    if transfer.stage == Stage::Saving {
        transfer.saved = stored;
    }
    volume.transfer = Some(transfer.clone());

    let next = match transfer.stage {
        Stage::Preparing if transfer.source.is_none() => Stage::Waiting,
        Stage::Preparing => Stage::Fetching,
        Stage::Fetching => Stage::Waiting,
        Stage::Waiting => Stage::StoppingUsers,
        Stage::StoppingUsers => Stage::Stopping,
        // A restore goes on without the data of a target that is gone.
        Stage::Stopping if is_gone(context.tables, transfer.from.index)? => Stage::Installing,
        Stage::Stopping => Stage::Saving,
        Stage::Saving if is_move && stored.is_none() => {
            let why = format!("{} does not have the data", transfer.from.name);
            return fail(context, volume, failure(context.at, FailureKind::NoData, &why));
        }
        Stage::Saving if is_move => Stage::Completing,
        Stage::Saving | Stage::Completing => Stage::Installing,
        Stage::Installing => Stage::Starting,
        Stage::Starting | Stage::Done | Stage::Failed => Stage::Done,
    };
    // Labels and members may have changed since the request.
    if matches!(next, Stage::StoppingUsers | Stage::Starting) {
        match check_target(context.tables, volume, &transfer.to) {
            Err(RuleError::Rejected(why)) => {
                let failure = failure(context.at, FailureKind::Other, &why.to_string());
                return fail(context, volume, failure);
            }
            checked => checked?,
        }
    }
    enter(context, volume, next)
}

/// Begins `stage`.
fn enter<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    stage: Stage,
) -> Result<(), RuleError> {
    let Some(transfer) = &mut volume.transfer else { return Ok(()) };
    transfer.stage = stage;
    transfer.since = context.at;
    if stage == Stage::StoppingUsers {
        transfer.stopped_at = Some(context.at);
    }
    let transfer = transfer.clone();
    let from = transfer.from.index;
    let to = transfer.to.index;
    let is_move = transfer.purpose == Purpose::Move;
    volume.job = None;

    let (target, work) = match stage {
        Stage::Fetching | Stage::Completing => {
            let source = source_of(volume, &transfer).ok_or(DataRejection::NotWorker)?;
            let Source { root, bytes, .. } = source;
            let is_early = is_move && stage == Stage::Fetching;
            (to, if is_early { Work::Prefetch { root, bytes } } else { Work::Stage(source) })
        }
        Stage::StoppingUsers => {
            halt::announce(context, volume, true)?;
            return halt::stop_users(context, volume);
        }
        Stage::Stopping => {
            let home = existing_of(context.tables, &[from].into())?;
            return halt::stop(context, &volume.deployment, &home);
        }
        Stage::Saving => {
            let cause = if is_move { Cause::Move } else { Cause::Restore };
            (from, Work::Snapshot { cause, is_stopped: true })
        }
        Stage::Installing => {
            let is_in_snapshot = from == to && transfer.saved.is_some();
            (to, Work::Install { are_saved: is_in_snapshot || volume.left_behind.contains(to) })
        }
        Stage::Starting => return switch(context, volume, &transfer),
        Stage::Done => {
            event(context, volume, EventKind::DataTransferDone);
            return halt::end(context, volume);
        }
        Stage::Preparing | Stage::Waiting | Stage::Failed => return Ok(()),
    };
    Ok(jobs::begin(context, volume, target, work)?)
}

fn source_of(volume: &Volume, transfer: &Transfer) -> Option<Source> {
    let (number, until) = transfer.source?;
    let sets_password = transfer.purpose != Purpose::Move;
    Some(Source { sets_password, ..Source::of(volume.snapshot(number)?, until) })
}

/// Puts the installed data in charge, and lets its service start.
fn switch<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    transfer: &Transfer,
) -> Result<(), RuleError> {
    let Transfer { from, to, .. } = transfer;
    let has_stopped = has_stopped(context.tables, volume)?;
    let target: Target = context.tables.get(&key(to.index))?.ok_or(DataRejection::NotWorker)?;
    moves::after_transfer(context, volume, &target, has_stopped)?;
    // The fences around an old copy also end the task runs that may be connected to it.
    for deployment in halt::family(context.tables, volume)? {
        if deployment.fence.number == context.index {
            task::lifecycle::stop_runs_on(context, &deployment.id(), &deployment.fence.targets)?;
        }
    }
    if transfer.purpose != Purpose::Move {
        follow_restored(context, volume, transfer)?;
    }

    if transfer.saved.is_some() {
        volume.left_behind.insert(from.index);
    }
    volume.left_behind.remove(to.index);
    volume.home = to.clone();
    volume.begin_anew(context.at);
    halt::resume(context, &volume.deployment)
}

/// Brings back what belongs to the restored data: its passwords, and the record of its migrations.
fn follow_restored<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &Volume,
    transfer: &Transfer,
) -> Result<(), RuleError> {
    let snapshot = transfer.source.and_then(|(number, _)| volume.snapshot(number));
    let Some((snapshot, moment)) = snapshot.zip(transfer.moment) else { return Ok(()) };
    let owner = volume.deployment.owner();

    let (secrets, _) = plan::former_secrets(context.tables, volume, snapshot)?;
    if !secrets.is_empty() {
        let (release, _) = release_of(context.tables, volume)?;
        let mut record = ReleaseSecrets::load(context.tables, &release.id)?;
        record.pins.entry(owner.environment.clone()).or_default().extend(secrets);
        context.tables.put(&record)?;
    }

    let mut history = TaskHistory::load(context.tables, &owner.pipeline, &owner.environment)?;
    if !history.migrations.is_empty() && plan::holds_schema(context.tables, volume)? {
        for migration in &mut history.migrations {
            migration.is_undone = plan::lacks(snapshot, moment, migration);
        }
        context.tables.put(&history)?;
    }
    Ok(())
}

/// Ends the open transfer. The present data stays in charge, and whatever was stopped starts again.
pub(super) fn fail<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    failure: Failure,
) -> Result<(), RuleError> {
    let Some(stage) = volume.open_transfer().map(|transfer| transfer.stage) else { return Ok(()) };
    event(context, volume, EventKind::DataTransferFailed)
        .data(DataKey::Phase, <&str>::from(stage))
        .why(&failure.why);
    if let Some(transfer) = &mut volume.transfer {
        transfer.stage = Stage::Failed;
        transfer.since = context.at;
        transfer.failure = Some(failure);
    }
    volume.job = None;
    halt::end(context, volume)
}
