//! What the names of an environment need to know about one deployment.

use std::net::SocketAddr;

use roaring::RoaringBitmap;
use swell_pipeline_file::Service;
use swell_records::{
    fleet::{
        ObservedTargets, Target,
        chunk::chunk_numbers,
        existing_of, is_member,
        observation::{Observation, observation_key},
    },
    release::{Release, release_key},
    restore::{Restore, inventory::fixed_ports},
    rollout::Deployment,
    tables::{ReadTables, TablesError, key},
    team::Owned,
};
use swell_values::ids::{PortName, ServiceName, TeamName};
use swell_wire::names::Destination;

use super::{callable::present_releases, direct::DirectNames};

/// A deployment that runs something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Participant {
    pub team: Option<TeamName>,
    /// Whether one of its services has a private network.
    pub is_private: bool,
    pub is_detached: bool,
    /// Where it is reached, if it is an accessory.
    pub accessory: Option<Destination>,
    /// Where its services are reached without a gateway, if it is an application.
    pub direct: DirectNames,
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

        let accessory = match deployment.pipeline.accessory() {
            Some(name) if is_detached => detached_destination(tables, deployment, &name)?,
            Some(name) => Some(destination(tables, deployment, &name, &releases)?),
            None => None,
        };
        let mut direct = DirectNames::default();
        if !deployment.pipeline.is_accessory() && !is_detached {
            direct = DirectNames::of(tables, deployment, &releases)?;
        }
        let mut services = releases.iter().flat_map(|release| release.file.service.values());
        let is_private = services.any(Service::is_private);
        let team = Owned::Pipeline(deployment.pipeline.owner()).team(tables)?;
        Ok(Some(Self { team, is_private, is_detached, accessory, direct }))
    }
}

/// Where an accessory is reached. Only the target that it is placed on is believed.
fn destination<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    name: &ServiceName,
    releases: &[Release],
) -> Result<Destination, TablesError> {
    // An instance that is being replaced keeps the name until its replacement serves.
    let kept = deployment.placement.entries(name).flat_map(|entry| entry.kept.targets());
    let placed = deployment.placement.entries(name).flat_map(|entry| entry.placed.targets());
    let targets = Vec::from_iter(kept.chain(placed));
    locate(tables, deployment, ports_in(releases, name), &targets)
}

/// Where a detached accessory is reached. The backup may have its target and its ports wrong, so
/// both come from the fleet. `None` while they are in doubt: agents then keep the name they have.
fn detached_destination<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    name: &ServiceName,
) -> Result<Option<Destination>, TablesError> {
    let Some(target) = only_target(tables, deployment, name)? else { return Ok(None) };
    let held = deployment.detached.as_ref().and_then(|detachment| detachment.services.get(name));
    let mut ports = ports_in(&present_releases(tables, deployment)?, name);
    ports.extend(held.into_iter().flat_map(|held| held.fixed_ports.clone()));
    if ports.is_empty() {
        return Ok(None);
    }
    locate(tables, deployment, ports, &[target]).map(Some)
}

/// The one target that runs a detached accessory. `None` if several report it, or if the target
/// that the backup names has not spoken yet. A target outside the environment is not believed.
fn only_target<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    name: &ServiceName,
) -> Result<Option<u32>, TablesError> {
    let entries = deployment.placement.entries(name);
    let placed: RoaringBitmap = entries.flat_map(|entry| entry.placed.targets()).collect();
    let surveyed = Restore::load(tables)?.unwrap_or_default().surveyed;
    if !existing_of(tables, &(&placed - &surveyed))?.is_empty() {
        return Ok(None);
    }

    let candidates = (placed | &deployment.keepers) - &deployment.fence.targets;
    let mut running = RoaringBitmap::new();
    for chunk in chunk_numbers(&candidates) {
        let observed = ObservedTargets::load(tables, chunk, &deployment.id())?;
        let Some(tallies) = observed.instances.get(name) else { continue };
        for (_, reporters) in tallies.iter() {
            running |= reporters.bitmap(chunk) & &candidates;
        }
    }

    let Some(first) = running.min() else { return Ok(None) };
    let is_certain = running.len() == 1 && is_member(tables, &deployment.environment, first)?;
    Ok(is_certain.then_some(first))
}

fn ports_in(releases: &[Release], name: &ServiceName) -> Vec<(PortName, u16)> {
    let services = releases.iter().filter_map(|release| release.file.service.get(name));
    services.flat_map(fixed_ports).collect()
}

/// Leads each of `ports` to the first of `targets` that reports it.
fn locate<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    ports: Vec<(PortName, u16)>,
    targets: &[u32],
) -> Result<Destination, TablesError> {
    let mut destination = Destination::default();
    for (port, number) in ports {
        let addresses = destination.ports.entry(number).or_default();
        if addresses.is_empty() {
            addresses.extend(address(tables, deployment, &port, targets)?);
        }
    }
    Ok(destination)
}

/// Where an accessory's port is mapped.
fn address<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    port: &PortName,
    targets: &[u32],
) -> Result<Option<SocketAddr>, TablesError> {
    for &number in targets.iter().filter(|target| !deployment.fence.targets.contains(**target)) {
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
