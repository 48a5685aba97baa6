//! Names the last release that worked (invariant 21).

use swell_records::{
    fleet::Environment,
    rejection::RuleError,
    release::{Release, release_key},
    rollout::{Deployment, Purpose, RolloutState, default_goal},
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::ReleaseId;

use super::planning::check_requested_release;

/// The release to which one command takes a failing deployment back. That command is a rollback, or
/// a deploy if the release is still the stable one because a rollback failed to leave it.
///
/// None if no other release has worked, or if none can be deployed any more. Also None for a
/// detached deployment, whose history may be incomplete.
pub fn way_back<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Option<ReleaseId>, TablesError> {
    if deployment.is_detached() || deployment.running_rollout().is_some() {
        return default_goal(tables, deployment);
    }

    // A rollback can be the change that broke the deployment, for example by bringing back an old
    // password. Even older releases would then fail too, so the release that it left comes first.
    // Each release that turns out to fail is left without that mark, so the search ends.
    let deploys = deployment.history.iter().filter(|past| past.is_distinct_deploy());
    let earlier = deploys.map(|past| &past.release).filter(|id| is_untainted(deployment, id));
    for id in deployment.left_working().into_iter().chain(earlier) {
        if is_accepted(tables, deployment, id)? {
            return Ok(Some(id.clone()));
        }
    }
    Ok(None)
}

/// Whether `release` is an earlier one that has neither been quarantined nor failed to come back.
fn is_untainted(deployment: &Deployment, release: &ReleaseId) -> bool {
    let last = deployment.history.iter().find(|past| past.release == *release);
    deployment.stable.as_ref() != Some(release)
        && !deployment.is_quarantined(release)
        && last.is_none_or(|last| last.end != RolloutState::Failed)
}

/// Whether the command that leads back to the release `id` would be accepted.
pub(crate) fn is_accepted<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    id: &ReleaseId,
) -> Result<bool, TablesError> {
    let environment: Option<Environment> = tables.get(&key(deployment.environment.as_str()))?;
    let Some(environment) = environment else { return Ok(false) };
    let Some(release) = tables.get::<Release>(&release_key(id))? else { return Ok(false) };

    let is_stable = deployment.stable.as_ref() == Some(id);
    let purpose = if is_stable { Purpose::Deploy } else { Purpose::Rollback };
    match check_requested_release(tables, &environment, &release, Some(deployment), purpose) {
        Ok(_) => Ok(true),
        Err(RuleError::Rejected(_)) => Ok(false),
        Err(RuleError::Tables(error)) => Err(error),
    }
}
