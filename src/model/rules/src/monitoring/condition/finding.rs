//! A condition as the rules find it: with a typed cause, and without words.

use swell_records::{
    certificate::HostName,
    cluster::actor_failure::ActorFailure,
    condition::{Condition, ConditionKind},
    data::{Failure, VolumeName},
    failing_requests::FailingRequests,
    fleet::observation::InstanceWarning,
    placement::OldCopy,
    remedy::Remedy,
    rollout::{PastRollout, TargetSample},
    server::ServerInfo,
};
use swell_values::{
    ids::TargetName,
    ids::{DeploymentId, PipelineName, RepositoryName, ServerName, ServiceName},
    subject::Subject,
    units::{Millis, Timestamp},
};

use crate::{
    control_plane::{detachment::Comparison, server::health::ServerProblem},
    monitoring::{diagnosis, health::ServiceHealth},
};

/// What is needed to explain a condition and its remedy.
#[derive(Debug, Clone)]
pub enum Cause {
    /// The service of a deployment that lacks instances most severely.
    Service {
        deployment: DeploymentId,
        name: ServiceName,
        health: ServiceHealth,
    },
    InstancesFailing {
        deployment: DeploymentId,
        targets: TargetSample,
    },
    NoGateway {
        deployment: DeploymentId,
    },
    RequestsFailing {
        deployment: DeploymentId,
        failing: FailingRequests,
    },
    /// The first warning of a deployment's diagnosis.
    Warning {
        deployment: DeploymentId,
    },
    FirstDeployFailed {
        deployment: DeploymentId,
        rollout: PastRollout,
    },
    Detached(Comparison),
    GatewayLost {
        name: String,
    },
    TargetsUnreachable(TargetSample),
    DiskFull(TargetSample),
    /// A warning of an instance on the first of `targets`.
    Instance {
        deployment: DeploymentId,
        service: ServiceName,
        warning: InstanceWarning,
        targets: TargetSample,
    },
    OldCopy {
        deployment: DeploymentId,
        copy: OldCopy,
    },
    Data {
        volume: VolumeName,
        target: TargetName,
        problem: DataProblem,
    },
    /// A service has data on more than `most` targets.
    TooManyVolumes {
        deployment: DeploymentId,
        service: ServiceName,
        most: u64,
    },
    IsolationReduced(TargetSample),
    Server {
        id: u64,
        info: ServerInfo,
        problem: ServerProblem,
    },
    /// The names of some of the machines that await their upgrade.
    AwaitsUpgrade(Vec<String>),
    SnapshotDamaged,
    StoreFull,
    AccessSuspended,
    RepositoryDamaged(RepositoryName),
    ActorFailing(ActorFailure),
    BackupFailed {
        server: ServerName,
        why: String,
    },
    BackupIncomplete {
        missing_objects: u64,
    },
    BackupOverdue {
        server: ServerName,
        every: Millis,
    },
    DestinationFailing {
        location: String,
        why: String,
    },
    CertificateFailing {
        host: HostName,
        why: String,
    },
    CertificateExpiring {
        host: HostName,
        at: Timestamp,
        why: Option<String>,
    },
    /// The file that expires first.
    CertificateFileExpiring {
        gateway: String,
        path: String,
        at: Timestamp,
    },
    /// The holder and the expiry of the token that expires first.
    TokensExpiring {
        holder: String,
        at: Timestamp,
    },
}

/// What is wrong with the snapshots of a volume.
#[derive(Debug, Clone)]
pub enum DataProblem {
    Damaged {
        snapshot: u64,
        why: String,
    },
    /// The backup of this snapshot did not start in a clone. The reason may quote a service's
    /// output, which is not for everybody who sees conditions.
    TestFailed {
        snapshot: u64,
    },
    Failed(Failure),
    Overdue {
        newest: Option<Timestamp>,
    },
    WalBroken(Failure),
    NotCopied {
        safe_until: Option<Timestamp>,
    },
    NoDestination,
    /// The destination is a directory on a server's own disk.
    DestinationOnServer,
}

/// A condition that holds now. The fields are those of [`Condition`].
#[derive(Debug, Clone)]
pub struct Finding {
    pub id: String,
    pub kind: ConditionKind,
    pub subject: Subject,
    pub pipeline: Option<PipelineName>,
    pub count: u64,
    pub cause: Cause,
    /// The likeliest cause behind a condition of a deployment.
    pub diagnosed: Option<diagnosis::Cause>,
    /// What a person should do, best first. Empty if the condition ends by itself, or if its
    /// cause always has the same advice, which is then part of its words.
    pub remedies: Vec<Remedy>,
}

impl Finding {
    /// See [`Condition::cause`]. A cause that says little is no reason to wake anybody again.
    pub fn notified_cause(&self) -> Option<String> {
        let cause = self.diagnosed.as_ref().filter(|cause| !cause.is_vague())?;
        (self.kind == ConditionKind::RequestsFailing).then(|| cause.name().to_owned())
    }

    /// The one condition of its kind that the cluster can have.
    pub(super) fn of_cluster(kind: ConditionKind, cause: Cause) -> Self {
        let id = kind.name().to_owned();
        Self {
            id,
            kind,
            subject: Subject::Cluster,
            pipeline: None,
            count: 1,
            cause,
            diagnosed: None,
            remedies: Vec::new(),
        }
    }

    /// The one condition that `subject` can have.
    pub(super) fn of_subject(subject: Subject, kind: ConditionKind, cause: Cause) -> Self {
        Self { id: subject.to_string(), subject, ..Self::of_cluster(kind, cause) }
    }

    /// The one condition that an `aspect` of a deployment can have, such as its `requests`.
    pub(super) fn of_deployment(
        deployment: &DeploymentId,
        aspect: &str,
        kind: ConditionKind,
        cause: Cause,
    ) -> Self {
        Self {
            id: format!("deployment/{deployment}/{aspect}"),
            subject: Subject::Environment(deployment.environment.clone()),
            pipeline: Some(deployment.pipeline.clone()),
            ..Self::of_cluster(kind, cause)
        }
    }
}

/// Puts a finding into words at the given time. The API has the words, and the leader needs them.
pub type Describe = fn(Finding, Timestamp) -> Condition;
