//! The commands that change where instances run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::ids::{DeploymentId, EnvironmentName, ServiceName, TargetName};

/// Actions on placements. Users propose them, unless a variant says otherwise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PlacementAction {
    /// Sets numbers of instances, which hold until the file's own numbers change:
    /// `environment.service-scaled`, `environment.instances-moved`.
    Scale { deployment: DeploymentId, instances: BTreeMap<ServiceName, u32>, why: Option<String> },
    /// Binds an instance with data to another target: `environment.data-moved`. Rejected unless the
    /// old instance has stopped, or its target is lost or removed.
    Move(DataMove),
    /// Takes the leaving targets that have handed over their instances out of the environment.
    /// Appends no event of its own. Proposed by the leader.
    FinishDepartures { environment: EnvironmentName },
}

/// A request to bind an instance to another target.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DataMove {
    pub deployment: DeploymentId,
    pub service: ServiceName,
    /// The instance's present target. Needed only if several instances could be meant.
    pub from: Option<TargetName>,
    pub to: TargetName,
    pub data: MovedData,
    pub why: Option<String>,
}

/// What a moved instance finds on its new target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MovedData {
    /// A person has copied the directories. The instance does not start without them.
    Copied,
    /// The instance starts without data.
    Empty,
}

impl MovedData {
    /// The stable name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Copied => "copied",
            Self::Empty => "empty",
        }
    }
}
