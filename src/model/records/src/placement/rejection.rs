//! Reasons for which a command that affects a placement is rejected.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};
use swell_values::ids::{DeploymentId, ServiceName, TargetName};

use crate::data::VolumeName;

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
    BoundOutage {
        deployment: DeploymentId,
        service: ServiceName,
        target: TargetName,
        /// The volume that could be moved first. Version 0.2.0 left it out.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        volume: Option<VolumeName>,
    },
    /// A release would stop a bound instance, because it selects other targets.
    #[error(
        "service {service} of {deployment} has its data on {target}, which the environment or this \
         release does not select"
    )]
    DataNotSelected {
        deployment: DeploymentId,
        service: ServiceName,
        target: TargetName,
        /// The labels that the environment and the release select. Version 0.2.0 left them out.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        select: BTreeMap<String, String>,
    },
    /// A lower count keeps the oldest instances, even if they are away.
    #[error(
        "cannot scale down {0}: that would stop an instance that has data, and keep an older \
         instance whose target is unavailable"
    )]
    KeepsAbsent(ServiceName),
    #[error("service {service} has not stopped on {target}")]
    NotStopped { service: ServiceName, target: TargetName, because: StillRuns },
    #[error("{deployment} has no service `{service}`")]
    UnknownService { deployment: DeploymentId, service: ServiceName, known: Vec<ServiceName> },
    #[error("service {service} of {deployment} has no data on any target")]
    NotBound { deployment: DeploymentId, service: ServiceName },
    #[error("this would discard {0}")]
    DataAtRisk(FileAtRisk),
}

/// Why an instance counts as running on the target that its data should leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StillRuns {
    /// Nobody has told it to stop.
    Assigned,
    /// It was told to stop, and its agent has not reported the end yet.
    Stopping,
    /// Its agent is not connected, so nothing can stop it.
    Unreachable,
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
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_values::testing::name;

    use super::*;

    /// The variant as version 0.2.0 had it.
    #[derive(Serialize)]
    #[serde(rename_all = "snake_case")]
    enum Former {
        DataNotSelected { deployment: DeploymentId, service: ServiceName, target: TargetName },
    }

    /// The hash of an event is that of its encoding, which includes its rejection.
    #[test]
    fn stored_rejection_without_labels_keeps_its_bytes() {
        let former = Former::DataNotSelected {
            deployment: name("shop/production"),
            service: name("web"),
            target: name("web-1"),
        };
        let stored = rmp_serde::to_vec_named(&former).unwrap();
        let read: PlacementRejection = rmp_serde::from_slice(&stored).unwrap();
        assert_eq!(rmp_serde::to_vec_named(&read).unwrap(), stored);
    }
}
