//! The API's view of a build: its state, its attempts, and what it waits for.

pub mod cache;
pub mod difference;
pub mod dockerfile;
pub mod egress;
pub mod log;
pub mod reason;
pub mod registry;
pub mod release;
pub mod test_results;

use serde::{Deserialize, Serialize};
use swell_records::{
    build::{Attempt, AttemptEnd, Build, BuildFailure, BuildState, Phase, PhaseRecord},
    repository::CommitId,
};
use swell_values::{ids::PipelineName, units::Timestamp};
use utoipa::{IntoParams, ToSchema};

use self::{
    cache::CacheView,
    dockerfile::{BuildStepView, BuiltImageView},
    egress::EgressView,
    test_results::TestCountsView,
};
use crate::open::Open;

/// Build of a commit.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BuildView {
    /// Id, such as `b42`.
    pub id: String,
    /// Name of the pipeline.
    pub pipeline: String,
    /// Commit that is built. For the cause `import`, it is only the claim of the uploader.
    pub commit: String,
    /// Git ref through which the commit was requested.
    pub git_ref: String,
    /// Reason for the build.
    #[schema(value_type = BuildCause)]
    pub cause: Open<BuildCause>,
    /// Sentence that says whether the build reproduced an earlier build's artifact. Set only for
    /// the cause `verify`, once the build has produced its own artifact.
    pub verification: Option<String>,
    /// State of the build.
    #[schema(value_type = BuildState)]
    pub state: Open<BuildState>,
    /// Whether the state is final.
    pub ended: bool,
    /// What the build is waiting for. Null while it runs and after it has ended.
    pub waits_for: Option<String>,
    /// Stable code of the reason for waiting, such as `no-runner` or `concurrency`.
    pub wait_code: Option<String>,
    /// Whether cancellation of the build was requested.
    pub cancel_requested: bool,
    /// Why the last attempt failed.
    pub failure: Option<String>,
    /// Attempts, oldest first; empty in lists.
    pub attempts: Vec<AttemptView>,
    /// Number of attempts.
    pub attempt_count: u32,
    /// Requested CPU, in thousandths of a CPU.
    pub cpu_millis: u32,
    /// Memory that the build requests, in bytes.
    pub memory_bytes: u64,
    /// Digest of the artifact, once it is stored.
    pub artifact: Option<String>,
    /// Id of an earlier build with the same inputs, if this build reused its artifact instead of
    /// running.
    pub unchanged_since: Option<String>,
    /// Id of the release, once it exists.
    pub release: Option<String>,
    /// Principal that requested the build.
    pub by: String,
    /// Time of the request.
    pub created_at: u64,
    /// Time at which the build last entered the queue.
    pub queued_at: u64,
    /// Time at which the build ended.
    pub ended_at: Option<u64>,
    /// Revision, also sent as `ETag`.
    pub revision: u64,
}

impl BuildView {
    /// Whether the artifact was built elsewhere, so that `commit` and `git_ref` are only claims.
    pub fn is_upload(&self) -> bool {
        self.cause == BuildCause::Import
    }
}

/// Reason for a build.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BuildCause {
    Push,
    Manual,
    Schedule,
    /// The build checks that it can reproduce the artifact of an earlier build.
    Verify,
    /// The artifact was built elsewhere and uploaded.
    Import,
}

/// Outcome of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AttemptOutcome {
    Succeeded,
    Failed,
    TimedOut,
    /// The attempt was lost because of an infrastructure failure.
    Lost,
    Canceled,
}

/// Attempt at a build, on one runner.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct AttemptView {
    /// Number of the attempt, from 1.
    pub number: u32,
    /// Name of the runner.
    pub runner: String,
    /// Time at which the attempt was assigned to the runner.
    pub assigned_at: u64,
    /// Whether the runner has acknowledged the assignment.
    pub acknowledged: bool,
    /// Phases that have started.
    pub phases: Vec<PhaseView>,
    /// Steps of the Dockerfile that have started; at most the last 200.
    #[serde(default)]
    pub steps: Vec<BuildStepView>,
    /// Image that the attempt built from the Dockerfile, once the cluster has stored it.
    pub built_image: Option<BuiltImageView>,
    /// Images that were built for single services, by the name of the first service that runs each.
    #[serde(default)]
    pub service_images: std::collections::BTreeMap<String, BuiltImageView>,
    /// Why the phases ran without isolation. Null if they were isolated.
    pub unisolated: Option<String>,
    /// Digest of the image that the attempt ran in, set once it has ended. Null if it ran on the
    /// runner's own system.
    pub image: Option<String>,
    /// Digest of the software bill of materials in the attempt's artifact.
    pub sbom: Option<String>,
    /// Outbound network traffic of the attempt, set once it has ended.
    pub egress: EgressView,
    /// Build caches that the attempt used, set once it has ended.
    pub caches: Vec<CacheView>,
    /// Test counts from the attempt's JUnit reports, set once it has ended.
    pub tests: Option<TestCountsView>,
    /// Digest of the attempt's log, set once it has ended.
    pub log: Option<String>,
    /// Outcome of the attempt. Null while it runs.
    #[schema(value_type = Option<AttemptOutcome>)]
    pub end: Option<Open<AttemptOutcome>>,
    /// Failure of the attempt, if it failed.
    pub failure: Option<FailureView>,
    /// Time at which the attempt ended.
    pub ended_at: Option<u64>,
}

/// Phase of an attempt.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PhaseView {
    /// Name of the phase.
    #[schema(value_type = Phase)]
    pub phase: Open<Phase>,
    /// Time at which the phase started.
    pub started_at: u64,
    /// Time at which the phase ended. Null while it runs.
    pub ended_at: Option<u64>,
    /// Whether the phase was skipped because the pipeline file does not define it.
    pub skipped: bool,
    /// Exit code of the phase's main process. If a signal ended the process, this is 128 plus the
    /// signal's number.
    pub exit_code: Option<i32>,
    /// Peak memory usage, in bytes.
    pub memory_peak_bytes: Option<u64>,
    /// CPU time used.
    pub cpu_time_ms: Option<u64>,
}

/// Failure of an attempt, with the end of its output.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FailureView {
    /// Phase that failed, if the failure occurred in a phase.
    #[schema(value_type = Option<Phase>)]
    pub phase: Option<Open<Phase>>,
    /// Sentence that says what failed and why.
    pub reason: String,
    /// Advice on fixing the failure.
    pub hint: String,
    /// End of the output, at most 4 KiB.
    pub output: String,
}

impl AttemptView {
    /// The view of one attempt of `build`.
    pub fn of(build: &Build, attempt: &Attempt) -> Self {
        Self {
            number: attempt.number,
            runner: attempt.runner.to_string(),
            assigned_at: attempt.assigned_at.0,
            acknowledged: attempt.acknowledged,
            phases: attempt.phases.iter().map(PhaseView::of).collect(),
            steps: attempt
                .facts
                .steps
                .iter()
                .map(|step| BuildStepView::of(attempt, step))
                .collect(),
            built_image: attempt.built.as_deref().map(BuiltImageView::of),
            service_images: BuiltImageView::of_services(&attempt.built_others),
            unisolated: attempt.unisolated.clone(),
            image: attempt.facts.image.map(|digest| digest.to_string()),
            sbom: attempt.facts.sbom.map(|digest| digest.to_string()),
            egress: EgressView::of(&attempt.facts.egress),
            caches: attempt.facts.caches.iter().map(CacheView::of).collect(),
            tests: attempt.facts.tests.map(Into::into),
            log: attempt.log.map(|digest| digest.to_string()),
            end: attempt.end.as_ref().map(outcome).map(Open::Known),
            failure: failure(build, attempt),
            ended_at: millis(attempt.ended_at),
        }
    }
}

impl PhaseView {
    fn of(record: &PhaseRecord) -> Self {
        Self {
            phase: Open::Known(record.phase),
            started_at: record.started_at.0,
            ended_at: millis(record.ended_at),
            skipped: record.skipped,
            exit_code: record.exit_code,
            memory_peak_bytes: record.memory_peak.map(|size| size.0),
            cpu_time_ms: record.cpu_time.map(|time| time.0),
        }
    }
}

fn outcome(end: &AttemptEnd) -> AttemptOutcome {
    match end {
        AttemptEnd::Succeeded => AttemptOutcome::Succeeded,
        AttemptEnd::Failed(_) => AttemptOutcome::Failed,
        AttemptEnd::TimedOut(_) => AttemptOutcome::TimedOut,
        AttemptEnd::Lost(_) => AttemptOutcome::Lost,
        AttemptEnd::Canceled => AttemptOutcome::Canceled,
    }
}

/// Why an attempt failed or was lost. `None` if it runs, succeeded or was canceled.
pub fn failure(build: &Build, attempt: &Attempt) -> Option<FailureView> {
    match attempt.end.as_ref()? {
        AttemptEnd::Failed(failure) | AttemptEnd::TimedOut(failure) => {
            let mut view = FailureView::of(failure);
            if let Some(image) = &attempt.unusable_image {
                view.hint = crate::remedy::hint(&image.remedies());
            }
            Some(view)
        }
        AttemptEnd::Lost(reason) => Some(FailureView {
            phase: None,
            reason: crate::reason::loss(reason, &format!("runner {}", attempt.runner)),
            hint: reason::loss_hint(build, attempt, reason),
            output: String::new(),
        }),
        AttemptEnd::Succeeded | AttemptEnd::Canceled => None,
    }
}

impl FailureView {
    fn of(failure: &BuildFailure) -> Self {
        Self {
            phase: Some(Open::Known(failure.phase)),
            reason: failure.reason.clone(),
            hint: failure.hint.clone(),
            output: failure.output.clone(),
        }
    }
}

/// Converts a time to milliseconds since 1970, the form that the API uses.
pub fn millis(at: Option<Timestamp>) -> Option<u64> {
    at.map(|at| at.0)
}

/// The position of an upload's body within its object.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UploadQuery {
    /// Number of bytes that were already sent, to any server.
    #[serde(default)]
    pub offset: u64,
}

/// Filters of a list of builds.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BuildFilter {
    /// Returns only builds of this pipeline.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Returns only builds in this state, such as `queued`. `open` and `ended` select groups of
    /// states.
    pub state: Option<String>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// Number of items, 1 to 500. Default: 50.
    #[param(minimum = 1, maximum = 500)]
    pub limit: Option<usize>,
}

/// A request for a build. Without `commit`, the commit that `ref` points to is built. If both are
/// omitted, the head of the default branch is built.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateBuild {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Commit to build: its full hash.
    #[schema(value_type = Option<String>)]
    pub commit: Option<CommitId>,
    /// Branch or tag, by its short or full name.
    #[serde(rename = "ref")]
    pub git_ref: Option<String>,
    /// Builds the commit even if it already has a build, or if an earlier build had the same
    /// inputs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub again: bool,
    /// Builds the commit again without any cache, so that every step of a Dockerfile runs. The
    /// build's own caches then replace the old ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_cache: bool,
}
