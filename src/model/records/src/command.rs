//! The commands of the state machine, which are written to the Raft log. The comment on each action
//! says what it changes, which events it appends (names such as `build.queued`), who proposes it,
//! and when it is rejected.

use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest, event_seq::EventSeq, ids::Epoch, principal::Principal, subject::Subject,
    units::Timestamp,
};

use crate::{
    archive::{ArchiveAction, SegmentSummary},
    backup::BackupSchedule,
    build::{BuildAction, cache::CacheAction},
    certificate::CertificateAction,
    clone::CloneAction,
    cluster::clock::MonotonicTime,
    condition::Condition,
    data::{DataAction, DestinationAction},
    domain::DomainAction,
    flag::FlagAction,
    fleet::{EnvironmentAction, FleetAction},
    identity::IdentityAction,
    image::ImageAction,
    notification::NotificationCursor,
    person::PersonAction,
    pipeline::PipelineAction,
    placement::PlacementAction,
    protection::ProtectionAction,
    registry::RegistryAction,
    release::ArtifactAction,
    repository::RepositoryAction,
    restore::RestoreAction,
    rollout::RolloutAction,
    secret::SecretAction,
    server::ServerAction,
    task::TaskAction,
    team::TeamAction,
    token::TokenAction,
    trigger::TriggerAction,
};

/// The longest idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 200;

/// An action with its principal, its time and the conditions on which it is applied.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Command {
    pub action: Action,
    pub principal: Principal,
    /// Time of the proposal, by the leader's wall clock. State adopts this time only as far as is
    /// plausible: see `clock::ClusterClock`.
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
    Person(PersonAction),
    Repository(RepositoryAction),
    Pipeline(PipelineAction),
    Trigger(TriggerAction),
    Build(BuildAction),
    Cache(CacheAction),
    Artifact(ArtifactAction),
    Image(ImageAction),
    Registry(RegistryAction),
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
    Team(TeamAction),
    Placement(PlacementAction),
    Domain(DomainAction),
    Data(DataAction),
    Destination(DestinationAction),
    Clone(CloneAction),
    /// Another action, from a person who accepts that it discards the database files that instances
    /// have written outside their data.
    AllowDataLoss(Box<Action>),
}

impl Action {
    /// `action`, with a person's consent to a loss of data if that `is_allowed`.
    pub fn with_data_loss(action: impl Into<Self>, is_allowed: bool) -> Self {
        let action = action.into();
        if is_allowed { Self::AllowDataLoss(Box::new(action)) } else { action }
    }

    /// The action without any consent to a loss of data.
    pub fn plain(&self) -> &Self {
        match self {
            Self::AllowDataLoss(action) => action.plain(),
            action => action,
        }
    }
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
    /// `clock::CLOCK_CONFIRM_AFTER`.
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
    PersonAction => Person,
    RepositoryAction => Repository,
    PipelineAction => Pipeline,
    TriggerAction => Trigger,
    BuildAction => Build,
    CacheAction => Cache,
    ArtifactAction => Artifact,
    ImageAction => Image,
    RegistryAction => Registry,
    CertificateAction => Certificate,
    ArchiveAction => Archive,
    EnvironmentAction => Environment,
    FleetAction => Fleet,
    RolloutAction => Rollout,
    RestoreAction => Restore,
    TaskAction => Task,
    TeamAction => Team,
    ProtectionAction => Protection,
    PlacementAction => Placement,
    DomainAction => Domain,
    DataAction => Data,
    CloneAction => Clone,
    DestinationAction => Destination,
    FlagAction => Flag
);
