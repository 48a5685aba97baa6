//! Typed reasons for which a value in a command is not acceptable.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_pipeline_file::{INSTANCES_MAX, Oversize};
use swell_values::{
    ids::{
        EnvironmentName, PipelineName, ReleaseId, RepositoryName, RolloutId, ServiceName,
        TargetName, TaskId, TeamName,
    },
    units::ByteSize,
};

use super::{Rejection, RuleError};
use crate::{build::UnusableImage, fleet::CACHE_LABEL, token::grant::joined_labels};

/// Why a value is not acceptable. All of these have the code `invalid`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum InvalidValue {
    #[error("the label {CACHE_LABEL} cannot be changed from the servers")]
    CacheLabel,
    #[error("a runner that takes only one build needs a token with only one use")]
    ReusableJoinToken,
    #[error("an administrator changed the labels of {0}")]
    Relabeled(String),
    #[error("a service must have from 1 to {INSTANCES_MAX} instances")]
    InstanceCount,
    #[error(transparent)]
    TooLarge(Oversize),
    #[error("{service} has no data on {target}")]
    SourceWithoutData { service: ServiceName, target: TargetName },
    #[error("{0} has data on several targets")]
    SourceAmbiguous(ServiceName),
    #[error("{target} has the data of another instance of {service}")]
    DestinationTaken { service: ServiceName, target: TargetName },
    #[error("{target} is not a target of {environment}")]
    DestinationOutside { environment: EnvironmentName, target: TargetName },
    #[error("{service} selects {}, which {target} lacks", joined_labels(.select))]
    DestinationNotSelected {
        service: ServiceName,
        select: BTreeMap<String, String>,
        target: TargetName,
    },
    #[error("service {service} needs {}, and {environment} has none", needed_target(.select))]
    NoSelectedTarget {
        service: ServiceName,
        environment: EnvironmentName,
        select: BTreeMap<String, String>,
    },
    #[error("deploy of {0}: the targets of its services are all cordoned, drained or removed")]
    TargetsWithdrawn(ReleaseId),
    /// A restart during the withdrawal after `rollout`, in which the release `old` serves again.
    #[error("a restart would stop {old}, which has users")]
    #[serde(alias = "restart_in_recheck")]
    RestartInWithdrawal { environment: EnvironmentName, old: ReleaseId, rollout: RolloutId },
    #[error("it is not known which release of {0} defines the accessory")]
    DefiningReleaseNeeded(PipelineName),
    #[error("a forced deploy needs a reason")]
    ForceWithoutReason,
    #[error("a rollout that skips all bakes needs a reason")]
    SkipWithoutReason,
    #[error("the task cannot be retried, because its rollout has ended")]
    RetryTooLate(TaskId),
    #[error("only servers, agents, runners and gateways join")]
    RoleDoesNotJoin,
    #[error("a number as the name of a server would be mistaken for a server id")]
    NumericServerName,
    #[error("the name is not among the protected names and patterns of {0}")]
    NotProtected(RepositoryName),
    #[error("the registry is not listed")]
    RegistryUnlisted,
    #[error("the package host is not listed")]
    PackageHostUnlisted,
    #[error("as a mirror, all of `{0}` would be open to teams whose sources lack it")]
    OpenMirror(String),
    #[error("team {team} has reached its limit of {images} images or {bytes}")]
    ImageQuota { team: TeamName, images: u64, bytes: ByteSize },
    #[error("the pipeline file has `build.dockerfile`, but no image was built")]
    ImageNotBuilt,
    #[error("an upload holds one image, but the pipeline file has several Dockerfiles, or `files`")]
    UploadLacksProducts,
    #[error("{0}")]
    Image(UnusableImage),
    #[error("the address holds credentials, which every viewer would see")]
    CredentialsInSource,
}

fn needed_target(select: &BTreeMap<String, String>) -> String {
    if select.is_empty() {
        "a connected target".to_owned()
    } else {
        format!("a target with {}", joined_labels(select))
    }
}

impl From<InvalidValue> for RuleError {
    fn from(value: InvalidValue) -> Self {
        Rejection::InvalidValue(value).into()
    }
}
