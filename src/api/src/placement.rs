//! The API's view of a deployment at a past time.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use swell_model::{
    ids::{EnvironmentName, PipelineName},
    rollout::placement::{Placement, PlacementPhase},
};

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

impl PlacementView {
    /// Builds the view of a placement, with its summary.
    pub fn new(
        pipeline: &PipelineName,
        environment: &EnvironmentName,
        Placement { release, rollout, phase }: Placement,
    ) -> Self {
        let release = release.map(|release| release.to_string());
        let stable = release.as_deref().unwrap_or("nothing");
        let (summary, changing) = match phase {
            PlacementPhase::Settled => (stable.to_owned(), None),
            PlacementPhase::Mixed => (
                format!(
                    "{stable}, except on the targets that {rollout} left behind when it failed"
                ),
                None,
            ),
            PlacementPhase::UndeployedLater => {
                (format!("{stable}, unless it was undeployed by then"), None)
            }
            PlacementPhase::Changing { to, wave, wave_count } => {
                let summary = format!("wave {wave} of {wave_count}, from {stable} to {to}");
                (summary, Some(ChangingView { to: to.to_string(), wave, wave_count }))
            }
        };

        let pipeline = pipeline.to_string();
        let environment = environment.to_string();
        Self { pipeline, environment, release, rollout: rollout.to_string(), changing, summary }
    }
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
