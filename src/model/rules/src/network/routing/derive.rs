//! Derives a whole route table from state. The table has the healthy instances of every service
//! that has a port. [`RoutedStandings`] decides when instances on cordoned and lost targets are
//! left out.
//!
//! Tests and the simulation compare this table with the one that servers update incrementally.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};

use roaring::RoaringBitmap;
use swell_pipeline_file::{ProxySettings, Service};
use swell_records::{
    cluster::Cluster,
    fleet::{
        Target, lost, members,
        observation::{InstanceObserved, InstanceState, Observation},
    },
    release::{Release, release_key},
    rollout::{Deployment, RolloutHead},
    tables::{Key, ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::{ReleaseId, ServiceName},
    service::ServiceKey,
};
use swell_wire::{
    desired::StateVersion,
    routing::table::{
        Instance, InstanceState as Routed, RouteTable, RoutedStandings, ServiceRoute, Standing,
    },
};

/// The route table as of the log index `applied`.
pub fn route_table<T: ReadTables>(tables: &T, applied: u64) -> Result<RouteTable, TablesError> {
    let lost = lost(tables)?;
    let mut services = Vec::new();
    for deployment in tables.scan::<Deployment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        services.extend(routes_of(tables, &deployment, &lost, applied)?);
    }
    let cluster = Cluster::load(tables)?;
    Ok(RouteTable::new(StateVersion { cluster: cluster.generation, index: applied }, services))
}

/// An instance with the standing of its target.
type Candidate = (Instance, Standing);

type ByRelease = BTreeMap<ReleaseId, Vec<Candidate>>;

fn routes_of<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    lost: &RoaringBitmap,
    applied: u64,
) -> Result<Vec<(ServiceKey, Arc<ServiceRoute>)>, TablesError> {
    let rollout: Option<RolloutHead> =
        deployment.rollout.map(|id| tables.get(&key(id.0))).transpose()?.flatten();
    // Route the services of both releases, so that a service that the new release drops is served
    // until its last instance is gone.
    let present = rollout
        .as_ref()
        .map(|rollout| &rollout.release)
        .into_iter()
        .chain(deployment.stable.as_ref());
    let mut releases = Releases::default();
    let mut names: BTreeSet<ServiceName> = BTreeSet::new();
    for id in present {
        let services =
            releases.of(tables, id)?.map(|release| &release.file.service).into_iter().flatten();
        names.extend(
            services
                .filter(|(_, service)| service.traffic_port().is_some())
                .map(|(name, _)| name.clone()),
        );
    }
    if names.is_empty() || deployment.pipeline.is_accessory() {
        return Ok(Vec::new());
    }

    let mut instances: BTreeMap<ServiceName, ByRelease> = BTreeMap::new();
    let members = members(tables, &deployment.environment)? - &deployment.fence.targets;
    for observation in tables.scan::<Observation>(
        &Scan::prefix(Key::all().then_deployment(&deployment.id())),
        SCAN_RECORDS_MAX,
    )? {
        if !members.contains(observation.target) {
            continue;
        }
        let Some(target) = tables.get::<Target>(&key(observation.target))? else { continue };
        for instance in &observation.report.instances {
            let release = releases.of(tables, &instance.release)?;
            let is_kept = deployment
                .split
                .as_ref()
                .is_some_and(|split| split.keeps(&instance.service, &instance.release));
            if let Some(route) = route(instance, &target, release, is_kept) {
                let of_service = instances.entry(instance.service.clone()).or_default();
                of_service
                    .entry(instance.release.clone())
                    .or_default()
                    .push((route, Standing::of(target.is_avoided(), lost.contains(target.index))));
            }
        }
    }
    let route = |name: ServiceName| {
        service_route(
            deployment,
            &name,
            instances.remove(&name).unwrap_or_default(),
            &releases,
            applied,
        )
    };
    Ok(names.into_iter().map(route).collect())
}

/// Releases that were read before, so that each is read once.
#[derive(Default)]
struct Releases(BTreeMap<ReleaseId, Option<Release>>);

impl Releases {
    fn proxy_settings(&self, id: &ReleaseId, service: &ServiceName) -> Option<&ProxySettings> {
        let release = self.0.get(id)?.as_ref()?;
        Some(&release.file.service.get(service)?.proxy)
    }

    fn of<T: ReadTables>(
        &mut self,
        tables: &T,
        id: &ReleaseId,
    ) -> Result<Option<&Release>, TablesError> {
        if !self.0.contains_key(id) {
            self.0.insert(id.clone(), tables.get(&release_key(id))?);
        }
        Ok(self.0.get(id).and_then(Option::as_ref))
    }
}

fn route(
    instance: &InstanceObserved,
    target: &Target,
    release: Option<&Release>,
    is_kept: bool,
) -> Option<Instance> {
    let state = match instance.state {
        InstanceState::Serving => Routed::Serving,
        InstanceState::Draining => Routed::Draining,
        InstanceState::Warm if is_kept || !is_enforced(Check::WarmNeedsSplit) => Routed::Serving,
        InstanceState::Warm | InstanceState::Starting | InstanceState::Unhealthy => return None,
    };
    let settings = release.and_then(|release| release.file.service.get(&instance.service));
    let named = settings.and_then(Service::traffic_port).and_then(|port| instance.ports.get(port));

    // If the release's record is missing, fall back to the instance's first port.
    let port = named.or_else(|| instance.ports.values().next())?;
    let address = SocketAddr::new(target.info.address, *port);
    let region = target.info.region.clone();
    let zone = target.info.zone.clone();
    Some(Instance {
        target: target.info.name.clone(),
        region,
        zone,
        address,
        state,
        is_lost: false,
    })
}

/// Leaves out the instances of cordoned and lost targets, by [`RoutedStandings`].
fn reachable(by_release: ByRelease) -> BTreeMap<ReleaseId, Vec<Instance>> {
    let serving =
        by_release.values().flatten().filter(|(instance, _)| instance.state == Routed::Serving);
    let routed = RoutedStandings::of(serving.map(|(_, standing)| *standing));
    let routed = if is_enforced(Check::LastInstancesStay) {
        routed
    } else {
        RoutedStandings::of([Standing::InService])
    };

    let kept = |(release, candidates): (ReleaseId, Vec<Candidate>)| {
        let kept = candidates.into_iter().filter(|(_, standing)| {
            routed.contains(*standing) || !is_enforced(Check::LostInstancesLeave)
        });
        let instances: Vec<Instance> = kept
            .map(|(instance, standing)| Instance { is_lost: standing.is_lost(), ..instance })
            .collect();
        (!instances.is_empty()).then_some((release, instances))
    };
    by_release.into_iter().filter_map(kept).collect()
}

fn service_route(
    deployment: &Deployment,
    service: &ServiceName,
    by_release: ByRelease,
    known: &Releases,
    applied: u64,
) -> (ServiceKey, Arc<ServiceRoute>) {
    let mut releases = reachable(by_release);
    let key = ServiceKey {
        pipeline: deployment.pipeline.clone(),
        environment: deployment.environment.clone(),
        service: service.clone(),
    };
    let split =
        deployment.split.clone().filter(|split| split.services.contains(service)).map(Arc::new);

    let idle = split.as_ref().and_then(|split| split.idle_release());
    let with_users = releases.iter().filter(|(release, instances)| {
        Some(*release) != idle && instances.iter().any(|one| one.state == Routed::Serving)
    });
    let settings = Vec::from_iter(with_users.map(|(id, _)| known.proxy_settings(id, service)));
    if !settings.is_empty() && settings.iter().all(|one| one.is_some_and(|one| !one.internal)) {
        releases.retain(|id, _| known.proxy_settings(id, service).is_none_or(|one| !one.internal));
    }
    let mut proxy = ProxySettings::shared_by(settings.into_iter().flatten());
    let mut listed = releases.keys().filter_map(|release| known.proxy_settings(release, service));
    proxy.internal = listed.any(|settings| settings.internal);
    (key, Arc::new(ServiceRoute { version: applied, releases, split, proxy }))
}
