//! The API's views of the current health of deployments, and of their restarts.

use serde::{Deserialize, Serialize};
use swell_records::{
    fleet::ObservedTargets,
    health::{HealthState, TargetHealth},
    rollout::RestartState,
};
use utoipa::ToSchema;

use super::{
    diagnosis::CauseView, failure::FailedTargetView, services::ServiceHealthView,
    targets::TargetSet,
};
use crate::{open::Open, remedy::RemedyView};

/// Current health of a pipeline in an environment. Each target is counted in one of `healthy`,
/// `starting`, `unhealthy` and `unreachable`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HealthView {
    /// The overall health, in one word.
    #[schema(value_type = HealthState)]
    pub state: Open<HealthState>,
    /// The overall health, in a phrase.
    pub summary: String,
    /// The likeliest cause and what to do, if the deployment is not healthy or cannot move on.
    pub hint: Option<String>,
    /// The remedies that `hint` names, best first. None if the deployment only needs time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<RemedyView>,
    /// The diagnosis: why requests or instances fail, or instances are missing. The likeliest
    /// cause is first, and `hint` begins with it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<CauseView>,
    /// What is wrong although users may not notice, such as a memory kill or a failing job.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<CauseView>,
    /// Whether the likeliest cause is the release, and a rollback could leave it.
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
    /// Targets whose agents are not connected, or do not answer.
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
