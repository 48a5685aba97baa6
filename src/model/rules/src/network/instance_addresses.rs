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

/// The most targets that an HTTP gate sends requests to.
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
pub fn addresses_to_check<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    release: &Release,
    service: &ServiceName,
) -> Result<Vec<SocketAddr>, TablesError> {
    let Some(settings) = release.file.service.get(service) else { return Ok(Vec::new()) };
    let Some(port_name) = settings.traffic_port() else { return Ok(Vec::new()) };

    // A target counts as healthy for the release as a whole, even if this service is placed
    // elsewhere. Such targets must go before the sample is taken. Otherwise they could fill it, and
    // the gate would find no instance.
    let mut healthy = rollout.sets.healthy.clone();
    let deployment = deployment_key(&rollout.environment, &rollout.pipeline);
    if let Some(deployment) = tables.get::<Deployment>(&deployment)? {
        healthy = deployment.placement.running(service, settings, &healthy).targets();
    }

    // The gate judges what the current wave has changed, since earlier waves have passed it
    // already. But a wave may have no healthy target with this service. The instances of the other
    // waves then stand in, because they run the same release.
    let of_wave = rollout.wave_targets(&healthy);
    let candidates = if of_wave.is_empty() { healthy } else { of_wave };

    let mut addresses = Vec::new();
    for index in candidates.iter().take(CHECKED_MAX) {
        let Some((target, instances)) =
            answering_on(tables, &rollout.pipeline, &rollout.environment, index)?
        else {
            continue;
        };

        // The old release may still answer on the same target, and must not pass the gate for the
        // new one.
        for instance in instances {
            if instance.release == release.id
                && instance.service == *service
                && let Some(port) = instance.ports.get(port_name)
            {
                addresses.push(SocketAddr::new(target.info.address, *port));
            }
        }
    }
    Ok(addresses)
}
