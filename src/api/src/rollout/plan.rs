//! The API's view of a plan: its waves, settings and minimum duration, and anything that blocks it.

use serde::{Deserialize, Serialize};
use swell_pipeline_file::Strategy;
use swell_records::rollout::Purpose;
use utoipa::ToSchema;

use crate::{fleet::targets::TargetSet, open::Open, traffic::StepView};

/// Minimum duration of a rollout, not counting downloads and the startup of services.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TimingView {
    /// Minimum duration from the first change to the end.
    pub min_duration_ms: u64,
    /// Minimum duration of reverting the whole rollout.
    pub min_rollback_ms: u64,
}

/// Dry run of a rollout.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PlanView {
    /// Name of the pipeline.
    pub pipeline: String,
    /// Name of the environment.
    pub environment: String,
    /// Release to deploy.
    pub release: String,
    /// Commit that the release was built from.
    pub commit: String,
    /// First line of the commit's message, if the commit is in a hosted repository.
    pub subject: Option<String>,
    /// Git ref through which the commit was requested.
    pub git_ref: String,
    /// Who uploaded the artifact, if it was built elsewhere. `commit` and `git_ref` are then only
    /// claims.
    pub uploaded_by: Option<String>,
    /// Release that the environment runs now.
    pub stable: Option<String>,
    /// Whether this is a deploy or a rollback.
    #[schema(value_type = Purpose)]
    pub purpose: Open<Purpose>,
    /// Digest of the plan, for `if_plan`.
    pub digest: String,
    /// Why the rollout could not start now. Null if nothing blocks it.
    pub blocked: Option<String>,
    /// Number of targets that would be changed.
    pub total: u32,
    /// Number of these targets that are connected now.
    pub connected: u64,
    /// Waves in order.
    pub waves: Vec<PlannedWaveView>,
    /// Gates that run during every bake, as text.
    pub checks: Vec<String>,
    /// Warning about the rollout, such as that a newer release that is marked irreversible has run
    /// in this environment.
    pub warning: Option<String>,
    /// Sentence that says whether the migration would be rehearsed first. Null without one.
    #[serde(default)]
    pub rehearsal: Option<String>,
    /// Sentence that says which services would run both releases at once, where and for how long.
    /// Null if traffic is not split.
    pub capacity: Option<String>,
    /// Sentence that says why traffic would not be judged. Null if it would be judged, and for a
    /// rollback.
    pub not_judged: Option<String>,
    /// Sentence that says how small a regression the first bake can detect, given the traffic of
    /// the last minute.
    pub sensitivity: Option<String>,
    /// Settings of the rollout.
    pub settings: SettingsView,
    /// Minimum durations of the rollout and of reverting it.
    pub timing: TimingView,
    /// Sentence that says how long the artifact takes to reach all targets.
    pub distribution: Option<String>,
}

/// Targets that would be changed together.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PlannedWaveView {
    /// Number of the wave, from 1.
    pub number: u32,
    /// Region of the targets, if the rollout changes one region at a time.
    pub region: Option<String>,
    /// Targets of the wave.
    pub targets: TargetSet,
    /// Steps in order.
    pub steps: Vec<StepView>,
    /// The same steps, as text.
    pub gates: Vec<String>,
}

/// Settings of a rollout.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SettingsView {
    /// Strategy that applies. A rollback uses `rolling`, with one wave.
    #[schema(value_type = Strategy)]
    pub strategy: Open<Strategy>,
    /// Whether an instance stops before its successor starts.
    pub in_place: bool,
    /// Whether a wave is changed in batches of `max_unavailable`.
    pub batched: bool,
    /// How long each bake lasts.
    pub bake_ms: u64,
    /// How long a batch may take to become healthy.
    pub batch_deadline_ms: u64,
    /// Number of targets that may be unavailable at once.
    pub max_unavailable: u32,
    /// Number of targets that may be unavailable at once during a rollback.
    pub rollback_max_unavailable: u32,
    /// Whether a failing gate pauses the rollout instead of rolling back.
    pub irreversible: bool,
}
