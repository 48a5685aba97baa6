//! The stages of a switch, which rollouts ask for and targets report.

use serde::{Deserialize, Serialize};
use swell_pipeline_file::Service;
use swell_values::ids::RolloutId;

/// A stage of one rollout's switch. A target reports it once it has done its part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchStep {
    pub rollout: RolloutId,
    pub stage: SwitchStage,
}

/// The stages of a switch, in their order. Only the last makes users wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwitchStage {
    /// Targets fetch the new release.
    Fetch,
    /// Workers and scheduled jobs stop.
    StopWorkers,
    /// All other services stop too.
    Hold,
}

impl SwitchStage {
    /// Whether the old release's instances of `service` are stopped in this stage.
    pub fn stops(self, service: &Service) -> bool {
        match self {
            Self::Fetch => false,
            Self::StopWorkers => service.ports.is_empty(),
            Self::Hold => true,
        }
    }
}
