//! The commands of the state machine, which are written into the log. Each action says what it
//! changes, which events it appends, who proposes it, and when it is rejected.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};

use crate::{
    archive::{ArchiveEntry, SealedEntry, SegmentSummary},
    build::{AttemptEnd, Cause, PhaseRecord, Resources, cache::CacheAction, messages::RunnerInfo},
    certificate::CertificateAction,
    clock::MonotonicTime,
    digest::Digest,
    event::{EventSeq, Subject},
    flag::FlagAction,
    fleet::{EnvironmentEdit, PolicyLimits, TargetInfo, observation::TargetReports},
    identity::IdentityAction,
    ids::{
        BuildId, EnvironmentName, Epoch, GatewayId, PipelineName, ReleaseId, RepositoryName,
        RolloutId, RunnerName, TargetName,
    },
    image::ImageAction,
    notification::NotificationCursor,
    pipeline::{PipelineEdit, Retention, SkipReason, Source},
    pipeline_file::PipelineFile,
    principal::Principal,
    protection::ProtectionAction,
    rejection::Rejection,
    repository::{BundleRange, CommitId, RefUpdate},
    rollout::{
        Evidence, FailingRequests, Gate, Purpose, Verdict,
        plan::{Plan, PlanBasis},
    },
    routing::service::ServedServices,
    secret::SecretAction,
    server::ServerAction,
    task::TaskAction,
    token::TokenAction,
    trigger::TriggerAction,
    units::{ByteSize, Millis, Timestamp},
};

/// The longest idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 200;

/// An action with its principal, its time and the conditions on which it is applied.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Command {
    pub action: Action,
    pub principal: Principal,
    /// Time of the proposal, by the leader's wall clock. State adopts it only as far as it is
    /// plausible: [`crate::clock::ClusterClock`].
    pub at: Timestamp,
    /// Time of the proposal, by the leader's monotonic clock.
    #[serde(default)]
    pub monotonic: MonotonicTime,
    /// A retry with the same key gets the first answer.
    #[serde(default)]
    pub idempotency_key: Option<String>,
    /// Digest of the request that the key stands for. The key with another digest is rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<Digest>,
    /// Leadership of the actor that proposes it; a command of another one is rejected. None where
    /// no actor of a leader proposes it.
    #[serde(default)]
    pub epoch: Option<Epoch>,
    /// Revision that the subject must have (`If-Match`).
    #[serde(default)]
    pub if_revision: Option<u64>,
}

/// The answer to a command that was applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// Resource that the command created or changed.
    pub subject: Subject,
    /// Resources that the command created, such as a release and its automatic rollouts.
    pub created: Vec<Subject>,
    /// The log index of the command, which may have appended no event.
    pub index: u64,
    /// The last event of the event log after the command.
    pub last_event: EventSeq,
    /// Whether this is the answer to an earlier command with the same idempotency key.
    pub replayed: bool,
}

/// Actions by resource.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Action {
    Cluster(ClusterAction),
    Server(ServerAction),
    Token(TokenAction),
    Identity(IdentityAction),
    Secret(SecretAction),
    Repository(RepositoryAction),
    Pipeline(PipelineAction),
    Trigger(TriggerAction),
    Build(BuildAction),
    Cache(CacheAction),
    Artifact(ArtifactAction),
    Image(ImageAction),
    Certificate(CertificateAction),
    Archive(ArchiveAction),
    Environment(EnvironmentAction),
    /// Targets and runners.
    Fleet(FleetAction),
    Rollout(RolloutAction),
    Task(TaskAction),
    Protection(ProtectionAction),
    Flag(FlagAction),
}

/// Actions on the cluster as a whole. Proposed by its leader unless they say otherwise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ClusterAction {
    /// Begins a leadership: commands of an older epoch are rejected from now on. Rejected if a
    /// newer one has begun.
    BeginEpoch {
        /// Raft term of the new leader.
        epoch: Epoch,
        server: u64,
    },
    /// Begins a later generation, which the fleet obeys although state went back. Applied without a
    /// network, by a restore or recovery.
    BeginGeneration { generation: u64 },
    /// Announces a backup before any of it leaves a server: `backup.started`. Proposed by admins
    /// and by schedules.
    BeginBackup,
    /// Records a finished backup by the digest of its manifest: `backup.created`.
    RecordBackup { manifest: Digest, missing_objects: u64 },
    /// Records that an admin gets the seal key: `cluster.seal-key-exported`.
    ExportSealKey,
    /// Removes the events up to and including `up_to` from the servers' event logs, after they were
    /// written to a segment: `cluster.events-archived`.
    ArchiveEvents {
        /// The last event of the segment.
        up_to: EventSeq,
        /// The chain's hash over all events up to and including `up_to`.
        chain_head: Digest,
        /// The segment with the events, which state lists from now on.
        segment: SegmentSummary,
        /// The last of the events between the archive and the segment, if there are any, which no
        /// server has: `cluster.events-lost`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lost_up_to: Option<EventSeq>,
    },
    /// Adopts the leader's wall clock, which is ahead of the adopted time by more than is
    /// plausible: `cluster.time-confirmed`. Rejected until it has been ahead by the same amount for
    /// [`crate::clock::CLOCK_CONFIRM_AFTER`].
    ConfirmTime,
    /// Takes the next step of a [`Cleanup`](crate::lifecycle::Cleanup), the last with
    /// `cleanup.finished`. For a repository it is proposed once the cache is gone.
    CleanUp { subject: Subject },
    /// Records how far a receiver of notifications has got. Appends no event, which the receiver
    /// would have to pass in turn.
    RecordNotified { cursor: NotificationCursor },
    /// Records that the actor of a resource keeps failing, or works again: `actor.failed`,
    /// `actor.recovered`.
    RecordActorFailure {
        /// Subject of the actor. The cluster's is the scheduler.
        subject: Subject,
        /// Last error of the actor. None if it works again, or its resource is gone.
        why: Option<String>,
    },
}

/// Actions on hosted repositories.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RepositoryAction {
    /// Creates a repository without refs. Proposed by people. Rejected where the name is taken.
    Create {
        name: RepositoryName,
        /// The branch that `HEAD` names.
        default_branch: String,
    },
    /// Changes the branch that `HEAD` names: `repository.edited`. Proposed by people.
    SetDefaultBranch { name: RepositoryName, branch: String },
    /// Renames a repository, also in its pipelines: `repository.renamed`. Proposed by people.
    /// Rejected while one of them builds.
    Rename { name: RepositoryName, to: RepositoryName },
    /// Removes a repository with its refs and bundles: `repository.removed`. Proposed by people.
    /// Rejected while a pipeline has it.
    Remove { name: RepositoryName },
    /// Moves refs, all or none, after the objects were stored: `repository.ref-moved` for each.
    /// Proposed for the pusher. Rejected when a ref is no longer where the pusher saw it, or a
    /// protected branch would lose commits.
    Push {
        repository: RepositoryName,
        /// Old and new commits of the refs that are moved, created or deleted.
        updates: Vec<RefUpdate>,
        /// The bundle with the new objects, where there are any.
        bundle: Option<(Digest, ByteSize)>,
    },
    /// Protects a branch, or with `*` at the end all that begin so: `repository.branch-protected`.
    /// Proposed by people.
    Protect { repository: RepositoryName, branch: String },
    /// Ends a protection: `repository.branch-unprotected`. Proposed by administrators.
    Unprotect { repository: RepositoryName, branch: String },
    /// Puts one bundle that has all of their objects in the place of several:
    /// `repository.bundles-merged`. Proposed by a server. Refused where these are not all there any
    /// more, as after another merge.
    MergeBundles { repository: RepositoryName, replaced: BundleRange, bundle: (Digest, ByteSize) },
}

/// Actions on pipelines.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PipelineAction {
    /// Creates a pipeline. Proposed by people. Rejected where the name is taken, or the repository
    /// does not exist.
    Create {
        name: PipelineName,
        source: Source,
        /// The path of its pipeline file.
        file: String,
        /// Builds that may run at the same time, at least 1.
        concurrency: u32,
        /// Whether a newer push supersedes queued builds.
        supersede: bool,
        retention: Retention,
    },
    /// Changes settings of a pipeline: `pipeline.edited` for each. Proposed by people. Rejected
    /// where builds that have not ended depend on one.
    Edit { name: PipelineName, edit: PipelineEdit },
    /// Renames a pipeline with its history: `pipeline.renamed`. Proposed by people. Rejected as a
    /// removal is.
    Rename { name: PipelineName, to: PipelineName },
    /// Removes a pipeline with its history. Proposed by people. Rejected while a build of it has
    /// not ended, or an environment runs it.
    Remove { name: PipelineName },
    /// Records that a moved ref leads to no build of these pipelines: `pipeline.push-skipped` for
    /// each that is still there. Proposed by the pipelines' actors.
    SkipPush {
        git_ref: String,
        /// Commit of the ref. None if the ref was deleted.
        commit: Option<CommitId>,
        /// At most [`crate::pipeline::SKIPPED_AT_ONCE_MAX`], each with the reason why it does not
        /// build.
        pipelines: BTreeMap<PipelineName, SkipReason>,
    },
}

/// An artifact whose bytes are stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredArtifact {
    /// SHA-256 of the compressed archive.
    pub digest: Digest,
    /// The size of the compressed archive.
    pub size: ByteSize,
    /// The size of the unpacked files.
    pub unpacked_size: ByteSize,
    /// Digest of the manifest.
    pub manifest: Digest,
    /// Manifest that state has for the artifact, where the content store has lost it. The new one
    /// takes its place.
    pub lost_manifest: Option<Digest>,
    /// Its signed provenance, which a server sets. None where it was built elsewhere.
    pub provenance: Option<Digest>,
}

/// Actions on builds. Those with an attempt are proposed by its runner, and rejected unless it is
/// the live attempt.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum BuildAction {
    /// Queues a build of a commit: `build.queued`. A commit that has a build is not built again,
    /// unless `again` is set. Proposed by the pipeline's actor after a push, and by people.
    /// Rejected while too many builds of the pipeline have not ended.
    Request {
        pipeline: PipelineName,
        commit: CommitId,
        /// The ref that led to it.
        git_ref: String,
        /// Cause of the build. A push is also recorded as considered.
        cause: Cause,
        /// Builds the commit although it has a build.
        again: bool,
        /// Resources that a runner must have free to be assigned the build.
        resources: Resources,
    },
    /// Makes a release of an artifact that was built elsewhere, through a build that begins at its
    /// upload. Proposed by people.
    ImportArtifact {
        pipeline: PipelineName,
        commit: CommitId,
        /// The ref that led to it.
        git_ref: String,
        artifact: StoredArtifact,
        file: Box<PipelineFile>,
    },
    /// Assigns a queued build to a runner, as a new attempt: `build.assigned`. Proposed by the
    /// scheduler. Rejected when as many builds of the pipeline run as its concurrency allows, and
    /// after the last attempt.
    Assign { build: BuildId, runner: RunnerName },
    /// Records that the runner has accepted the attempt: `build.started`.
    Acknowledge {
        build: BuildId,
        attempt: u32,
        /// Reason why its phases run without isolation. None if they are isolated.
        unisolated: Option<String>,
    },
    /// Records that a phase began or ended. Rejected before the attempt is acknowledged.
    RecordPhase { build: BuildId, attempt: u32, phase: PhaseRecord },
    /// Records the findings of the live attempt, in place of earlier ones.
    RecordFacts { build: BuildId, attempt: u32, facts: Box<crate::build::facts::AttemptFacts> },
    /// Ends the build with its artifact, makes the release (`build.succeeded`, `release.created`)
    /// and creates the rollouts that start automatically. Ends a build as canceled if that was
    /// asked before. Rejected before the upload.
    Succeed {
        build: BuildId,
        attempt: u32,
        artifact: StoredArtifact,
        /// The pipeline file of the commit.
        file: Box<PipelineFile>,
        log: Option<Digest>,
    },
    /// Ends the attempt without an artifact. After a fault of the infrastructure the build is
    /// queued again, up to its last attempt; after a failure of its own it ends. Also proposed by
    /// the build's actor, when the runner does not have the attempt or is silent.
    EndAttempt { build: BuildId, attempt: u32, end: AttemptEnd, log: Option<Digest> },
    /// Cancels a build: at once where no attempt is live, else its runner stops the attempt first.
    /// Proposed by people. Rejected after its end.
    Cancel { build: BuildId, why: Option<String> },
    /// Queues another build of the same commit. Proposed by people. Rejected unless the build has
    /// ended without a release.
    Retry { build: BuildId },
}

/// Actions on artifacts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ArtifactAction {
    /// Marks artifacts as deleted, after which their bytes are removed from the content store.
    /// Proposed by the leader when retention no longer keeps them. Rejected while an environment
    /// could go back to one. One whose pipeline keeps artifacts for longer by now stays, and
    /// expires later.
    Delete { digests: Vec<Digest> },
    /// The same whatever retention says, for artifacts that a restored backup left out.
    Abandon { digests: Vec<Digest> },
    /// Records how full the content store is: `cluster.content-level-changed`. Proposed by the
    /// leader.
    RecordLevel { level: crate::content::Level },
}

/// Actions on the archive. Proposed by the leader's archiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveAction {
    /// Removes the records of a segment from state: `build.archived`, `rollout.archived`,
    /// `release.archived`. A record that something refers to stays and is due again a day later.
    ArchiveRecords {
        /// At most [`crate::archive::ARCHIVED_AT_ONCE_MAX`], each due.
        entries: Vec<SealedEntry>,
        /// The segment with the records, which state lists from now on.
        segment: SegmentSummary,
    },
    /// Postpones due records that cannot leave state now. They are due again a day later, or get a
    /// new entry when nothing uses them any more.
    PostponeRecords {
        /// At most [`crate::archive::ARCHIVED_AT_ONCE_MAX`], each due.
        entries: Vec<ArchiveEntry>,
    },
    /// Replaces several segments by one with the same records.
    MergeSegments {
        /// Level of the replaced segments. The new one is a level higher.
        level: u32,
        /// Numbers of these segments: the oldest of their kind and level, oldest first.
        numbers: Vec<u64>,
        into: SegmentSummary,
    },
}

/// Actions on environments. Proposed by people unless it says otherwise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum EnvironmentAction {
    /// Creates an environment with the targets that its selector matches. Rejected where the name
    /// is taken.
    Create {
        name: EnvironmentName,
        /// The labels that select its targets.
        selector: BTreeMap<String, String>,
        policy: PolicyLimits,
    },
    /// Changes the selector or the policy: `environment.edited` for each setting. A selector is
    /// rejected while a rollout is at work.
    Edit { name: EnvironmentName, edit: EnvironmentEdit },
    /// Renames an environment that runs nothing: `environment.renamed`.
    Rename { name: EnvironmentName, to: EnvironmentName },
    /// Removes an environment that runs nothing: `environment.removed`.
    Remove { name: EnvironmentName },
    /// Stops a pipeline here: `environment.pipeline-undeployed`. Quarantines stay. Rejected during
    /// a rollout of it, and during a freeze.
    Undeploy { name: EnvironmentName, pipeline: PipelineName, why: Option<String> },
    /// Blocks rollouts that have not begun, except rollbacks, until the environment is unfrozen.
    Freeze { name: EnvironmentName, why: String },
    /// Ends a freeze: the rollouts that it blocked can begin.
    Unfreeze { name: EnvironmentName },
    /// Allows a release that was rolled back here to be deployed again. Rejected where it is not
    /// quarantined.
    ClearQuarantine { name: EnvironmentName, release: ReleaseId },
    /// Asks for new instances of a pipeline on one target, or on all that are not cordoned:
    /// `environment.restart-requested`. Proposed by people. Rejected while a rollout or another
    /// restart is under way there.
    Restart {
        name: EnvironmentName,
        pipeline: PipelineName,
        target: Option<TargetName>,
        why: Option<String>,
    },
    /// Begins a restart of some of `targets`, whose instances keep failing their probes:
    /// `environment.restart-requested`. Proposed by the leader. Changes nothing where
    /// [`crate::rollout::healing`] says to wait.
    Heal { name: EnvironmentName, pipeline: PipelineName, targets: RoaringBitmap },
    /// Chooses the targets of services with a number of `instances` again:
    /// `environment.instances-moved`. Proposed by the leader.
    MoveInstances { name: EnvironmentName, pipeline: PipelineName },
    /// Takes the next step of a restart, if one is due: `environment.restart-advanced`,
    /// `environment.restart-ended`. Proposed by the pipeline's actor.
    AdvanceRestart {
        name: EnvironmentName,
        pipeline: PipelineName,
        /// Targets of the present batch that missed the deadline.
        overdue: RoaringBitmap,
    },
    /// Assigns the stable release to targets that missed a rollout in place:
    /// `environment.targets-caught-up`. Proposed by the pipeline's actor. Rejected while a rollout
    /// is at work there, and where more targets would be unavailable than allowed.
    CatchUp {
        name: EnvironmentName,
        pipeline: PipelineName,
        targets: RoaringBitmap,
        /// Targets of earlier steps that missed the deadline. They no longer count as unavailable.
        given_up: RoaringBitmap,
    },
    /// Stops the old release that `rollout` left warm: `environment.warm-time-ended`. Proposed by
    /// the pipeline's actor.
    StopWarmRelease { name: EnvironmentName, pipeline: PipelineName, rollout: RolloutId },
    /// Records that a pipeline has begun to fail its users, or with `None` that it has recovered:
    /// `environment.requests-failing`, `environment.requests-recovered`. Proposed by the leader.
    RecordFailingRequests {
        name: EnvironmentName,
        pipeline: PipelineName,
        failing: Option<FailingRequests>,
    },
}

/// Actions on targets and runners.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FleetAction {
    /// Adds a target to the fleet and to every environment that selects it, or updates what is
    /// known of it: `target.joined`. Proposed for an agent that connects. Rejected when another
    /// target has its address and ports.
    Join { info: TargetInfo },
    /// Excludes a target from rollouts, and from routes while others serve. Proposed by people.
    Cordon { name: TargetName, why: String },
    /// Includes a cordoned target in rollouts again, and a drained one in its environments.
    /// Proposed by people.
    Uncordon { name: TargetName },
    /// Cordons a target and takes it out of its environments, so that its instances stop:
    /// `target.drained`. Proposed by people, and by its agent.
    Drain { name: TargetName, why: Option<String> },
    /// Renames a target, which keeps what it runs: `target.renamed`. Proposed by people. Rejected
    /// while its agent is connected.
    Rename { name: TargetName, to: TargetName },
    /// Removes a target with its reports, its reserved ports and its membership. Proposed by
    /// people. Rejected while its agent is connected, and unless it is lost or cordoned.
    Remove { name: TargetName },
    /// Declares targets lost until they connect again: `fleet.lost-targets-changed`. Proposed by
    /// the leader, once their agents have been away for [`crate::fleet::TARGET_GRACE`]. Skips
    /// targets that are connected.
    DeclareLost { targets: RoaringBitmap },
    /// Records which agents connected to a server and which disconnected since its last command:
    /// `fleet.presence-changed`. Proposed by each server at most once a second, and by the leader
    /// for a server that is silent.
    RecordPresence {
        server: u64,
        /// Targets whose agents connected. May have others that are connected already.
        connected: RoaringBitmap,
        /// Targets whose agents disconnected.
        disconnected: RoaringBitmap,
    },
    /// Records reports of targets, and counts them in their rollouts: `instance.failed`,
    /// `instance.restarted`, `instance.recovered`, `fleet.instances-changed`, `rollout.progressed`,
    /// or no event at all. Proposed by each server at most every 100 ms.
    RecordReports {
        /// A target appears once for each message that its reports came with.
        targets: Vec<TargetReports>,
    },
    /// Adds a runner, or changes the resources that it offers: `runner.registered`. Proposed by the
    /// runner's server.
    RegisterRunner { name: RunnerName, info: RunnerInfo },
    /// Replaces the labels of a runner, drains it, or ends its drain: `runner.edited` for each.
    /// Proposed by admins.
    EditRunner {
        name: RunnerName,
        labels: Option<BTreeMap<String, String>>,
        is_drained: Option<bool>,
    },
    /// Forgets a runner: `runner.removed`. Proposed by admins, and by the scheduler for one that
    /// left its pool. Rejected while it has attempts.
    RemoveRunner { name: RunnerName },
    /// Has every server wait for a gateway before instances drain. No event. Proposed by its server
    /// before that sends it routes.
    RegisterGateway { id: GatewayId, name: String, serves: ServedServices },
    /// Ends that for gateways that have had no session for their grace. No event. Proposed by the
    /// leader.
    ForgetGateways { gateways: Vec<GatewayId> },
}

/// Actions on rollouts. Proposed by the rollout's actor unless it says otherwise, and rejected
/// after the rollout's end.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RolloutAction {
    /// Creates a rollout of a release to an environment: `rollout.created`. It waits for its plan,
    /// and before that for what blocks it. Proposed by people.
    Create {
        environment: EnvironmentName,
        release: ReleaseId,
        purpose: Purpose,
        why: Option<String>,
        /// Digest of the plan that the person approved. With another plan the rollout ends as
        /// canceled.
        if_plan: Option<Digest>,
        /// Deploys the release although it is quarantined in another environment. Needs `why`.
        force: bool,
    },
    /// Makes a release of the artifact of `release` with the run-time settings of `file`, and
    /// creates its rollout: `release.created`, `rollout.created`. Proposed by people. Rejected
    /// unless `release` is stable there, no rollout is open, and the phases are the same.
    Reconfigure {
        environment: EnvironmentName,
        release: ReleaseId,
        file: Box<PipelineFile>,
        why: Option<String>,
    },
    /// Starts to carry out a rollout that nothing blocks any more, by this plan: `rollout.started`.
    Start {
        rollout: RolloutId,
        plan: Box<Plan>,
        /// Revisions of state that the plan was made from. Rejected where the plan no longer fits
        /// what changed since, or another environment runs the pipeline on a member by now; that
        /// targets joined is no reason.
        basis: PlanBasis,
        /// Random bytes for the split of traffic.
        secret: Digest,
    },
    /// Cancels a rollout for which no plan can be made, with the rejection as the reason:
    /// `rollout.canceled`.
    Reject { rollout: RolloutId, rejection: Box<Rejection> },
    /// Assigns the release to targets of the present wave: `rollout.targets-assigned`. Rejected
    /// when more targets would be unavailable than allowed, and for targets that are cordoned or of
    /// another wave.
    AssignTargets {
        rollout: RolloutId,
        targets: RoaringBitmap,
        /// Targets of the wave that are left out because their agents are not connected.
        left_out: RoaringBitmap,
    },
    /// Records the time for which the present step has been watched, from which a new leader
    /// continues.
    RecordElapsed {
        rollout: RolloutId,
        /// The wave that was watched.
        wave: u32,
        /// The step of that wave.
        step: u32,
        /// Number of assignments so far ([`crate::rollout::RolloutHead::targets_assigned`]), since
        /// the time starts anew with each batch.
        targets_assigned: u64,
        /// Total time at this step.
        elapsed: Millis,
    },
    /// Records the verdict of a gate of the present step: `rollout.gate-judged`. Once all have
    /// passed, the rollout goes on to the next step or wave, or ends; traffic follows in the same
    /// command: `rollout.traffic-shifted`. After a failure it rolls back; a rollback ends as
    /// failed, and an irreversible rollout pauses. A pass is rejected if the targets do not meet
    /// its condition any more.
    RecordVerdict {
        rollout: RolloutId,
        wave: u32,
        step: u32,
        gate: Gate,
        verdict: Verdict,
        evidence: Evidence,
    },
    /// Begins the round of analysis that follows the round `after`, at the traffic of the present
    /// step. Rejected after another round.
    BeginRound { rollout: RolloutId, after: u32 },
    /// Assigns touched targets the stable release again: `rollout.targets-reverted`. Rejected
    /// unless the rollout rolls back, and when more targets would be unavailable than allowed.
    RevertTargets { rollout: RolloutId, targets: RoaringBitmap },
    /// Ends a rollout that rolls back: as rolled back, or as failed if targets are connected and
    /// not restored. Rejected before every touched target was reverted, and where it would fail
    /// before its deadline.
    FinishRollback {
        rollout: RolloutId,
        /// Targets whose agents are not connected; they converge when they return.
        unreachable: RoaringBitmap,
    },
    /// Pauses a rollout before its next change: `rollout.paused`. Proposed by people. Rejected
    /// while it rolls back.
    Pause { rollout: RolloutId, why: Option<String> },
    /// Resumes a paused rollout: `rollout.resumed`. Proposed by people.
    Resume { rollout: RolloutId },
    /// Stops a rollout and reverts its changed targets: `rollout.abort-requested`. Proposed by
    /// people.
    Abort { rollout: RolloutId, why: Option<String> },
    /// Passes the present gate without waiting. Proposed by people. Rejected while targets are not
    /// healthy, unless it is forced with a reason. An irreversible release that failed in the
    /// middle of a wave goes on with that wave: `rollout.resumed`.
    Promote { rollout: RolloutId, force: bool, why: Option<String> },
}

macro_rules! into_action {
    ($($action:ident => $variant:ident),*) => {$(
        impl From<$action> for Action {
            fn from(action: $action) -> Self {
                Action::$variant(action)
            }
        }
    )*};
}

into_action!(
    ClusterAction => Cluster,
    ServerAction => Server,
    TokenAction => Token,
    IdentityAction => Identity,
    SecretAction => Secret,
    RepositoryAction => Repository,
    PipelineAction => Pipeline,
    TriggerAction => Trigger,
    BuildAction => Build,
    CacheAction => Cache,
    ArtifactAction => Artifact,
    ImageAction => Image,
    CertificateAction => Certificate,
    ArchiveAction => Archive,
    EnvironmentAction => Environment,
    FleetAction => Fleet,
    RolloutAction => Rollout,
    TaskAction => Task,
    ProtectionAction => Protection,
    FlagAction => Flag
);
