//! The reasons for which a command is rejected. Each reason has a type, a stable code, a message
//! and remedies.

mod invalid_value;
mod refused_step;
mod remedies;

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{
        EnvironmentName, Epoch, PipelineName, PortName, ReleaseId, RepositoryName, RolloutId,
        ServiceName, TargetName,
    },
    subject::Subject,
};

use crate::{
    access::Forbidden,
    accessory::AccessoryRejection,
    archive::ArchiveRejection,
    clone::CloneRejection,
    cluster::clock::CLOCK_CONFIRM_AFTER,
    data::DataRejection,
    domain::DomainRejection,
    fleet::outdated::MachineSample,
    identity::IdentityRejection,
    lifecycle::Blocker,
    person::SignInRejection,
    placement::PlacementRejection,
    protection::ProtectionRejection,
    repository::ref_in_words,
    restore::RestoreRejection,
    secret::SecretRejection,
    server::ServerRejection,
    tables::{SCAN_RECORDS_MAX, TablesError},
    task::TaskRejection,
    team::TeamRejection,
};

pub use self::{invalid_value::InvalidValue, refused_step::RefusedStep};

/// Why a command was not applied.
#[derive(Debug, thiserror::Error)]
pub enum RuleError {
    /// The rules reject the command.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// State cannot be read or written on this server.
    #[error(transparent)]
    Tables(TablesError),
}

impl From<ArchiveRejection> for RuleError {
    fn from(rejection: ArchiveRejection) -> Self {
        Self::Rejected(rejection.into())
    }
}

impl From<SignInRejection> for RuleError {
    fn from(rejection: SignInRejection) -> Self {
        Self::Rejected(rejection.into())
    }
}

impl From<SecretRejection> for RuleError {
    fn from(rejection: SecretRejection) -> Self {
        Self::Rejected(rejection.into())
    }
}

impl From<IdentityRejection> for RuleError {
    fn from(rejection: IdentityRejection) -> Self {
        Self::Rejected(rejection.into())
    }
}

impl From<ServerRejection> for RuleError {
    fn from(rejection: ServerRejection) -> Self {
        Self::Rejected(rejection.into())
    }
}

impl From<AccessoryRejection> for RuleError {
    fn from(rejection: AccessoryRejection) -> Self {
        Self::Rejected(Rejection::Accessory(Box::new(rejection)))
    }
}

impl From<DataRejection> for RuleError {
    fn from(rejection: DataRejection) -> Self {
        Self::Rejected(Rejection::Data(Box::new(rejection)))
    }
}

impl From<CloneRejection> for RuleError {
    fn from(rejection: CloneRejection) -> Self {
        Self::Rejected(Rejection::Clone(Box::new(rejection)))
    }
}

impl From<PlacementRejection> for RuleError {
    fn from(rejection: PlacementRejection) -> Self {
        Self::Rejected(Rejection::Placement(Box::new(rejection)))
    }
}

impl From<DomainRejection> for RuleError {
    fn from(rejection: DomainRejection) -> Self {
        Self::Rejected(Rejection::Domain(Box::new(rejection)))
    }
}

impl From<TeamRejection> for RuleError {
    fn from(rejection: TeamRejection) -> Self {
        Self::Rejected(Rejection::Team(Box::new(rejection)))
    }
}

impl From<RestoreRejection> for RuleError {
    fn from(rejection: RestoreRejection) -> Self {
        Self::Rejected(rejection.into())
    }
}

impl From<TaskRejection> for RuleError {
    fn from(rejection: TaskRejection) -> Self {
        Self::Rejected(rejection.into())
    }
}

impl From<ProtectionRejection> for RuleError {
    fn from(rejection: ProtectionRejection) -> Self {
        Self::Rejected(rejection.into())
    }
}

impl From<TablesError> for RuleError {
    /// Turns an error that is the same on every server into a rejection. Otherwise every server
    /// would stop at the same log entry, at every start.
    fn from(error: TablesError) -> Self {
        match error {
            TablesError::TooMany { table } => {
                let table = table.name().replace('_', " ");
                let max = SCAN_RECORDS_MAX;
                Self::Rejected(Rejection::TooManyRecords { table, max })
            }
            failed @ (TablesError::Failed { .. } | TablesError::Abandoned) => Self::Tables(failed),
        }
    }
}

/// Limit on unavailable targets that a batch would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AvailabilityViolation {
    /// More targets than `max_unavailable` or `rollback.max_unavailable`.
    #[error("{unavailable} targets would be unavailable, but the limit is {max}")]
    Targets { unavailable: u64, max: u64 },
    /// Targets of several zones, with `spread = "zone"`.
    #[error("targets of {0} zones would be unavailable at once")]
    Zones(u64),
}

/// Use that keeps an artifact from being deleted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Need {
    /// A release uses the artifact, and either an environment runs that release or can roll back to
    /// it, or the release is among the newest of its pipeline.
    #[error(
        "a release that an environment runs or can roll back to, or that is among the newest of its pipeline"
    )]
    Release,
    /// The retention of a pipeline that built the artifact.
    #[error("the retention of a pipeline that built it")]
    Retention,
}

/// Reason for which a command is rejected. A rejected command changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rejection {
    /// There is no such resource.
    #[error("there is no {0}")]
    NotFound(Subject),
    /// The name is taken.
    #[error("{0} exists already")]
    Exists(Subject),
    /// A value from a person or program is invalid. `why` is free text, since it says where in the
    /// value the mistake is, as a parser's message does. Rejections that depend on state have their
    /// own variants.
    #[error("{what}: {why}")]
    Invalid { what: String, why: String },
    /// Like `Invalid`, with a typed reason. New rules use this one.
    #[error("{0}")]
    InvalidValue(InvalidValue),
    /// The subject's current state does not allow this step.
    #[error("{subject} is {state}: it cannot {step}")]
    Illegal { subject: Subject, state: String, step: RefusedStep },
    /// A runner can be removed only after it is stopped and its attempts have ended.
    #[error("{0} is connected, or has builds that have not ended")]
    RunnerInUse(Subject),
    /// A gateway can be removed only after it is stopped.
    #[error("{0} is connected")]
    GatewayConnected(Subject),
    /// The token was revoked. It never becomes valid again, and cannot be used to change other
    /// tokens.
    #[error("{0} was revoked")]
    TokenRevoked(Subject),
    /// A join, a renewal or a new CA is refused.
    #[error(transparent)]
    Identity(#[from] IdentityRejection),
    /// A request to read or change a secret is refused.
    #[error(transparent)]
    Secret(#[from] SecretRejection),
    /// A sign-in is refused.
    #[error(transparent)]
    SignIn(#[from] SignInRejection),
    /// A command is not safe after a restore.
    #[error(transparent)]
    Restore(#[from] RestoreRejection),
    /// A command on a task is refused.
    #[error(transparent)]
    Task(#[from] TaskRejection),
    #[error(transparent)]
    Placement(Box<PlacementRejection>),
    #[error(transparent)]
    Accessory(Box<AccessoryRejection>),
    #[error(transparent)]
    Data(Box<DataRejection>),
    #[error(transparent)]
    Clone(Box<CloneRejection>),
    #[error(transparent)]
    Domain(Box<DomainRejection>),
    #[error(transparent)]
    Team(Box<TeamRejection>),
    /// The principal may not do this.
    #[error(transparent)]
    Forbidden(Box<Forbidden>),
    /// A protected environment refuses a release or a person.
    #[error(transparent)]
    Protection(#[from] ProtectionRejection),
    /// The command comes from a leader that has been replaced.
    #[error(
        "the leader changed: the command was sent in epoch {sent:?}, and the current epoch is \
         {now:?}"
    )]
    StaleEpoch { sent: Epoch, now: Epoch },
    /// A change of the servers is not possible, or not safe.
    #[error(transparent)]
    Server(#[from] ServerRejection),
    /// The command names an attempt that is not, or no longer, the live one.
    #[error("attempt {1} of {0} is not the running attempt")]
    StaleAttempt(Subject, u32),
    /// The subject has changed since the client read it (`If-Match`).
    #[error("{subject} has changed: it is at revision {now}, not {expected}")]
    RevisionChanged { subject: Subject, expected: u64, now: u64 },
    /// The idempotency key was used for another request.
    #[error("this Idempotency-Key was used for another request: use a new one")]
    IdempotencyKeyReused,
    /// A ref has moved since the pusher fetched it.
    #[error("{git_ref} of {subject} has moved: it is at {now}")]
    RefMoved { subject: Subject, git_ref: String, now: String },
    /// A push would remove commits from a branch, or change a tag, that `pattern` protects. A tag
    /// has its full name.
    #[error("{} of {repository} is protected: it cannot be force-pushed or deleted", ref_in_words(.branch))]
    ProtectedBranch { repository: RepositoryName, branch: String, pattern: String },
    /// Another rollout is running in the environment.
    #[error("{subject} is held by {holder}")]
    Held { subject: Subject, holder: Subject },
    /// The release uses something that machines of the previous version do not understand.
    #[error("{release} needs a newer version of swell on {machines}")]
    AwaitsUpgrade { release: ReleaseId, machines: MachineSample },
    /// Another restart has not ended.
    #[error("{pipeline} is restarting in {environment} already")]
    Restarting { environment: Subject, pipeline: Subject },
    /// The environment runs or is deploying a newer release, which an automatic rollout does not
    /// replace.
    #[error("{environment} already runs or is deploying {release}, which is newer")]
    NewerRelease { environment: Subject, release: ReleaseId },
    /// The release was rolled back in the environment, and nobody has cleared its quarantine since.
    #[error("{release} is quarantined in {environment}: {rollout} rolled it back")]
    Quarantined {
        release: ReleaseId,
        environment: Subject,
        /// The rollout in which the release was rolled back.
        rollout: RolloutId,
    },
    /// The environment is frozen.
    #[error("{0} is frozen")]
    Frozen(Subject),
    /// A freeze window of the environment is open. Unfreezing does not end it.
    #[error("environment/{environment} is frozen by its window `{window}`")]
    FrozenByWindow { environment: EnvironmentName, window: String },
    /// A promotion would pass the gate although some targets are not healthy.
    #[error("{rollout} is not promoted: {healthy} of its {changed} changed targets are healthy")]
    NeedsForce { rollout: RolloutId, healthy: u64, changed: u64 },
    /// The new settings would change how the artifact is built.
    #[error("[build], [test], [package] or [[cache]] differs from that of {0}")]
    NeedsBuild(ReleaseId),
    /// The release to be reconfigured is no longer the environment's stable release.
    #[error("{environment} no longer runs {release}")]
    NotStable { environment: Subject, release: ReleaseId },
    /// There is no earlier release to roll back to.
    #[error("{0} has no former release to go back to")]
    NoFormerRelease(Subject),
    /// The environment has no target.
    #[error("{0} has no target")]
    NoTargets(Subject),
    /// The plan is no longer the one that the request names.
    #[error("the plan of {subject} has changed: it is {now}")]
    PlanChanged {
        subject: Subject,
        /// Digest of the current plan.
        now: String,
    },
    /// State that the plan depends on has changed.
    #[error("the plan of {0} is outdated, because the environment changed after planning")]
    PlanOutdated(Subject),
    /// The pipeline runs as many builds as its concurrency allows.
    #[error("{running} builds of {pipeline} are running, as many as its concurrency allows")]
    ConcurrencyReached { pipeline: Subject, running: u32 },
    /// The leader's clock has not been ahead by the same amount for long enough to be confirmed.
    #[error(
        "the cluster cannot adopt the leader's time until that clock has been steadily ahead for \
         {CLOCK_CONFIRM_AFTER}"
    )]
    ClockUnsteady,
    /// The batch would make more targets unavailable than allowed.
    #[error("{subject}: {bound}")]
    TooManyUnavailable { subject: Subject, bound: AvailabilityViolation },
    /// The pipeline has too many open builds.
    #[error("{subject} has {max} builds that have not ended")]
    TooManyOpenBuilds { subject: Subject, max: u32 },
    /// The command would have to read too many records at once.
    #[error("there are more than {max} {table}, which is too many for one command to read")]
    TooManyRecords { table: String, max: usize },
    /// The resource cannot be removed while it is still needed.
    #[error("{subject} is needed by {by}")]
    Needed { subject: Subject, by: Need },
    /// Dependent resources block the change. If there are many, only the first few are listed.
    #[error("{subject} is in use: {}", joined(blockers))]
    InUse { subject: Subject, blockers: Vec<Blocker> },
    /// Records with this name are still being deleted or moved after a removal or rename.
    #[error("the cleanup after a removal or rename of {0} has not ended")]
    CleaningUp(Subject),
    /// There is nothing to undeploy or restart.
    #[error("{pipeline} is not deployed to {environment}")]
    NotDeployed { environment: EnvironmentName, pipeline: PipelineName },
    /// A target cannot be removed or renamed while its agent is connected.
    #[error("the agent of {0} is connected")]
    AgentConnected(Subject),
    /// Only a cordoned or lost target can be removed.
    #[error("{0} is neither cordoned nor lost")]
    NotCordoned(Subject),
    #[error("target {0} was removed from the fleet")]
    TargetRemoved(TargetName),
    /// The removal is known only from a backup.
    #[error("target {0} was removed from the fleet before the cluster was restored")]
    RemovedBeforeRestore(TargetName),
    #[error("no removed target is named {0}")]
    NotRemoved(TargetName),
    /// Another target at the same address has an overlapping port range.
    #[error("{address} with ports {first}-{last} belongs to {holder}")]
    AddressInUse {
        address: IpAddr,
        /// First port of the other target's range.
        first: u16,
        /// Last port of the other target's range.
        last: u16,
        holder: Subject,
    },
    /// A target has no free ports left for a release that it should run.
    #[error("the ports {first}-{last} of target {target} are used up")]
    NoFreePorts {
        target: TargetName,
        /// First port of the target's range.
        first: u16,
        /// Last port of the target's range.
        last: u16,
    },
    /// A release has a fixed port within a target's port range, so the target might lease that port
    /// to another service.
    #[error(
        "port `{port}` of service {service} is {number}, inside the range {first}-{last} that \
         target {target} reserves for `auto` ports"
    )]
    FixedPortInRange {
        service: ServiceName,
        port: PortName,
        number: u16,
        target: TargetName,
        first: u16,
        last: u16,
    },
    /// The environment already runs the release to which it should roll back.
    #[error("{environment} runs {release} already")]
    AlreadyDeployed { environment: Subject, release: ReleaseId },
    /// The release never ran in the environment. A rollback to such a release is refused if it is
    /// newer than the stable release, or if the environment is protected.
    #[error("{environment} never ran {release}, so it cannot roll back to that release")]
    NeverRan { environment: Subject, release: ReleaseId },
    /// The archiver's segment or entries are invalid.
    #[error(transparent)]
    Archive(#[from] ArchiveRejection),
    /// The artifact of the release was deleted.
    #[error("the artifact of {0} was deleted by its pipeline's retention")]
    ArtifactDeleted(ReleaseId),
}

impl Rejection {
    /// The stable code, as the API and `--json` print it.
    pub fn code(&self) -> &'static str {
        match self {
            Rejection::NotFound(_) => "not_found",
            Rejection::Exists(_) => "exists",
            Rejection::Invalid { .. } | Rejection::InvalidValue(_) => "invalid",
            Rejection::Illegal { .. } => "illegal_transition",
            Rejection::RunnerInUse(_) => "runner_in_use",
            Rejection::GatewayConnected(_) => "gateway_connected",
            Rejection::SignIn(_) => "sign_in_refused",
            Rejection::Secret(rejection) => rejection.code(),
            Rejection::Restore(rejection) => rejection.code(),
            Rejection::Task(rejection) => rejection.code(),
            Rejection::Placement(rejection) => rejection.code(),
            Rejection::Accessory(rejection) => rejection.code(),
            Rejection::Data(rejection) => rejection.code(),
            Rejection::Clone(rejection) => rejection.code(),
            Rejection::Domain(rejection) => rejection.code(),
            Rejection::Team(rejection) => rejection.code(),
            Rejection::Forbidden(forbidden) => forbidden.code(),
            Rejection::Protection(rejection) => rejection.code(),
            Rejection::Identity(rejection) => rejection.code(),
            Rejection::TokenRevoked(_) => "token_revoked",
            Rejection::StaleEpoch { .. } => "stale_epoch",
            Rejection::Server(rejection) => rejection.code(),
            Rejection::StaleAttempt(..) => "stale_attempt",
            Rejection::RevisionChanged { .. } => "revision_changed",
            Rejection::IdempotencyKeyReused => "idempotency_key_reused",
            Rejection::RefMoved { .. } => "ref_moved",
            Rejection::ProtectedBranch { .. } => "protected_branch",
            Rejection::Held { .. } => "held",
            Rejection::Restarting { .. } => "restarting",
            Rejection::AwaitsUpgrade { .. } => "awaits_upgrade",
            Rejection::NewerRelease { .. } => "newer_release",
            Rejection::Quarantined { .. } => "quarantined",
            Rejection::Frozen(_) | Rejection::FrozenByWindow { .. } => "frozen",
            Rejection::NeedsForce { .. } => "needs_force",
            Rejection::NeedsBuild(_) => "needs_build",
            Rejection::NotStable { .. } => "not_stable",
            Rejection::NoFormerRelease(_) => "no_former_release",
            Rejection::NoTargets(_) => "no_targets",
            Rejection::PlanChanged { .. } => "plan_changed",
            Rejection::PlanOutdated(_) => "plan_outdated",
            Rejection::ConcurrencyReached { .. } => "concurrency_reached",
            Rejection::ClockUnsteady => "clock_unsteady",
            Rejection::TooManyUnavailable { .. } => "too_many_unavailable",
            Rejection::TooManyOpenBuilds { .. } => "too_many_open_builds",
            Rejection::TooManyRecords { .. } => "too_many_records",
            Rejection::Needed { .. } | Rejection::InUse { .. } => "needed",
            Rejection::CleaningUp(_) => "cleaning_up",
            Rejection::NotDeployed { .. } => "not_deployed",
            Rejection::AgentConnected(_) => "agent_connected",
            Rejection::NotCordoned(_) => "not_cordoned",
            Rejection::TargetRemoved(_) => "target_removed",
            Rejection::RemovedBeforeRestore(_) => "removed_before_restore",
            Rejection::NotRemoved(_) => "not_removed",
            Rejection::AddressInUse { .. } => "address_in_use",
            Rejection::NoFreePorts { .. } => "no_free_ports",
            Rejection::FixedPortInRange { .. } => "fixed_port_in_range",
            Rejection::AlreadyDeployed { .. } => "already_deployed",
            Rejection::NeverRan { .. } => "never_ran",
            Rejection::Archive(_) => "invalid",
            Rejection::ArtifactDeleted(_) => "artifact_deleted",
        }
    }

    /// Whether the same command can succeed later without anyone changing it.
    pub fn retryable(&self) -> bool {
        matches!(
            self,
            Rejection::Held { .. }
                | Rejection::PlanOutdated(_)
                | Rejection::ConcurrencyReached { .. }
                | Rejection::CleaningUp(_)
                | Rejection::ClockUnsteady
                | Rejection::TooManyUnavailable { .. }
                | Rejection::TooManyOpenBuilds { .. }
                | Rejection::Frozen(_)
                | Rejection::FrozenByWindow { .. }
        )
    }
}

fn joined(blockers: &[Blocker]) -> String {
    blockers.iter().map(Blocker::to_string).collect::<Vec<_>>().join("; ")
}
