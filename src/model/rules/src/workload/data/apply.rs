//! Applies the commands on volumes, and keeps other commands away from a running transfer.

use std::collections::BTreeSet;

use swell_records::{
    command::Action,
    data::{
        Cause, DataAction, DataRejection, FailureKind, Method, Purpose, RestoreRequest, Snapshot,
        Stage, Transfer, Volume, Work,
    },
    event::{DataKey, EventKind},
    fleet::EnvironmentAction,
    pipeline::{Pipeline, PipelineAction},
    placement::{DataMove, PlacementAction},
    rejection::RuleError,
    rollout::Deployment,
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, Tables, key},
};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, TargetName},
    subject::Subject,
    text::{TEXT_BYTES_MAX, cut},
    units::Millis,
};

use super::{
    advance,
    jobs::{self, check_ready, event, failure, is_gone},
    plan::{self, home_named, plan_restore},
    reports::{self, Extension},
    retention::{REQUESTS_MAX, has_most_requests},
    transfer,
};
use crate::context::{Context, invalid};

/// Numbers that a restored cluster leaves to the jobs and snapshots of the lost history.
const NUMBERS_SKIPPED: u64 = 1000;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &DataAction,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(action.deployment().environment.clone());
    match (action, action.volume()) {
        (DataAction::Adopt(volume), _) => adopt(context, volume)?,
        (_, None) => advance::deployment(context, action.deployment())?,
        (_, Some(key)) => {
            let mut volume = plan::load(context.tables, key)?;
            change(context, &mut volume, action)?;
            if volume.snapshots.is_empty() && volume.is_orphaned {
                context.tables.delete::<Volume>(&volume.key())?;
            } else {
                advance::volume(context, volume)?;
            }
        }
    }
    Ok(subject)
}

fn change<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    action: &DataAction,
) -> Result<(), RuleError> {
    match action {
        DataAction::TakeSnapshot { .. } => take_snapshot(context, volume),
        DataAction::Restore(request) => restore(context, volume, request),
        DataAction::Move { to, why, .. } => move_to(context, volume, to, why.as_ref()),
        DataAction::Cancel { .. } => cancel(context, volume),
        DataAction::Import { root, bytes, directories, .. } => {
            import(context, volume, *root, *bytes, directories)
        }
        DataAction::Export { snapshot, .. } => {
            snapshot_of(context.tables, volume, *snapshot)?;
            event(context, volume, EventKind::DataExported).data(DataKey::Snapshot, snapshot);
            Ok(())
        }
        DataAction::Remove { snapshot, why, .. } => {
            remove(context, volume, *snapshot, why.as_ref())
        }
        DataAction::Report { job, report, .. } => reports::on_job(context, volume, *job, report),
        &DataAction::ExtendWal { snapshot, from, end, head, age, .. } => {
            reports::extend_wal(context, volume, Extension { snapshot, from, end, head, age })
        }
        DataAction::FailWal { kind, why, .. } => reports::fail_wal(context, volume, *kind, why),
        DataAction::RecordCopy { snapshot, until, .. } => {
            let snapshot = snapshot_of(context.tables, volume, *snapshot)?;
            snapshot.safe_until = until.map(|until| until.min(snapshot.until()));
            Ok(())
        }
        DataAction::RecordDamage { snapshot: number, why, .. } => {
            let snapshot = snapshot_of(context.tables, volume, *number)?;
            if snapshot.damage.replace(cut(why, TEXT_BYTES_MAX)).is_none() {
                let event = event(context, volume, EventKind::DataSnapshotDamaged);
                event.data(DataKey::Snapshot, number).why(why);
            }
            Ok(())
        }
        DataAction::Advance { .. } | DataAction::Adopt(_) => Ok(()),
    }
}

fn snapshot_of<'v, T: ReadTables>(
    tables: &T,
    volume: &'v mut Volume,
    number: u64,
) -> Result<&'v mut Snapshot, RuleError> {
    match volume.snapshots.iter().position(|snapshot| snapshot.number == number) {
        Some(place) => Ok(&mut volume.snapshots[place]),
        None => Err(DataRejection::NoSnapshot(volume.name(tables)?).into()),
    }
}

fn check_no_transfer<T: ReadTables>(tables: &T, volume: &Volume) -> Result<(), RuleError> {
    match volume.open_transfer() {
        Some(_) => Err(DataRejection::Transferring(volume.name(tables)?).into()),
        None => Ok(()),
    }
}

fn take_snapshot<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
) -> Result<(), RuleError> {
    if !volume.is_in_use {
        return Err(DataRejection::Unused(volume.deployment.clone()).into());
    }
    check_no_transfer(context.tables, volume)?;
    check_ready(context.tables, &volume.home)?;
    if !volume.is_free() {
        return Err(DataRejection::Busy(volume.name(context.tables)?).into());
    }
    if has_most_requests(volume, context.at) {
        let why = format!("a volume can have {REQUESTS_MAX} requested snapshots from one day");
        return Err(invalid("request", why + "; remove one of them, or wait"));
    }
    let work = Work::Snapshot { cause: Cause::Request, is_stopped: false };
    jobs::begin(context, volume, volume.home.index, work)?;
    event(context, volume, EventKind::DataSnapshotRequested)
        .data(DataKey::Snapshot, volume.last_number);
    Ok(())
}

fn restore<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    request: &RestoreRequest,
) -> Result<(), RuleError> {
    let plan = plan_restore(context.tables, request, context.at)?;
    if plan.to.index == plan.from.index && is_gone(context.tables, plan.from.index)? {
        let volume = volume.name(context.tables)?;
        return Err(DataRejection::NeedsTarget { volume, gone: plan.from.name }.into());
    }
    if let Some(secret) = plan.revoked_secrets.first()
        && !request.allows_revoked_secrets
    {
        return Err(DataRejection::RevokedSecret(secret.clone()).into());
    }

    event(context, volume, EventKind::DataRestoreStarted)
        .moved(&plan.from.name, &plan.to.name)
        .data(DataKey::Snapshot, plan.snapshot)
        .data(DataKey::UpTo, plan.moment.0)
        .why_given(request.why.as_ref());
    let transfer = Transfer {
        source: Some((plan.snapshot, plan.until)),
        moment: Some(plan.moment),
        application: plan.application,
        ..transfer::new(context, volume, Purpose::Restore(request.moment), plan.to)
    };
    transfer::start(context, volume, transfer)
}

fn move_to<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    to: &TargetName,
    why: Option<&String>,
) -> Result<(), RuleError> {
    let to = home_named(context.tables, to)?;
    if to.index == volume.home.index {
        return Err(invalid("target", format!("{} has the data already", to.name)));
    }
    if is_gone(context.tables, volume.home.index)? {
        let gone = volume.home.name.clone();
        let volume = volume.name(context.tables)?;
        return Err(DataRejection::SourceGone { volume, gone, to: to.name }.into());
    }
    event(context, volume, EventKind::DataMoveStarted)
        .moved(&volume.home.name, &to.name)
        .why_given(why);
    let transfer = transfer::new(context, volume, Purpose::Move, to);
    transfer::start(context, volume, transfer)
}

fn cancel<T: Tables>(context: &mut Context<'_, T>, volume: &mut Volume) -> Result<(), RuleError> {
    let may_cancel = match volume.open_transfer() {
        // A target that is lost may never say what it has installed.
        Some(it) if it.stage == Stage::Installing => is_gone(context.tables, it.to.index)?,
        Some(it) => it.stage < Stage::Installing,
        None => false,
    };
    if !may_cancel {
        return Err(DataRejection::NotCancelable(volume.name(context.tables)?).into());
    }
    let why = format!("{} canceled it", context.principal.name);
    transfer::fail(context, volume, failure(context.at, FailureKind::Other, &why))
}

fn import<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    root: Digest,
    bytes: u64,
    directories: &BTreeSet<String>,
) -> Result<(), RuleError> {
    if volume.is_orphaned {
        return Err(DataRejection::Unused(volume.deployment.clone()).into());
    }
    volume.last_number += 1;
    volume.snapshots.push(Snapshot {
        number: volume.last_number,
        at: context.at,
        cause: Cause::Import,
        method: Method::Stopped,
        root,
        bytes,
        pause: Millis(0),
        directories: directories.clone(),
        target: volume.home.name.clone(),
        release: None,
        application: None,
        secrets: Default::default(),
        undone_migrations: Vec::new(),
        wal: None,
        safe_until: None,
        damage: None,
    });
    event(context, volume, EventKind::DataImported)
        .data(DataKey::Snapshot, volume.last_number)
        .data(DataKey::SizeBytes, bytes);
    Ok(())
}

fn remove<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    number: Option<u64>,
    why: Option<&String>,
) -> Result<(), RuleError> {
    check_no_transfer(context.tables, volume)?;
    if let Some(number) = number {
        snapshot_of(context.tables, volume, number)?;
    }
    let is_meant = |snapshot: &mut Snapshot| number.is_none_or(|number| number == snapshot.number);
    let removed: Vec<Snapshot> = volume.snapshots.extract_if(.., is_meant).collect();
    for snapshot in removed {
        event(context, volume, EventKind::DataSnapshotRemoved)
            .data(DataKey::Snapshot, snapshot.number)
            .why_given(why);
    }
    // The files that a move left behind may now be the last copy of their time.
    volume.left_behind.clear();
    Ok(())
}

/// Adds what the destination has of a volume to what the backup knew.
fn adopt<T: Tables>(context: &mut Context<'_, T>, copy: &Volume) -> Result<(), RuleError> {
    let mut all = context.tables.scan::<Volume>(&Scan::all(), SCAN_RECORDS_MAX)?.into_iter();
    let mut volume = match all.find(|volume| volume.id == copy.id) {
        Some(known) => known,
        None => {
            let owner = copy.deployment.pipeline.owner();
            let pipeline: Option<Pipeline> = context.tables.get(&key(owner.as_str()))?;
            let Volume { deployment, service, home, .. } = copy.clone();
            Volume {
                id: copy.id,
                directories: copy.directories.clone(),
                is_in_use: false,
                is_orphaned: copy.is_orphaned || pipeline.is_none(),
                ..Volume::new(deployment, service, home, context.at)
            }
        }
    };
    check_no_transfer(context.tables, &volume)?;

    // The backup may name snapshots that never reached the destination, or more of their WAL. The
    // copy says what can be read.
    let is_from_backup = |snapshot: &Snapshot| snapshot.number <= volume.since_number;
    let has_own = !volume.snapshots.iter().all(is_from_backup) || volume.job.is_some();
    let adopted = copy.snapshots.iter().map(|it| Snapshot { safe_until: None, ..it.clone() });
    let mut snapshots: Vec<Snapshot> = adopted.collect();
    snapshots.iter_mut().filter_map(|it| it.wal.as_mut()).for_each(|wal| wal.is_open = false);
    for own in volume.snapshots.iter().filter(|snapshot| !is_from_backup(snapshot)) {
        snapshots.retain(|snapshot| snapshot.number != own.number);
        snapshots.push(own.clone());
    }
    snapshots.sort_by_key(|snapshot| snapshot.number);
    volume.snapshots = snapshots;
    if !has_own && copy.open_transfer().is_none() {
        volume.transfer.clone_from(&copy.transfer);
    }
    volume.last_number = volume.last_number.max(copy.last_number + NUMBERS_SKIPPED);
    if !has_own {
        volume.since_number = volume.last_number;
    }
    if volume.snapshots.is_empty() && !volume.is_in_use {
        return Ok(context.tables.delete::<Volume>(&volume.key())?);
    }
    Ok(jobs::save(context, volume)?)
}

/// Ends the jobs and transfers of a restored cluster, which the fleet has long finished.
pub(crate) fn after_cluster_restore<T: Tables>(
    context: &mut Context<'_, T>,
) -> Result<(), RuleError> {
    for mut volume in context.tables.scan::<Volume>(&Scan::all(), SCAN_RECORDS_MAX)? {
        let why = "the cluster was restored from a backup";
        transfer::fail(context, &mut volume, failure(context.at, FailureKind::Other, why))?;
        volume.guards.clear();
        volume.left_behind.clear();
        volume.last_number += NUMBERS_SKIPPED;
        volume.begin_anew(context.at);
        volume.snapshots.iter_mut().for_each(|snapshot| snapshot.safe_until = None);
        jobs::save(context, volume)?;
    }
    Ok(())
}

/// Follows a person's word on where the data is, or that it starts empty.
pub(crate) fn after_rebinding<T: Tables>(
    context: &mut Context<'_, T>,
    request: &DataMove,
) -> Result<(), RuleError> {
    let to = home_named(context.tables, &request.to)?;
    for mut volume in Volume::of(context.tables, &request.deployment)? {
        volume.left_behind.remove(to.index);
        if volume.home.index == to.index {
            volume.begin_anew(context.at);
        }
        jobs::save(context, volume)?;
    }
    advance::deployment(context, &request.deployment)
}

/// Refuses a command that would take the data, or its deployment, from under a transfer.
pub(crate) fn check_action<T: ReadTables>(tables: &T, action: &Action) -> Result<(), RuleError> {
    let id = match action {
        Action::Environment(EnvironmentAction::Undeploy { name, pipeline, .. }) => {
            DeploymentId::new(pipeline, name)
        }
        Action::Placement(PlacementAction::Move(DataMove { deployment, .. }))
        | Action::Placement(PlacementAction::Scale { deployment, .. }) => deployment.clone(),
        Action::Pipeline(
            PipelineAction::Rename { name, .. } | PipelineAction::Remove { name, .. },
        ) => {
            return check_none_of(tables, |id| id.pipeline.owner() == *name);
        }
        Action::Environment(
            EnvironmentAction::Rename { name, .. } | EnvironmentAction::Remove { name, .. },
        ) => return check_none_of(tables, |id| id.environment == *name),
        _ => return Ok(()),
    };
    match Deployment::load(tables, &id)?.transfer {
        Some(hold) => check_no_transfer(tables, &plan::load(tables, &hold.volume)?),
        None => Ok(()),
    }
}

fn check_none_of<T: ReadTables>(
    tables: &T,
    is_meant: impl Fn(&DeploymentId) -> bool,
) -> Result<(), RuleError> {
    let all = tables.scan::<Volume>(&Scan::all(), SCAN_RECORDS_MAX)?;
    all.iter()
        .filter(|it| is_meant(&it.deployment))
        .try_for_each(|it| check_no_transfer(tables, it))
}
