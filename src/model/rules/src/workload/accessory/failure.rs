//! Finds the accessory that may be why its application fails.

use swell_records::{
    fleet::{
        connected,
        observation::{Observation, observation_key},
    },
    rollout::{Deployment, accessories_of},
    tables::{ReadTables, TablesError},
};
use swell_values::{ids::PipelineName, units::Timestamp};

use crate::monitoring::health::DeploymentHealth;

/// The first accessory of `owner` that does not serve, or has restarted after a failure `since`.
pub(crate) fn failed_accessory<T: ReadTables>(
    tables: &T,
    owner: &Deployment,
    since: Timestamp,
) -> Result<Option<PipelineName>, TablesError> {
    for accessory in accessories_of(tables, &owner.id())? {
        if accessory.stable.is_some() && has_failed(tables, &accessory, since)? {
            return Ok(Some(accessory.pipeline));
        }
    }
    Ok(None)
}

fn has_failed<T: ReadTables>(
    tables: &T,
    accessory: &Deployment,
    since: Timestamp,
) -> Result<bool, TablesError> {
    let health = DeploymentHealth::of(tables, accessory, &connected(tables)?)?;
    let Some(service) = health.services.values().next() else { return Ok(false) };
    if service.serving == 0 {
        return Ok(true);
    }

    // A restart has no time of its own, but a steady instance sends no reports.
    let Some(target) = service.targets.min() else { return Ok(false) };
    let seen: Option<Observation> = tables.get(&observation_key(&accessory.id(), target))?;
    Ok(health.restarts > 0 && seen.is_some_and(|seen| seen.at >= since))
}
