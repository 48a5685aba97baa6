//! Records of builds: states, attempts, phases and runners.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};
use swell_pipeline_file::{BuiltImage, MAIN_IMAGE};
use swell_values::{
    digest::Digest,
    ids::{BuildId, PipelineName, ReleaseId, RunnerName, TokenId},
    principal::Principal,
    units::{ByteSize, Millis, Timestamp},
};
use utoipa::ToSchema;

use super::{Cause, Verification, cache::Reuse, facts::AttemptFacts};
use crate::{
    repository::CommitId,
    tables::{Archivable, Key, Record, Table, Uses, key},
};

/// Maximum size of a failed phase's output that is kept in state. The build log has the full
/// output.
pub const OUTPUT_BYTES_MAX: usize = 4096;

/// Maximum number of attempts per build. Only infrastructure failures lead to another attempt.
pub const ATTEMPTS_MAX: usize = 4;

/// Time within which a runner must acknowledge an assignment.
pub const ACKNOWLEDGE_WITHIN: Millis = Millis::from_secs(5);

/// Time without a heartbeat after which the attempts of a runner are lost.
pub const RUNNER_GRACE: Millis = Millis::from_secs(30);

/// State of a build. [`BuildState::may_become`] defines the transitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum BuildState {
    /// Waiting for a runner.
    Queued,
    /// Checking out the commit, or running the script of `[build]`.
    Building,
    /// Running the script of `[test]`.
    Testing,
    /// Running the script of `[package]`.
    Packaging,
    /// Storing the artifact.
    Uploading,
    /// Ended: the artifact is stored and the release exists.
    ReadyToDeploy,
    /// Ended: every phase succeeded, but the build creates no release. An example is the build of a
    /// fork's pull request.
    Passed,
    /// Ended: the checkout, `[build]` or `[package]` failed, or produced no valid artifact.
    BuildFailed,
    /// Ended: the script of `[test]` failed.
    TestFailed,
    /// Ended: a person canceled the build.
    Canceled,
    /// Ended: the build of a newer push to the same ref replaced this one in the queue.
    Superseded,
    /// Ended: an attempt exceeded `build.timeout`.
    TimedOut,
    /// Ended: every attempt was lost to an infrastructure failure. A person must retry the build.
    Exhausted,
}

impl BuildState {
    /// All states, in the order of a build's life.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.as_array().expect("same length");

    /// Whether an attempt is running.
    pub fn is_running(self) -> bool {
        matches!(
            self,
            BuildState::Building
                | BuildState::Testing
                | BuildState::Packaging
                | BuildState::Uploading
        )
    }

    /// Whether the build has ended: no state follows.
    pub fn is_end(self) -> bool {
        !self.is_running() && self != BuildState::Queued
    }

    /// Whether the build ended because its last attempt failed.
    pub fn is_failure(self) -> bool {
        matches!(
            self,
            BuildState::BuildFailed
                | BuildState::TestFailed
                | BuildState::TimedOut
                | BuildState::Exhausted
        )
    }

    /// Whether the state machine has a transition from this state to `next`.
    pub fn may_become(self, next: BuildState) -> bool {
        use BuildState::*;
        match (self, next) {
            (Queued, Building | Canceled | Superseded | Uploading) => true,
            (Building, Testing | BuildFailed)
            | (Testing, Packaging | TestFailed)
            | (Packaging, Uploading | BuildFailed) => true,
            (Uploading, ReadyToDeploy | Passed | BuildFailed) => true,
            (from, Queued | Canceled | TimedOut | Exhausted) => from.is_running(),
            _ => false,
        }
    }

    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for BuildState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The phases of an attempt, in the order in which they run. A phase that the pipeline file does
/// not define is recorded as skipped.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Phase {
    /// Making a clean checkout of the exact commit, and reading the pipeline file.
    Checkout,
    /// Running the script of `[build]`.
    Build,
    /// Running the script of `[test]`.
    Test,
    /// Running the script of `[package]`, which leaves the artifact's files in `$OUT`.
    Package,
    /// Archiving `$OUT` and storing it.
    Upload,
}

impl Phase {
    /// All phases, in the order in which they run.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.as_array().expect("same length");

    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// State of the build while this phase runs.
    pub const fn state(self) -> BuildState {
        match self {
            Phase::Checkout | Phase::Build => BuildState::Building,
            Phase::Test => BuildState::Testing,
            Phase::Package => BuildState::Packaging,
            Phase::Upload => BuildState::Uploading,
        }
    }

    /// State in which the build ends when this phase fails. A script that fails is not retried
    /// automatically.
    pub const fn failed_state(self) -> BuildState {
        match self {
            Phase::Test => BuildState::TestFailed,
            _ => BuildState::BuildFailed,
        }
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Progress and resource usage of one phase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PhaseRecord {
    pub phase: Phase,
    pub started_at: Timestamp,
    pub ended_at: Option<Timestamp>,
    /// Whether the phase was skipped because the pipeline file does not define it.
    pub skipped: bool,
    /// Exit code of the container's main process. If a signal killed the process, the code is 128
    /// plus the signal's number.
    pub exit_code: Option<i32>,
    /// Peak memory use of the phase's container.
    pub memory_peak: Option<ByteSize>,
    /// CPU time used by the phase's container.
    pub cpu_time: Option<Millis>,
}

/// Why an attempt ended without an artifact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildFailure {
    pub phase: Phase,
    /// A one-sentence description of the failure, written by the runner.
    pub reason: String,
    /// A hint on how to fix the failure, written by the runner.
    pub hint: String,
    /// The last output of the phase, at most 4 KiB.
    pub output: String,
}

/// The infrastructure failure to which an attempt was lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum LossReason {
    /// The runner did not acknowledge the assignment within [`ACKNOWLEDGE_WITHIN`].
    NotAcknowledged,
    /// The runner no longer has the attempt.
    NotOnRunner,
    /// The runner sent no heartbeat for [`RUNNER_GRACE`].
    RunnerSilent,
    /// The pipeline file asks for these resources, which is more than the build was scheduled with.
    /// The build is queued again with these resources.
    NeedsMore(Resources),
    /// The runner reported a failure of its own, with this text.
    Reported(String),
}

impl LossReason {
    /// The stable name.
    pub fn name(&self) -> &'static str {
        self.into()
    }

    /// Returns the reason with this stable name. The name of [`LossReason::Reported`] gives None,
    /// because a name does not carry the text. The name of [`LossReason::NeedsMore`] gives that
    /// reason with the default resources.
    pub fn named(name: &str) -> Option<Self> {
        [
            LossReason::NotAcknowledged,
            LossReason::NotOnRunner,
            LossReason::RunnerSilent,
            LossReason::NeedsMore(Resources::default()),
        ]
        .into_iter()
        .find(|reason| reason.name() == name)
    }
}

/// Outcome of an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AttemptEnd {
    /// The artifact is stored.
    Succeeded,
    /// A script failed, or the pipeline file is wrong. Not retried automatically.
    Failed(BuildFailure),
    /// The attempt exceeded `build.timeout`.
    TimedOut(BuildFailure),
    /// The infrastructure failed. Another attempt follows, up to [`ATTEMPTS_MAX`].
    Lost(LossReason),
    /// The runner stopped the attempt after a person canceled the build.
    Canceled,
}

/// An attempt to run a build on one runner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// Number of the attempt within the build, starting at 1.
    pub number: u32,
    pub runner: RunnerName,
    pub assigned_at: Timestamp,
    /// Whether the runner has accepted the assignment.
    pub acknowledged: bool,
    /// Phases that have begun, in order.
    pub phases: Vec<PhaseRecord>,
    /// Reason why the attempt's phases run without isolation. None if they are isolated.
    pub unisolated: Option<String>,
    /// The attempt's findings, which the runner reports just before the attempt ends.
    pub facts: AttemptFacts,
    /// The image that the attempt built from a Dockerfile, once the servers have all its layers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub built: Option<Box<BuiltImage>>,
    /// Its other products, by name: the images of single services, and their mounted files.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub built_others: BTreeMap<String, BuiltImage>,
    /// Why the servers made no release of what the attempt built. The attempt has then failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unusable_image: Option<UnusableImage>,
    /// Digest of the attempt's log in the content store. None until the attempt ends.
    pub log: Option<Digest>,
    /// The outcome of the attempt. None while it is live.
    pub end: Option<AttemptEnd>,
    pub ended_at: Option<Timestamp>,
}

/// Why no release can be made with an image that a pipeline file names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum UnusableImage {
    #[error("the cluster has no image `{0}`")]
    Missing(String),
    #[error("`args` needs the entry point of `{0}`, which version 0.1.0 did not record")]
    EntryPointUnknown(String),
    #[error("`{service}` has no `ports`, and its image exposes {}", none_or_several(ports))]
    AmbiguousPorts { service: String, ports: Vec<u16> },
}

fn none_or_several(ports: &[u16]) -> String {
    if ports.is_empty() {
        return "none".to_owned();
    }
    format!("several: {}", Vec::from_iter(ports.iter().map(u16::to_string)).join(", "))
}

impl Attempt {
    /// All that the attempt has built and the servers have stored, by name.
    pub fn products(&self) -> impl Iterator<Item = (&str, &BuiltImage)> {
        let main = self.built.as_deref().map(|built| (MAIN_IMAGE, built));
        main.into_iter().chain(self.built_others.iter().map(|(name, built)| (name.as_str(), built)))
    }

    /// The attempt's objects in the content store. They are kept as long as the build is in state.
    pub fn content(&self) -> impl Iterator<Item = Digest> {
        self.log.into_iter().chain(self.facts.tests.and_then(|tests| tests.failures))
    }
}

/// CPU and memory that a build needs, or that a runner offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// Thousandths of a CPU.
    pub cpu_millis: u32,
    pub memory: ByteSize,
}

/// The resources of a build whose pipeline file cannot be read.
impl Default for Resources {
    fn default() -> Self {
        Self { cpu_millis: 1000, memory: ByteSize(1 << 30) }
    }
}

impl Resources {
    /// No CPU and no memory.
    pub const NONE: Self = Self { cpu_millis: 0, memory: ByteSize(0) };

    /// The resources that a pipeline file's `[build]` asks for.
    pub fn asked_by(build: &swell_pipeline_file::Build) -> Self {
        Self { cpu_millis: build.cpu.0.try_into().unwrap_or(u32::MAX), memory: build.memory }
    }

    /// Subtracts `taken`, saturating at zero.
    pub fn less(self, taken: Self) -> Self {
        let memory = ByteSize(self.memory.0.saturating_sub(taken.memory.0));
        Self { cpu_millis: self.cpu_millis.saturating_sub(taken.cpu_millis), memory }
    }

    /// Adds `more` to these resources.
    pub fn plus(self, more: Self) -> Self {
        let memory = ByteSize(self.memory.0.saturating_add(more.memory.0));
        Self { cpu_millis: self.cpu_millis.saturating_add(more.cpu_millis), memory }
    }

    /// Whether `asked` fits into these resources.
    pub fn holds(self, asked: Self) -> bool {
        asked.cpu_millis <= self.cpu_millis && asked.memory <= self.memory
    }
}

/// Whether a ref is neither a branch nor a tag, such as `refs/pull/7/head`. On a forge, people
/// without push access can write such refs.
pub fn is_fork_ref(git_ref: &str) -> bool {
    git_ref
        .strip_prefix("refs/")
        .is_some_and(|name| !name.starts_with("heads/") && !name.starts_with("tags/"))
}

/// One commit being built.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    pub id: BuildId,
    pub pipeline: PipelineName,
    pub commit: CommitId,
    /// The ref for which the commit is built, such as `refs/heads/main`.
    pub git_ref: String,
    /// Whether the build is for the default branch. Such a build goes before the other builds of
    /// its pipeline.
    pub is_of_default_branch: bool,
    pub cause: Cause,
    pub state: BuildState,
    /// Free resources that a runner needs to take the build.
    pub resources: Resources,
    /// Attempts, oldest first.
    pub attempts: Vec<Attempt>,
    /// Whether a person canceled the build while an attempt was live. The attempt ends once the
    /// runner has stopped it.
    pub cancel_requested: bool,
    pub reuse: Reuse,
    /// Digest of the artifact. None until the build succeeds.
    pub artifact: Option<Digest>,
    /// The release created from the artifact. None until the build succeeds.
    pub release: Option<ReleaseId>,
    pub by: Principal,
    pub created_at: Timestamp,
    /// Time at which the build last entered the queue.
    pub queued_at: Timestamp,
    pub ended_at: Option<Timestamp>,
    /// The Raft log index of the build's last change, which serves as its ETag.
    pub revision: u64,
}

impl Build {
    /// The attempt that has not ended, if there is one.
    pub fn live_attempt(&self) -> Option<&Attempt> {
        self.attempts.last().filter(|attempt| attempt.end.is_none())
    }

    /// Whether the commit comes from a fork and is therefore untrusted. Such a build gets no
    /// secrets, writes no cache, creates no release, and is never reused by another build.
    pub fn is_of_fork(&self) -> bool {
        is_fork_ref(&self.git_ref)
    }

    /// The earlier build whose artifact this build must reproduce, if any. A verification build
    /// uses no cache and no earlier artifact.
    pub fn verification(&self) -> Option<&Verification> {
        if let Cause::Verify(verification) = &self.cause { Some(verification) } else { None }
    }

    /// Short name of the branch. None if the ref is not a branch.
    pub fn branch(&self) -> Option<&str> {
        self.git_ref.strip_prefix("refs/heads/")
    }

    /// Short name of the tag. None if the ref is not a tag.
    pub fn tag(&self) -> Option<&str> {
        self.git_ref.strip_prefix("refs/tags/")
    }
}

impl Record for Build {
    const TABLE: Table = Table::Builds;
    const HAS_USES: bool = true;

    fn key(&self) -> Key {
        key(self.id.0)
    }

    fn uses(&self) -> Uses {
        let ended = self.ended_at.map(|at| (Archivable::Build(self.id), self.pipeline.clone(), at));
        Uses { named: self.release.iter().cloned().collect(), ended, ..Uses::default() }
    }
}

/// The newest build of a commit for one ref of a pipeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildByCommit {
    pub pipeline: PipelineName,
    pub commit: CommitId,
    /// The ref's full name.
    pub git_ref: String,
    pub build: BuildId,
}

impl BuildByCommit {
    /// The record that names `build` as the newest of its commit and ref.
    pub fn of(build: &Build) -> Self {
        Self {
            pipeline: build.pipeline.clone(),
            commit: build.commit.clone(),
            git_ref: build.git_ref.clone(),
            build: build.id,
        }
    }

    /// The key under which the newest build of `commit` for `git_ref` is found.
    pub fn key_of(pipeline: &PipelineName, commit: &CommitId, git_ref: &str) -> Key {
        key(pipeline.as_str()).then(commit.as_str()).then(git_ref)
    }
}

impl Record for BuildByCommit {
    const TABLE: Table = Table::BuildsByCommit;

    fn key(&self) -> Key {
        Self::key_of(&self.pipeline, &self.commit, &self.git_ref)
    }
}

/// A machine that runs builds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Runner {
    pub name: RunnerName,
    /// Resources that the runner offers to builds.
    pub resources: Resources,
    /// The labels that an admin gave the runner, plus `os` and `arch`.
    pub labels: BTreeMap<String, String>,
    /// Whether the runner has a scale hook. Such runners form a pool if they have the same labels.
    pub is_pooled: bool,
    /// Whether the runner is a launcher. A launcher takes no builds itself; its scale hook starts a
    /// machine for each build.
    pub is_launcher: bool,
    /// Set at join time for a single-use runner, which gets only one attempt. No later message from
    /// the runner can change this.
    pub once: Option<SingleUse>,
    /// Whether the runner is drained, so that it gets no further builds.
    pub is_drained: bool,
    /// The pipelines that the runner built recently, each with the time of its last assignment. The
    /// runner has their mirrors and caches.
    pub recent: BTreeMap<PipelineName, Timestamp>,
    pub registered_at: Timestamp,
}

/// The state of a single-use runner, which gets only one attempt and is removed when that attempt
/// ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SingleUse {
    /// The key with which the runner joined. The key is revoked when the runner is removed.
    pub key: TokenId,
    /// Whether the runner has been assigned its one attempt.
    pub is_used: bool,
}

/// A runner's availability for new builds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RunnerState {
    Ready,
    /// The runner is not connected, or does not accept work.
    Unavailable,
    /// The runner is finishing its builds and gets no new ones.
    Draining,
    Drained,
}

impl Runner {
    /// Whether the runner can ever be assigned another attempt.
    pub fn takes_builds(&self) -> bool {
        !self.is_launcher && self.once.is_none_or(|once| !once.is_used)
    }

    /// The runner's state, given the number of `builds` that it is running. `is_available` means
    /// that it is connected and accepts work.
    pub fn state(&self, builds: usize, is_available: bool) -> RunnerState {
        match (self.is_drained, builds, is_available) {
            (true, 0, _) => RunnerState::Drained,
            (true, _, _) => RunnerState::Draining,
            (false, _, true) => RunnerState::Ready,
            (false, _, false) => RunnerState::Unavailable,
        }
    }
}

impl Record for Runner {
    const TABLE: Table = Table::Runners;

    fn key(&self) -> Key {
        key(self.name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn build_state_that_is_an_end_has_no_successor_and_every_other_can_be_canceled() {
        for state in BuildState::ALL {
            if state.is_end() {
                assert!(
                    BuildState::ALL.iter().all(|next| !state.may_become(*next)),
                    "{state} is an end"
                );
            } else {
                assert!(state.may_become(BuildState::Canceled), "{state} can be canceled");
            }
        }
    }

    #[test]
    fn phases_in_order_lead_from_the_queue_to_ready() {
        let mut state = BuildState::Queued;
        for phase in Phase::ALL {
            assert!(state == phase.state() || state.may_become(phase.state()), "{state} → {phase}");
            state = phase.state();
        }
        assert!(state.may_become(BuildState::ReadyToDeploy));
    }

    #[test]
    fn failures_are_the_ends_that_an_attempt_causes() {
        let failures: Vec<_> =
            BuildState::ALL.into_iter().filter(|state| state.is_failure()).collect();
        assert_eq!(
            failures,
            [
                BuildState::BuildFailed,
                BuildState::TestFailed,
                BuildState::TimedOut,
                BuildState::Exhausted
            ]
        );
    }
}
