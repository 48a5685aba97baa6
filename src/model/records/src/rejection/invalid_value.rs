//! Typed reasons for which a value in a command is not acceptable.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_pipeline_file::INSTANCES_MAX;
use swell_values::ids::{EnvironmentName, ServiceName, TargetName};

use super::{Rejection, RuleError};
use crate::{fleet::CACHE_LABEL, token::grant::joined_labels};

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
}

impl InvalidValue {
    /// Advice on how to resolve the rejection.
    pub fn hint(&self) -> &'static str {
        match self {
            Self::CacheLabel => "change it in the agent's settings",
            Self::ReusableJoinToken => "create such a token with `swell cluster token`",
            Self::Relabeled(_) => "join with its current labels",
            Self::InstanceCount => "choose a number in that range, or undeploy the pipeline",
            Self::SourceWithoutData { .. } | Self::SourceAmbiguous(_) => {
                "name a target with --from; `swell status PIPELINE` shows where the data is"
            }
            Self::DestinationTaken { .. } | Self::DestinationOutside { .. } => {
                "name another target with --to"
            }
            Self::DestinationNotSelected { .. } => {
                "add the labels with `swell fleet label`, or name another target with --to"
            }
        }
    }
}

impl From<InvalidValue> for RuleError {
    fn from(value: InvalidValue) -> Self {
        Rejection::InvalidValue(value).into()
    }
}
