//! Actions on forges and on the triggers of pipelines.

use serde::{Deserialize, Serialize};
use swell_values::ids::{ForgeName, PipelineName};

use super::{Forge, PullRequest, TriggerSettings, status::PendingStatus};

/// Actions on forges and triggers. An action that a server proposes skips any pipeline that no
/// longer has a trigger.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum TriggerAction {
    /// Registers a forge or replaces its settings. Emits `forge.edited` for each changed setting.
    /// Proposed by admins. Reads every pipeline.
    SetForge(Box<Forge>),
    /// Removes a forge. Emits `forge.removed`. Proposed by admins. Reads every pipeline.
    RemoveForge { name: ForgeName },
    /// Replaces the settings of a pipeline's trigger. Emits `pipeline.edited` for each changed
    /// setting. Proposed by people. Rejected if the pipeline's repository is hosted by Groundswell.
    Set { pipeline: PipelineName, settings: TriggerSettings },
    /// Asks the leader to compare these pipelines with their repositories. Proposed for a webhook
    /// delivery with a valid signature.
    Deliver { pipelines: Vec<PipelineName>, pull_request: Option<PullRequest> },
    /// Records the result of listing a repository's refs. Proposed by the leader if the result
    /// differs from state.
    RecordListing {
        pipeline: PipelineName,
        default_ref: Option<String>,
        pull_requests_after: Option<u64>,
    },
    /// Records why refs could not be listed. Only the first of consecutive failures emits
    /// `pipeline.poll-failed`. Proposed by the leader.
    RecordPollFailure { pipeline: PipelineName, why: String },
    /// Removes pending statuses that were sent or abandoned, unless newer ones have replaced them.
    /// Proposed by the leader.
    RecordStatuses { pipeline: PipelineName, done: Vec<PendingStatus>, failure: Option<String> },
}
