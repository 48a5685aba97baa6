//! Leads a service's name straight to its instances, on the ports that no gateway carries.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use roaring::RoaringBitmap;
use swell_records::{
    domain::Exposure,
    fleet::{
        Target, lost_of, members,
        observation::{InstanceObserved, InstanceState, Observation, observation_key},
    },
    release::Release,
    restore::inventory::fixed_ports,
    rollout::Deployment,
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::{PortName, ServiceName};
use swell_wire::names::Destination;

use super::callable::has_callers;
use crate::workload::reported::Reported;

/// The most targets whose instances get the connections to one name. Every member of the
/// environment is sent these addresses, and again when they change.
const TARGETS_MAX: usize = 16;

/// Where the services of an application are reached without a gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirectNames {
    pub destinations: BTreeMap<ServiceName, Destination>,
    /// The targets that the destinations lead to.
    chosen: RoaringBitmap,
    /// Whether a further target would be chosen too.
    has_room: bool,
}

impl DirectNames {
    /// Finds the instances of `deployment`, whose targets may run any of `releases`.
    pub(super) fn of<T: ReadTables>(
        tables: &T,
        deployment: &Deployment,
        releases: &[Release],
    ) -> Result<Self, TablesError> {
        let mut names = Self::default();
        let wanted = direct_ports(releases);
        if wanted.is_empty() {
            return Ok(names);
        }

        let members = members(tables, &deployment.environment)?;
        let present = &members - lost_of(tables, &members)? - &deployment.fence.targets;
        let reported = Reported::of(tables, &deployment.id(), &present)?;
        for (service, ports) in wanted {
            // A target that should not run the service must not be able to claim its connections.
            let mut placed = RoaringBitmap::new();
            for settings in releases.iter().filter_map(|it| it.file.service.get(&service)) {
                placed |= deployment.placement.running(&service, settings, &present).targets();
            }
            let serving = reported.service(&service).serving.targets() & placed;
            let targets = RoaringBitmap::from_iter(serving.iter().take(TARGETS_MAX));
            let instances = instances_on(tables, deployment, &service, &targets)?;
            names.destinations.insert(service, lead(&ports, &instances));
            names.has_room |= targets.len() < TARGETS_MAX as u64;
            names.chosen |= targets;
        }
        Ok(names)
    }

    /// Whether a report of `target` can change the destinations. In a large fleet, most cannot.
    pub fn depends_on(&self, target: u32) -> bool {
        self.has_room || self.chosen.contains(target)
    }
}

/// The numbered ports of the private services, without those on which gateways carry calls.
fn direct_ports(releases: &[Release]) -> BTreeMap<ServiceName, BTreeSet<(PortName, u16)>> {
    let mut all: BTreeMap<ServiceName, BTreeSet<_>> = BTreeMap::new();
    for file in releases.iter().map(|release| &release.file).filter(|file| has_callers(file)) {
        for (name, service) in file.service.iter().filter(|(_, service)| service.is_private()) {
            let mut ports = fixed_ports(service);
            if Exposure::of(service).is_some() && service.speaks_http() {
                ports.retain(|port, _| service.traffic_port() != Some(port));
            }
            if !ports.is_empty() {
                all.entry(name.clone()).or_default().extend(ports);
            }
        }
    }
    all
}

/// The serving instances of `service` on `targets`, each with the address of its target.
///
/// No judge sees these connections. So while a target has two releases, they stay with the stable
/// one, until the rollout has ended.
fn instances_on<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
    targets: &RoaringBitmap,
) -> Result<Vec<(Target, InstanceObserved)>, TablesError> {
    let mut all = Vec::new();
    for number in targets {
        let seen: Option<Observation> = tables.get(&observation_key(&deployment.id(), number))?;
        let Some((seen, target)) = seen.zip(tables.get::<Target>(&key(number))?) else { continue };

        let is_stable = |one: &InstanceObserved| deployment.stable.as_ref() == Some(&one.release);
        let mut usable = seen.report.instances.clone();
        usable.retain(|one| {
            let is_kept = one.state == InstanceState::Warm && is_stable(one);
            one.service == *service && (one.state == InstanceState::Serving || is_kept)
        });
        if usable.iter().any(is_stable) {
            usable.retain(is_stable);
        }
        all.extend(usable.into_iter().map(|instance| (target.clone(), instance)));
    }
    Ok(all)
}

fn lead(
    ports: &BTreeSet<(PortName, u16)>,
    instances: &[(Target, InstanceObserved)],
) -> Destination {
    let mut destination = Destination::default();
    for (port, number) in ports {
        let addresses = destination.ports.entry(*number).or_default();
        for (target, instance) in instances {
            let mapped = instance.ports.get(port);
            addresses.extend(mapped.map(|mapped| SocketAddr::new(target.info.address, *mapped)));
        }
        addresses.sort_unstable();
        addresses.dedup();
        addresses.truncate(2 * TARGETS_MAX);
    }
    destination
}
