//! Decides when a quarantine gives way (invariant 21). A quarantine keeps a suspect release from
//! replacing one that works. If what runs instead fails too, it would only prolong the outage.

use swell_records::{
    failing_requests::RequestFault,
    fleet::connected,
    health::{HealthState, TargetHealth},
    release::Release,
    rollout::Deployment,
    tables::{ReadTables, TablesError},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::ReleaseId,
};

use crate::{artifact::duplicates, monitoring::health::DeploymentHealth};

/// The release whose quarantine a person's request for `release` ends: that release, or the one of
/// which it is a copy. None if there is no such quarantine, or if it holds.
pub(crate) fn giving_way_to<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &Release,
) -> Result<Option<ReleaseId>, TablesError> {
    let Some(original) = duplicates::quarantined_original(tables, deployment, release)? else {
        return Ok(None);
    };
    // A release that failed its gates has never worked here. While a rollout runs, the failures may
    // still be those of the quarantined release, and an abort is the way back.
    let may_give_way = deployment.has_run(&original)
        && deployment.running_rollout().is_none()
        && is_enforced(Check::WayBack);
    if may_give_way && is_failing(tables, deployment)? { Ok(Some(original)) } else { Ok(None) }
}

/// Whether the deployment fails in a way that another release could mend. A few broken targets
/// among healthy ones do not count, and neither do missing ones.
fn is_failing<T: ReadTables>(tables: &T, deployment: &Deployment) -> Result<bool, TablesError> {
    let has_rollback_failed =
        deployment.quarantine_of_stable().is_some_and(|stable| stable.was_working);
    let health = DeploymentHealth::of(tables, deployment, &connected(tables)?)?;
    let fails_users =
        health.failing.is_some_and(|failing| failing.fault != RequestFault::NoInstance);
    let has_crashed =
        health.state() == HealthState::Down && health.count(TargetHealth::Unhealthy) > 0;
    Ok(has_rollback_failed || fails_users || has_crashed)
}

/// Whether nothing speaks against the stable release, which a rollback is about to leave.
pub(super) fn is_stable_working<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<bool, TablesError> {
    // The rollback may have taken the traffic already, so an outdated record of failures counts.
    if deployment.failing.is_some() {
        return Ok(false);
    }
    let health = DeploymentHealth::of(tables, deployment, &connected(tables)?)?;
    Ok(health.count(TargetHealth::Unhealthy) == 0)
}
