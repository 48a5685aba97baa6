//! Finds circumstances that explain the end of a rollout.

use swell_api::reason;
use swell_records::{
    remedy::Remedy,
    restore::Consent,
    rollout::{Deployment, Rollout, StartReason, TargetSample, deployment_key},
    tables::{ReadTables, TablesError},
};
use swell_rules::rollout::blame::targets_to_blame;

/// The hint for a rollout whose trouble is not its release: it waits behind another rollout, or its
/// machines made it fail.
pub fn circumstance_hint<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
) -> Result<Option<String>, TablesError> {
    let release = &rollout.release;
    let environment = &rollout.environment;
    let deploy = if release.pipeline.is_accessory() {
        format!(
            "`{}`",
            swell_api::remedy::command(&Remedy::start(
                &rollout.deployment_id(),
                Consent::default()
            ))
        )
    } else {
        format!("`swell deploy {} -e {environment} --release {}`", release.pipeline, release.number)
    };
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
