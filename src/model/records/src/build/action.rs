//! The commands for builds.

use serde::{Deserialize, Serialize};
use swell_pipeline_file::{BuiltImage, PipelineFile};
use swell_values::{
    digest::Digest,
    ids::{BuildId, PipelineName, RunnerName},
};

use super::{AttemptEnd, Cause, PhaseRecord, Resources, facts::AttemptFacts};
use crate::{release::StoredArtifact, repository::CommitId};

/// The facts that a runner states about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunnerInfo {
    /// Capacity offered to the scheduler; a build that asks for more is never assigned there.
    pub resources: Resources,
    /// The runner's CPU architecture, such as `x86_64`.
    pub arch: String,
    /// Whether the runner has a scale hook.
    pub is_pooled: bool,
    /// Whether the runner only launches machines and takes no builds itself. `resources` then
    /// describes each machine that its scale hook starts.
    pub is_launcher: bool,
}

/// Describes a simulated runner, for which only the resources matter.
impl From<Resources> for RunnerInfo {
    fn from(resources: Resources) -> Self {
        Self { resources, arch: "none".to_owned(), is_pooled: false, is_launcher: false }
    }
}

/// Actions on builds. An action that names an attempt is proposed by that attempt's runner, and is
/// rejected unless the attempt is the live one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum BuildAction {
    /// Queues a build of a commit: `build.queued`. A commit that already has a build is not built
    /// again, unless `again` is set. Proposed by the pipeline's actor after a push, and by users.
    /// Rejected while the pipeline has too many unfinished builds.
    Request {
        pipeline: PipelineName,
        commit: CommitId,
        /// The ref for which the commit is built.
        git_ref: String,
        /// Cause of the build. For a push, state also records that the pipeline has considered the
        /// ref at this commit.
        cause: Cause,
        /// Whether to build the commit even if it already has a build.
        again: bool,
        /// Whether the build starts without any cache. This implies `again`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        no_cache: bool,
        /// Resources that a runner must have free to be assigned the build.
        resources: Resources,
    },
    /// Creates a release from an artifact that was built elsewhere. The import is recorded as a
    /// build that begins at the upload phase. If it repeats the caller's last upload of the commit
    /// and ref, that build is returned instead. Proposed by users.
    ImportArtifact {
        pipeline: PipelineName,
        commit: CommitId,
        /// The ref for which the artifact was built.
        git_ref: String,
        artifact: StoredArtifact,
        /// An image that is pinned in the file was uploaded too, and only this release gets it.
        file: Box<PipelineFile>,
        /// Whether no environment deploys the release automatically.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        skips_auto: bool,
    },
    /// Assigns a queued build to a runner, as a new attempt: `build.assigned`. Proposed by the
    /// scheduler. Rejected if the pipeline has reached its concurrency limit, or if the build has
    /// used all of its attempts.
    Assign { build: BuildId, runner: RunnerName },
    /// Records that the runner has accepted the attempt: `build.started`.
    Acknowledge {
        build: BuildId,
        attempt: u32,
        /// Reason why the attempt's phases run without isolation. `None` if they are isolated.
        unisolated: Option<String>,
    },
    /// Records that a phase began or ended. Rejected before the attempt is acknowledged.
    RecordPhase { build: BuildId, attempt: u32, phase: PhaseRecord },
    /// Records the facts that the live attempt has found, replacing earlier ones.
    RecordFacts { build: BuildId, attempt: u32, facts: Box<AttemptFacts> },
    /// Records the image that the live attempt built. The proposing server has verified its layers,
    /// and that the pipeline may have them.
    RecordImage {
        build: BuildId,
        attempt: u32,
        built: Box<BuiltImage>,
        /// The name of the product. Empty for the image of `[build]`.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        name: String,
    },
    /// Ends the build with its artifact, creates the release (`build.succeeded`, `release.created`)
    /// and creates the automatic rollouts. If cancellation was requested before, the build ends as
    /// canceled instead. Rejected before the upload phase.
    Succeed {
        build: BuildId,
        attempt: u32,
        artifact: StoredArtifact,
        /// The pipeline file of the commit.
        file: Box<PipelineFile>,
        log: Option<Digest>,
    },
    /// Ends the attempt without an artifact. After an infrastructure fault, the build is queued
    /// again while it has attempts left. If the build itself failed, it ends. The build's actor
    /// also proposes this action if the runner does not have the attempt or does not respond.
    EndAttempt { build: BuildId, attempt: u32, end: AttemptEnd, log: Option<Digest> },
    /// Cancels a build. Without a live attempt the build ends at once; otherwise the runner stops
    /// the attempt first. Proposed by users. Rejected if the build has ended.
    Cancel { build: BuildId, why: Option<String> },
    /// Queues another build of the same commit. Proposed by users. Rejected unless the build has
    /// ended without a release.
    Retry { build: BuildId },
}
