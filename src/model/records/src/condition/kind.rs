//! The kinds of conditions, and how each is treated.

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};
use swell_values::units::{Millis, Timestamp};
use utoipa::ToSchema;

/// Time for which a rollback or a failed build stays listed, unless a later one replaces it.
pub const LISTED_FOR: Millis = Millis::from_secs(86_400);

/// Kind of a condition. The most severe kind sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum ConditionKind {
    /// A service has no instance that serves.
    ServiceDown,
    /// None of the gateways of a deployment is connected.
    NoGateway,
    /// Too many of the users' requests to a deployment fail.
    #[serde(alias = "traffic-held")]
    RequestsFailing,
    /// All instances of a service are on unreachable targets.
    ServiceUnknown,
    /// A service has fewer instances than it should.
    ServiceShort,
    /// Instances fail, while others serve in their place.
    InstancesFailing,
    /// Nothing runs, because the first deploy was rolled back.
    FirstDeployFailed,
    /// After a restore, the cluster does not manage a deployment yet.
    Detached,
    /// After a restore, sign-ins and earlier tokens are refused.
    AccessSuspended,
    /// A gateway is not connected.
    GatewayLost,
    /// The agents of some targets are not connected.
    TargetsUnreachable,
    /// The disks of some targets are full.
    DiskFull,
    /// A service keeps data where it is lost when the instance stops.
    DataAtRisk,
    /// Data was moved from an unreachable target, where it may have changed since.
    OldCopy,
    /// A part of a snapshot has no intact copy.
    DataDamaged,
    /// A backup could not be restored into a clone, or its service did not start on it.
    DataTestFailed,
    /// The last snapshot of a service's data failed, or none was taken when it was due.
    DataSnapshotFailed,
    /// PostgreSQL's WAL is not being saved, or has a gap.
    WalBroken,
    /// The destination lacks the newest snapshot or WAL of a service's data.
    DataNotCopied,
    /// An instance has filled its writable layer.
    LayerFull,
    /// Some agents may not give instances their own process namespaces.
    IsolationReduced,
    /// A server does not answer the leader.
    ServerLost,
    /// A server has stepped aside, because its disk is full.
    ServerFull,
    /// The events of a server differ from those of the others.
    ServerDiverged,
    /// A server does not catch up with the leader.
    ServerBehind,
    /// The snapshot that the leader sends to lagging servers is damaged.
    SnapshotDamaged,
    /// The content store has too little space for builds.
    StoreFull,
    /// No server has some objects of a hosted repository.
    RepositoryDamaged,
    /// Background work of the leader keeps failing.
    ActorFailing,
    /// A scheduled backup failed, or the newest backup is incomplete.
    BackupFailed,
    /// No backup was created when a schedule called for one.
    BackupOverdue,
    /// The destination of backups is unreachable or full, or returns damaged data.
    DestinationFailing,
    /// A certificate expires soon, or has expired.
    CertificateExpiring,
    /// A certificate that a gateway reads from a file expires soon, or has expired.
    CertificateFileExpiring,
    /// The order of a certificate failed.
    CertificateFailing,
    /// Tokens of machines or administrators expire soon.
    TokensExpiring,
    /// Machines still run the previous version.
    AwaitsUpgrade,
    /// Services have data, and the cluster has no destination for their backups.
    NoDestination,
    /// A deployment serves its users, but an instance ran out of memory or a job does not work.
    DeploymentWarning,
    /// A rollout is paused or has failed, and does not continue until a person decides.
    NeedsDecision,
    /// The last rollout of a deployment was rolled back.
    RolledBack,
    /// The last build of a default branch failed.
    BuildFailed,
}

impl ConditionKind {
    /// All kinds, in the order of their definition.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether something is broken, so that `swell doctor` fails and people are notified. The other
    /// kinds are notices: of builds and rollouts, which have notifications of their own, and of a
    /// risk that an administrator may have chosen.
    pub const fn is_failure(self) -> bool {
        !matches!(
            self,
            Self::NoDestination
                | Self::DeploymentWarning
                | Self::NeedsDecision
                | Self::RolledBack
                | Self::BuildFailed
        )
    }

    /// Whether the health of the condition's deployment reports the same problem.
    pub const fn is_part_of_health(self) -> bool {
        matches!(
            self,
            Self::ServiceDown
                | Self::NoGateway
                | Self::RequestsFailing
                | Self::ServiceUnknown
                | Self::ServiceShort
                | Self::InstancesFailing
                | Self::DeploymentWarning
        )
    }

    /// Whether a survey of the servers reports the same problem.
    pub const fn is_part_of_survey(self) -> bool {
        matches!(
            self,
            Self::ServerLost | Self::ServerFull | Self::ServerDiverged | Self::ServerBehind
        )
    }

    /// Whether only the leader can find the condition, so that other servers show its record.
    pub const fn is_observed_by_leader(self) -> bool {
        matches!(
            self,
            Self::DiskFull
                | Self::ServerLost
                | Self::ServerBehind
                | Self::SnapshotDamaged
                | Self::RepositoryDamaged
                | Self::CertificateFileExpiring
        )
    }

    /// How long the condition must last until it is recorded. It exceeds the time that an ordinary
    /// restart of the condition's subject takes.
    pub const fn grace(self) -> Millis {
        Millis::from_secs(match self {
            Self::ServerBehind | Self::AwaitsUpgrade => 300,
            Self::ServiceUnknown
            | Self::TargetsUnreachable
            | Self::Detached
            | Self::BackupOverdue => 60,
            Self::ServiceShort
            | Self::InstancesFailing
            | Self::NoGateway
            | Self::GatewayLost
            | Self::ServerLost => 30,
            _ => 10,
        })
    }
}

impl ConditionKind {
    /// Whether a condition that began at `at` still counts at `now`.
    pub fn is_current(self, at: Option<Timestamp>, now: Timestamp) -> bool {
        !matches!(self, Self::RolledBack | Self::BuildFailed)
            || at.is_some_and(|at| now.since(at) < LISTED_FOR)
    }
}
