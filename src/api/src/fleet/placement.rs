//! The API's view of a deployment at a past time.

use serde::{Deserialize, Serialize};
use swell_values::ids::PipelineName;
use utoipa::{IntoParams, ToSchema};

/// The release that a pipeline ran in an environment at a given time.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PlacementView {
    /// Name of the pipeline.
    pub pipeline: String,
    /// Name of the environment.
    pub environment: String,
    /// The stable release at that time. Null if the first deploy had not finished yet.
    pub release: Option<String>,
    /// Id of the last rollout that had started by then.
    pub rollout: String,
    /// Position of that rollout, if it was running.
    pub changing: Option<ChangingView>,
    /// The other fields summarized in a phrase, such as `wave 3 of 5, from shop@11 to shop@12`.
    pub summary: String,
}

/// Position of a rollout at a given time.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ChangingView {
    /// Release that the rollout was deploying.
    pub to: String,
    /// Number of the last wave that had begun, from 1.
    pub wave: u32,
    /// Number of waves in the rollout.
    pub wave_count: u32,
}

/// The time and the pipelines to query.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PlacementQuery {
    /// The time, in milliseconds since 1970.
    pub at: u64,
    /// Returns only the placements of this pipeline.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// Number of pipelines, 1 to 500. Default: 50.
    #[param(minimum = 1, maximum = 500)]
    pub limit: Option<usize>,
}
