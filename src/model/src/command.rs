//! The commands of the state machine, which are written to the Raft log. The comment on each action
//! says what it changes, which events it appends (names such as `build.queued`), who proposes it,
//! and when it is rejected.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};

use crate::{
    archive::{ArchiveEntry, SealedEntry, SegmentSummary},
    backup::BackupSchedule,
    build::{AttemptEnd, Cause, PhaseRecord, Resources, cache::CacheAction, messages::RunnerInfo},
    certificate::CertificateAction,
    clock::MonotonicTime,
    condition::Condition,
    digest::Digest,
    event::{EventSeq, Subject},
    flag::FlagAction,
    fleet::{EnvironmentEdit, PolicyLimits, TargetInfo, observation::TargetReports},
    identity::IdentityAction,
    ids::{
        BuildId, EnvironmentName, Epoch, GatewayId, PipelineName, ReleaseId, RepositoryName,
        RolloutId, RunnerName, SecretName, TargetName,
    },
    image::ImageAction,
    notification::NotificationCursor,
    pipeline::{PipelineEdit, Retention, SkipReason, Source},
    pipeline_file::PipelineFile,
    placement::PlacementAction,
    principal::Principal,
    protection::ProtectionAction,
    rejection::Rejection,
    repository::{BundleRange, CommitId, RefUpdate},
    restore::RestoreAction,
    rollout::{
        DeployOptions, Evidence, FailingRequests, Gate, Purpose, Verdict,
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
    /// Time of the proposal, by the leader's wall clock. State adopts this time only as far as is
    /// plausible: see [`crate::clock::ClusterClock`].
    pub at: Timestamp,
    /// Time of the proposal, by the leader's monotonic clock.
    #[serde(default)]
    pub monotonic: MonotonicTime,
    /// A retry with the same key gets the first answer.
    #[serde(default)]
    pub idempotency_key: Option<String>,
    /// Digest of the request that uses the idempotency key. A command with the same key and a
    /// different digest is rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<Digest>,
    /// Epoch of the leader whose actor proposes the command. A command from another epoch is
    /// rejected. `None` if the proposer is not one of the leader's actors.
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

/// All actions, grouped by the resource that they change.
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
    /// An action on targets, runners or gateways.
    Fleet(FleetAction),
    Rollout(RolloutAction),
    Restore(RestoreAction),
    Task(TaskAction),
    Protection(ProtectionAction),
    Flag(FlagAction),
    Placement(PlacementAction),
}

/// Actions on the cluster as a whole. The leader proposes them, unless a variant says otherwise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ClusterAction {
    /// Begins a new leader's epoch. Commands from older epochs are rejected from now on. Rejected
    /// if this epoch or a newer one has already begun.
    BeginEpoch {
        /// Raft term of the new leader.
        epoch: Epoch,
        server: u64,
    },
    /// Begins a later generation, so that the fleet accepts the cluster's state although that state
    /// has gone back in time. A restore or recovery applies this action offline.
    BeginGeneration { generation: u64 },
    /// Records the start of a backup, before any of its data leaves a server: `backup.started`.
    /// Proposed by admins and by schedules.
    BeginBackup,
    /// Records a finished backup by the digest of its manifest: `backup.created`.
    RecordBackup { manifest: Digest, missing_objects: u64 },
    /// Records how a server's scheduled backups are going, or that it has no schedule. Appends no
    /// event. Proposed by that server when it starts, and after each attempt.
    RecordBackupSchedule { server: u64, schedule: Option<BackupSchedule> },
    /// Records conditions that have lasted, and the ids of those that are over: `condition.begun`,
    /// `condition.worsened`, `condition.ended`. Proposed by the leader.
    RecordConditions { present: Vec<Condition>, ended: Vec<String> },
    /// Records that an admin exports the seal key: `cluster.seal-key-exported`.
    ExportSealKey,
    /// Removes the events up to and including `up_to` from the servers' event logs, after they were
    /// written to a segment: `cluster.events-archived`.
    ArchiveEvents {
        /// The last event of the segment.
        up_to: EventSeq,
        /// The chain's hash over all events up to and including `up_to`.
        chain_head: Digest,
        /// The segment that holds the events. State lists the segment from now on.
        segment: SegmentSummary,
        /// Set if no server has the events between the end of the archive and the start of the
        /// segment. Names the last of these lost events: `cluster.events-lost`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lost_up_to: Option<EventSeq>,
    },
    /// Adopts the leader's wall clock although it is implausibly far ahead of the adopted time:
    /// `cluster.time-confirmed`. Rejected until the clock has been ahead by the same amount for
    /// [`crate::clock::CLOCK_CONFIRM_AFTER`].
    ConfirmTime,
    /// Takes the next step of a [`Cleanup`](crate::lifecycle::Cleanup). The last step appends
    /// `cleanup.finished`. For a repository, the action is proposed once the repository's cache is
    /// gone.
    CleanUp { subject: Subject },
    /// Records how far notifications have been delivered to a receiver. Appends no event, because
    /// the receiver's cursor would then have to advance past that event too.
    RecordNotified { cursor: NotificationCursor },
    /// Records that the actor of a resource keeps failing, or works again: `actor.failed`,
    /// `actor.recovered`.
    RecordActorFailure {
        /// Subject of the actor. Actors without a subject of their own use the cluster's.
        subject: Subject,
        /// Last error of the actor. `None` if the actor works again, or if its resource is gone.
        why: Option<String>,
    },
}

/// Actions on hosted repositories.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RepositoryAction {
    /// Creates a repository without refs. Proposed by users. Rejected if the name is taken.
    Create {
        name: RepositoryName,
        /// The branch that `HEAD` names.
        default_branch: String,
    },
    /// Changes the branch that `HEAD` names: `repository.edited`. Proposed by users.
    SetDefaultBranch { name: RepositoryName, branch: String },
    /// Renames a repository, and updates the pipelines that use it: `repository.renamed`. Proposed
    /// by users. Rejected while one of these pipelines is building.
    Rename { name: RepositoryName, to: RepositoryName },
    /// Removes a repository with its refs and bundles: `repository.removed`. Proposed by users.
    /// Rejected while a pipeline uses the repository.
    Remove { name: RepositoryName },
    /// Moves refs atomically, after the pushed objects were stored: `repository.ref-moved` for each
    /// ref. Proposed on behalf of the pusher. Rejected if a ref has moved since the pusher saw it,
    /// or if a protected branch would lose commits.
    Push {
        repository: RepositoryName,
        /// Old and new commits of the refs that are moved, created or deleted.
        updates: Vec<RefUpdate>,
        /// The bundle with the new objects, if the push has any.
        bundle: Option<(Digest, ByteSize)>,
    },
    /// Protects a branch: `repository.branch-protected`. A name that ends in `*` protects all
    /// branches with that prefix. Proposed by users.
    Protect { repository: RepositoryName, branch: String },
    /// Removes the protection of a branch: `repository.branch-unprotected`. Proposed by admins.
    Unprotect { repository: RepositoryName, branch: String },
    /// Replaces several bundles with one that has all of their objects:
    /// `repository.bundles-merged`. Proposed by a server. Rejected if any of the replaced bundles
    /// is gone, for example after another merge.
    MergeBundles { repository: RepositoryName, replaced: BundleRange, bundle: (Digest, ByteSize) },
}

/// Actions on pipelines.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PipelineAction {
    /// Creates a pipeline. Proposed by users. Rejected if the name is taken or the repository does
    /// not exist.
    Create {
        name: PipelineName,
        source: Source,
        /// The path of its pipeline file.
        file: String,
        /// Number of builds that may run at the same time, at least 1.
        concurrency: u32,
        /// Whether a newer push supersedes queued builds.
        supersede: bool,
        retention: Retention,
    },
    /// Changes settings of a pipeline: `pipeline.edited` for each setting. Proposed by users.
    /// Rejected if an unfinished build depends on a changed setting.
    Edit { name: PipelineName, edit: PipelineEdit },
    /// Renames a pipeline with its history: `pipeline.renamed`. Proposed by users. Rejected under
    /// the same conditions as a removal.
    Rename { name: PipelineName, to: PipelineName },
    /// Removes a pipeline with its history. Proposed by users. Rejected while the pipeline has an
    /// unfinished build or an environment runs it.
    Remove { name: PipelineName },
    /// Records that a push starts no build of these pipelines: `pipeline.push-skipped` for each
    /// pipeline that still exists. Proposed by the pipelines' actors.
    SkipPush {
        git_ref: String,
        /// Commit of the ref. None if the ref was deleted.
        commit: Option<CommitId>,
        /// At most [`crate::pipeline::SKIPPED_AT_ONCE_MAX`] pipelines, each with the reason why it
        /// skips the push.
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
    /// The manifest that state records for the artifact, if the content store has lost that
    /// manifest. The new manifest then replaces it.
    pub lost_manifest: Option<Digest>,
    /// Digest of the artifact's signed provenance, which a server sets. `None` if the artifact was
    /// built elsewhere.
    pub provenance: Option<Digest>,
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
        /// Resources that a runner must have free to be assigned the build.
        resources: Resources,
    },
    /// Creates a release from an artifact that was built elsewhere. The import is recorded as a
    /// build that begins at the upload phase. Proposed by users.
    ImportArtifact {
        pipeline: PipelineName,
        commit: CommitId,
        /// The ref for which the artifact was built.
        git_ref: String,
        artifact: StoredArtifact,
        file: Box<PipelineFile>,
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
    RecordFacts { build: BuildId, attempt: u32, facts: Box<crate::build::facts::AttemptFacts> },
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

/// Actions on artifacts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ArtifactAction {
    /// Marks artifacts as deleted, after which their bytes are removed from the content store.
    /// Proposed by the leader when their retention has expired. Rejected while an environment could
    /// roll back to one of them. If a pipeline's retention has been extended in the meantime, its
    /// artifact stays and expires later.
    Delete { digests: Vec<Digest> },
    /// Marks artifacts as deleted regardless of retention. Used for the artifacts that a restored
    /// backup left out.
    Abandon { digests: Vec<Digest> },
    /// Records how full the content store is: `cluster.content-level-changed`. Proposed by the
    /// leader.
    RecordLevel { level: crate::content::Level },
}

/// Actions on the archive. Proposed by the leader's archiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveAction {
    /// Removes from state the records that a segment holds: `build.archived`, `rollout.archived`,
    /// `release.archived`. A record that is still referenced stays, and is due again a day later.
    ArchiveRecords {
        /// At most [`crate::archive::ARCHIVED_AT_ONCE_MAX`] entries, each of which must be due.
        entries: Vec<SealedEntry>,
        /// The segment that holds the records. State lists the segment from now on.
        segment: SegmentSummary,
    },
    /// Postpones records that are due but cannot be archived yet. Each record is due again a day
    /// later, or gets a new entry once nothing uses it.
    PostponeRecords {
        /// At most [`crate::archive::ARCHIVED_AT_ONCE_MAX`] entries, each of which must be due.
        entries: Vec<ArchiveEntry>,
    },
    /// Replaces several segments by one with the same records.
    MergeSegments {
        /// Level of the replaced segments. The new one is a level higher.
        level: u32,
        /// Numbers of the replaced segments, oldest first. They must be the oldest segments of
        /// their kind and level.
        numbers: Vec<u64>,
        into: SegmentSummary,
    },
}

/// Actions on environments. Users propose them, unless a variant says otherwise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum EnvironmentAction {
    /// Creates an environment with the targets that its selector matches. Rejected if the name is
    /// taken.
    Create {
        name: EnvironmentName,
        /// The labels that select its targets.
        selector: BTreeMap<String, String>,
        policy: PolicyLimits,
    },
    /// Changes the selector or the policy: `environment.edited` for each setting. A change of the
    /// selector is rejected while a rollout is running.
    Edit { name: EnvironmentName, edit: EnvironmentEdit },
    /// Renames an environment that runs nothing: `environment.renamed`.
    Rename { name: EnvironmentName, to: EnvironmentName },
    /// Removes an environment that runs nothing: `environment.removed`.
    Remove { name: EnvironmentName },
    /// Stops a pipeline in this environment: `environment.pipeline-undeployed`. Quarantines are
    /// kept. Rejected during a rollout of the pipeline, and during a freeze.
    Undeploy { name: EnvironmentName, pipeline: PipelineName, why: Option<String> },
    /// Blocks rollouts that have not begun, except rollbacks, until the environment is unfrozen.
    Freeze { name: EnvironmentName, why: String },
    /// Ends a freeze: the rollouts that it blocked can begin.
    Unfreeze { name: EnvironmentName },
    /// Allows a release that was rolled back in this environment to be deployed again. Rejected if
    /// the release is not quarantined.
    ClearQuarantine { name: EnvironmentName, release: ReleaseId },
    /// Requests new instances of a pipeline on one target, or on all targets that are not cordoned:
    /// `environment.restart-requested`. Proposed by users. Rejected while a rollout or another
    /// restart of the deployment is running.
    Restart {
        name: EnvironmentName,
        pipeline: PipelineName,
        target: Option<TargetName>,
        why: Option<String>,
    },
    /// Tells some of `targets` to restart the instances that keep failing their probes:
    /// `environment.restart-requested`. Proposed by the leader. Changes nothing if
    /// [`crate::rollout::healing`] decides to wait.
    Heal { name: EnvironmentName, pipeline: PipelineName, targets: RoaringBitmap },
    /// Brings the placement of a deployment up to date with its environment's targets:
    /// `environment.instances-moved`. Proposed by the leader.
    MoveInstances { name: EnvironmentName, pipeline: PipelineName },
    /// Takes the next step of a restart, if one is due: `environment.restart-advanced`,
    /// `environment.restart-ended`. Proposed by the pipeline's actor.
    AdvanceRestart {
        name: EnvironmentName,
        pipeline: PipelineName,
        /// Targets of the current batch that missed the deadline.
        overdue: RoaringBitmap,
    },
    /// Assigns the stable release to targets that missed an in-place rollout:
    /// `environment.targets-caught-up`. Proposed by the pipeline's actor. Rejected while a rollout
    /// of the deployment is running, or if more targets would be unavailable than allowed.
    CatchUp {
        name: EnvironmentName,
        pipeline: PipelineName,
        targets: RoaringBitmap,
        /// Targets of earlier steps that missed the deadline. They no longer count as unavailable.
        given_up: RoaringBitmap,
    },
    /// Rolls out the current version of a secret, as a copy of the stable release. While a rollout
    /// is open, the rotation waits: `environment.rotation-queued`.
    RotateSecret {
        name: EnvironmentName,
        pipeline: PipelineName,
        secret: SecretName,
        why: Option<String>,
    },
    /// Starts the rotation that waited, if it is due. Proposed by the leader.
    StartRotation { name: EnvironmentName, pipeline: PipelineName },
    /// Stops the old release that `rollout` left warm: `environment.warm-time-ended`. Proposed by
    /// the pipeline's actor.
    StopWarmRelease { name: EnvironmentName, pipeline: PipelineName, rollout: RolloutId },
    /// Records that too many of a deployment's requests have begun to fail, or with `None` that it
    /// has recovered: `environment.requests-failing`, `environment.requests-recovered`. Proposed by
    /// the leader.
    RecordFailingRequests {
        name: EnvironmentName,
        pipeline: PipelineName,
        failing: Option<FailingRequests>,
    },
}

/// Actions on targets, runners and gateways.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FleetAction {
    /// Adds a target to the fleet and to every environment that selects it, or updates the
    /// properties of a known target: `target.joined`. Proposed for an agent that connects. Rejected
    /// if another target has the same address and overlapping ports.
    Join { info: TargetInfo },
    /// Excludes a target from rollouts, and from routes as long as other targets serve. Proposed by
    /// users.
    Cordon { name: TargetName, why: String },
    /// Includes a cordoned target in rollouts again. A drained target also returns to its
    /// environments. Proposed by users.
    Uncordon { name: TargetName },
    /// Cordons a target, and takes it out of its environments once its counted instances are
    /// replaced: `target.drained`. Proposed by users, and by the target's agent.
    Drain {
        name: TargetName,
        why: Option<String>,
        /// Accepts that a service stops. For a target that is draining already, ends the wait.
        #[serde(default)]
        allow_outage: bool,
    },
    /// Sets labels of a target, and removes those whose value is `None`: `target.relabeled`.
    /// Proposed by admins.
    Relabel { name: TargetName, labels: BTreeMap<String, Option<String>>, allow_outage: bool },
    /// Renames a target without changing what it runs: `target.renamed`. Proposed by users.
    /// Rejected while the target's agent is connected.
    Rename { name: TargetName, to: TargetName },
    /// Removes a target with its reports, its reserved ports and its membership. Proposed by users.
    /// Rejected unless the target's agent is disconnected and the target is lost or cordoned.
    Remove { name: TargetName },
    /// Declares targets lost until they connect again: `fleet.lost-targets-changed`. Proposed by
    /// the leader once their agents have been disconnected for [`crate::fleet::TARGET_GRACE`].
    /// Skips targets that are connected.
    DeclareLost { targets: RoaringBitmap },
    /// Records which agents connected to a server and which disconnected since that server's last
    /// such command: `fleet.presence-changed`. Proposed by each server at most once a second, and
    /// by the leader for a server that does not respond.
    RecordPresence {
        server: u64,
        /// Targets whose agents connected. May include targets that were already connected.
        connected: RoaringBitmap,
        /// Targets whose agents disconnected.
        disconnected: RoaringBitmap,
    },
    /// Records reports of targets, and counts them in their rollouts: `instance.failed`,
    /// `instance.restarted`, `instance.recovered`, `fleet.instances-changed`, `rollout.progressed`,
    /// or no event at all. Proposed by each server at most every 100 ms.
    RecordReports {
        /// The reports by target. A target appears once for each message that its agent sent.
        targets: Vec<TargetReports>,
    },
    /// Records whether a machine still runs version 0.1.0. Appends no event. Proposed by the
    /// machine's server when a session shows that this has changed.
    RecordVersion { machine: crate::fleet::outdated::Machine, is_outdated: bool },
    /// Adds a runner, or changes the resources that it offers: `runner.registered`. Proposed by the
    /// runner's server.
    RegisterRunner { name: RunnerName, info: RunnerInfo },
    /// Replaces the labels of a runner, drains it, or ends its drain: `runner.edited` for each
    /// change. Proposed by admins.
    EditRunner {
        name: RunnerName,
        labels: Option<BTreeMap<String, String>>,
        is_drained: Option<bool>,
    },
    /// Removes a runner: `runner.removed`. Proposed by admins, and by the scheduler for a runner
    /// that left its pool. Rejected while the runner has attempts.
    RemoveRunner { name: RunnerName },
    /// Registers a gateway, so that every server waits for it to apply routes before instances
    /// drain. Appends no event. The gateway's server proposes this action before it sends routes to
    /// the gateway.
    RegisterGateway { id: GatewayId, name: String, serves: ServedServices },
    /// Records that gateways have a session again, or have had none for a few seconds. Appends no
    /// event. Proposed by the leader.
    RecordGatewayPresence { gateways: Vec<GatewayId>, is_connected: bool },
    /// Removes the gateways of this name, so that nothing waits for them or misses them:
    /// `gateway.removed`. Proposed by admins.
    RemoveGateway { name: String },
    /// Stops waiting for gateways that have had no session for their grace period. They stay listed
    /// as lost. Appends no event. Proposed by the leader.
    ForgetGateways { gateways: Vec<GatewayId> },
}

/// Actions on rollouts. The rollout's actor proposes them, unless a variant says otherwise. They
/// are rejected once the rollout has ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RolloutAction {
    /// Creates a rollout of a release to an environment: `rollout.created`. The rollout waits until
    /// nothing blocks it, and then for its plan. Proposed by users.
    Create {
        environment: EnvironmentName,
        release: ReleaseId,
        purpose: Purpose,
        why: Option<String>,
        /// Digest of the plan that the user approved. If the actual plan differs, the rollout ends
        /// as canceled.
        if_plan: Option<Digest>,
        /// Deploys the release although it is quarantined in another environment. Needs `why`.
        force: bool,
        #[serde(default)]
        options: DeployOptions,
    },
    /// Creates a release from the artifact of `release` and the run-time settings of `file`, and
    /// creates a rollout for it: `release.created`, `rollout.created`. Proposed by users. Rejected
    /// unless `release` is the environment's stable release, no rollout is open, and the build
    /// phases are unchanged. The new release keeps the secret versions of `release`.
    Reconfigure {
        environment: EnvironmentName,
        release: ReleaseId,
        file: Box<PipelineFile>,
        why: Option<String>,
        #[serde(default)]
        options: DeployOptions,
    },
    /// Starts a rollout that is no longer blocked, with the given plan: `rollout.started`.
    Start {
        rollout: RolloutId,
        plan: Box<Plan>,
        /// Revisions of the state from which the plan was made. The action is rejected if later
        /// changes have invalidated the plan, or if another environment now runs the pipeline on
        /// one of the targets. Targets that joined since do not invalidate the plan.
        basis: PlanBasis,
        /// Random bytes for the split of traffic.
        secret: Digest,
    },
    /// Cancels a rollout for which no plan can be made, with the rejection as the reason:
    /// `rollout.canceled`.
    Reject { rollout: RolloutId, rejection: Box<Rejection> },
    /// Assigns the release to targets of the current wave: `rollout.targets-assigned`. Rejected if
    /// more targets would be unavailable than allowed, or if a target is cordoned or belongs to
    /// another wave.
    AssignTargets {
        rollout: RolloutId,
        targets: RoaringBitmap,
        /// Targets of the wave that are left out because their agents are not connected.
        left_out: RoaringBitmap,
    },
    /// Records how long the current step has been watched, so that a new leader can continue from
    /// that time.
    RecordElapsed {
        rollout: RolloutId,
        /// The wave that was watched.
        wave: u32,
        /// The step of that wave.
        step: u32,
        /// Number of assignments so far ([`crate::rollout::RolloutHead::targets_assigned`]). It
        /// identifies the batch, since the time restarts with each batch.
        targets_assigned: u64,
        /// Total time at this step.
        elapsed: Millis,
    },
    /// Records the verdict of one gate of the current step: `rollout.gate-judged`.
    ///
    /// Once all gates have passed, the rollout moves to the next step or wave, or ends. Traffic
    /// shifts in the same command: `rollout.traffic-shifted`. A failing verdict rolls the rollout
    /// back, except that a rollback ends as failed and an irreversible rollout pauses. A passing
    /// verdict is rejected if the targets no longer meet its condition.
    RecordVerdict {
        rollout: RolloutId,
        wave: u32,
        step: u32,
        gate: Gate,
        verdict: Verdict,
        evidence: Evidence,
    },
    /// Begins the round of analysis that follows the round `after`, at the traffic share of the
    /// current step. Rejected if `after` is not the latest round.
    BeginRound { rollout: RolloutId, after: u32 },
    /// Assigns the stable release again to targets that the rollout touched:
    /// `rollout.targets-reverted`. Rejected if the rollout is not rolling back, or if more targets
    /// would be unavailable than allowed.
    RevertTargets { rollout: RolloutId, targets: RoaringBitmap },
    /// Ends a rollout that is rolling back. It ends as rolled back, or as failed if some connected
    /// targets are not restored. Rejected until every touched target has been reverted. An end as
    /// failed is also rejected before the rollback's deadline.
    FinishRollback {
        rollout: RolloutId,
        /// Targets whose agents are not connected; they converge when they return.
        unreachable: RoaringBitmap,
    },
    /// Pauses a rollout before its next change: `rollout.paused`. Proposed by users. Rejected while
    /// the rollout is rolling back.
    Pause { rollout: RolloutId, why: Option<String> },
    /// Resumes a paused rollout: `rollout.resumed`. Proposed by users.
    Resume { rollout: RolloutId },
    /// Stops a rollout and reverts its changed targets: `rollout.abort-requested`. Also puts
    /// automatic deploys on hold. Proposed by users.
    Abort { rollout: RolloutId, why: Option<String> },
    /// Passes the current gate without waiting. Proposed by users. Rejected while targets are not
    /// healthy, unless the user forces it and gives a reason. If an irreversible release failed in
    /// the middle of a wave, the rollout continues with that wave: `rollout.resumed`.
    Promote { rollout: RolloutId, force: bool, why: Option<String> },
    /// Skips the current bake and all later ones: `rollout.bakes-skipped`. Proposed by users, with
    /// a reason. With `force`, it also passes the current gate as a forced promotion does.
    SkipBakes { rollout: RolloutId, force: bool, why: Option<String> },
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
    RestoreAction => Restore,
    TaskAction => Task,
    ProtectionAction => Protection,
    PlacementAction => Placement,
    FlagAction => Flag
);
