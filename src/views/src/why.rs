//! Finds circumstances that explain the end of a rollout.

use swell_api::{fleet::health::HealthView, reason, remedy};
use swell_records::{
    fleet::connected,
    remedy::Remedy,
    restore::Consent,
    rollout::{Deployment, Rollout, StartReason, TargetSample, deployment_key},
    tables::{ReadTables, TablesError},
};
use swell_rules::rollout::blame::targets_to_blame;

use crate::health::health_view;

/// The health of the deployment of `rollout`, if its remedies are the way on from that rollout:
/// either no other rollout has followed, or it is running and the deployment has a diagnosis.
pub fn health_since<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
) -> Result<Option<HealthView>, TablesError> {
    let deployment = Deployment::load(tables, &rollout.deployment_id())?;
    if deployment.rollout == Some(rollout.id) {
        let health = health_view(tables, &deployment, &connected(tables)?)?;
        return Ok((!health.causes.is_empty()).then_some(health));
    }
    let is_last = deployment.history.first().is_some_and(|last| last.rollout == rollout.id);
    if !is_last || deployment.open_rollouts().next().is_some() {
        return Ok(None);
    }
    health_view(tables, &deployment, &connected(tables)?).map(Some)
}

/// The hint for a rollout whose trouble is not its release: it waits behind another rollout, or its
/// machines made it fail.
pub fn circumstance_hint<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
) -> Result<Option<String>, TablesError> {
    let release = &rollout.release;
    let environment = &rollout.environment;
    let deploy = format!("`{}`", remedy::command(&deploy_again(rollout)));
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
    let targets = targets_to_blame(rollout, cause);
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

/// The command that repeats `rollout`. An accessory takes its definition from its application.
fn deploy_again(rollout: &Rollout) -> Remedy {
    let deployment = rollout.deployment_id();
    let consent = Consent::default();
    if rollout.release.pipeline.is_accessory() {
        Remedy::start(&deployment, consent)
    } else {
        Remedy::Deploy { deployment, release: Some(rollout.release.clone()), consent }
    }
}
