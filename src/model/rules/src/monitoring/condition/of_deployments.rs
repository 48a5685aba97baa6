//! Finds the conditions of a deployment in its health.

use swell_records::{
    condition::{ConditionKind, kind::LISTED_FOR},
    fleet::observation::{Observation, observation_key},
    health::TargetHealth,
    rollout::{Deployment, RolloutState, TargetSample},
    tables::{ReadTables, TablesError},
};
use swell_values::units::Timestamp;

use super::{Cause, Finding};
use crate::{
    control_plane::detachment::Comparison,
    monitoring::{
        diagnosis::{self, Diagnosis},
        health::{DeploymentHealth, ServiceHealth},
        remedy,
    },
};

/// The shares of failed requests at which people are notified again.
const WORSE_FROM: [f64; 2] = [0.25, 0.75];

/// The conditions of `deployment`.
pub(super) fn find<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Vec<Finding>, TablesError> {
    let mut found = find_stuck(tables, deployment, health)?;
    let diagnosis = Diagnosis::of(tables, deployment, health)?;
    if !found.is_empty() {
        // They are symptoms of one state, so they all lead to its root cause.
        let remedies = remedy::for_health(tables, deployment, health)?;
        for finding in &mut found {
            finding.remedies.clone_from(&remedies);
            if finding.kind != ConditionKind::NoGateway {
                finding.diagnosed = diagnosis.causes.first().cloned();
            }
        }
    }
    // The rollout has told people about routes, and such a change may be intended.
    let mut warnings = diagnosis.warnings.iter();
    if let Some(warning) = warnings.find(|it| !matches!(it, diagnosis::Cause::RouteUse { .. })) {
        let id = deployment.id();
        let cause = Cause::Warning { deployment: id.clone() };
        found.push(Finding {
            diagnosed: Some(warning.clone()),
            remedies: remedy::for_cause(tables, deployment, health, warning)?,
            ..Finding::of_deployment(&id, "warning", ConditionKind::DeploymentWarning, cause)
        });
    }
    for kind in [ConditionKind::DataAtRisk, ConditionKind::LayerFull] {
        found.extend(warned_instances(tables, deployment, health, kind)?);
    }
    Ok(found)
}

/// The conditions which say that `deployment` is not healthy, or cannot move on.
fn find_stuck<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Vec<Finding>, TablesError> {
    let id = deployment.id();
    let mut found = Vec::from_iter(failed_first_deploy(deployment, health));
    if let Some(comparison) = Comparison::of(tables, deployment)? {
        let cause = Cause::Detached(comparison);
        found.push(Finding::of_deployment(&id, "restore", ConditionKind::Detached, cause));
    }
    if !health.state().is_broken() {
        return Ok(found);
    }

    match missing_instances(deployment, health) {
        Some(missing) => found.push(missing),
        None => found.extend(failing_instances(tables, deployment, health)?),
    }

    if health.lacks_gateway {
        let cause = Cause::NoGateway { deployment: id.clone() };
        found.push(Finding::of_deployment(&id, "gateways", ConditionKind::NoGateway, cause));
    }

    if let Some(failing) = health.failing {
        let cause = Cause::RequestsFailing { deployment: id.clone(), failing };
        let steps = WORSE_FROM.iter().filter(|share| failing.rate().share() >= **share);
        found.push(Finding {
            count: 1 + steps.count() as u64,
            ..Finding::of_deployment(&id, "requests", ConditionKind::RequestsFailing, cause)
        });
    }
    Ok(found)
}

/// One condition for all services that lack instances, named after the worst.
fn missing_instances(deployment: &Deployment, health: &DeploymentHealth) -> Option<Finding> {
    let mut lacking = Vec::new();
    for (name, service) in &health.services {
        lacking.extend(kind_of(service).map(|kind| (kind, name, service)));
    }
    let count = lacking.len() as u64;
    let (kind, name, service) = lacking.into_iter().min_by_key(|(kind, ..)| *kind)?;

    let id = deployment.id();
    let cause =
        Cause::Service { deployment: id.clone(), name: name.clone(), health: service.clone() };
    Some(Finding { count, ..Finding::of_deployment(&id, "instances", kind, cause) })
}

/// While a service serves, its instances on unreachable targets are left to the one condition about
/// those targets. A machine that is down would otherwise be reported once for each pipeline.
fn kind_of(service: &ServiceHealth) -> Option<ConditionKind> {
    let running = service.serving + service.starting;
    if service.is_down() {
        Some(ConditionKind::ServiceDown)
    } else if running == 0 && service.unknown > 0 {
        Some(ConditionKind::ServiceUnknown)
    } else if running + service.unknown < service.wanted {
        Some(ConditionKind::ServiceShort)
    } else {
        None
    }
}

fn failing_instances<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Option<Finding>, TablesError> {
    let targets = TargetSample::of(tables, &health.targets(TargetHealth::Unhealthy))?;
    if targets.count == 0 {
        return Ok(None);
    }

    let id = deployment.id();
    let cause = Cause::InstancesFailing { deployment: id.clone(), targets };
    Ok(Some(Finding::of_deployment(&id, "instances", ConditionKind::InstancesFailing, cause)))
}

/// The condition of this `kind` that warnings of instances raise. It reads only one report.
fn warned_instances<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
    kind: ConditionKind,
) -> Result<Option<Finding>, TablesError> {
    let id = deployment.id();
    let Some(targets) = health.warned.get(&kind) else { return Ok(None) };
    let Some(first) = targets.min() else { return Ok(None) };
    let seen: Option<Observation> = tables.get(&observation_key(&id, first))?;
    let mut warnings = seen.iter().flat_map(|seen| seen.report.warnings());
    let Some((service, warning)) = warnings.find(|(_, one)| one.condition() == kind) else {
        return Ok(None);
    };

    let cause = Cause::Instance {
        deployment: id.clone(),
        service: service.clone(),
        warning: warning.clone(),
        targets: TargetSample::of(tables, targets)?,
    };
    Ok(Some(Finding::of_deployment(&id, kind.name(), kind, cause)))
}

/// This lasts through the next try, until that serves or has a condition of its own.
fn failed_first_deploy(deployment: &Deployment, health: &DeploymentHealth) -> Option<Finding> {
    let last = deployment.history.first()?;
    let is_deployed = deployment.stable.is_some() || deployment.is_detached();
    let serves = health.services.values().any(|service| service.serving > 0);
    if last.end != RolloutState::RolledBack || is_deployed || serves || health.state().is_broken() {
        return None;
    }

    let id = deployment.id();
    let cause = Cause::FirstDeployFailed { deployment: id.clone(), rollout: last.clone() };
    Some(Finding::of_deployment(&id, "instances", ConditionKind::FirstDeployFailed, cause))
}

/// Warns of each old copy for a day after the move, and again for a day after it has stopped. Only
/// then is it certain that no more is written to it, and that its machine can be reached.
pub(super) fn old_copies(deployment: &Deployment, now: Timestamp) -> Vec<Finding> {
    let id = deployment.id();
    let mut found = Vec::new();
    for copy in &deployment.old_copies {
        let Some(moved_at) = copy.moved_at else { continue };
        let last_news = moved_at.max(copy.stopped_at.unwrap_or(moved_at));
        if now.since(last_news) < LISTED_FOR {
            let aspect = format!("old-copy/{}/{}/{}", copy.service, copy.name, copy.target);
            let cause = Cause::OldCopy { deployment: id.clone(), copy: copy.clone() };
            found.push(Finding::of_deployment(&id, &aspect, ConditionKind::OldCopy, cause));
        }
    }
    found
}
