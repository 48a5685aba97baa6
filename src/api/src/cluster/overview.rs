//! The API's overview: the conditions, the work in progress, and a page of pipelines.

use serde::{Deserialize, Serialize};
use swell_values::ids::{ACCESSORY_SEPARATOR, PipelineName};
use utoipa::{IntoParams, ToSchema};

use super::ConditionView;
use crate::{
    build::BuildView,
    fleet::{DeploymentView, EnvironmentView, accessory::AccessoryView},
    rollout::RolloutView,
};

/// The current state of all pipelines that match a filter.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct OverviewView {
    /// The first 50 conditions of these pipelines and of the cluster, most severe first. In a large
    /// cluster they may be a few seconds old.
    pub conditions: Vec<ConditionView>,
    /// Number of all these conditions.
    pub condition_count: usize,
    /// The newest 50 open rollouts, in the short form used in lists. The first five that are baking
    /// include their traffic metrics.
    pub rollouts: Vec<RolloutView>,
    /// Number of all open rollouts.
    pub rollout_count: usize,
    /// The newest 50 open builds, in the short form used in lists.
    pub builds: Vec<BuildView>,
    /// Number of all open builds.
    pub build_count: usize,
    /// The first 500 environments by name, regardless of the filter.
    pub environments: Vec<EnvironmentView>,
    /// One page of pipelines, by name.
    pub pipelines: Vec<OverviewPipelineView>,
    /// The `cursor` of the next page of pipelines; null on the last page.
    pub next: Option<String>,
    /// Total number of pipelines on all pages.
    pub pipeline_count: usize,
    /// Number of targets in the fleet.
    pub targets: u32,
    /// Number of targets whose agents are connected.
    pub targets_connected: u64,
    /// Log index of the state that was read.
    pub as_of: u64,
}

/// A pipeline in every environment that runs it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct OverviewPipelineView {
    /// Name of the pipeline.
    pub name: String,
    /// Name of the team that owns the pipeline.
    pub team: Option<String>,
    /// The pipeline's newest build, in the short form used in lists.
    pub last_build: Option<BuildView>,
    /// The pipeline's deployments, by environment. Each has only the newest entry of its history.
    pub deployments: Vec<DeploymentView>,
    /// The pipeline's accessories, by environment and name.
    #[serde(default)]
    #[schema(required)]
    pub accessories: Vec<AccessoryView>,
}

/// Filters of the overview.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct OverviewQuery {
    /// Returns only entries of this pipeline.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Returns only entries of pipelines whose names contain this text.
    pub search: Option<String>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// Number of pipelines, 1 to 500. Default: 50.
    #[param(minimum = 1, maximum = 500)]
    pub limit: Option<usize>,
}

impl OverviewQuery {
    /// Whether the query selects the pipeline `name`, or the pipeline of the accessory `name`.
    pub fn matches(&self, name: &str) -> bool {
        let name = name.split(ACCESSORY_SEPARATOR).next().unwrap_or(name);
        self.pipeline.as_ref().is_none_or(|wanted| wanted.as_str() == name)
            && self.search.as_ref().is_none_or(|text| name.contains(text.as_str()))
    }
}
