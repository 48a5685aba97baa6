//! The requests that plan, start, list and promote rollouts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_records::restore::MigrationChoice;
use swell_values::{
    digest::Digest,
    ids::{EnvironmentName, PipelineName, ReleaseId, SecretName, TargetName},
};
use utoipa::{IntoParams, ToSchema};

/// A plan to compute.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreatePlan {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Environment to plan for. May be omitted with `rollback` if the pipeline runs in only one.
    #[schema(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// Release to plan for. Default: the newest release of the default branch, or the last good
    /// release if `rollback` is set.
    #[schema(value_type = Option<String>)]
    pub release: Option<ReleaseId>,
    /// Plans a rollback.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rollback: bool,
    /// Plans a rollback that keeps the running versions of secrets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_secrets: bool,
}

/// Settings to change.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateReconfiguration {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Environment to change.
    #[schema(value_type = String)]
    pub environment: EnvironmentName,
    /// Text of a pipeline file that replaces the current one. Its build phases must be unchanged.
    pub file: Option<String>,
    /// Variables to set for all services in this environment; `null` removes one.
    #[serde(default)]
    pub variables: BTreeMap<String, Option<String>>,
    /// Skips every bake. Needs `why`, and an operator in a protected environment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub now: bool,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
    /// Goes ahead even if that discards a database file that an instance has written outside its
    /// data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
}

/// A secret to roll out.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateRotation {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Environment to change.
    #[schema(value_type = String)]
    pub environment: EnvironmentName,
    /// Name of the secret.
    #[schema(value_type = String)]
    pub secret: SecretName,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
    /// Goes ahead even if that discards a database file that an instance has written outside its
    /// data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
}

/// A restart to begin.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateRestart {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Environment to restart it in. Default: the only one that the pipeline runs in.
    #[schema(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// Restarts only on this target. Default: all targets that are not cordoned.
    #[schema(value_type = Option<String>)]
    pub target: Option<TargetName>,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
    /// Goes ahead even if that discards a database file that an instance has written outside its
    /// data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
}

/// A rollback to start.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateRollback {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Environment to roll back. Default: the only one that the pipeline runs in.
    #[schema(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// Release to return to. Default: the release of the rollback in progress, or else the last
    /// good release before the current one.
    #[schema(value_type = Option<String>)]
    pub to: Option<ReleaseId>,
    /// Gives that release the versions of secrets that the stable release has, instead of its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_secrets: bool,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
}

/// Filters of a list of rollouts.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RolloutFilter {
    /// Returns only rollouts of this pipeline.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Returns only rollouts in this environment.
    #[param(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// Returns only rollouts in this state, such as `deployed`. `open` and `ended` select groups of
    /// states.
    pub state: Option<String>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// Number of items, 1 to 500. Default: 50.
    #[param(minimum = 1, maximum = 500)]
    pub limit: Option<usize>,
}

/// A rollout to start.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateRollout {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Environment to deploy to.
    #[schema(value_type = String)]
    pub environment: EnvironmentName,
    /// Release to deploy. Default: the newest of the default branch.
    #[schema(value_type = Option<String>)]
    pub release: Option<ReleaseId>,
    /// `digest` of a plan. The request fails if the plan has changed since.
    #[schema(value_type = Option<String>)]
    pub if_plan: Option<Digest>,
    /// Waits until the environment is unfrozen, instead of failing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub queue: bool,
    /// Deploys the stable release of this environment. Give either this or `release`.
    #[schema(value_type = Option<String>)]
    pub from: Option<EnvironmentName>,
    /// Deploys the release although it is quarantined in another environment. Needs `why`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Skips every bake. Needs `why`, and an operator in a protected environment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub now: bool,
    /// Deploys without a rehearsal of the migration. Needs `why`, and an operator in a protected
    /// environment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_rehearsal: bool,
    /// Rehearses the migration, and then ends as `canceled` without deploying anything.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rehearse_only: bool,
    /// Says that a person asks for this deploy. Once it has deployed another build, it ends the
    /// hold on automatic deploys, if the caller may lift holds. Scripts leave this out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lift_hold: bool,
    /// For the first deploy after a restore: whether its migration runs, or has run before.
    pub migration: Option<MigrationChoice>,
    /// For the first deploy after a restore: lets a service start although its data was not found.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_empty_data: bool,
    /// For the first deploy after a restore: allows a release that is older than the running one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_older: bool,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
    /// Goes ahead even if that discards a database file that an instance has written outside its
    /// data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
}

/// Options of a promotion.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Promote {
    /// Skips the current bake and all later ones. Needs `why`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
    /// Continues even if targets are unhealthy. Takes effect only together with `why`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
}
