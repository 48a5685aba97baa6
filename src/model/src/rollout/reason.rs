//! Reasons why a rollout waits, goes back or ended, and the evidence of its gates: values that
//! rules, simulation and tests compare. The API and the CLI render them as sentences; text in here
//! was written by a person or an agent.

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_analysis::{Assessment, Weight};

use crate::{
    digest::Digest,
    event::cut,
    fleet::{Freeze, Target},
    ids::{EnvironmentName, RolloutId, ServiceName, TargetName, TaskId},
    pipeline_file::{Compare, Thousandths},
    principal::Principal,
    protection::Promotion,
    rejection::Rejection,
    rollout::Gate,
    tables::{ReadTables, TablesError, key},
    task::{TaskExit, TaskState},
    units::{BasisPoints, Millis, Timestamp},
};

/// The most targets that a sample names.
pub const SAMPLE_NAMES_MAX: usize = 5;

/// The longest text of a person or an agent that a reason keeps, in bytes.
pub const REASON_TEXT_BYTES_MAX: usize = 2000;

/// Some targets of a set, and how many it has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetSample {
    /// The names of the lowest numbers, at most [`SAMPLE_NAMES_MAX`]. A target that was removed
    /// since has none.
    pub names: Vec<TargetName>,
    /// The size of the set.
    pub count: u64,
}

impl TargetSample {
    /// Reads the names of the first of `targets`.
    ///
    /// # Errors
    /// [`TablesError`] when state cannot be read.
    pub fn of<T: ReadTables>(tables: &T, targets: &RoaringBitmap) -> Result<Self, TablesError> {
        let mut names = Vec::new();
        for index in targets.iter().take(SAMPLE_NAMES_MAX) {
            names.extend(tables.get::<Target>(&key(index))?.map(|target| target.info.name));
        }
        Ok(Self { names, count: targets.len() })
    }
}

/// Why a rollout has not begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BlockReason {
    /// Another rollout of this pipeline in this environment has not ended.
    Rollout(RolloutId),
    /// A batch of targets is restarting.
    Restart,
    /// The environment is frozen.
    Frozen(Freeze),
    /// The environment is in this freeze window.
    Window { name: String, until: Timestamp },
    /// The release has not been healthy in another environment for long enough.
    Promotion(Promotion),
    /// People have to approve the rollout.
    Approval {
        missing: u32,
        /// The named approvers who still can. None where every developer may approve.
        approvers: Option<Vec<String>>,
        is_pusher_known: bool,
    },
    /// It has no plan yet, which the leader makes.
    Planning,
}

/// Why a rollout was created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StartReason {
    /// Requested through the API, with the text that the person gave.
    Requested(Option<String>),
    /// The pipeline file deploys this branch automatically.
    Branch(String),
    /// The release was deployed to this environment, which the pipeline file follows.
    Follows(EnvironmentName),
}

impl StartReason {
    /// The text that a person gave with the request.
    pub fn why(&self) -> Option<&String> {
        match self {
            StartReason::Requested(why) => why.as_ref(),
            StartReason::Branch(_) | StartReason::Follows(_) => None,
        }
    }
}

/// Why a rollout is paused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PauseReason {
    /// Requested by a person, with the text that the person gave.
    Requested(Option<String>),
    /// A gate failed, and the release is irreversible: a person promotes or aborts the rollout.
    Irreversible(Evidence),
    /// A check found the release suspect, and it has no traffic. Resuming repeats the step.
    Suspect(Evidence),
    /// A check lacks data. Resuming repeats the step.
    Inconclusive(Evidence),
}

/// Why targets are reverted from a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RollbackReason {
    /// A gate failed.
    Verdict {
        /// Counted from 0.
        wave: u32,
        gate: Gate,
        evidence: Evidence,
    },
    /// A person aborted the rollout.
    Aborted { by: Principal, why: Option<String> },
    /// A person requested a rollback.
    Requested { by: Principal, why: Option<String> },
}

/// Why a rollout ended in another state than Deployed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndReason {
    /// Aborted before any target was changed.
    Aborted { by: Principal, why: Option<String> },
    /// A later rollout took its place in the queue.
    Superseded { by: RolloutId },
    /// It could not begin: the rules refuse any plan for it, or the one that was asked for is out
    /// of date.
    Rejected(Box<Rejection>),
    /// A rollback took its place.
    Preempted { by: RolloutId, why: Option<String> },
    /// It was to go back before it had changed a target.
    NothingChanged,
    /// Every changed target is back on the stable release, or stopped where there is none, but for
    /// those that cannot be reached.
    Restored {
        /// Number of targets that converge when they connect again.
        unreachable: u64,
    },
    /// Targets could not go back: a person is needed.
    NotRestored {
        /// Number of targets that are connected and not back on the stable release.
        targets: u64,
    },
    /// A gate of a rollback failed, for which there is no earlier release to go back to.
    Verdict {
        /// Counted from 0.
        wave: u32,
        gate: Gate,
        evidence: Evidence,
    },
}

/// Why a gate passed or failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Evidence {
    /// The wave converged. The fields count its targets.
    Converged {
        healthy: u64,
        failed: u64,
        /// Had no healthy instance before they were changed, and have none now: not counted as
        /// failed.
        down_before: u64,
        /// Not connected, cordoned or without free ports; they converge later.
        left_out: u64,
    },
    /// The wave baked. The fields count all targets that were changed so far.
    Baked { healthy: u64, changed: u64, duration: Millis },
    /// More targets failed than `max_failures` allows.
    TooManyFailures { failed: TargetSample, max_failures: u64, cause: Option<FailureCause> },
    /// No target of the wave is healthy, which fails the gate whatever `max_failures` allows.
    NoneHealthy { failed: TargetSample, cause: Option<FailureCause> },
    /// The batch's deadline is over, and the targets that are down use up `max_unavailable`, so
    /// that no other can be changed.
    UnavailabilityExhausted { unchanged: TargetSample, unavailable: TargetSample },
    /// A person promoted the rollout.
    Promoted { by: Principal, why: Option<String> },
    /// What the judge found in users' requests.
    Traffic(Box<TrafficEvidence>),
    /// A gateway took all traffic from the new release, because its requests failed in a row.
    Fuse(BlownFuse),
    /// Gateways that serve the release send no measurements. `names` has at most
    /// [`SAMPLE_NAMES_MAX`] of them.
    GatewaysSilent { names: Vec<String>, count: u64 },
    /// The requests of an HTTP gate, of which the share `success` had to succeed.
    Http {
        path: String,
        requests: u64,
        failed: u64,
        success: BasisPoints,
        last_failure: Option<String>,
    },
    /// The answer to the query of a Prometheus gate, whose variables are replaced.
    Query { query: String, result: QueryResult },
    /// The end of a task's run. Without `exit`, the build's migration had succeeded before.
    Task { run: Option<TaskId>, name: String, exit: Option<TaskExit> },
}

/// The judge's assessment of one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficEvidence {
    pub service: ServiceName,
    /// The region whose gateways measured it. None for the gateways that apply the environment's
    /// overall weight.
    pub region: Option<String>,
    /// The new release's share of the traffic at those gateways.
    pub weight: Weight,
    pub assessment: Assessment,
    /// Time for which gateways measured.
    pub watched: Millis,
    /// Whether the verdict was only recorded, as `mode = "shadow"` asks.
    pub is_shadow: bool,
    /// The assessments over time, as JSON in the content store. They are stored just after the
    /// verdict, and may be missing.
    pub series: Option<Digest>,
}

/// What a Prometheus gate found. Numbers are decimal text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueryResult {
    /// The last value, with the gate's bounds.
    Value { value: String, below: Option<Thousandths>, above: Option<Thousandths> },
    /// The comparison of `points` values of each release.
    Compared { compare: Compare, is_worse: bool, new_mean: String, old_mean: String, points: u32 },
    /// There was no number to judge.
    Unanswered(QueryError),
}

/// Why the first target of a failing gate failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureCause {
    /// The failure that its agent reported, of at most [`REASON_TEXT_BYTES_MAX`] bytes.
    Reported(String),
    /// The batch's deadline, within which it was not healthy.
    Deadline(Millis),
}

/// What a rollout waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WaitReason {
    /// The end of what keeps it from beginning.
    Blocked(BlockReason),
    /// The leader to carry out the next step.
    NextStep,
    /// This rollback to begin, which then takes its place.
    Rollback(RolloutId),
    /// A person to resume it.
    Paused { by: Principal, reason: PauseReason },
    /// Targets to become healthy.
    Convergence { targets: TargetSample, remaining: Millis },
    /// The run of a task. `earlier` is the migration of another rollout that must end first.
    Task {
        run: TaskId,
        name: String,
        state: TaskState,
        target: Option<TargetName>,
        earlier: Option<TaskId>,
    },
    /// A person to say how this run ended.
    TaskUnknown { run: TaskId, name: String, exit: Option<TaskExit> },
    /// A region to recover, or a person: at least half of its targets do not serve, so the rollout
    /// does not enter it.
    RegionUnhealthy { region: String, targets: TargetSample },
    /// The bake to end.
    Bake { elapsed: Millis, duration: Millis },
    /// The verdicts of these checks, after the least time of their step.
    Checks { gates: Vec<Gate> },
    /// Other targets to be available again, before these may be changed.
    Availability { targets: TargetSample },
    /// Targets that have not been changed to connect, or to be lost.
    Connection { targets: TargetSample },
    /// Targets that were changed to connect again, or to be lost.
    Reconnection { targets: TargetSample },
    /// Lost targets that were healthy to connect again, or a person: there are too many of them to
    /// judge the wave without.
    HealthyTargetsLost { targets: TargetSample },
    /// A person to promote or abort: every target of the wave has left the environment.
    NoTargetsLeft {
        /// Counted from 0.
        wave: u32,
    },
    /// A target of the wave to connect, or a person: none could be changed.
    NoTargetsConnected {
        /// Counted from 0.
        wave: u32,
    },
    /// A target of the wave to become healthy, or a person: all that were changed had been down
    /// before, so that they do not tell whether the release works.
    NoTargetsHealthy {
        /// Counted from 0.
        wave: u32,
        targets: TargetSample,
    },
    /// Targets to be back on the stable release.
    Restoration { targets: TargetSample },
}

impl WaitReason {
    /// The stable code.
    pub const fn code(&self) -> &'static str {
        match self {
            WaitReason::Blocked(BlockReason::Rollout(_)) => "rollout",
            WaitReason::Blocked(BlockReason::Restart) => "restart",
            WaitReason::Blocked(BlockReason::Frozen(_)) => "frozen",
            WaitReason::Blocked(BlockReason::Planning) => "planning",
            WaitReason::Blocked(BlockReason::Window { .. }) => "freeze-window",
            WaitReason::Blocked(BlockReason::Promotion(_)) => "promotion",
            WaitReason::Blocked(BlockReason::Approval { .. }) => "approval",
            WaitReason::Task { .. } => "task",
            WaitReason::TaskUnknown { .. } => "task-unknown",
            WaitReason::RegionUnhealthy { .. } => "region-unhealthy",
            WaitReason::NextStep => "next-step",
            WaitReason::Rollback(_) => "rollback",
            WaitReason::Paused { .. } => "paused",
            WaitReason::Convergence { .. } => "convergence",
            WaitReason::Bake { .. } => "bake",
            WaitReason::Checks { .. } => "checks",
            WaitReason::Availability { .. } => "availability",
            WaitReason::Connection { .. } => "connection",
            WaitReason::Reconnection { .. } => "reconnection",
            WaitReason::HealthyTargetsLost { .. } => "healthy-targets-lost",
            WaitReason::NoTargetsLeft { .. } => "no-targets-left",
            WaitReason::NoTargetsConnected { .. } => "no-targets-connected",
            WaitReason::NoTargetsHealthy { .. } => "no-targets-healthy",
            WaitReason::Restoration { .. } => "restoration",
        }
    }

    /// Whether nothing but a person's decision, or a target that returns, ends the wait.
    pub fn needs_person(&self) -> bool {
        match self {
            WaitReason::Paused { .. }
            | WaitReason::Blocked(BlockReason::Approval { .. })
            | WaitReason::TaskUnknown { .. }
            | WaitReason::RegionUnhealthy { .. }
            | WaitReason::HealthyTargetsLost { .. }
            | WaitReason::NoTargetsLeft { .. }
            | WaitReason::NoTargetsConnected { .. }
            | WaitReason::NoTargetsHealthy { .. } => true,
            WaitReason::Blocked(_)
            | WaitReason::NextStep
            | WaitReason::Task { .. }
            | WaitReason::Rollback(_)
            | WaitReason::Convergence { .. }
            | WaitReason::Bake { .. }
            | WaitReason::Checks { .. }
            | WaitReason::Availability { .. }
            | WaitReason::Connection { .. }
            | WaitReason::Reconnection { .. }
            | WaitReason::Restoration { .. } => false,
        }
    }
}

/// The text that a person gave with a request, cut to [`REASON_TEXT_BYTES_MAX`]. None if it is
/// blank.
pub(crate) fn given(text: Option<&String>) -> Option<String> {
    text.filter(|text| !text.trim().is_empty()).map(|text| bounded(text))
}

/// Cuts `text` to [`REASON_TEXT_BYTES_MAX`].
pub(crate) fn bounded(text: &str) -> String {
    cut(text, REASON_TEXT_BYTES_MAX)
}

/// Why a Prometheus query gave no number. A gate never passes on one of these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueryError {
    /// This server has no `prometheus` setting.
    NotConfigured,
    /// The result is empty or NaN.
    NoData,
    /// The result has several series, or is a range.
    Ambiguous,
    /// The request or the query failed. The text has at most 300 bytes, and no secret.
    Failed(String),
}

/// A fuse that has blown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlownFuse {
    /// Name of the gateway.
    pub gateway: String,
    pub service: ServiceName,
}
