//! The requests that list and change environments, deployments, targets and runners.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{EnvironmentName, PipelineName},
    units::{Amount, Millis},
};
use utoipa::{IntoParams, ToSchema};

/// Filters of a list of deployments.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DeploymentFilter {
    /// Returns only deployments of this pipeline.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// Number of items, 1 to 500. Default: 50.
    #[param(minimum = 1, maximum = 500)]
    pub limit: Option<usize>,
}

/// An environment to create.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateEnvironment {
    /// Name of the environment.
    #[schema(value_type = String)]
    pub name: EnvironmentName,
    /// Labels that a target must have to belong to the environment. An empty selector matches every
    /// target.
    #[serde(default)]
    pub selector: BTreeMap<String, String>,
    /// Minimum duration of every bake, such as `5m`.
    #[schema(value_type = Option<String>)]
    pub min_bake: Option<Millis>,
    /// Maximum size of the first wave: a number of targets such as `3`, or a share such as `10%`.
    #[schema(value_type = Option<String>)]
    pub max_first_wave: Option<Amount>,
    /// Pauses a rollout whose bake had too few requests to judge, whatever the pipeline file says.
    /// Also turns shadow mode off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pause_inconclusive: bool,
    /// Forbids gateways to record requests. Rehearsals then run without them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forbid_recording: bool,
}

/// Freeze of an environment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FreezeEnvironment {
    /// Reason, shown to everyone who tries to deploy. Must not be blank.
    pub why: String,
}

/// Changes to the labels of a target. Labels that are not named stay.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RelabelTarget {
    /// Labels to add or replace.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Names of labels to remove.
    #[serde(default)]
    pub remove: Vec<String>,
    /// Changes the labels even if a service goes down, or an instance with data stops.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_outage: bool,
    /// Goes ahead even if that discards a database file that an instance has written outside its
    /// data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
}

/// New settings of an environment. Omitted fields stay unchanged.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EditEnvironment {
    /// Labels that a target must have to belong to the environment. An empty selector matches every
    /// target.
    pub selector: Option<BTreeMap<String, String>>,
    /// Minimum duration of every bake. `0s` removes the limit.
    #[schema(value_type = Option<String>)]
    pub min_bake: Option<Millis>,
    /// Maximum size of the first wave, such as `3` or `10%`. `100%` removes the limit.
    #[schema(value_type = Option<String>)]
    pub max_first_wave: Option<Amount>,
    /// Pauses a rollout whose bake had too few requests to judge, whatever the pipeline file says.
    /// Also turns shadow mode off.
    pub pause_inconclusive: Option<bool>,
    /// Forbids gateways to record requests. Rehearsals then run without them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forbid_recording: Option<bool>,
    /// Other environments that may (`true`) or may no longer (`false`) use the same targets while
    /// this one is protected.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, bool>)]
    pub shares_with: BTreeMap<EnvironmentName, bool>,
    /// Reason, recorded in the event log. Required if the edit weakens a protection.
    pub why: Option<String>,
    /// Changes the selector even if a service goes down, or an instance with data stops.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_outage: bool,
    /// Goes ahead even if that discards a database file that an instance has written outside its
    /// data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
}

/// The pipeline to stop in an environment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Undeploy {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
    /// Goes ahead even if that discards a database file that an instance has written outside its
    /// data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
}

/// A drain to begin.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainTarget {
    /// Reason, recorded in the event log.
    pub why: Option<String>,
    /// Drains the target even if a service goes down, or an instance with data stops. If the target
    /// is draining already, its instances stop without waiting for their replacements.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_outage: bool,
    /// Goes ahead even if that discards a database file that an instance has written outside its
    /// data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
}

/// New settings of a runner. Omitted fields stay unchanged.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EditRunner {
    /// Replaces all of the runner's labels except `os` and `arch`.
    pub labels: Option<BTreeMap<String, String>>,
    /// Whether the runner gets no further builds. Its current builds continue.
    pub drained: Option<bool>,
}

/// Filters of a list of targets.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TargetFilter {
    /// Returns only targets of this environment.
    #[param(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// Returns only the target with this index in the fleet map.
    pub index: Option<u32>,
    /// Returns only targets whose names begin with this text.
    pub prefix: Option<String>,
    /// Returns only targets in this region.
    pub region: Option<String>,
    /// Returns only targets in zones with this name.
    pub zone: Option<String>,
    /// Returns only targets whose agent is connected (`true`) or not (`false`).
    pub connected: Option<bool>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// Number of items, 1 to 500. Default: 50.
    #[param(minimum = 1, maximum = 500)]
    pub limit: Option<usize>,
}

/// Request to cordon a target.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CordonTarget {
    /// Reason, shown with the target.
    #[schema(min_length = 1)]
    pub why: String,
}
