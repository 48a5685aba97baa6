//! The reasons why a rollout is waiting, is rolling back or has ended, and the evidence of its
//! gates. They are structured values, so that the rules, the simulation and tests can compare them.
//! The API and the CLI render them as sentences. Any free text in them comes from a person or an
//! agent.

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_analysis::{Assessment, Carried, Concern, Details, Weight};
use swell_pipeline_file::{Compare, Oversize, Thousandths};
use swell_values::{
    digest::Digest,
    ids::{EnvironmentName, PipelineName, RolloutId, ServiceName, TargetName, TaskId},
    principal::Principal,
    text::cut,
    units::{BasisPoints, Millis, Timestamp},
};

use super::{finding::Finding, processes::ProcessEvidence};
use crate::{
    data::VolumeKey,
    fleet::{Freeze, Target},
    gate::Gate,
    protection::Promotion,
    rejection::Rejection,
    tables::{ReadTables, TablesError, key},
    task::{TaskExit, TaskState},
};

/// The most targets that a sample names.
pub const SAMPLE_NAMES_MAX: usize = 5;

/// The maximum length, in bytes, of text from a person or an agent that a reason stores.
pub const REASON_TEXT_BYTES_MAX: usize = 2000;

/// The names of some targets of a set, and the size of the set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetSample {
    /// The names of the targets with the lowest numbers, at most [`SAMPLE_NAMES_MAX`]. Targets that
    /// have been removed are omitted.
    pub names: Vec<TargetName>,
    /// The size of the set.
    pub count: u64,
}

impl TargetSample {
    /// Reads the names of the first of `targets`.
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
    /// The watch after this rollout has users on the old release, which a deploy would stop.
    #[serde(alias = "recheck")]
    Withdrawal { rollout: RolloutId },
    /// The environment is frozen.
    Frozen(Freeze),
    /// The environment is in this freeze window.
    Window { name: String, until: Timestamp },
    /// The release has not been healthy in another environment for long enough.
    Promotion(Promotion),
    /// People have to approve the rollout.
    Approval {
        missing: u32,
        /// The named approvers who can still approve. None if every developer may approve.
        approvers: Option<Vec<String>>,
        is_pusher_known: bool,
    },
    /// An accessory is being deployed by `rollout`, or else is not healthy.
    Accessory { accessory: PipelineName, rollout: Option<RolloutId> },
    /// The data of the application is being restored or moved.
    Transfer(VolumeKey),
    /// The snapshot that comes before the deploy is being taken, or has failed.
    Snapshot { volume: VolumeKey, has_failed: bool },
    /// The migration is being rehearsed on a clone.
    Rehearsal,
    /// A person has to accept the plan that the rehearsal has chosen.
    RehearsalDoubts,
    /// The leader has not planned the rollout yet.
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
    /// An upload names this branch or tag, which its pipeline file deploys automatically.
    Upload(String),
    /// The release was deployed to the named environment, which the rollout's environment follows
    /// according to the pipeline file.
    Follows(EnvironmentName),
    /// This deploy of the application needs the accessory.
    NeededBy(RolloutId),
    /// The watch found the release of `rollout` bad, after that rollout had ended.
    Watch { rollout: RolloutId, evidence: Box<Evidence> },
    /// The pipeline file deploys this tag automatically.
    Tag(String),
    /// The watch took back the release of this rollout, and the old release did no better.
    Cleared(RolloutId),
}

impl StartReason {
    /// The text that a person gave with the request.
    pub fn why(&self) -> Option<&String> {
        match self {
            StartReason::Requested(why) => why.as_ref(),
            StartReason::Branch(_)
            | StartReason::Tag(_)
            | StartReason::Upload(_)
            | StartReason::Follows(_)
            | StartReason::NeededBy(_)
            | StartReason::Cleared(_)
            | StartReason::Watch { .. } => None,
        }
    }
}

/// Why a rollout is paused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PauseReason {
    /// Requested by a person, with the text that the person gave.
    Requested(Option<String>),
    /// A gate failed and the release is irreversible, so a person must promote or abort the
    /// rollout.
    Irreversible(Evidence),
    /// A check found the release suspect, so the release gets no traffic. Resuming repeats the
    /// step.
    Suspect(Evidence),
    /// A check lacks data. Resuming repeats the step.
    Inconclusive(Evidence),
    /// The watch has rolled the release back in this other environment.
    RolledBackIn(EnvironmentName),
    /// Something is wrong, and going back to the old release would not mend it. Users stay where
    /// they are. Resuming repeats the step.
    NoWayBack(Evidence),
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

/// Why a rollout ended in a state other than Deployed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndReason {
    /// Aborted before any target was changed.
    Aborted { by: Principal, why: Option<String> },
    /// A later rollout took its place in the queue.
    Superseded { by: RolloutId },
    /// The rollout could not start, because the rules reject every plan for it or the requested
    /// plan is out of date.
    Rejected(Box<Rejection>),
    /// A person asked only for the rehearsal, which did not stop the release.
    Rehearsed,
    /// A rollback took its place.
    Preempted { by: RolloutId, why: Option<String> },
    /// The rollout had to roll back before it had changed any target.
    NothingChanged,
    /// Every reachable target that was changed is back on the stable release, or is stopped if
    /// there is no stable release.
    Restored {
        /// Number of targets that converge when they connect again.
        unreachable: u64,
    },
    /// Some targets could not be restored, so a person must intervene.
    NotRestored {
        /// Number of targets that are connected and not back on the stable release.
        targets: u64,
    },
    /// A gate of a rollback failed, and there is no earlier release to go back to.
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
        /// Targets that had no healthy instance before they were changed, and still have none. They
        /// do not count as failed.
        down_before: u64,
        /// Targets that were disconnected, were cordoned or had no free ports. They converge later.
        left_out: u64,
    },
    /// The targets have done their part of a stage of the switch, apart from the `missing` ones.
    /// With a passing verdict, those are lost.
    Switch { ready: u64, missing: TargetSample },
    /// The wave baked. The fields count all targets that were changed so far.
    Baked { healthy: u64, changed: u64, duration: Millis },
    /// More targets failed than `max_failures` allows.
    TooManyFailures { failed: TargetSample, max_failures: u64, cause: Option<FailureCause> },
    /// No target of the wave is healthy, which fails the gate whatever `max_failures` allows.
    NoneHealthy { failed: TargetSample, cause: Option<FailureCause> },
    /// A rollback reached none of its targets, because they are lost, are cordoned or have no free
    /// ports.
    NoneReached { targets: TargetSample },
    /// The batch's deadline has passed, and the targets that are down use up `max_unavailable`, so
    /// no other target can be changed.
    UnavailabilityExhausted { unchanged: TargetSample, unavailable: TargetSample },
    /// A service of the new release fails, but the old release fails its probes too, on `old`.
    BothReleasesFail { service: ServiceName, old: TargetSample },
    /// The probes of these targets timed out while the new release had all traffic. The idle old
    /// release does not show whether it could carry the load.
    TimedOutUnderLoad { failed: TargetSample },
    /// Something other than the release disturbed the step. With an inconclusive verdict, this
    /// repeats the step a few times, and then pauses the rollout.
    Disturbed(Disturbance),
    /// A person promoted the rollout.
    Promoted { by: Principal, why: Option<String> },
    /// What the judge found in users' requests.
    Traffic(Box<TrafficEvidence>),
    /// A gateway took all traffic away from the new release after consecutive failed requests.
    Fuse(BlownFuse),
    /// What the watch found by comparing with the time before the rollout.
    Watch(Box<Finding>),
    /// What the comparison of both releases' processes found.
    Process(ProcessEvidence),
    /// Some gateways that serve the release send no measurements. `names` lists at most
    /// [`SAMPLE_NAMES_MAX`] of them.
    GatewaysSilent { names: Vec<String>, count: u64 },
    /// The deployment was in maintenance during the bake, so users did not reach the release.
    Maintenance,
    /// The requests of an HTTP gate, of which the share `success` had to succeed.
    Http {
        path: String,
        requests: u64,
        failed: u64,
        success: BasisPoints,
        last_failure: Option<String>,
    },
    /// The answer to the query of a Prometheus gate. `query` has its variables substituted.
    Query { query: String, result: QueryResult },
    /// The result of a task's run. `exit` is None if the build's migration had already succeeded
    /// earlier.
    Task { run: Option<TaskId>, name: String, exit: Option<TaskExit> },
}

/// Why a step says nothing about its release, and is repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Disturbance {
    /// The probes of both releases timed out together on these targets.
    Stall { targets: TargetSample },
    /// One address made most of the load of this service's new release.
    Flood { service: ServiceName },
}

impl Disturbance {
    /// The stable name.
    pub const fn name(&self) -> &'static str {
        match self {
            Disturbance::Stall { .. } => "target-stalled",
            Disturbance::Flood { .. } => "flooded",
        }
    }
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
    #[serde(default)]
    pub details: Details,
    /// The counts that the next bake builds on, for all services.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub carried: Vec<CarriedCounts>,
    /// Time for which gateways measured.
    pub watched: Millis,
    /// Whether the verdict was recorded but not enforced, because of `mode = "shadow"`.
    pub is_shadow: bool,
    /// The assessments over time, as JSON in the content store. They are stored just after the
    /// verdict, and may be missing.
    pub series: Option<Digest>,
}

/// The sums of the bakes so far, for one service at the gateways of one region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CarriedCounts {
    pub service: ServiceName,
    pub region: Option<String>,
    pub counts: Carried,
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
    /// The target did not become healthy within this batch deadline.
    Deadline(Millis),
    /// Version 0.2.0 made a release that no target can be sent.
    TooLarge(Oversize),
}

/// What a rollout waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WaitReason {
    /// The rollout cannot start until this reason is gone.
    Blocked(BlockReason),
    /// Waits for the leader to carry out the next step.
    NextStep,
    /// Waits for this rollback to start and preempt the rollout.
    Rollback(RolloutId),
    /// Waits for a person to resume the rollout.
    Paused { by: Principal, reason: PauseReason },
    /// Waits for targets to become healthy.
    Convergence { targets: TargetSample, remaining: Millis },
    /// Waits for targets to do their part of a stage of the switch.
    Switch { gate: Gate, targets: TargetSample },
    /// Waits for the run of a task. `earlier` is another rollout's migration that must end first.
    Task {
        run: TaskId,
        name: String,
        state: TaskState,
        target: Option<TargetName>,
        earlier: Option<TaskId>,
    },
    /// Waits for a person to say how this run ended.
    TaskUnknown { run: TaskId, name: String, exit: Option<TaskExit> },
    /// Waits for a region to recover, or for a person. At least half of the region's targets are
    /// not serving, so the rollout does not enter it.
    RegionUnhealthy { region: String, targets: TargetSample },
    /// Waits for stalled targets to answer again, in a step that is being repeated.
    Stall { targets: TargetSample },
    /// Waits for the watch, which has taken the users off the release.
    Withdrawal,
    /// Waits for the bake to end.
    Bake { elapsed: Millis, duration: Millis },
    /// Waits for the verdicts of these checks. The step's minimum duration has passed.
    Checks { gates: Vec<Gate> },
    /// Waits for other targets to become available again before these targets may be changed.
    Availability { targets: TargetSample },
    /// Waits for unchanged targets to connect or to be declared lost.
    Connection { targets: TargetSample },
    /// Waits for changed targets to reconnect or to be declared lost.
    Reconnection { targets: TargetSample },
    /// Waits for lost targets that were healthy to reconnect, or for a person. Too many are lost to
    /// judge the wave without them.
    HealthyTargetsLost { targets: TargetSample },
    /// Waits for a person to promote or abort the rollout, because every target of the wave has
    /// left the environment.
    NoTargetsLeft {
        /// Counted from 0.
        wave: u32,
    },
    /// Waits for a target of the wave to connect, or for a person, because no target could be
    /// changed.
    NoTargetsConnected {
        /// Counted from 0.
        wave: u32,
    },
    /// Waits for a target of the wave to become healthy, or for a person. All changed targets were
    /// already down before, so they do not show whether the release works.
    NoTargetsHealthy {
        /// Counted from 0.
        wave: u32,
        targets: TargetSample,
    },
    /// Waits for targets to be back on the stable release.
    Restoration { targets: TargetSample },
}

impl WaitReason {
    /// The stable code.
    pub const fn code(&self) -> &'static str {
        match self {
            WaitReason::Blocked(BlockReason::Rollout(_)) => "rollout",
            WaitReason::Blocked(BlockReason::Restart) => "restart",
            WaitReason::Blocked(BlockReason::Accessory { .. }) => "accessory",
            WaitReason::Blocked(BlockReason::Transfer(_)) => "data-transfer",
            WaitReason::Blocked(BlockReason::Snapshot { .. }) => "snapshot",
            WaitReason::Blocked(BlockReason::Withdrawal { .. }) | WaitReason::Withdrawal => {
                "withdrawal"
            }
            WaitReason::Blocked(BlockReason::Frozen(_)) => "frozen",
            WaitReason::Blocked(BlockReason::Planning) => "planning",
            WaitReason::Blocked(BlockReason::Rehearsal) => "rehearsal",
            WaitReason::Blocked(BlockReason::RehearsalDoubts) => "rehearsal-doubts",
            WaitReason::Switch { .. } => "switch",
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
            WaitReason::Stall { .. } => "stall",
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

    /// Whether only a person's decision or a returning target can end the wait.
    pub fn needs_person(&self) -> bool {
        match self {
            WaitReason::Paused { .. }
            | WaitReason::Blocked(BlockReason::Approval { .. } | BlockReason::RehearsalDoubts)
            | WaitReason::TaskUnknown { .. }
            | WaitReason::RegionUnhealthy { .. }
            | WaitReason::HealthyTargetsLost { .. }
            | WaitReason::NoTargetsLeft { .. }
            | WaitReason::NoTargetsConnected { .. }
            | WaitReason::NoTargetsHealthy { .. } => true,
            WaitReason::Blocked(_)
            | WaitReason::NextStep
            | WaitReason::Switch { .. }
            | WaitReason::Task { .. }
            | WaitReason::Rollback(_)
            | WaitReason::Convergence { .. }
            | WaitReason::Stall { .. }
            | WaitReason::Withdrawal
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
pub fn given(text: Option<&String>) -> Option<String> {
    text.filter(|text| !text.trim().is_empty()).map(|text| bounded(text))
}

/// Cuts `text` to [`REASON_TEXT_BYTES_MAX`].
pub fn bounded(text: &str) -> String {
    cut(text, REASON_TEXT_BYTES_MAX)
}

/// Why a Prometheus query returned no number. A gate never passes on such an error.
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
    /// How the requests failed at that gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<Box<Concern>>,
}
