//! Builds the views of a deployment's health and restart.

use roaring::RoaringBitmap;
use swell_api::{
    fleet::{
        failure::FailedTargetView,
        health::{HealthView, RestartView, VersionView},
        services::ServiceHealthView,
        targets::TargetSet,
    },
    open::Open,
    reason, remedy,
    traffic::judgment,
};
use swell_records::{
    failing_requests::FailingRequests,
    fleet::{
        connected,
        observation::{Observation, observation_key},
    },
    health::{HealthState, TargetHealth},
    rollout::{
        Deployment, Restart, RestartState, RolloutHead, RolloutState, SAMPLE_NAMES_MAX,
        TargetSample, deployment_key,
    },
    tables::{ReadTables, TablesError},
};
use swell_rules::monitoring::{
    diagnosis::{Cause, Diagnosis, WayBack},
    health::{DeploymentHealth, answering},
    oversize,
    remedy::{for_cause, for_health},
};
use swell_values::ids::DeploymentId;

use crate::{
    diagnosis::{self, cause_view},
    services::service_health_view,
    targets::{name_of, target_set},
};

/// The current health of the release that `rollout` deployed. Returns `None` if the rollout did
/// not end as deployed, if another release is now stable, or if another rollout is open.
pub fn health_after<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
) -> Result<Option<HealthView>, TablesError> {
    if rollout.state != RolloutState::Deployed {
        return Ok(None);
    }
    let deployment: Option<Deployment> =
        tables.get(&deployment_key(&rollout.environment, &rollout.pipeline))?;
    let present = deployment.filter(|deployment| {
        deployment.stable.as_ref() == Some(&rollout.release) && deployment.rollout.is_none()
    });
    present.map(|deployment| health_view(tables, &deployment, &connected(tables)?)).transpose()
}

/// The health of `deployment`. `connected` is the set of all targets whose agents are
/// connected.
pub fn health_view<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    connected: &RoaringBitmap,
) -> Result<HealthView, TablesError> {
    let health = DeploymentHealth::of(tables, deployment, &answering(tables, connected)?)?;
    let healthy = health.count(TargetHealth::Healthy);
    let total = health.total();
    let mut services = Vec::new();
    for (name, service) in &health.services {
        services.push(service_health_view(tables, deployment, name, service)?);
    }

    let shortages = Vec::from_iter(services.iter().filter_map(ServiceHealthView::shortage));
    let mut summary = if let Some(why) = why_stopped(deployment)
        && health.state() == HealthState::Stopped
    {
        why.to_owned()
    } else if shortages.is_empty() {
        format!("{healthy} of {total} targets healthy")
    } else {
        shortages.join("; ")
    };
    let mut named = |kind: TargetHealth| {
        let sample = TargetSample::of(tables, &health.targets(kind))?;
        if sample.count > 0 {
            summary += &format!("; {} {}", reason::targets(&sample), kind.name());
        }
        Ok::<_, TablesError>(TargetSet::from(sample))
    };
    let unhealthy = named(TargetHealth::Unhealthy)?;
    let unreachable = named(TargetHealth::Unreachable)?;
    let starting = named(TargetHealth::Starting)?;
    if health.restarts > 0 {
        summary += &format!(
            "; {} restart{}",
            health.restarts,
            if health.restarts == 1 { "" } else { "s" }
        );
    }
    if let Some(FailingRequests { requests, errors, .. }) = health.failing {
        summary += &format!(
            "; it fails its users, lately {} in one minute",
            judgment::failed_of(errors, requests)
        );
    }
    if health.lacks_gateway {
        summary += "; none of its gateways is connected";
    }
    if let Some(oversize) = oversize::of_stable(tables, deployment, &health)? {
        summary += &format!("; {oversize}");
    }
    let Diagnosis { causes, warnings } = Diagnosis::of(tables, deployment, &health)?;
    let remedies = for_health(tables, deployment, &health)?;
    let view = |cause| Ok(cause_view(cause, &for_cause(tables, deployment, &health, cause)?));
    let versions = health.releases.iter().rev().map(|(release, of)| VersionView {
        release: release.to_string(),
        targets: of.targets,
        healthy: of.healthy,
    });
    Ok(HealthView {
        state: Open::Known(health.state()),
        summary,
        hint: diagnosis::hint(causes.first(), &remedies),
        remedies: remedy::views(&remedies),
        services,
        causes: causes.iter().map(view).collect::<Result<_, TablesError>>()?,
        warnings: warnings.iter().map(view).collect::<Result<_, TablesError>>()?,
        blames_release: matches!(
            causes.first(),
            Some(Cause::Release { way_back: WayBack::Open, .. })
        ),
        total,
        healthy,
        starting,
        unhealthy,
        unreachable,
        restarts: health.restarts,
        versions: versions.collect(),
        failure: first_failure(tables, &deployment.id(), &health.targets(TargetHealth::Unhealthy))?,
    })
}

/// Says why a deployment has no instances, if it is not simply undeployed.
fn why_stopped(deployment: &Deployment) -> Option<&'static str> {
    if deployment.is_detached() {
        Some("no target has run it since the cluster was restored")
    } else if deployment.pipeline.is_accessory() && !deployment.is_in_use() {
        Some("it was undeployed, or has never started")
    } else {
        None
    }
}

fn first_failure<T: ReadTables>(
    tables: &T,
    deployment: &DeploymentId,
    targets: &RoaringBitmap,
) -> Result<Option<FailedTargetView>, TablesError> {
    let Some(target) = targets.min() else { return Ok(None) };
    let Some(Observation { report, at, .. }) = tables.get(&observation_key(deployment, target))?
    else {
        return Ok(None);
    };
    let target = name_of(tables, target)?;
    Ok(report.failure.map(|failure| FailedTargetView {
        target,
        reverting: false,
        at: at.0,
        failure: failure.into(),
    }))
}

/// The restart with the names of the first targets of its batch.
pub fn restart_view<T: ReadTables>(
    tables: &T,
    restart: &Restart,
) -> Result<RestartView, TablesError> {
    let &Restart { number, state, total, restarted, .. } = restart;
    let batch = reason::targets(&TargetSample::of(tables, &restart.batch)?);
    let rest = match state {
        RestartState::Restarting if batch.is_empty() => {
            "; waiting for a target that can restart".to_owned()
        }
        RestartState::Restarting => format!("; restarting {batch}"),
        RestartState::Superseded => "; a rollout took its place".to_owned(),
        RestartState::Failed if !batch.is_empty() => {
            format!("; {batch} did not become healthy")
        }
        RestartState::Failed | RestartState::Restarted if restarted < total => {
            format!("; {} not reached", total - restarted)
        }
        RestartState::Failed | RestartState::Restarted => String::new(),
    };

    Ok(RestartView {
        number,
        state: Open::Known(state),
        summary: format!("{restarted} of {total} targets restarted{rest}"),
        total,
        restarted,
        batch: target_set(tables, &restart.batch, SAMPLE_NAMES_MAX)?,
        by: restart.by.to_string(),
        at: restart.at.0,
    })
}
