//! The API's explanation of a build or rollout.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{build::BuildView, event::EventView, remedy::RemedyView, rollout::RolloutView};

/// Explanation of the state of a build or rollout.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct WhyView {
    /// Id of the build or rollout, such as `r7`.
    pub id: String,
    /// The state and its reason, in a sentence.
    pub summary: String,
    /// Advice on what to do, if anything can be done.
    pub hint: Option<String>,
    /// The remedies that `hint` begins with, best first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<RemedyView>,
    /// The build, if `id` names one.
    pub build: Option<BuildView>,
    /// The rollout, if `id` names one.
    pub rollout: Option<RolloutView>,
    /// The newest 200 events of the build or rollout, oldest first.
    pub events: Vec<EventView>,
    /// Whether older events may be missing from `events`. `/v1/events` lists all events of a
    /// subject.
    pub events_truncated: bool,
}
