//! The API's overview: the items that need attention, the work in progress, and a page of
//! pipelines.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    build::BuildView,
    fleet::{DeploymentView, EnvironmentView},
    health::HealthView,
    reason,
    rollout::RolloutView,
    targets::TargetSet,
};
use swell_model::{
    attention::AttentionKind,
    build::Build,
    health::HealthState,
    rollout::{Deployment, RolloutHead, SAMPLE_NAMES_MAX},
};

/// The current state of all pipelines that match a filter.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct OverviewView {
    /// The first 50 items that need attention, most severe first. In a large cluster they may be a
    /// few seconds old.
    pub attention: Vec<AttentionView>,
    /// Total number of items that need attention.
    pub attention_count: usize,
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

/// An item that needs a person's attention.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct AttentionView {
    /// Kind of problem.
    pub kind: AttentionKind,
    /// Name of the pipeline.
    pub pipeline: String,
    /// Name of the environment. Null if the item is about a build.
    pub environment: Option<String>,
    /// Id of the rollout that the item is about.
    pub rollout: Option<String>,
    /// Id of the build that the item is about.
    pub build: Option<String>,
    /// Targets whose agents are disconnected, if that is the only problem. All deployments with
    /// only this problem are merged into one item, which names the first of them.
    pub unreachable: Option<TargetSet>,
    /// The problem, in a sentence.
    pub summary: String,
    /// The cause of the problem, or the relevant numbers.
    pub detail: Option<String>,
    /// Time at which the problem began, if that is recorded.
    pub at: Option<u64>,
}

impl AttentionView {
    /// The item for a deployment that is not healthy.
    pub fn broken(
        Deployment { pipeline, environment, .. }: &Deployment,
        health: HealthView,
    ) -> Self {
        let state =
            if health.state == HealthState::Unknown { "unreachable" } else { health.state.name() };
        let only_unreachable = health.state == HealthState::Degraded && !health.blames_release;
        Self {
            kind: AttentionKind::Broken,
            pipeline: pipeline.to_string(),
            environment: Some(environment.to_string()),
            rollout: None,
            build: None,
            unreachable: only_unreachable.then_some(health.unreachable),
            summary: format!("{pipeline} is {state} in {environment}"),
            detail: Some(health.summary),
            at: health.failure.map(|failure| failure.at),
        }
    }

    /// Merges the items about unreachable targets into one, because a single machine that is down
    /// affects every pipeline on it.
    pub fn merge_unreachable(items: impl Iterator<Item = Self>) -> Vec<Self> {
        let (away, mut items): (Vec<_>, Vec<_>) =
            items.partition(|item| item.unreachable.is_some());
        let sets = || away.iter().filter_map(|item| item.unreachable.as_ref());
        let (Some(first), Some(most)) = (away.first(), sets().map(|set| set.count).max()) else {
            return items;
        };
        let names: BTreeSet<&String> = sets().flat_map(|set| &set.names).collect();
        let count = most.max(names.len() as u64);
        let names: Vec<String> = names.into_iter().take(SAMPLE_NAMES_MAX).cloned().collect();
        let summary = match names.as_slice() {
            [name] if count == 1 => format!("{name} is unreachable"),
            _ if names.len() as u64 == count => format!("{} are unreachable", names.join(", ")),
            _ => format!("At least {count} targets are unreachable"),
        };
        let degraded = match away.len() {
            1 => format!(
                "{} in {} is",
                first.pipeline,
                first.environment.as_deref().unwrap_or_default()
            ),
            several => format!("{several} deployments are"),
        };
        let detail = Some(format!(
            "{degraded} degraded for this reason alone. Check the machines and their agents."
        ));
        let merged = Self {
            summary,
            detail,
            unreachable: Some(TargetSet { count, names }),
            ..first.clone()
        };
        items.insert(items.partition_point(|item| item.kind == AttentionKind::Broken), merged);
        items
    }

    /// The item for a rollout that needs a decision or was rolled back. `waits_for` comes from the
    /// rollout's view.
    pub fn rollout(kind: AttentionKind, rollout: &RolloutHead, waits_for: Option<String>) -> Self {
        let RolloutHead { release, environment, .. } = rollout;
        let is_blocked = rollout.started_at.is_none();
        Self {
            kind,
            pipeline: rollout.pipeline.to_string(),
            environment: Some(environment.to_string()),
            rollout: Some(rollout.id.to_string()),
            build: None,
            unreachable: None,
            summary: match kind {
                AttentionKind::RolledBack => format!("{release} was rolled back in {environment}"),
                _ if is_blocked => {
                    format!("The rollout of {release} to {environment} waits for approval")
                }
                _ => format!("The rollout of {release} to {environment} needs a decision"),
            },
            detail: waits_for
                .map(|wait| {
                    if is_blocked {
                        format!("Before it begins, {wait}")
                    } else {
                        format!("It waits for {wait}")
                    }
                })
                .or_else(|| reason::why(rollout)),
            at: rollout.ended_at.or(rollout.paused.as_ref().map(|pause| pause.at)).map(|at| at.0),
        }
    }

    /// The item for a failed build.
    pub fn build(build: &Build) -> Self {
        let BuildView { id, pipeline, failure, ended_at, .. } = BuildView::brief(build, None);
        Self {
            kind: AttentionKind::BuildFailed,
            summary: format!(
                "The last build of {pipeline} on {} failed",
                build.branch().unwrap_or(&build.git_ref)
            ),
            pipeline,
            environment: None,
            rollout: None,
            build: Some(id),
            unreachable: None,
            detail: failure,
            at: ended_at,
        }
    }
}
