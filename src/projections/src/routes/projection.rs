//! The instances of every service that takes traffic, with a version for each service.
//!
//! `rules::network::routing::derive` computes the same table directly from state. The two
//! implementations are kept separate so that each checks the other.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use roaring::RoaringBitmap;

use swell_pipeline_file::ProxySettings;
use swell_records::{restore::Detachment, rollout::Split};
use swell_values::{
    ids::{EnvironmentName, PipelineName, PortName, ReleaseId, RolloutId, ServiceName, TargetName},
    service::ServiceKey,
};
use swell_wire::{
    desired::StateVersion,
    routing::table::{
        Instance, InstanceState, RouteTable, RoutedStandings, ServiceRoute, Standing,
    },
};

use super::{
    changes::RecentChanges,
    instances::{DeploymentInstances, Observed},
    sites::AllSites,
};

mod updates;

/// The routes of all services, as of one log index.
#[derive(Debug, Default)]
pub struct Routes {
    state_version: StateVersion,
    members: BTreeMap<EnvironmentName, RoaringBitmap>,
    /// Addresses indexed by target number, which costs about 80 bytes for each target that ever
    /// joined. Lookups must be fast, because a gateway's comparison looks up every instance of a
    /// service.
    targets: Vec<Option<TargetAddress>>,
    lost: RoaringBitmap,
    /// The services of each release.
    ///
    /// This has only releases that were in use since the projection was built, because state keeps
    /// a month's worth of releases.
    releases: BTreeMap<ReleaseId, KnownServices>,
    rollouts: BTreeMap<RolloutId, KnownRollout>,
    deployments: BTreeMap<PipelineName, BTreeMap<EnvironmentName, Deployed>>,
    instances: BTreeMap<PipelineName, BTreeMap<EnvironmentName, DeploymentInstances>>,
    /// Log index of the last change of each service.
    versions: BTreeMap<ServiceKey, u64>,
    recent: RecentChanges,
    /// Numbers of targets by the names that they have or had.
    numbers: BTreeMap<TargetName, u32>,
    /// Grows with every change to a detached deployment or to its reports.
    detached_changes: u64,
    pub(super) sites: AllSites,
}

/// What the reports say about an instance that a gateway had before a restore.
pub(super) enum Whereabouts {
    /// Its target is unknown, or has not reported.
    Unreported,
    Warm,
    /// Its target is not a member of the environment, or no inventory names its
    /// service. An instance that does not serve counts as
    /// draining, so that the gateway remembers it until it serves again.
    Outside(InstanceState),
    /// The ordinary route has the instance, if it should get requests.
    Settled,
}

type KnownServices = BTreeMap<ServiceName, KnownService>;

/// What routes need from a service's section of the pipeline file.
#[derive(Debug)]
struct KnownService {
    /// `None` for a service that takes no traffic.
    traffic_port: Option<PortName>,
    proxy: ProxySettings,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct TargetAddress {
    name: TargetName,
    region: String,
    zone: String,
    address: IpAddr,
    is_cordoned: bool,
}

/// An instance that may be sent to a gateway. A service may have 50,000 of them, of which a gateway
/// gets only a few.
#[derive(Debug, Clone, Copy)]
pub struct Candidate<'r> {
    /// Number of its target.
    pub target: u32,
    /// Its position among the instances of its release on its target.
    pub ordinal: u32,
    pub release: &'r ReleaseId,
    place: &'r TargetAddress,
    pub address: SocketAddr,
    pub state: InstanceState,
    pub standing: Standing,
}

impl<'r> Candidate<'r> {
    /// Region of its target.
    pub fn region(&self) -> &'r str {
        &self.place.region
    }

    /// Zone of its target.
    pub fn zone(&self) -> &'r str {
        &self.place.zone
    }

    fn instance(&self) -> Instance {
        let TargetAddress { name, region, zone, .. } = self.place;
        Instance {
            target: name.clone(),
            region: region.clone(),
            zone: zone.clone(),
            address: self.address,
            state: self.state,
            is_lost: self.standing.is_lost(),
        }
    }
}

#[derive(Debug)]
struct KnownRollout {
    environment: EnvironmentName,
    release: ReleaseId,
    is_ended: bool,
}

/// The parts of a deployment that determine which services it routes.
#[derive(Debug, Default)]
struct Deployed {
    detachment: Option<Box<Detachment>>,
    /// The targets that have reported since it was detached.
    reported: RoaringBitmap,
    /// The targets that get no requests, whatever they report.
    fenced: RoaringBitmap,

    stable: Option<ReleaseId>,
    rollout: Option<RolloutId>,
    split: Option<Arc<Split>>,
    /// Services that are routed.
    services: BTreeSet<ServiceName>,
}

impl Routes {
    /// The state version that the routes were computed from.
    pub fn state_version(&self) -> StateVersion {
        self.state_version
    }

    /// Services that are routed.
    pub fn services(&self) -> impl Iterator<Item = &ServiceKey> {
        self.versions.keys()
    }

    /// Returns the services that changed after the log index `index`, including removed ones.
    /// Returns `None` if that index is too old.
    pub fn changed_since(&self, index: u64) -> Option<BTreeSet<&ServiceKey>> {
        self.recent.after(index)
    }

    /// Returns the route of a service with the instances that `choose` keeps, or `None` if the
    /// service is not routed. `choose` receives the instances, sorted by release and target, and
    /// must preserve that order. It also receives the route, which has no instances yet.
    pub fn route(
        &self,
        service: &ServiceKey,
        choose: impl Fn(&mut Vec<Candidate<'_>>, &ServiceRoute),
    ) -> Option<ServiceRoute> {
        let version = *self.versions.get(service)?;
        let deployed = self
            .deployments
            .get(&service.pipeline)
            .and_then(|known| known.get(&service.environment));
        let split = deployed
            .and_then(|deployed| deployed.split.clone())
            .filter(|split| split.services.contains(&service.service));
        let mut route = ServiceRoute { version, split: split.clone(), ..ServiceRoute::default() };
        let Some(members) = self.members.get(&service.environment) else { return Some(route) };
        let Some(instances) = self.instances_in(&service.pipeline, &service.environment) else {
            return Some(route);
        };

        let mut list = Vec::new();
        for (release, by_target) in instances.of(&service.service, members) {
            let port = self.known(release, service).and_then(|known| known.traffic_port.as_ref());
            let port = port.or_else(|| {
                self.detachment(service)?.services.get(&service.service)?.traffic_port.as_ref()
            });
            let candidate = |(target, observed): (u32, &Observed)| {
                let place = self.targets.get(target as usize)?.as_ref()?;
                let address = SocketAddr::new(place.address, observed.port(port)?);
                let standing = Standing::of(place.is_cordoned, self.lost.contains(target));
                Some(Candidate {
                    target,
                    ordinal: 0,
                    release,
                    place,
                    address,
                    state: observed.state,
                    standing,
                })
            };

            let is_kept =
                split.as_ref().is_some_and(|split| split.keeps(&service.service, release));
            let is_routed = |(target, observed): &(u32, &Observed)| {
                let is_fenced = deployed.is_some_and(|known| known.fenced.contains(*target));
                !is_fenced && (is_kept || !observed.is_warm)
            };
            list.extend(by_target.filter(is_routed).filter_map(candidate));
        }

        let serving = list.iter().filter(|candidate| candidate.state == InstanceState::Serving);
        let routed = RoutedStandings::of(serving.map(|candidate| candidate.standing));
        list.retain(|candidate| routed.contains(candidate.standing));
        // A warm or draining release must not keep the service hidden. But gateways fall back to
        // such a release, and strangers must not reach one that was written for callers only.
        if self.is_published(service, &list, split.as_deref()) {
            list.retain(|candidate| !self.is_internal(candidate.release, service));
        }
        for on_target in
            list.chunk_by_mut(|one, next| one.target == next.target && one.release == next.release)
        {
            for (ordinal, candidate) in (0..).zip(on_target) {
                candidate.ordinal = ordinal;
            }
        }

        route.proxy = self.proxy_settings(service, &list, split.as_deref());
        choose(&mut list, &route);
        for of_release in list.chunk_by(|one, next| one.release == next.release) {
            route.releases.insert(
                of_release[0].release.clone(),
                of_release.iter().map(Candidate::instance).collect(),
            );
        }
        Some(route)
    }

    fn known(&self, release: &ReleaseId, service: &ServiceKey) -> Option<&KnownService> {
        self.releases.get(release)?.get(&service.service)
    }

    /// The settings of the releases that serve users. `instances` are sorted by release.
    fn proxy_settings(
        &self,
        service: &ServiceKey,
        instances: &[Candidate<'_>],
        split: Option<&Split>,
    ) -> ProxySettings {
        let known = with_users(instances, split).into_iter().map(|id| self.known(id, service));
        let settings = ProxySettings::shared_by(known.flatten().map(|known| &known.proxy));
        let mut by_release = instances.chunk_by(|one, next| one.release == next.release);
        let internal =
            by_release.any(|of_release| self.is_internal(of_release[0].release, service));
        ProxySettings { internal, ..settings }
    }

    /// Whether some releases serve users, and all of those are known to be public.
    fn is_published(
        &self,
        service: &ServiceKey,
        instances: &[Candidate<'_>],
        split: Option<&Split>,
    ) -> bool {
        let releases = with_users(instances, split);
        let is_public = |id| self.known(id, service).is_some_and(|known| !known.proxy.internal);
        !releases.is_empty() && releases.into_iter().all(is_public)
    }

    /// Whether `release` hides the service. Agents know that of a release which a restore has lost.
    fn is_internal(&self, release: &ReleaseId, service: &ServiceKey) -> bool {
        if let Some(known) = self.known(release, service) {
            return known.proxy.internal;
        }
        let held = self.detachment(service).and_then(|known| known.services.get(&service.service));
        held.and_then(|held| held.exposure.as_ref()).is_some_and(|exposure| exposure.is_internal)
    }

    /// The whole table.
    pub fn table(&self) -> RouteTable {
        let route = |service: &ServiceKey| {
            Some((service.clone(), Arc::new(self.route(service, |_, _| {})?)))
        };
        RouteTable::new(self.state_version, self.services().filter_map(route))
    }

    /// The log index after which no domain or maintenance page has changed.
    pub fn sites_changed_at(&self) -> u64 {
        self.sites.changed_at
    }

    /// Changes whenever the routes that gateways kept through a restore may have to change.
    pub fn detached_changes(&self) -> u64 {
        self.detached_changes
    }

    fn deployed(&self, service: &ServiceKey) -> Option<&Deployed> {
        self.deployments.get(&service.pipeline)?.get(&service.environment)
    }

    pub(super) fn detachment(&self, service: &ServiceKey) -> Option<&Detachment> {
        self.deployed(service)?.detachment.as_deref()
    }

    pub(super) fn whereabouts(
        &self,
        service: &ServiceKey,
        release: &ReleaseId,
        instance: &Instance,
    ) -> Whereabouts {
        let Some(&target) = self.numbers.get(&instance.target) else {
            return Whereabouts::Unreported;
        };
        let is_fenced = self.deployed(service).is_some_and(|known| known.fenced.contains(target));
        if is_fenced || self.targets.get(target as usize).is_none_or(Option::is_none) {
            return Whereabouts::Settled;
        }
        let deployed = self.deployed(service).filter(|known| known.reported.contains(target));
        let Some(deployed) = deployed else { return Whereabouts::Unreported };

        let instances = self.instances_in(&service.pipeline, &service.environment);
        let port = instance.address.port();
        let observed = instances.and_then(|all| all.at(&service.service, release, target, port));
        let members = self.members.get(&service.environment);
        let is_member = members.is_some_and(|members| members.contains(target));
        let is_routed = deployed.services.contains(&service.service);
        match observed {
            Some(observed) if observed.is_warm => Whereabouts::Warm,
            _ if is_member && is_routed => Whereabouts::Settled,
            Some(observed) => Whereabouts::Outside(observed.state),
            None => Whereabouts::Outside(InstanceState::Draining),
        }
    }

    fn instances_in(
        &self,
        pipeline: &PipelineName,
        environment: &EnvironmentName,
    ) -> Option<&DeploymentInstances> {
        self.instances.get(pipeline)?.get(environment)
    }
}

/// The releases that serve users. `instances` are sorted by release.
fn with_users<'r>(instances: &[Candidate<'r>], split: Option<&Split>) -> Vec<&'r ReleaseId> {
    let idle = split.and_then(Split::idle_release);
    let mut releases = Vec::new();
    for of_release in instances.chunk_by(|one, next| one.release == next.release) {
        let release = of_release[0].release;
        let is_serving = of_release.iter().any(|one| one.state == InstanceState::Serving);
        if is_serving && Some(release) != idle {
            releases.push(release);
        }
    }
    releases
}
