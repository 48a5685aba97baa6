//! Reasons for which a command that affects a placement is rejected.

use std::fmt;

use serde::{Deserialize, Serialize};
use swell_values::ids::{DeploymentId, ServiceName, TargetName};

/// Why a command that affects a placement is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum PlacementRejection {
    #[error("service {service} of {deployment} would have no serving instance without {target}")]
    Outage { deployment: DeploymentId, service: ServiceName, target: TargetName },
    #[error(
        "service {service} of {deployment} has data on {target}, so no other target can replace \
         that instance"
    )]
    BoundOutage { deployment: DeploymentId, service: ServiceName, target: TargetName },
    /// A release would stop a bound instance, because it selects other targets.
    #[error(
        "service {service} of {deployment} has its data on {target}, which this release does not \
         select"
    )]
    DataNotSelected { deployment: DeploymentId, service: ServiceName, target: TargetName },
    /// A lower count keeps the oldest instances, even if they are away.
    #[error(
        "cannot scale down {0}: that would stop an instance that has data, and keep an older \
         instance whose target is unavailable"
    )]
    KeepsAbsent(ServiceName),
    #[error("service {service} has not stopped on {target}")]
    NotStopped { service: ServiceName, target: TargetName },
    #[error("{deployment} has no service `{service}`")]
    UnknownService { deployment: DeploymentId, service: ServiceName, known: Vec<ServiceName> },
    #[error("service {service} of {deployment} has no data on any target")]
    NotBound { deployment: DeploymentId, service: ServiceName },
    #[error("this would discard {0}")]
    DataAtRisk(FileAtRisk),
}

/// A database file in the disposable layer of an instance, which loses it when it stops.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileAtRisk {
    pub deployment: DeploymentId,
    pub service: ServiceName,
    pub target: TargetName,
    /// The path as a pipeline file would have it.
    pub path: String,
}

impl fmt::Display for FileAtRisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { deployment, service, target, path } = self;
        write!(
            f,
            "the database file {path}, which service {service} of {deployment} has written outside \
             its data on {target}"
        )
    }
}

impl PlacementRejection {
    /// The stable code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Outage { .. } | Self::BoundOutage { .. } => "outage",
            Self::KeepsAbsent(_) => "data_away",
            Self::DataNotSelected { .. } => "data_not_selected",
            Self::NotStopped { .. } => "instance_not_stopped",
            Self::UnknownService { .. } => "undefined",
            Self::NotBound { .. } => "no_data",
            Self::DataAtRisk(_) => "data_at_risk",
        }
    }

    /// Advice on how to resolve the rejection.
    pub fn hint(&self) -> String {
        match self {
            Self::Outage { .. } => {
                "let another target run the service first, or accept the outage with \
                 --allow-outage; together with --dry-run, that lists everything that stops"
                    .into()
            }
            Self::BoundOutage { .. } => {
                "accept with --allow-outage that the instance is down until the target returns; \
                 together with --dry-run, that lists everything that stops"
                    .into()
            }
            Self::DataNotSelected { deployment, service, target } => format!(
                "give the target the selected labels with `swell fleet label {target} \
                 NAME=VALUE`, or move the data first with `swell move {} {service} --env {} --to \
                 TARGET --copied`",
                deployment.pipeline, deployment.environment
            ),
            Self::KeepsAbsent(_) => "bring the absent target back first; or remove it with `swell fleet rm`, and then use \
                 `swell scale`".into(),
            Self::NotStopped { target, .. } => format!(
                "stop it with `swell fleet drain {target} --allow-outage`; if the machine is gone \
                 for good, run `swell fleet rm {target}`"
            ),
            Self::UnknownService { known, .. } => {
                let known: Vec<&str> = known.iter().map(ServiceName::as_str).collect();
                format!("name one of these: {}", known.join(", "))
            }
            Self::DataAtRisk(FileAtRisk { target, .. }) => format!(
                "copy the file on {target} from /proc/PID/cwd or /proc/PID/root of the instance, \
                 and then add --allow-data-loss; to keep such files, deploy their directory as \
                 `data`; if they may be lost, deploy it as `disposable`"
            ),
            Self::NotBound { .. } => {
                "check the service's name; an instance without `data` moves when you drain its \
                 target"
                    .into()
            }
        }
    }
}
