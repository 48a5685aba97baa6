//! The API's explanation of a build or rollout.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{build::BuildView, event::EventView, reason, rollout::RolloutView};
use swell_model::{
    rollout::{Deployment, Rollout, StartReason, TargetSample, deployment_key},
    tables::{ReadTables, TablesError},
};

/// Explanation of the state of a build or rollout.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct WhyView {
    /// Id of the build or rollout, such as `r7`.
    pub id: String,
    /// The state and its reason, in a sentence.
    pub summary: String,
    /// Advice on what to do, if anything can be done.
    pub hint: Option<String>,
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

/// The hint for a rollout whose trouble is not its release: it waits behind another rollout, or its
/// machines made it fail.
pub fn circumstance_hint<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
) -> Result<Option<String>, TablesError> {
    let release = &rollout.release;
    let environment = &rollout.environment;
    let deploy = format!(
        "`swell deploy {} -e {environment} --release {}`",
        release.pipeline, release.number
    );
    let Some(deployment) =
        tables.get::<Deployment>(&deployment_key(environment, &rollout.pipeline))?
    else {
        return Ok(None);
    };

    if let Some(earlier) = deployment.rollout
        && deployment.next == Some(rollout.id)
    {
        let then = match rollout.start_reason {
            StartReason::Requested(_) => String::new(),
            _ => format!(", which holds automatic deploys, and then run {deploy}"),
        };
        return Ok(Some(format!(
            "`swell why {earlier}` says what {earlier} waits for; to go on without it, \
             run `swell abort {earlier}`{then}"
        )));
    }

    let Some(cause) = &rollout.rollback_reason else { return Ok(None) };
    let targets = rollout.targets_to_blame(cause);
    if targets.is_empty() || deployment.is_quarantined(release) {
        return Ok(None);
    }
    let targets = reason::targets(&TargetSample::of(tables, &targets)?);
    let mishap = match rollout.failures.iter().find(|failed| !failed.reverting) {
        Some(failed) => format!("could not start it; {}", failed.failure.hint),
        None => "rebooted or lost contact".to_owned(),
    };
    Ok(Some(format!(
        "{release} is not quarantined, because {targets} {mishap}; try again with {deploy}"
    )))
}
