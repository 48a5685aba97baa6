//! Builds the view of what a deployment ran at a given time.

use swell_api::fleet::placement::{ChangingView, PlacementView};
use swell_rules::rollout::past_release::{Placement, PlacementPhase};
use swell_values::ids::{EnvironmentName, PipelineName};

/// Builds the view of a placement, with its summary.
pub fn placement_view(
    pipeline: &PipelineName,
    environment: &EnvironmentName,
    Placement { release, rollout, phase }: Placement,
) -> PlacementView {
    let release = release.map(|release| release.to_string());
    let stable = release.as_deref().unwrap_or("nothing");
    let (summary, changing) = match phase {
        PlacementPhase::Settled => (stable.to_owned(), None),
        PlacementPhase::Mixed => (
            format!("{stable}, except on the targets that {rollout} left behind when it failed"),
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
    PlacementView {
        pipeline,
        environment,
        release,
        rollout: rollout.to_string(),
        changing,
        summary,
    }
}
