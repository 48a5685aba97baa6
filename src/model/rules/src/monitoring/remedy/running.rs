//! The remedies for a deployment that should be running: first for its targets, then for its
//! releases.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_records::{
    cluster::Cluster,
    fleet::{
        Environment, Target, TargetByName, cordoned_of, lost_of,
        observation::{Observation, observation_key},
        observed::running_on,
    },
    health::TargetHealth,
    placement::{Absence, Shortfall},
    remedy::{DataRemedy, Look, Remedy, Step},
    rollout::{
        Deployment, Purpose, Rollout, RolloutHead, RolloutState, default_goal, irreversible_since,
    },
    tables::{ReadTables, TablesError, key},
};
use swell_values::{
    ids::{EnvironmentName, ReleaseId, RolloutId, ServiceName, TargetName},
    subject::Subject,
};

use super::targets::{
    add_target, away, destinations, first_of, is_lost, move_data, put_data, transfer_to,
};
use crate::{
    monitoring::{
        diagnosis::{Cause, has_switched, is_replacing},
        health::DeploymentHealth,
    },
    rollout::way_back::{is_accepted, way_back},
};

/// The most cordoned targets that are read in the search for a drained one.
const CORDONED_READ_MAX: usize = 100;

/// The remedies for the first problem that a target or a gateway has.
pub(super) fn for_targets<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Vec<Remedy>, TablesError> {
    for (name, service) in &health.services {
        if let Some(shortfall) = &service.shortfall {
            return for_shortfall(tables, deployment, name, shortfall);
        }
    }

    let left_out = for_left_out(tables, deployment, health)?;
    if !left_out.is_empty() {
        return Ok(left_out);
    }

    let broken = for_broken_target(tables, deployment, health)?;
    if !broken.is_empty() {
        return Ok(broken);
    }

    // A target that is away matters less than a release that fails on all others.
    let unreachable = health.targets(TargetHealth::Unreachable);
    let lost = lost_of(tables, &unreachable)?;
    if let Some(target) = first_of(tables, if lost.is_empty() { &unreachable } else { &lost })?
        && health.count(TargetHealth::Unhealthy) == 0
    {
        return Ok(away(target.info.name, !lost.is_empty()));
    }
    Ok(if health.lacks_gateway { vec![Step::StartGateway.into()] } else { Vec::new() })
}

/// The remedy for a target that should run a missing instance, and never got the release because
/// it is cordoned.
pub(super) fn for_left_out<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Vec<Remedy>, TablesError> {
    let mut carriers = health.targets(TargetHealth::Starting);
    for (name, _) in health.services.iter().filter(|(_, it)| it.serving < it.wanted) {
        // A service without an entry runs on every target.
        carriers |= match deployment.placement.entries(name).next() {
            Some(entry) => entry.placed.targets(),
            None => retained(deployment),
        };
    }
    let left_out = first_of(tables, &cordoned_of(tables, &(carriers & retained(deployment)))?)?;
    Ok(left_out.map(|target| Remedy::Uncordon(target.info.name)).into_iter().collect())
}

fn retained(deployment: &Deployment) -> RoaringBitmap {
    deployment.retained.iter().fold(RoaringBitmap::new(), |all, (_, targets)| all | targets)
}

pub(super) fn for_shortfall<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
    shortfall: &Shortfall,
) -> Result<Vec<Remedy>, TablesError> {
    let environment = &deployment.environment;
    let entries = || deployment.placement.entries(service);
    let entry = entries().find(|it| it.shortfall.as_ref() == Some(shortfall)).or(entries().next());
    let select = entry.map(|entry| entry.demand.select.clone()).unwrap_or_default();
    let labels = wanted_labels(tables, environment, select.clone())?;
    let add_target = add_target(environment, select);

    Ok(match shortfall {
        Shortfall::NoTarget { .. } => {
            uncordon_drained(tables, &labels)?.into_iter().chain([add_target]).collect()
        }
        Shortfall::TooFewTargets { targets, per_target } => {
            let instances = u32::try_from(*targets).unwrap_or(u32::MAX).saturating_mul(*per_target);
            let scale =
                Remedy::Scale { deployment: deployment.id(), service: service.clone(), instances };
            uncordon_drained(tables, &labels)?.into_iter().chain([add_target, scale]).collect()
        }
        Shortfall::DataAway { target, absence: Absence::Drained } => {
            vec![Remedy::Uncordon(target.clone())]
        }
        Shortfall::DataAway { target, absence: Absence::NotSelected } => {
            if !is_needed_as_it_is(tables, target, &labels)? {
                return Ok(vec![Remedy::Label { target: target.clone(), labels }]);
            }
            // Two deployments would take the target from each other in turn, so the data moves.
            let mut remedies = move_data(tables, deployment, service, Some(target.clone()))?;
            remedies.push(Remedy::Label { target: target.clone(), labels });
            remedies
        }
        Shortfall::DataAway { target, absence: Absence::Lost } => {
            let mut remedies = away(target.clone(), true);
            if let Some(to) = first_of(tables, &destinations(tables, deployment, service)?)?
                && let Some(restore) =
                    transfer_to(tables, deployment, service, Some(target), Some(&to.info.name))?
            {
                remedies.insert(1, restore);
            }
            remedies
        }
        Shortfall::DataRemoved => move_data(tables, deployment, service, None)?,
    })
}

/// Whether `labels` would take the target `name` from an environment that it serves, or from a
/// service that has data on it.
fn is_needed_as_it_is<T: ReadTables>(
    tables: &T,
    name: &TargetName,
    labels: &BTreeMap<String, String>,
) -> Result<bool, TablesError> {
    let Some(TargetByName { index, .. }) = tables.get(&key(name.as_str()))? else {
        return Ok(false);
    };
    for id in running_on(tables, index)? {
        let mut select = BTreeMap::new();
        for entry in Deployment::load(tables, &id)?.placement.services {
            if entry.demand.has_data && entry.placed.on(index) > 0 {
                select.extend(entry.demand.select);
            }
        }
        let needed = wanted_labels(tables, &id.environment, select)?;
        if needed.iter().any(|(name, value)| labels.get(name).is_some_and(|new| new != value)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The labels that a target needs to be in `environment`, together with those of `select`.
fn wanted_labels<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
    mut select: BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, TablesError> {
    if let Some(environment) = tables.get::<Environment>(&key(environment.as_str()))? {
        select.extend(environment.selector);
    }
    Ok(select)
}

fn uncordon_drained<T: ReadTables>(
    tables: &T,
    labels: &BTreeMap<String, String>,
) -> Result<Option<Remedy>, TablesError> {
    // No selector finds a drained target, so its labels are compared here.
    let mut all = RoaringBitmap::new();
    all.insert_range(0..Cluster::load(tables)?.next_target);
    for index in cordoned_of(tables, &all)?.iter().take(CORDONED_READ_MAX) {
        if let Some(target) = tables.get::<Target>(&key(index))?
            && target.is_drained
            && labels.iter().all(|(name, value)| target.info.labels.get(name) == Some(value))
        {
            return Ok(Some(Remedy::Uncordon(target.info.name)));
        }
    }
    Ok(None)
}

/// The remedies for the first unhealthy target, if its trouble is its own.
fn for_broken_target<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Vec<Remedy>, TablesError> {
    let unhealthy = health.targets(TargetHealth::Unhealthy);
    let Some(target) = first_of(tables, &unhealthy)? else { return Ok(Vec::new()) };
    let name = target.info.name;
    let seen: Option<Observation> = tables.get(&observation_key(&deployment.id(), target.index))?;
    let failure = seen.and_then(|seen| seen.report.failure);

    if let Some(service) = failure.as_ref().and_then(|failure| failure.missing_data.as_ref()) {
        return put_data(tables, deployment, service, None, name);
    }
    if deployment.running_rollout().is_some() || deployment.quarantine_of_stable().is_some() {
        return Ok(Vec::new());
    }

    if target.cordoned.is_some() && retained(deployment).contains(target.index) {
        // It keeps a release that the other targets have left.
        return Ok(vec![Remedy::Uncordon(name)]);
    }

    let is_machine = failure.is_some_and(|failure| failure.service.is_none());
    let works_elsewhere = health.count(TargetHealth::Healthy) > unhealthy.len();
    if !is_machine && !works_elsewhere {
        return Ok(Vec::new());
    }
    // A drain only stops an instance that has data, or that no other target could take over.
    let has_data =
        deployment.placement.data.values().any(|data| data.owners().contains(target.index));
    let mut is_replaceable = !has_data && !target.is_drained;
    for service in health.services.keys() {
        let others = destinations(tables, deployment, service)?;
        is_replaceable &= others.iter().any(|other| other != target.index);
    }
    if !is_replaceable {
        return Ok(vec![Step::RepairTarget(name).into()]);
    }
    let drain = Remedy::Drain { target: name.clone(), allow_outage: false };
    Ok(vec![Step::RepairTarget(name).into(), drain])
}

/// The remedies of those `causes` that concern a release, or else what a failed rollout has left.
pub(super) fn for_releases<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
    causes: &[Cause],
) -> Result<Vec<Remedy>, TablesError> {
    let is_idle = deployment.running_rollout().is_none();
    if let Some(cause) = causes.iter().find(|cause| matches!(cause, Cause::SlowStart { .. })) {
        return for_change(tables, deployment, cause);
    }
    if is_idle && deployment.quarantine_of_stable().is_some() {
        return after_failed_rollback(tables, deployment);
    }
    // A running rollout judges its own instances.
    let has_crashes = is_idle && health.count(TargetHealth::Unhealthy) > 0;
    if !has_crashes && health.failing.is_none() {
        return if is_idle {
            after_failed_revert(tables, deployment, health)
        } else {
            Ok(Vec::new())
        };
    }

    let mut remedies = Vec::new();
    for cause in causes {
        remedies = joined(remedies, for_change(tables, deployment, cause)?);
    }
    Ok(remedies)
}

/// The remedies of one `cause`, unless it is in a target or an accessory. Those have their own.
pub(super) fn for_change<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    cause: &Cause,
) -> Result<Vec<Remedy>, TablesError> {
    let id = deployment.id();
    let logs = Remedy::from(Look::Logs(id.clone()));
    let fix = Remedy::from(Step::PushFix);

    Ok(match cause.clone() {
        // The watch has measured that, and has ended the quarantine.
        Cause::RollbackMadeWorse(left) if !deployment.is_quarantined(&left) => {
            let release = Some(left);
            vec![Remedy::Deploy { deployment: id, release, consent: Default::default() }, fix]
        }
        Cause::Release { .. } | Cause::RollbackMadeWorse(_) => go_back(tables, deployment)?,
        Cause::SlowStart { rollout, is_reversible: true, .. } => vec![Remedy::Abort(rollout), logs],
        Cause::SlowStart { .. } => vec![logs],
        Cause::OldReleaseFails { rollout, .. } => vec![Remedy::SkipBakes(rollout)],
        Cause::Flag(flag) => vec![Remedy::UndoFlag { deployment: id, flag }],
        Cause::BothReleasesFail | Cause::OutageElsewhere(_) => {
            vec![Step::FindSharedCause.into(), logs]
        }
        Cause::Unexplained => vec![logs, Step::CheckDependencies.into(), fix],
        Cause::CalleeFails(callee) => vec![Look::Why(Subject::Pipeline(callee.pipeline)).into()],
        Cause::MemoryKill(kill) => vec![Step::RaiseMemoryLimit(kill.service).into(), fix],
        Cause::MigrationRunning { migration, .. } => vec![Remedy::CancelTask(migration.run)],
        Cause::MigrationBrokeOld { .. } | Cause::OldIsWorse { .. } => vec![fix, logs],
        Cause::MigrationBrokeBoth { rollout, snapshots, .. } => {
            let restore = |(volume, _)| DataRemedy::RestoreBefore { volume, rollout }.into();
            let restores = snapshots.into_iter().map(restore);
            let end = end_first(tables, deployment, rollout)?;
            end.into_iter().chain(restores).chain([fix, logs]).collect()
        }
        // The data is not known to be harmed, so a restore comes last.
        Cause::DataChanged { rollout, snapshots, .. }
        | Cause::SwitchFailed { rollout, snapshots, .. } => {
            let restore = |(volume, _)| DataRemedy::RestoreBefore { volume, rollout }.into();
            let end = end_first(tables, deployment, rollout)?;
            let first = [logs].into_iter().chain(end).chain([fix]);
            first.chain(snapshots.into_iter().map(restore)).collect()
        }
        Cause::JobFails { run, worked_on: Some(_), .. } => {
            joined(vec![Look::Task(run).into(), fix], go_back(tables, deployment)?)
        }
        Cause::JobFails { run, .. } => vec![Look::Task(run).into()],
        Cause::RouteUse { .. } => Vec::new(),
        Cause::JobStalled { target, .. } => {
            let is_lost = is_lost(tables, &target)?;
            away(target, is_lost)
        }
        Cause::TargetsAway(_) | Cause::TargetFails(_) | Cause::Accessory { .. } => Vec::new(),
        Cause::NoInstance => Vec::from_iter(replacing(tables, deployment)?.map(Remedy::Abort)),
        // These end by themselves.
        Cause::Reboot
        | Cause::TargetStalls(_)
        | Cause::Transfer
        | Cause::Switching(_)
        | Cause::OutageEnded
        | Cause::Outdated(_)
        | Cause::RollbackRunning(_)
        | Cause::WithdrawalRunning { .. } => Vec::new(),
    })
}

/// What ends the rollout `id` if it is still running. A restore or a fix would wait for it.
fn end_first<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    id: RolloutId,
) -> Result<Option<Remedy>, TablesError> {
    if deployment.rollout != Some(id) {
        return Ok(None);
    }
    let head: Option<RolloutHead> = tables.get(&key(id.0))?;
    Ok(Some(match head {
        Some(head) if has_switched(&head) => Remedy::Promote { rollout: id, force: true },
        _ => Remedy::Abort(id),
    }))
}

/// The rollout that is replacing instances in place, if it may be aborted.
fn replacing<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Option<RolloutId>, TablesError> {
    let Some(id) = deployment.rollout else { return Ok(None) };
    let head: Option<RolloutHead> = tables.get(&key(id.0))?;
    Ok(head.filter(|head| is_replacing(head) && !head.settings.irreversible).map(|head| head.id))
}

/// `first`, followed by those of `rest` that it lacks.
pub(super) fn joined(mut first: Vec<Remedy>, rest: Vec<Remedy>) -> Vec<Remedy> {
    for remedy in rest {
        if !first.contains(&remedy) {
            first.push(remedy);
        }
    }
    first
}

/// A target that has missed the deadline to go back, and is still starting, is not merely slow.
fn after_failed_revert<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Vec<Remedy>, TablesError> {
    if deployment.history.first().is_none_or(|last| last.end != RolloutState::Failed) {
        return Ok(Vec::new());
    }
    let stuck = first_of(tables, &health.targets(TargetHealth::Starting))?;
    Ok(Vec::from_iter(stuck.map(|target| Step::RepairTarget(target.info.name).into())))
}

/// The stable release is quarantined, and some targets have not left it.
fn after_failed_rollback<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Vec<Remedy>, TablesError> {
    let mut remedies = go_back(tables, deployment)?;
    let tries = deployment.history.iter().take_while(|past| past.end != RolloutState::Deployed);
    let repeat = |rollback: &Rollout| Remedy::RollBack {
        deployment: deployment.id(),
        to: Some(rollback.release.clone()),
    };

    // A rollback that reached no target has not used up a try.
    let mut used = Vec::new();
    for past in tries.filter(|past| past.end == RolloutState::Failed) {
        let Some(rollback) = Rollout::load(tables, past.rollout)? else { return Ok(remedies) };
        if !is_accepted(tables, deployment, &rollback.release)? {
            return Ok(remedies);
        }
        if !rollback.has_reached_none() {
            used.push(rollback);
        } else if used.is_empty() {
            return Ok(vec![repeat(&rollback)]);
        }
    }
    let [rollback] = used.as_slice() else { return Ok(remedies) };

    // If no instance of its release has failed, its targets were the cause, so the person's
    // rollback deserves a second try.
    let has_release_failed = rollback.failures.iter().any(|one| one.failure.service.is_some());
    if rollback.purpose == Purpose::Rollback && !has_release_failed {
        remedies.insert(0, repeat(rollback));
    }
    Ok(remedies)
}

/// The command that takes the way back, or else a fix.
fn go_back<T: ReadTables>(tables: &T, deployment: &Deployment) -> Result<Vec<Remedy>, TablesError> {
    let id = deployment.id();
    // A way back that has failed twice in a row is no remedy any more.
    let has_failed_twice = |release: &ReleaseId| {
        let tries = deployment.history.iter().take(2);
        tries.filter(|past| past.release == *release && past.end != RolloutState::Deployed).count()
            == 2
    };
    let Some(release) = way_back(tables, deployment)?.filter(|it| !has_failed_twice(it)) else {
        return Ok(vec![Step::PushFix.into(), Look::Logs(id).into()]);
    };
    if irreversible_since(tables, deployment, &release)?.is_some() {
        return Ok(vec![Step::PushFix.into(), Look::Logs(id).into()]);
    }
    if Some(&release) == default_goal(tables, deployment)?.as_ref() {
        return Ok(vec![Remedy::RollBack { deployment: id, to: None }]);
    }
    if Some(&release) != deployment.stable.as_ref() {
        return Ok(vec![Remedy::RollBack { deployment: id, to: Some(release) }]);
    }
    Ok(vec![redeploy(deployment, release)])
}

/// The command that gives all targets the `stable` release again.
pub(super) fn redeploy(deployment: &Deployment, stable: ReleaseId) -> Remedy {
    let id = deployment.id();
    let consent = Default::default();
    if id.pipeline.is_accessory() {
        Remedy::ApplyAccessory { accessory: id, release: None, force: true, consent }
    } else {
        Remedy::Deploy { deployment: id, release: Some(stable), consent }
    }
}
