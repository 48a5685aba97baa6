//! What the names of an environment need to know about one deployment.

use std::net::SocketAddr;

use swell_pipeline_file::{Port, Service};
use swell_records::{
    fleet::{
        Target,
        observation::{Observation, observation_key},
    },
    release::{Release, release_key},
    rollout::Deployment,
    tables::{ReadTables, TablesError, key},
    team::Owned,
};
use swell_values::ids::{PortName, ServiceName, TeamName};
use swell_wire::names::Destination;

use super::callable::present_releases;

/// A deployment that runs something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Participant {
    pub team: Option<TeamName>,
    /// Whether one of its services has a private network.
    pub is_private: bool,
    pub is_detached: bool,
    /// Where it is reached, if it is an accessory.
    pub accessory: Option<Destination>,
}

impl Participant {
    /// Describes `deployment`. `None` if it runs nothing.
    pub fn of<T: ReadTables>(
        tables: &T,
        deployment: &Deployment,
    ) -> Result<Option<Self>, TablesError> {
        let is_detached = deployment.is_detached();
        let recorded = deployment.as_recorded();
        let mut releases = present_releases(tables, &recorded)?;
        for id in recorded.retained.iter().filter_map(|(release, _)| release.as_ref()) {
            releases.extend(tables.get::<Release>(&release_key(id))?);
        }
        if releases.is_empty() && !is_detached {
            return Ok(None);
        }

        // After a restore, agents know better where an accessory is.
        let accessory = match deployment.pipeline.accessory() {
            Some(name) if !is_detached => Some(destination(tables, deployment, &name, &releases)?),
            _ => None,
        };
        let mut services = releases.iter().flat_map(|release| release.file.service.values());
        let is_private = services.any(Service::is_private);
        let team = Owned::Pipeline(deployment.pipeline.owner()).team(tables)?;
        Ok(Some(Self { team, is_private, is_detached, accessory }))
    }
}

fn destination<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    name: &ServiceName,
    releases: &[Release],
) -> Result<Destination, TablesError> {
    let mut destination = Destination::default();
    for service in releases.iter().filter_map(|release| release.file.service.get(name)) {
        for (port, kind) in &service.ports {
            let Port::Fixed(number) = kind else { continue };
            let addresses = destination.ports.entry(*number).or_default();
            if addresses.is_empty() {
                addresses.extend(address(tables, deployment, name, port)?);
            }
        }
    }
    Ok(destination)
}

/// Where an accessory's port is mapped. Only the target that it is placed on is believed.
fn address<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    name: &ServiceName,
    port: &PortName,
) -> Result<Option<SocketAddr>, TablesError> {
    // An instance that is being replaced keeps the name until its replacement serves.
    let kept = deployment.placement.entries(name).flat_map(|entry| entry.kept.targets());
    let placed = deployment.placement.entries(name).flat_map(|entry| entry.placed.targets());

    for number in kept.chain(placed) {
        let seen: Option<Observation> = tables.get(&observation_key(&deployment.id(), number))?;
        let mut instances = seen.iter().flat_map(|seen| &seen.report.instances);

        if let Some(mapped) = instances.find_map(|instance| instance.ports.get(port))
            && let Some(target) = tables.get::<Target>(&key(number))?
        {
            return Ok(Some(SocketAddr::new(target.info.address, *mapped)));
        }
    }
    Ok(None)
}
