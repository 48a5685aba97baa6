//! The API's views of the current health of deployments, and of their restarts.

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    condition,
    failure::FailedTargetView,
    judgment, reason,
    services::ServiceHealthView,
    targets::{TargetSet, name_of},
};
use crate::open::Open;
use swell_model::{
    failing_requests::Advice,
    fleet::{
        ObservedTargets, connected,
        observation::{Observation, observation_key},
    },
    health::{DeploymentHealth, FailingRequests, HealthState, TargetHealth},
    ids::DeploymentId,
    rollout::{
        Deployment, Restart, RestartState, RolloutHead, RolloutState, SAMPLE_NAMES_MAX,
        TargetSample, deployment_key,
    },
    tables::{ReadTables, TablesError},
};

/// Current health of a pipeline in an environment. Each target is counted in one of `healthy`,
/// `starting`, `unhealthy` and `unreachable`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HealthView {
    /// The overall health, in one word.
    #[schema(value_type = HealthState)]
    pub state: Open<HealthState>,
    /// The overall health, in a phrase.
    pub summary: String,
    /// What to do about missing instances, missing gateways or failing requests.
    pub hint: Option<String>,
    /// Whether the release itself looks broken, so that a rollback may help. False if targets are
    /// only unreachable, or if an irreversible release is in the way.
    pub blames_release: bool,
    /// The instances of each service, by name.
    #[serde(default)]
    #[schema(required)]
    pub services: Vec<ServiceHealthView>,
    /// Number of targets that should run the pipeline.
    pub total: u64,
    /// Number of targets on which every service answers.
    pub healthy: u64,
    /// Targets on which not every service answers yet.
    pub starting: TargetSet,
    /// Targets on which a service crashes, fails its probes or does not start.
    pub unhealthy: TargetSet,
    /// Targets whose agents are not connected.
    pub unreachable: TargetSet,
    /// Number of times that the current instances were restarted after their processes exited.
    pub restarts: u64,
    /// Releases that targets report, newest first.
    pub versions: Vec<VersionView>,
    /// Failure of the first unhealthy target.
    pub failure: Option<FailedTargetView>,
}

/// Targets that a release has reached.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct VersionView {
    /// Id of the release.
    pub release: String,
    /// Number of targets that run the release or are trying to.
    pub targets: u64,
    /// Number of these targets that are reachable and healthy on the release.
    pub healthy: u64,
}

impl HealthView {
    /// The health of `deployment`. `connected` is the set of all targets whose agents are
    /// connected.
    pub fn of<T: ReadTables>(
        tables: &T,
        deployment: &Deployment,
        connected: &RoaringBitmap,
    ) -> Result<Self, TablesError> {
        let health = DeploymentHealth::of(tables, deployment, connected)?;
        let healthy = health.count(TargetHealth::Healthy);
        let total = health.total();
        let mut services = Vec::new();
        for (name, service) in &health.services {
            services.push(ServiceHealthView::of(tables, deployment, name, service)?);
        }

        let shortages = Vec::from_iter(services.iter().filter_map(ServiceHealthView::shortage));
        let mut summary = if shortages.is_empty() {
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
                "; it fails its users, beginning with {} in one minute",
                judgment::failed_of(errors, requests)
            );
        }
        if health.lacks_gateway {
            summary += "; none of its gateways is connected";
        }
        let advice =
            if health.blames_release() { Some(Advice::of(tables, deployment)?) } else { None };
        let versions = health.releases.iter().rev().map(|(release, of)| VersionView {
            release: release.to_string(),
            targets: of.targets,
            healthy: of.healthy,
        });
        Ok(Self {
            state: Open::Known(health.state()),
            summary,
            hint: hint(deployment, &health, &services, advice.as_ref()),
            services,
            blames_release: advice == Some(Advice::RollBack),
            total,
            healthy,
            starting,
            unhealthy,
            unreachable,
            restarts: health.restarts,
            versions: versions.collect(),
            failure: first_failure(
                tables,
                &deployment.id(),
                &health.targets(TargetHealth::Unhealthy),
            )?,
        })
    }

    /// The current health of the release that `rollout` deployed. Returns `None` if the rollout did
    /// not end as deployed, if another release is now stable, or if another rollout is open.
    pub fn after<T: ReadTables>(
        tables: &T,
        rollout: &RolloutHead,
    ) -> Result<Option<Self>, TablesError> {
        if rollout.state != RolloutState::Deployed {
            return Ok(None);
        }
        let deployment: Option<Deployment> =
            tables.get(&deployment_key(&rollout.environment, &rollout.pipeline))?;
        let present = deployment.filter(|deployment| {
            deployment.stable.as_ref() == Some(&rollout.release) && deployment.rollout.is_none()
        });
        present.map(|deployment| Self::of(tables, &deployment, &connected(tables)?)).transpose()
    }
}

/// One remedy for each problem of a deployment.
fn hint(
    deployment: &Deployment,
    health: &DeploymentHealth,
    services: &[ServiceHealthView],
    advice: Option<&Advice>,
) -> Option<String> {
    let mut hints = Vec::from_iter(services.iter().find_map(|service| service.remedy.clone()));
    let is_said = !hints.is_empty() && advice == Some(&Advice::RestoreInstances);
    if let Some(advice) = advice
        && health.failing.is_some()
        && !is_said
    {
        hints.push(condition::advice(advice, &deployment.id()));
    }
    if health.lacks_gateway {
        hints.push(condition::NO_GATEWAY_REMEDY.to_owned());
    }
    (!hints.is_empty()).then(|| hints.join("; "))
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

/// A release on a target.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RunningView {
    /// Name of the environment that the target runs the release for.
    #[serde(default)]
    #[schema(required)]
    pub environment: String,
    /// Id of the release that the target runs or tries to.
    pub release: String,
    /// Health of the release on this target.
    #[schema(value_type = TargetHealth)]
    pub health: Open<TargetHealth>,
    /// Whether the target only holds the release, because no service is placed on it.
    #[serde(default)]
    pub idle: bool,
    /// Number of times that the release's instances were restarted after their processes exited.
    pub restarts: u32,
}

impl RunningView {
    /// The release that `target` reported last, if any.
    pub fn of(observed: &ObservedTargets, target: u32, is_connected: bool) -> Option<Self> {
        Some(Self {
            environment: observed.environment.to_string(),
            release: observed.releases.get(target)?.as_ref()?.to_string(),
            health: Open::Known(TargetHealth::of(observed, target, is_connected)),
            idle: observed.settled.contains(target)
                && observed.instances.values().all(|tallies| tallies.get(target).is_none()),
            restarts: observed.restarts.get(&target).copied().unwrap_or(0),
        })
    }
}

/// A restart: the replacement of instances with new ones of the same release.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RestartView {
    /// Number of the restart; a later one has a higher number.
    pub number: u64,
    /// `restarting` while it runs. Afterward `restarted`, `failed`, or `superseded` if a rollout
    /// replaced it.
    #[schema(value_type = RestartState)]
    pub state: Open<RestartState>,
    /// The restart's progress and what it waits for, in a phrase.
    pub summary: String,
    /// Number of targets to restart.
    pub total: u64,
    /// Number of targets that were restarted and became healthy.
    pub restarted: u64,
    /// Targets that are restarting now. After the restart has ended, the targets that had not
    /// become healthy.
    pub batch: TargetSet,
    /// Principal that requested the restart.
    pub by: String,
    /// Time of the request.
    pub at: u64,
}

impl RestartView {
    /// The restart with the names of the first targets of its batch.
    pub fn of<T: ReadTables>(tables: &T, restart: &Restart) -> Result<Self, TablesError> {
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

        Ok(Self {
            number,
            state: Open::Known(state),
            summary: format!("{restarted} of {total} targets restarted{rest}"),
            total,
            restarted,
            batch: TargetSet::of(tables, &restart.batch, SAMPLE_NAMES_MAX)?,
            by: restart.by.to_string(),
            at: restart.at.0,
        })
    }
}
