//! Decides what a deploy needs from its accessories and its data before it may start. A rollback
//! needs nothing.

use swell_records::{
    accessory::AccessoryRejection,
    fleet::connected,
    health::HealthState,
    rejection::RuleError,
    release::{Release, release_key},
    rollout::{BlockReason, Deployment, Purpose, RolloutHead},
    tables::{ReadTables, TablesError},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::{DeploymentId, ServiceName},
};

use super::{deployment_of, refusals};
use crate::workload::data::{
    clones::rehearsal,
    guard::{self, Need},
};
use crate::{monitoring::health::DeploymentHealth, workload::task::lifecycle::needs_migration};

/// Whether the accessories of a deploy let it start.
#[derive(Debug, PartialEq)]
pub(crate) enum Readiness {
    Ready,
    /// These accessories have to be started.
    Missing(Vec<ServiceName>),
    /// Its rehearsal has to begin, or to end the rollout.
    Unrehearsed,
    /// The snapshots that come before the deploy have to be asked for.
    Unguarded,
    Waiting(BlockReason),
}

/// Reads the accessories that the release of `rollout` defines.
///
/// # Errors
/// When the deploy can never start, because an accessory has failed, or nothing starts it.
pub(crate) fn of<T: ReadTables>(tables: &T, rollout: &RolloutHead) -> Result<Readiness, RuleError> {
    if rollout.purpose == Purpose::Rollback {
        return Ok(Readiness::Ready);
    }
    let Some(release) = tables.get::<Release>(&release_key(&rollout.release))? else {
        return Ok(Readiness::Ready);
    };
    let owner = rollout.deployment_id();
    refusals::check_service_names(tables, &owner, &release)?;

    let mut missing = Vec::new();
    let mut awaited = None;
    for name in release.file.accessory.keys() {
        let accessory = deployment_of(tables, &owner, name)?;
        if rollout.clearance.only_rehearses && !accessory.is_in_use() {
            continue;
        }
        if !accessory.is_in_use() && accessory.next.is_none() {
            check_untried(&accessory, rollout)?;
            missing.push(name.clone());
        } else if awaited.is_none() && must_wait(tables, rollout, &release, &accessory)? {
            check_starts(tables, &accessory, &release)?;
            let rollout = accessory.open_rollouts().next();
            awaited = Some(BlockReason::Accessory { accessory: accessory.pipeline, rollout });
        }
    }

    if !missing.is_empty() {
        return Ok(Readiness::Missing(missing));
    }
    Ok(match awaited {
        Some(reason) if is_enforced(Check::AccessoriesFirst) => Readiness::Waiting(reason),
        _ => of_data(tables, rollout, &release)?,
    })
}

/// The snapshots come after the rehearsal, so that they show the moment just before the migration.
fn of_data<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    release: &Release,
) -> Result<Readiness, RuleError> {
    match rehearsal::need(tables, rollout, release)? {
        rehearsal::Need::Nothing => {}
        rehearsal::Need::Step => return Ok(Readiness::Unrehearsed),
        rehearsal::Need::Wait(reason) => return Ok(Readiness::Waiting(reason)),
    }
    Ok(match guard::need(tables, rollout, release)? {
        Need::Nothing => Readiness::Ready,
        Need::Request => Readiness::Unguarded,
        Need::Wait(reason) => Readiness::Waiting(reason),
    })
}

/// Refuses a person's deploy at once if it would wait for an accessory that nothing starts.
pub(crate) fn check_request<T: ReadTables>(
    tables: &T,
    owner: &DeploymentId,
    release: &Release,
) -> Result<(), RuleError> {
    for name in release.file.accessory.keys() {
        check_starts(tables, &deployment_of(tables, owner, name)?, release)?;
    }
    Ok(())
}

fn check_starts<T: ReadTables>(
    tables: &T,
    accessory: &Deployment,
    release: &Release,
) -> Result<(), RuleError> {
    if accessory.open_rollouts().next().is_none() && is_left_stopped(tables, accessory)? {
        let release = release.id.clone();
        return Err(AccessoryRejection::Stopped { accessory: accessory.id(), release }.into());
    }
    Ok(())
}

/// Whether all targets have reported since a restore, and none has an instance of `accessory`.
fn is_left_stopped<T: ReadTables>(tables: &T, accessory: &Deployment) -> Result<bool, TablesError> {
    if !accessory.is_detached() {
        return Ok(false);
    }
    let health = DeploymentHealth::of(tables, accessory, &connected(tables)?)?;
    Ok(health.total() == 0 && matches!(health.state(), HealthState::Stopped | HealthState::Down))
}

/// Each deploy tries to start an accessory only once.
fn check_untried(accessory: &Deployment, deploy: &RolloutHead) -> Result<(), RuleError> {
    let Some(tried) = accessory.history.iter().find(|past| past.rollout > deploy.id) else {
        return Ok(());
    };
    let accessory = accessory.pipeline.clone();
    let deploy = Some((deploy.environment.clone(), deploy.release.clone()));
    Err(AccessoryRejection::NotStarted { accessory, rollout: tried.rollout, deploy }.into())
}

/// Every deploy waits for an accessory's first start. Only a first deploy and a migration wait for
/// its health, so that a broken cache does not hold up the fix.
fn must_wait<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    release: &Release,
    accessory: &Deployment,
) -> Result<bool, TablesError> {
    if accessory.stable.is_none() && !accessory.is_detached() {
        return Ok(true);
    }
    if rollout.clearance.bakes_skipped.is_some() {
        return Ok(false);
    }
    if accessory.running_rollout().is_some() || accessory.open_restart().is_some() {
        return Ok(true);
    }
    if rollout.stable.is_some() && !needs_migration(tables, release, &rollout.environment)? {
        return Ok(false);
    }

    let health = DeploymentHealth::of(tables, accessory, &connected(tables)?)?;
    Ok(health.state() != HealthState::Healthy)
}
