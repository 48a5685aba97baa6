//! Finds the accessory that may be why its application fails.

use swell_records::{
    cluster::Cluster,
    fleet::{
        connected,
        observation::{Observation, observation_key},
    },
    rollout::{Deployment, accessories_of},
    tables::{ReadTables, TablesError},
};
use swell_values::{ids::PipelineName, units::Millis};

use crate::health::DeploymentHealth;

/// How long a restart explains failed requests. They are reported for over a minute afterward.
const RESTART_EXPLAINS_FOR: Millis = Millis::from_secs(120);

/// The first accessory of `owner` that does not serve, or has just restarted after a failure.
pub(crate) fn failed_accessory<T: ReadTables>(
    tables: &T,
    owner: &Deployment,
) -> Result<Option<PipelineName>, TablesError> {
    for accessory in accessories_of(tables, &owner.id())? {
        if accessory.stable.is_some() && has_failed(tables, &accessory)? {
            return Ok(Some(accessory.pipeline));
        }
    }
    Ok(None)
}

fn has_failed<T: ReadTables>(tables: &T, accessory: &Deployment) -> Result<bool, TablesError> {
    let health = DeploymentHealth::of(tables, accessory, &connected(tables)?)?;
    let Some(service) = health.services.values().next() else { return Ok(false) };
    if service.serving == 0 {
        return Ok(true);
    }

    // A restart has no time of its own, but a steady instance sends no reports.
    let Some(target) = service.targets.min() else { return Ok(false) };
    let seen: Option<Observation> = tables.get(&observation_key(&accessory.id(), target))?;
    let now = Cluster::load(tables)?.clock.now;
    Ok(health.restarts > 0 && seen.is_some_and(|seen| now.since(seen.at) < RESTART_EXPLAINS_FOR))
}
