//! Finds failures of what a deployment runs on or needs. No other release would mend them.

use roaring::RoaringBitmap;
use swell_records::{
    data::{Volume, Work},
    fleet::{
        Target, lost_of,
        observation::{Observation, observation_key},
    },
    health::{HealthState, TargetHealth},
    rollout::{Deployment, TargetSample, accessories_of},
    tables::{ReadTables, TablesError, key},
};
use swell_values::{ids::TargetName, units::Millis};

use super::{AccessoryTrouble, Case, Cause, of_switches};
use crate::{
    monitoring::health::DeploymentHealth, network::service_names::callees, rollout::migration,
};

/// How long a reboot or a restart explains failures. Its errors are counted for a minute.
const RESTART_EXPLAINS_FOR: Millis = Millis::from_secs(120);

/// The outages that go on now.
pub(super) fn lasting<T: ReadTables>(case: &Case<'_, T>) -> Result<Vec<Cause>, TablesError> {
    let mut found = Vec::new();
    let transfer = case.deployment.transfer.as_ref().filter(|hold| hold.is_switching);
    let transferred = transfer.map(|hold| &hold.volume.deployment);
    if transferred == Some(&case.deployment.id()) {
        found.push(Cause::Transfer);
    }
    for accessory in accessories(case)? {
        let trouble = if transferred == Some(&accessory.id()) {
            Some(AccessoryTrouble::Transfer)
        } else {
            outage_of(case.tables, &accessory)?
        };
        found
            .extend(trouble.map(|trouble| Cause::Accessory { accessory: accessory.id(), trouble }));
    }

    found.extend(stalled_target(case)?);

    // The others make requests fail, but hardly the instances on other targets.
    if case.health.failing.is_none() {
        return Ok(found);
    }
    if gets_requests_in_vain(case)? {
        found.extend(targets_away(case)?);
    }
    // During a switch, requests fail because nothing runs, and not because of the migration.
    match of_switches::holding(case) {
        Some(switch) => found.push(switch),
        None => found.extend(running_migration(case)?),
    }
    for callee in called(case)? {
        let health = DeploymentHealth::as_shown(case.tables, &callee)?;
        if health.failing.is_some() || health.state() == HealthState::Down {
            found.push(Cause::CalleeFails(callee.id()));
        }
    }
    Ok(found)
}

/// The outages that have just ended.
pub(super) fn past<T: ReadTables>(case: &Case<'_, T>) -> Result<Vec<Cause>, TablesError> {
    let is_recent = |at| case.is_within(at, RESTART_EXPLAINS_FOR);
    let mut found = Vec::new();
    for accessory in accessories(case)? {
        if accessory.interrupted_at.is_some_and(is_recent)
            && outage_of(case.tables, &accessory)?.is_none()
        {
            let trouble = AccessoryTrouble::Restarted;
            found.push(Cause::Accessory { accessory: accessory.id(), trouble });
        }
    }

    // A reboot explains failed requests, but hardly an instance that keeps failing.
    if !case.has_crashes() && case.deployment.rebooted_at.is_some_and(is_recent) {
        found.push(Cause::Reboot);
    }
    let had_outage = case.health.failing.is_some_and(|failing| failing.outage_at.is_some());
    if had_outage && found.is_empty() && lasting(case)?.is_empty() {
        found.push(Cause::OutageEnded);
    }
    Ok(found)
}

/// What may contribute to the failures, and rules nothing else out.
pub(super) fn possible<T: ReadTables>(case: &Case<'_, T>) -> Result<Vec<Cause>, TablesError> {
    let mut found = Vec::from_iter(failing_target(case)?);
    for accessory in accessories(case)? {
        let volumes = Volume::of(case.tables, &accessory.id())?;
        let mut jobs = volumes.iter().filter_map(|volume| volume.job.as_ref());
        if jobs.any(|job| matches!(job.work, Work::Snapshot { .. })) {
            let trouble = AccessoryTrouble::Snapshot;
            found.push(Cause::Accessory { accessory: accessory.id(), trouble });
        }
    }
    Ok(found)
}

/// The targets that should run an instance, and whose agents do not answer.
pub(super) fn targets_away<T: ReadTables>(
    case: &Case<'_, T>,
) -> Result<Option<Cause>, TablesError> {
    let away = away_with_instances(case.health);
    if away.is_empty() {
        return Ok(None);
    }
    Ok(Some(Cause::TargetsAway(TargetSample::of(case.tables, &away)?)))
}

fn away_with_instances(health: &DeploymentHealth) -> RoaringBitmap {
    let used = health.services.values().fold(RoaringBitmap::new(), |all, it| all | &it.targets);
    used & health.targets(TargetHealth::Unreachable)
}

/// Whether requests depend on a target that is away. Gateways avoid a lost one if they can, so a
/// machine that died last week does not explain today's failures.
fn gets_requests_in_vain<T: ReadTables>(case: &Case<'_, T>) -> Result<bool, TablesError> {
    let away = away_with_instances(case.health);
    let mut unserved = case.health.services.values().filter(|service| service.serving == 0);
    Ok(lost_of(case.tables, &away)? != away || unserved.any(|it| !it.targets.is_disjoint(&away)))
}

/// The first unhealthy target, if the old release stalls there too.
fn stalled_target<T: ReadTables>(case: &Case<'_, T>) -> Result<Option<Cause>, TablesError> {
    let Some(first) = case.health.targets(TargetHealth::Unhealthy).min() else { return Ok(None) };
    let seen: Option<Observation> =
        case.tables.get(&observation_key(&case.deployment.id(), first))?;
    if !seen.is_some_and(|seen| seen.report.is_stalled()) {
        return Ok(None);
    }
    Ok(name_of(case.tables, first)?.map(Cause::TargetStalls))
}

/// The first unhealthy target, if its trouble looks like its own.
fn failing_target<T: ReadTables>(case: &Case<'_, T>) -> Result<Option<Cause>, TablesError> {
    let unhealthy = case.health.targets(TargetHealth::Unhealthy);
    let Some(first) = unhealthy.min() else { return Ok(None) };
    let seen: Option<Observation> =
        case.tables.get(&observation_key(&case.deployment.id(), first))?;
    let failure = seen.and_then(|seen| seen.report.failure);
    let is_machine = failure.is_some_and(|failure| failure.service.is_none());
    // During a rollout, the healthy targets may simply run the other release.
    let works_elsewhere =
        case.rollout.is_none() && case.health.count(TargetHealth::Healthy) > unhealthy.len();
    if !is_machine && !works_elsewhere {
        return Ok(None);
    }
    Ok(name_of(case.tables, first)?.map(Cause::TargetFails))
}

fn name_of<T: ReadTables>(tables: &T, target: u32) -> Result<Option<TargetName>, TablesError> {
    Ok(tables.get::<Target>(&key(target))?.map(|target| target.info.name))
}

/// The accessories that should be running.
fn accessories<T: ReadTables>(case: &Case<'_, T>) -> Result<Vec<Deployment>, TablesError> {
    let mut all = accessories_of(case.tables, &case.deployment.id())?;
    all.retain(|accessory| accessory.stable.is_some());
    Ok(all)
}

/// Why `accessory` does not serve. None if it does.
fn outage_of<T: ReadTables>(
    tables: &T,
    accessory: &Deployment,
) -> Result<Option<AccessoryTrouble>, TablesError> {
    let health = DeploymentHealth::as_shown(tables, accessory)?;
    let Some(service) = health.services.values().find(|it| it.serving == 0) else {
        return Ok(None);
    };
    if let Some(away) = away_with_instances(&health).min()
        && let Some(name) = name_of(tables, away)?
    {
        return Ok(Some(AccessoryTrouble::TargetAway(name)));
    }
    Ok(Some(if service.starting > 0 { AccessoryTrouble::Starting } else { AccessoryTrouble::Down }))
}

/// The migration of the running rollout, unless it has ended or requests failed well before it.
fn running_migration<T: ReadTables>(case: &Case<'_, T>) -> Result<Option<Cause>, TablesError> {
    // An aborted rollout ends at once, and leaves its migration running.
    let last = case.deployment.history.first().map(|past| case.tables.get(&key(past.rollout.0)));
    let last = last.transpose()?.flatten();
    let since = case.health.failing.and_then(|failing| failing.since);
    for rollout in case.rollout.iter().chain(&last) {
        if let Some(migration) = migration::of(case.tables, rollout)?
            && migration.ended_at.is_none()
            && since.is_none_or(|since| since >= migration.started_at)
        {
            return Ok(Some(Cause::MigrationRunning { rollout: rollout.id, migration }));
        }
    }
    Ok(None)
}

/// The deployments that the stable release is known to call.
fn called<T: ReadTables>(case: &Case<'_, T>) -> Result<Vec<Deployment>, TablesError> {
    let Some(stable) = &case.deployment.stable else { return Ok(Vec::new()) };
    let ids = callees(case.tables, stable, &case.deployment.environment)?;
    ids.iter().map(|id| Deployment::load(case.tables, id)).collect()
}
