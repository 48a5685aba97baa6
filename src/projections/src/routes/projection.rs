//! The instances of every service that takes traffic, with a version for each service.
//!
//! `swell_model::routing::derive` computes the same table directly from state. The two
//! implementations are kept separate so that each checks the other.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use roaring::RoaringBitmap;

use swell_model::{
    change::{AppliedBatch, Change},
    cluster::Cluster,
    fleet::{
        EnvironmentMembers, Target,
        chunk::TargetChunk,
        lost,
        observation::{Observation, ReadReports, Report},
    },
    ids::{
        DeploymentId, EnvironmentName, PipelineName, PortName, ReleaseId, RolloutId, ServiceName,
        TargetName,
    },
    release::{Release, release_key},
    restore::Detachment,
    rollout::{Deployment, OpenRollout, RolloutHead, Split, assignment::StateVersion},
    routing::table::{
        Instance, InstanceState, RouteTable, RoutedStandings, ServiceKey, ServiceRoute, Standing,
    },
    tables::{Key, KeyPart, ReadTables, Scan, Table, TablesError, key},
};

use super::{
    changes::RecentChanges,
    instances::{DeploymentInstances, Observed},
};
use crate::observations::parse_key;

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
    /// The traffic port of each service by release, or `None` for a service that takes no traffic.
    /// This has only releases that were in use since the projection was built, because state keeps
    /// a month's worth of releases.
    releases: BTreeMap<ReleaseId, TrafficPorts>,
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
}

/// What the reports say about an instance that a gateway had before a restore.
pub(super) enum Whereabouts {
    /// Its target is unknown, or has not reported.
    Unreported,
    Warm,
    /// Its target is not a member of the environment, or only agents of version 0.1.0 run its
    /// service, so that no inventory names it. An instance that does not serve counts as
    /// draining, so that the gateway remembers it until it serves again.
    Outside(InstanceState),
    /// The ordinary route has the instance, if it should get requests.
    Settled,
}

type TrafficPorts = BTreeMap<ServiceName, Option<PortName>>;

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

    stable: Option<ReleaseId>,
    rollout: Option<RolloutId>,
    split: Option<Arc<Split>>,
    /// Services that are routed.
    services: BTreeSet<ServiceName>,
}

/// Services and deployments that one batch touched.
#[derive(Default)]
struct Touched {
    services: BTreeSet<ServiceKey>,
    deployments: BTreeSet<(PipelineName, EnvironmentName)>,
    rollouts: BTreeSet<RolloutId>,
    /// Releases that changed, and unknown releases that something now refers to.
    releases: BTreeSet<ReleaseId>,
}

impl Routes {
    /// The routes as of the log index `applied`.
    ///
    /// # Errors
    /// When the tables cannot be read.
    pub fn from_tables<T: ReadReports>(tables: &T, applied: u64) -> Result<Self, TablesError> {
        let cluster = Cluster::load(tables)?;
        let mut routes = Self {
            state_version: StateVersion { cluster: cluster.generation, index: applied },
            lost: lost(tables)?,
            recent: RecentChanges::since(applied),
            ..Self::default()
        };
        let mut touched = Touched::default();
        tables.for_each(Scan::all(), |members: EnvironmentMembers| {
            *routes.members.entry(members.environment).or_default() |=
                members.targets.bitmap(members.chunk);
        })?;
        tables.for_each(Scan::all(), |target: Target| routes.set_target(&target, &mut touched))?;

        let mut rollouts = BTreeSet::new();
        tables.for_each(Scan::all(), |open: OpenRollout| {
            rollouts.insert(open.rollout);
        })?;
        tables.for_each(Scan::all(), |deployment: Deployment| {
            rollouts.extend(deployment.rollout);
            routes.set_deployment(&deployment, &mut touched);
        })?;
        for id in rollouts {
            if let Some(rollout) = tables.get::<RolloutHead>(&key(id.0))? {
                routes.set_rollout(&rollout, &mut touched);
            }
        }

        // The changed services can be ignored, because every routed service is touched by its
        // deployment.
        tables.for_each_report(|target, report| {
            drop(routes.set_instances(target, report, &mut touched))
        })?;
        routes.read_releases(tables, &mut touched)?;
        routes.finish(touched);
        Ok(routes)
    }

    /// Applies the next batch, and returns the services whose routes may have changed. Their
    /// version becomes the batch's index. The cost is proportional to the number of changes, not to
    /// the size of the fleet.
    ///
    /// `tables` must include at least that batch. Only releases that were not in use before are
    /// read from it.
    ///
    /// # Errors
    /// When state cannot be read. The projection must then be rebuilt.
    pub fn update<T: ReadTables>(
        &mut self,
        batch: &AppliedBatch,
        tables: &T,
    ) -> Result<BTreeSet<ServiceKey>, TablesError> {
        self.state_version.index = batch.index;
        let mut touched = Touched::default();
        for change in &batch.changes {
            match change {
                Change::Cluster(cluster) => self.state_version.cluster = cluster.generation,
                Change::EnvironmentMembers(members) => {
                    self.set_members(
                        &members.environment,
                        members.chunk,
                        &members.targets,
                        &mut touched,
                    );
                }
                Change::Target(target) => self.set_target(target, &mut touched),
                Change::LostTargets(lost) => {
                    let moved = lost.targets.replace_in(lost.chunk, &mut self.lost);
                    self.touch_targets(&moved, &mut touched);
                }
                Change::Release(release) => self.touch_release(&release.id, &mut touched),
                Change::Rollout(rollout) => self.set_rollout(rollout, &mut touched),
                Change::Deployment(deployment) => self.set_deployment(deployment, &mut touched),
                Change::Observation(observation) => self.set_observation(observation, &mut touched),
                Change::Removed(table, key) => self.remove(*table, key, &mut touched),
                _ => {}
            }
        }
        self.read_releases(tables, &mut touched)?;
        Ok(self.finish(touched))
    }

    /// Replaces the lost targets and returns the services whose routes may have changed.
    #[cfg(test)]
    pub(crate) fn set_lost_targets(&mut self, lost: &RoaringBitmap) -> BTreeSet<ServiceKey> {
        let mut touched = Touched::default();
        let moved = std::mem::replace(&mut self.lost, lost.clone()) ^ lost;
        self.touch_targets(&moved, &mut touched);
        self.finish(touched)
    }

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
    /// service is not routed. `choose` receives the service's split and its instances, sorted by
    /// release and target, and must preserve that order.
    pub fn route(
        &self,
        service: &ServiceKey,
        choose: impl Fn(&mut Vec<Candidate<'_>>, Option<&Split>),
    ) -> Option<ServiceRoute> {
        let version = *self.versions.get(service)?;
        let deployed = self
            .deployments
            .get(&service.pipeline)
            .and_then(|known| known.get(&service.environment));
        let split = deployed
            .and_then(|deployed| deployed.split.clone())
            .filter(|split| split.services.contains(&service.service));
        let mut route = ServiceRoute { version, releases: BTreeMap::new(), split: split.clone() };
        let (Some(members), Some(instances)) = (
            self.members.get(&service.environment),
            self.instances_in(&service.pipeline, &service.environment),
        ) else {
            return Some(route);
        };

        let mut list = Vec::new();
        for (release, by_target) in instances.of(&service.service, members) {
            let port =
                self.releases.get(release).and_then(|ports| ports.get(&service.service)?.as_ref());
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
            let is_routed = |(_, observed): &(u32, &Observed)| is_kept || !observed.is_warm;
            list.extend(by_target.filter(is_routed).filter_map(candidate));
        }

        let serving = list.iter().filter(|candidate| candidate.state == InstanceState::Serving);
        let routed = RoutedStandings::of(serving.map(|candidate| candidate.standing));
        list.retain(|candidate| routed.contains(candidate.standing));
        for on_target in
            list.chunk_by_mut(|one, next| one.target == next.target && one.release == next.release)
        {
            (0..).zip(on_target).for_each(|(ordinal, candidate)| candidate.ordinal = ordinal);
        }

        choose(&mut list, split.as_deref());
        for of_release in list.chunk_by(|one, next| one.release == next.release) {
            route.releases.insert(
                of_release[0].release.clone(),
                of_release.iter().map(Candidate::instance).collect(),
            );
        }
        Some(route)
    }

    /// The whole table.
    pub fn table(&self) -> RouteTable {
        let route = |service: &ServiceKey| {
            Some((service.clone(), Arc::new(self.route(service, |_, _| {})?)))
        };
        RouteTable::new(self.state_version, self.services().filter_map(route))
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
        if self.targets.get(target as usize).is_none_or(Option::is_none) {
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

    /// Replaces one chunk of an environment's members.
    fn set_members(
        &mut self,
        environment: &EnvironmentName,
        chunk: u32,
        members: &TargetChunk,
        touched: &mut Touched,
    ) {
        let all = self.members.entry(environment.clone()).or_default();
        let moved = members.replace_in(chunk, all);
        if all.is_empty() {
            self.members.remove(environment);
        }
        if moved.is_empty() {
            return;
        }

        for (pipeline, environments) in &self.deployments {
            if environments.contains_key(environment) {
                let services = self
                    .instances_in(pipeline, environment)
                    .map(|instances| instances.services_on(&moved));
                for service in services.into_iter().flatten() {
                    touched.services.insert(service_key(pipeline, environment, service));
                }
            }
        }
    }

    fn set_target(&mut self, target: &Target, touched: &mut Touched) {
        let info = &target.info;
        let address = TargetAddress {
            name: info.name.clone(),
            region: info.region.clone(),
            zone: info.zone.clone(),
            address: info.address,
            is_cordoned: target.is_avoided(),
        };

        let index = target.index as usize;
        self.targets.resize(self.targets.len().max(index + 1), None);
        if self.targets[index].as_ref() != Some(&address) {
            self.numbers.insert(info.name.clone(), target.index);
            self.targets[index] = Some(address);
            self.touch_targets(&RoaringBitmap::from([target.index]), touched);
        }
    }

    /// Touches every service that has an instance on one of `targets`.
    fn touch_targets(&self, targets: &RoaringBitmap, touched: &mut Touched) {
        if targets.is_empty() {
            return;
        }
        for (pipeline, environments) in &self.deployments {
            for environment in environments.keys() {
                let Some(instances) = self.instances_in(pipeline, environment) else { continue };
                if self
                    .members
                    .get(environment)
                    .is_some_and(|members| !members.is_disjoint(targets))
                {
                    for service in instances.services_on(targets) {
                        touched.services.insert(service_key(pipeline, environment, service));
                    }
                }
            }
        }
    }

    /// Touches everything that refers to a release that changed or was removed.
    fn touch_release(&self, release: &ReleaseId, touched: &mut Touched) {
        touched.releases.insert(release.clone());
        let environments =
            || self.deployments.get(&release.pipeline).into_iter().flat_map(BTreeMap::keys);
        // Instances may run a release that no deployment refers to anymore.
        for environment in environments() {
            let Some(instances) = self.instances_in(&release.pipeline, environment) else {
                continue;
            };
            for service in instances.services_of(release) {
                touched.services.insert(service_key(&release.pipeline, environment, service));
            }
        }

        touched.deployments.extend(
            environments().map(|environment| (release.pipeline.clone(), environment.clone())),
        );
    }

    /// Records a reference to the release, so that it is read if it is unknown.
    fn note_release(&self, release: &ReleaseId, touched: &mut Touched) {
        if !self.releases.contains_key(release) && !touched.releases.contains(release) {
            touched.releases.insert(release.clone());
        }
    }

    /// Reads the touched releases that are in use.
    fn read_releases<T: ReadTables>(
        &mut self,
        tables: &T,
        touched: &mut Touched,
    ) -> Result<(), TablesError> {
        for id in std::mem::take(&mut touched.releases) {
            let release: Option<Release> =
                if self.is_in_use(&id) { tables.get(&release_key(&id))? } else { None };
            match release {
                Some(release) => self.releases.insert(id, traffic_ports(&release)),
                None => self.releases.remove(&id),
            };
        }
        Ok(())
    }

    fn is_in_use(&self, release: &ReleaseId) -> bool {
        let is_deployed = |deployed: &Deployed| {
            let rollout = deployed
                .rollout
                .and_then(|id| self.rollouts.get(&id))
                .map(|rollout| &rollout.release);
            rollout.into_iter().chain(&deployed.stable).any(|named| named == release)
        };
        self.deployments
            .get(&release.pipeline)
            .is_some_and(|environments| environments.values().any(is_deployed))
            || self
                .instances
                .get(&release.pipeline)
                .into_iter()
                .flat_map(BTreeMap::values)
                .any(|instances| instances.services_of(release).next().is_some())
    }

    fn set_rollout(&mut self, rollout: &RolloutHead, touched: &mut Touched) {
        let environment = rollout.environment.clone();
        let release = rollout.release.clone();
        touched.deployments.insert((release.pipeline.clone(), environment.clone()));
        touched.rollouts.insert(rollout.id);
        self.note_release(&release, touched);
        self.rollouts.insert(
            rollout.id,
            KnownRollout { environment, release, is_ended: rollout.state.is_end() },
        );
    }

    fn set_deployment(&mut self, deployment: &Deployment, touched: &mut Touched) {
        let environments = self.deployments.entry(deployment.pipeline.clone()).or_default();
        let deployed = environments.entry(deployment.environment.clone()).or_default();
        if deployed.detachment != deployment.detached {
            deployed.detachment.clone_from(&deployment.detached);
            self.detached_changes += 1;
            let key = |service| service_key(&deployment.pipeline, &deployment.environment, service);
            touched.services.extend(deployed.services.iter().map(key));
        }

        touched.rollouts.extend(deployed.rollout);
        (deployed.stable, deployed.rollout) = (deployment.stable.clone(), deployment.rollout);
        if deployed.split.as_deref() != deployment.split.as_ref() {
            let before =
                std::mem::replace(&mut deployed.split, deployment.split.clone().map(Arc::new));
            let services = before.iter().chain(&deployed.split).flat_map(|split| &split.services);
            touched.services.extend(services.map(|service| {
                service_key(&deployment.pipeline, &deployment.environment, service)
            }));
        }
        touched.deployments.insert((deployment.pipeline.clone(), deployment.environment.clone()));
        deployment.stable.iter().for_each(|stable| self.note_release(stable, touched));
    }

    fn set_observation(&mut self, observation: &Observation, touched: &mut Touched) {
        let changed = self.set_instances(observation.target, &observation.report, touched);
        self.touch_observed(
            &observation.report.deployment_id(),
            observation.target,
            changed,
            touched,
        );
    }

    /// Replaces a target's instances, and returns the services whose instances changed.
    fn set_instances(
        &mut self,
        target: u32,
        report: &Report,
        touched: &mut Touched,
    ) -> BTreeSet<ServiceName> {
        report.instances.iter().for_each(|instance| self.note_release(&instance.release, touched));
        let known = self.deployments.get_mut(&report.pipeline);
        let deployed = known.and_then(|known| known.get_mut(&report.environment));
        if let Some(deployed) = deployed.filter(|deployed| deployed.detachment.is_some()) {
            deployed.reported.insert(target);
            self.detached_changes += 1;
        }
        let environments = self.instances.entry(report.pipeline.clone()).or_default();
        environments.entry(report.environment.clone()).or_default().set(target, &report.instances)
    }

    fn touch_observed(
        &self,
        DeploymentId { pipeline, environment }: &DeploymentId,
        target: u32,
        services: BTreeSet<ServiceName>,
        touched: &mut Touched,
    ) {
        let is_deployed =
            self.deployments.get(pipeline).is_some_and(|known| known.contains_key(environment));
        let is_member =
            self.members.get(environment).is_some_and(|members| members.contains(target));
        if is_deployed && is_member {
            touched
                .services
                .extend(services.iter().map(|service| service_key(pipeline, environment, service)));
        }
    }

    fn remove(&mut self, table: Table, key: &Key, touched: &mut Touched) {
        match (table, key.0.as_slice()) {
            (Table::EnvironmentMembers, [KeyPart::Text(name), KeyPart::Number(chunk)]) => {
                if let Ok(name) = name.parse() {
                    self.set_members(&name, *chunk as u32, &TargetChunk::default(), touched);
                }
            }
            (Table::LostTargets, [KeyPart::Number(chunk)]) => {
                let moved = TargetChunk::default().replace_in(*chunk as u32, &mut self.lost);
                self.touch_targets(&moved, touched);
            }
            (Table::Targets, [KeyPart::Number(number)]) => {
                let number = *number as u32;
                self.targets.get_mut(number as usize).and_then(Option::take);
                self.touch_targets(&RoaringBitmap::from([number]), touched);
            }
            (Table::Releases, [KeyPart::Text(pipeline), KeyPart::Number(number)]) => {
                if let Ok(pipeline) = pipeline.parse() {
                    self.touch_release(&ReleaseId { pipeline, number: *number }, touched);
                }
            }
            (Table::Rollouts, [KeyPart::Number(number)]) => {
                if let Some(rollout) = self.rollouts.remove(&RolloutId(*number)) {
                    touched.deployments.insert((rollout.release.pipeline, rollout.environment));
                }
            }
            (Table::Deployments, [KeyPart::Text(environment), KeyPart::Text(pipeline)]) => {
                if let (Ok(environment), Ok(pipeline)) = (environment.parse(), pipeline.parse()) {
                    self.remove_deployment(&pipeline, &environment, touched);
                }
            }
            (Table::Observations, _) => {
                let Some((id, target)) = parse_key(key) else { return };
                let Some(environments) = self.instances.get_mut(&id.pipeline) else { return };
                let Some(instances) = environments.get_mut(&id.environment) else { return };
                let changed = instances.set(target, &[]);
                self.touch_observed(&id, target, changed, touched);
            }
            _ => {}
        }
    }

    fn remove_deployment(
        &mut self,
        pipeline: &PipelineName,
        environment: &EnvironmentName,
        touched: &mut Touched,
    ) {
        let Some(environments) = self.deployments.get_mut(pipeline) else { return };
        let Some(deployed) = environments.remove(environment) else { return };
        if environments.is_empty() {
            self.deployments.remove(pipeline);
        }
        touched.rollouts.extend(deployed.rollout);
        self.detached_changes += u64::from(deployed.detachment.is_some());
        for service in deployed.services {
            let service = service_key(pipeline, environment, &service);
            self.versions.remove(&service);
            touched.services.insert(service);
        }
    }

    /// Decides which services the touched deployments route, and updates the version of every
    /// changed service.
    fn finish(&mut self, mut touched: Touched) -> BTreeSet<ServiceKey> {
        let index = self.state_version.index;
        for (pipeline, environment) in &touched.deployments {
            let services = self.routed_services(pipeline, environment);
            let Some(deployed) =
                self.deployments.get_mut(pipeline).and_then(|known| known.get_mut(environment))
            else {
                continue;
            };
            for service in deployed.services.symmetric_difference(&services) {
                let key = service_key(pipeline, environment, service);
                if !services.contains(service) {
                    self.versions.remove(&key);
                } else {
                    self.versions.insert(key.clone(), index);
                }
                touched.services.insert(key);
            }
            deployed.services = services;
        }

        for id in touched.rollouts {
            self.forget_ended_rollout(id);
        }
        // A touched service that is routed has changed. A touched service that is not in `versions`
        // was removed, or was never routed.
        for service in &touched.services {
            if let Some(version) = self.versions.get_mut(service) {
                *version = index;
            }
        }
        self.recent.push(index, touched.services.iter().cloned());
        touched.services
    }

    /// Returns the services that have a traffic port in the deployment's stable release or in the
    /// release of its rollout. A service that the new release drops stays routed until the rollout
    /// ends.
    fn routed_services(
        &self,
        pipeline: &PipelineName,
        environment: &EnvironmentName,
    ) -> BTreeSet<ServiceName> {
        let Some(deployed) =
            self.deployments.get(pipeline).and_then(|known| known.get(environment))
        else {
            return BTreeSet::new();
        };
        let rollout =
            deployed.rollout.and_then(|id| self.rollouts.get(&id)).map(|rollout| &rollout.release);
        let releases = rollout.into_iter().chain(&deployed.stable);
        let ports = releases
            .filter_map(|release| self.releases.get(release))
            .flat_map(|ports| ports.iter());
        let kept = deployed.detachment.iter().flat_map(|detachment| &detachment.services);
        let ports = ports.chain(kept.map(|(name, service)| (name, &service.traffic_port)));
        ports.filter(|(_, port)| port.is_some()).map(|(service, _)| service.clone()).collect()
    }

    fn forget_ended_rollout(&mut self, id: RolloutId) {
        let is_unused = |rollout: &KnownRollout| {
            let deployed = self
                .deployments
                .get(&rollout.release.pipeline)
                .and_then(|known| known.get(&rollout.environment));
            rollout.is_ended && deployed.is_none_or(|deployed| deployed.rollout != Some(id))
        };
        if self.rollouts.get(&id).is_some_and(is_unused) {
            self.rollouts.remove(&id);
        }
    }
}

fn traffic_ports(release: &Release) -> TrafficPorts {
    release
        .file
        .service
        .iter()
        .map(|(name, service)| (name.clone(), service.traffic_port().cloned()))
        .collect()
}

fn service_key(
    pipeline: &PipelineName,
    environment: &EnvironmentName,
    service: &ServiceName,
) -> ServiceKey {
    ServiceKey {
        pipeline: pipeline.clone(),
        environment: environment.clone(),
        service: service.clone(),
    }
}
