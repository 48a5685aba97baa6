//! Actions on forges and on the triggers of pipelines.

use serde::{Deserialize, Serialize};

use super::{
    forge::Forge,
    state::{PullRequest, TriggerSettings},
    status::PendingStatus,
};
use crate::ids::{ForgeName, PipelineName};

/// Actions on forges and triggers. Those of servers pass over a pipeline that has no trigger any
/// more.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum TriggerAction {
    /// Registers a forge or replaces its settings: `forge.edited` for each. Proposed by admins.
    /// Reads every pipeline.
    SetForge(Box<Forge>),
    /// Removes a forge: `forge.removed`. Proposed by admins. Reads every pipeline.
    RemoveForge { name: ForgeName },
    /// Replaces the settings of a pipeline's trigger: `pipeline.edited` for each. Proposed by
    /// people. Rejected for a hosted repository.
    Set { pipeline: PipelineName, settings: TriggerSettings },
    /// Has the leader compare pipelines with their repositories. Proposed for a delivery whose
    /// signature holds.
    Deliver { pipelines: Vec<PipelineName>, pull_request: Option<PullRequest> },
    /// Records what a listing of refs showed. Proposed by the leader where state has something
    /// else.
    RecordListing {
        pipeline: PipelineName,
        default_ref: Option<String>,
        pull_requests_after: Option<u64>,
    },
    /// Records why refs could not be listed: `pipeline.poll-failed` the first time in a row.
    /// Proposed by the leader.
    RecordPollFailure { pipeline: PipelineName, why: String },
    /// Forgets statuses that were sent or given up, unless newer ones took their place. Proposed by
    /// the leader.
    RecordStatuses { pipeline: PipelineName, done: Vec<PendingStatus>, failure: Option<String> },
}
