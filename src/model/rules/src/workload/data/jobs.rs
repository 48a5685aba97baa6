//! Begins the jobs of a volume, and reads what an agent needs for them.

use swell_records::{
    data::{Basis, DataRejection, Failure, FailureKind, GuardState, Home, Job, Volume, Work},
    event::{DataKey, EventKind},
    fleet::{connected_of, existing_of, lost_of, outdated::OutdatedMachines},
    rejection::RuleError,
    release::{Artifact, Release},
    rollout::{Deployment, RolloutHead},
    secret::ReleaseSecrets,
    tables::{ReadTables, Tables, TablesError, key},
    task::TaskHistory,
};
use swell_values::{
    subject::Subject,
    text::{TEXT_BYTES_MAX, cut},
    units::Timestamp,
};
use swell_wire::{
    data::VolumeOrders,
    desired::{DesiredData, DesiredRelease},
};

use super::volumes::{read_release, recorded_release};
use crate::{
    context::{Context, Draft},
    workload::secret::access::{self, Granted},
};

/// Whether `target` can take a job now.
pub(super) fn is_ready<T: ReadTables>(tables: &T, target: u32) -> Result<bool, TablesError> {
    let is_connected = !connected_of(tables, &[target].into())?.is_empty();
    Ok(is_connected && !OutdatedMachines::load(tables)?.targets.contains(target))
}

/// Whether `target` is lost or removed. One that is only disconnected may be restarting.
pub(super) fn is_gone<T: ReadTables>(tables: &T, target: u32) -> Result<bool, TablesError> {
    let targets = [target].into();
    Ok(existing_of(tables, &targets)?.is_empty() || !lost_of(tables, &targets)?.is_empty())
}

pub(super) fn check_ready<T: ReadTables>(tables: &T, home: &Home) -> Result<(), RuleError> {
    if is_ready(tables, home.index)? {
        return Ok(());
    }
    let target = home.name.clone();
    let is_connected = !connected_of(tables, &[home.index].into())?.is_empty();
    Err(if is_connected { DataRejection::TooOld(target) } else { DataRejection::Away(target) }
        .into())
}

pub(super) fn failure(at: Timestamp, kind: FailureKind, why: &str) -> Failure {
    Failure { at, kind, why: cut(why, TEXT_BYTES_MAX) }
}

/// Gives `target` a job, in place of any other.
pub(super) fn begin<T: Tables>(
    context: &Context<'_, T>,
    volume: &mut Volume,
    target: u32,
    work: Work,
) -> Result<(), TablesError> {
    volume.last_number += 1;
    volume.job = Some(Job { number: volume.last_number, target, since: context.at, work });
    volume.basis = basis_of(context.tables, volume)?;
    Ok(())
}

/// What belongs to the data now. An upload may end only after the deploy that asked for it.
fn basis_of<T: ReadTables>(tables: &T, volume: &Volume) -> Result<Basis, TablesError> {
    let owner = volume.deployment.owner();
    let deployment = Deployment::load(tables, &volume.deployment)?;
    let release = recorded_release(&deployment).cloned();
    // A person changes the password in a database before applying it to the accessory, so the data
    // belongs to the secrets of the change that waits.
    let change: Option<RolloutHead> = match deployment.next {
        Some(id) if volume.deployment.pipeline.is_accessory() => tables.get(&key(id.0))?,
        _ => None,
    };
    let mut pins = match change.map(|change| change.release).as_ref().or(release.as_ref()) {
        Some(release) => ReleaseSecrets::load(tables, release)?.pins,
        None => Default::default(),
    };
    let migrations = TaskHistory::load(tables, &owner.pipeline, &owner.environment)?.migrations;
    Ok(Basis {
        release,
        application: recorded_release(&Deployment::load(tables, &owner)?).cloned(),
        secrets: pins.remove(&owner.environment).unwrap_or_default(),
        undone_migrations: migrations.iter().filter(|it| it.is_undone).map(|it| it.run).collect(),
    })
}

/// Writes `volume`. Its revision grows only if its workers have other orders now.
pub(super) fn save<T: Tables>(
    context: &mut Context<'_, T>,
    mut volume: Volume,
) -> Result<(), TablesError> {
    let orders = |volume: &Volume| {
        let chains: Vec<u64> = volume.open_chains().map(|snapshot| snapshot.number).collect();
        (volume.job.clone(), volume.open_transfer().map(|it| it.number), chains, volume.home.index)
    };
    let stored = Volume::load(context.tables, &volume.volume_key())?;
    if stored.as_ref().map(orders) != Some(orders(&volume)) {
        volume.revision = context.index;
    }
    context.tables.put(&volume)
}

pub(super) fn event<'c, T: Tables>(
    context: &'c mut Context<'_, T>,
    volume: &Volume,
    kind: EventKind,
) -> &'c mut Draft {
    context
        .event(Subject::Environment(volume.deployment.environment.clone()), kind)
        .data(DataKey::Pipeline, &volume.deployment.pipeline)
        .data(DataKey::Service, &volume.service)
        .data(DataKey::Target, &volume.home.name)
}

/// The release whose programs open the data. After an undeploy, that is the one of the newest
/// snapshot, for as long as its artifact is kept.
pub(super) fn release_of<T: ReadTables>(
    tables: &T,
    volume: &Volume,
) -> Result<(Release, Artifact), RuleError> {
    let deployment = Deployment::load(tables, &volume.deployment)?;
    let last_used = volume.good().find_map(|snapshot| snapshot.release.as_ref());
    if let Some(release) = read_release(tables, recorded_release(&deployment).or(last_used))?
        && release.id.pipeline == volume.deployment.pipeline
        && release.file.service.contains_key(&volume.service)
        && let Some(artifact) = tables.get::<Artifact>(&key(release.artifact.hex().as_str()))?
        && artifact.deleted_at.is_none()
        && !volume.is_orphaned
    {
        return Ok((release, artifact));
    }
    Err(DataRejection::Unused(volume.deployment.clone()).into())
}

/// What `target` has to do for `volume`.
///
/// # Errors
/// When the target is none of the volume's workers, or no release uses the volume.
pub fn orders_for<T: ReadTables>(
    tables: &T,
    volume: &Volume,
    target: u32,
) -> Result<VolumeOrders, RuleError> {
    if !volume.workers().contains(&target) {
        return Err(DataRejection::NotWorker.into());
    }
    orders_on(tables, volume, target)
}

/// Like [`orders_for`], for any target.
pub(super) fn orders_on<T: ReadTables>(
    tables: &T,
    volume: &Volume,
    target: u32,
) -> Result<VolumeOrders, RuleError> {
    let (release, artifact) = release_of(tables, volume)?;
    let deployment = Deployment::load(tables, &volume.deployment)?;
    let placement = &deployment.placement;
    let file = release.file.clone();
    let mut release = DesiredRelease::new(&deployment, &release, &artifact);
    release.services.retain(|_, service| volume.is_used_by(&service.settings.data));
    for (name, service) in &mut release.services {
        service.data = placement.binding(name, target).map(DesiredData::from);
        service.settings.backup =
            file.service.get(name).map(|it| it.backup.clone()).unwrap_or_default();
    }

    let chains = volume.open_chains().filter_map(|it| Some((it.number, it.wal.as_ref()?.end)));
    let transfer = volume.open_transfer().filter(|transfer| transfer.to.index == target);
    Ok(VolumeOrders {
        release,
        service: volume.service.clone(),
        directories: volume.directories.clone(),
        job: volume.job.clone().filter(|job| job.target == target),
        transfer: transfer.map(|transfer| transfer.number),
        wal: if volume.home.index == target { chains.collect() } else { Vec::new() },
    })
}

/// The secrets of the services that use `volume`, which a worker needs to open a staged copy.
///
/// # Errors
/// When no release uses the volume, or the release may not have one of its secrets.
pub fn secrets_for<T: ReadTables>(tables: &T, volume: &Volume) -> Result<Vec<Granted>, RuleError> {
    let (release, _) = release_of(tables, volume)?;
    let services = release.file.service.values().filter(|it| volume.is_used_by(&it.data));
    let record = ReleaseSecrets::load(tables, &release.id)?;
    access::named_in(tables, &release, &record, &volume.deployment.environment, services)
}

/// Records that a snapshot could not be taken.
pub(super) fn note_failure<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    kind: FailureKind,
    why: &str,
) {
    // The schedule tries again every minute, which must not fill the event log.
    if volume.failure.as_ref().is_none_or(|before| before.kind != kind) {
        event(context, volume, EventKind::DataSnapshotFailed).why(why);
    }
    volume.failure = Some(failure(context.at, kind, why));
    volume.settle_guards(u64::MAX, GuardState::Failed, context.at);
}
