//! The API's overview: the conditions, the work in progress, and a page of pipelines.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    build::BuildView,
    condition::ConditionView,
    fleet::{DeploymentView, EnvironmentView},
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
    /// The pipeline's newest build, in the short form used in lists.
    pub last_build: Option<BuildView>,
    /// The pipeline's deployments, by environment. Each has only the newest entry of its history.
    pub deployments: Vec<DeploymentView>,
}
