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
    remedy::{Look, Remedy, Step},
    rollout::{Deployment, Purpose, Rollout, RolloutState, default_goal, irreversible_since},
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::{EnvironmentName, ReleaseId, ServiceName, TargetName};

use super::targets::{add_target, away, destinations, first_of, move_data, put_data, transfer_to};
use crate::{
    monitoring::{failing_requests::Advice, health::DeploymentHealth},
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

/// The remedies if a release or a flag is at fault, or if a person has to choose a release.
pub(super) fn for_releases<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Vec<Remedy>, TablesError> {
    let id = deployment.id();
    let is_idle = deployment.running_rollout().is_none();
    if let Some(watch) = deployment.open_watch()
        && deployment.recheck().is_some_and(|recheck| recheck.stage.is_held())
    {
        let keep = Remedy::Promote { rollout: watch.rollout, force: false };
        return Ok(vec![Remedy::RollBack { deployment: id, to: None }, keep]);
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

    let logs = Remedy::from(Look::Logs(id.clone()));
    Ok(match Advice::of(tables, deployment)? {
        Advice::RestoreInstances if !has_crashes => Vec::new(),
        Advice::RestoreInstances | Advice::RollBack | Advice::UndoRollback(_) => {
            go_back(tables, deployment)?
        }
        Advice::AbortRollout(rollout) => vec![Remedy::Abort(rollout)],
        Advice::Promote(rollout) | Advice::AwaitRollout(rollout) => {
            vec![Remedy::SkipBakes(rollout)]
        }
        Advice::UndoFlag(flag) => vec![Remedy::UndoFlag { deployment: id, flag }],
        Advice::FindSharedCause => vec![Step::FindSharedCause.into(), logs],
        Advice::DeployFix { .. } => vec![Step::PushFix.into(), logs],
        // A reboot explains failed requests, but hardly an instance that keeps failing.
        Advice::AwaitReboot if has_crashes => [vec![logs], go_back(tables, deployment)?].concat(),
        // A broken accessory has remedies of its own, and one that has restarted needs none.
        Advice::CheckAccessory(_)
        | Advice::AwaitWatch(_)
        | Advice::AwaitRollback(_)
        | Advice::AwaitReboot => Vec::new(),
    })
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
