//! Finds the addresses of healthy instances from their targets' last reports, for HTTP gates and
//! service discovery. Gateways' routes are derived elsewhere.

use std::net::SocketAddr;

use swell_records::{
    fleet::{
        Target,
        observation::{InstanceObserved, InstanceState, Observation, observation_key},
    },
    release::Release,
    rollout::{Deployment, Rollout, deployment_key},
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::{DeploymentId, EnvironmentName, PipelineName, ServiceName};

/// The most instances that an HTTP gate sends requests to.
const CHECKED_MAX: usize = 20;

/// The target `index` with those of its instances of `pipeline` in `environment` that pass their
/// probes, warm ones included.
pub fn answering_on<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    environment: &EnvironmentName,
    index: u32,
) -> Result<Option<(Target, Vec<InstanceObserved>)>, TablesError> {
    let deployment = DeploymentId::new(pipeline, environment);
    let Some(Observation { mut report, .. }) = tables.get(&observation_key(&deployment, index))?
    else {
        return Ok(None);
    };
    let answers = |state| matches!(state, InstanceState::Serving | InstanceState::Warm);
    report.instances.retain(|instance| answers(instance.state));
    Ok(tables.get::<Target>(&key(index))?.map(|target| (target, report.instances)))
}

/// The addresses of the new instances of `service` that an HTTP gate checks, which are a sample
/// from the current wave. `release` must be the rollout's release.
pub fn checked<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    release: &Release,
    service: &ServiceName,
) -> Result<Vec<SocketAddr>, TablesError> {
    let settings = release.file.service.get(service);
    let port = settings.and_then(|service| service.traffic_port());
    let mut healthy = rollout.sets.healthy.clone();
    if let Some((settings, deployment)) = settings
        .zip(tables.get::<Deployment>(&deployment_key(&rollout.environment, &rollout.pipeline))?)
    {
        healthy = deployment.placement.running(service, settings, &healthy).targets();
    }

    let of_wave = rollout.wave_targets(&healthy);
    let mut addresses = Vec::new();
    for index in if of_wave.is_empty() { &healthy } else { &of_wave }.iter().take(CHECKED_MAX) {
        let Some((target, instances)) =
            answering_on(tables, &rollout.pipeline, &rollout.environment, index)?
        else {
            continue;
        };
        let new = instances
            .iter()
            .filter(|instance| instance.release == release.id && instance.service == *service);
        addresses.extend(new.filter_map(|instance| {
            Some(SocketAddr::new(target.info.address, *instance.ports.get(port?)?))
        }));
    }
    Ok(addresses)
}
