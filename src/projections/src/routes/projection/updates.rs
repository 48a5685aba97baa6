//! Builds the routes from state, and applies changed and removed records to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use roaring::RoaringBitmap;

use swell_records::{
    change::{AppliedBatch, Change},
    cluster::Cluster,
    fleet::{
        EnvironmentMembers, Target,
        chunk::TargetChunk,
        lost,
        observation::{Observation, ReadReports, Report},
    },
    release::{Release, release_key},
    rollout::{Deployment, OpenRollout, RolloutHead},
    tables::{Key, KeyPart, ReadTables, Scan, Table, TablesError, key},
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName, ReleaseId, RolloutId, ServiceName},
    service::ServiceKey,
};
use swell_wire::desired::StateVersion;

use super::{AllSites, Deployed, KnownRollout, KnownService, KnownServices, Routes, TargetAddress};
use crate::observations::parse_key;
use crate::routes::changes::RecentChanges;

impl Routes {
    /// The routes as of the log index `applied`.
    pub fn from_tables<T: ReadReports>(tables: &T, applied: u64) -> Result<Self, TablesError> {
        let cluster = Cluster::load(tables)?;
        let mut routes = Self {
            state_version: StateVersion { cluster: cluster.generation, index: applied },
            lost: lost(tables)?,
            recent: RecentChanges::since(applied),
            sites: AllSites::from_tables(tables, applied)?,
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
            self.sites.update(change, batch.index);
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
                Some(release) => self.releases.insert(id, known_services(&release)),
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

        if deployed.fenced != deployment.fence.targets {
            deployed.fenced.clone_from(&deployment.fence.targets);
            self.detached_changes += u64::from(deployed.detachment.is_some());
            let key = |service| service_key(&deployment.pipeline, &deployment.environment, service);
            touched.services.extend(deployed.services.iter().map(key));
        }

        touched.rollouts.extend(deployed.rollout);
        deployed.stable = deployment.stable.clone();
        deployed.rollout = deployment.rollout;
        if deployed.split.as_deref() != deployment.split.as_ref() {
            let before =
                std::mem::replace(&mut deployed.split, deployment.split.clone().map(Arc::new));
            let services = before.iter().chain(&deployed.split).flat_map(|split| &split.services);
            touched.services.extend(services.map(|service| {
                service_key(&deployment.pipeline, &deployment.environment, service)
            }));
        }
        touched.deployments.insert((deployment.pipeline.clone(), deployment.environment.clone()));
        if let Some(stable) = &deployment.stable {
            self.note_release(stable, touched);
        }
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
        for instance in report.instances.iter() {
            self.note_release(&instance.release, touched);
        }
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
                if let Ok(environment) = environment.parse()
                    && let Ok(pipeline) = pipeline.parse()
                {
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
        if pipeline.is_accessory() {
            return BTreeSet::new();
        }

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
            .flatten()
            .map(|(name, service)| (name, &service.traffic_port));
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

fn known_services(release: &Release) -> KnownServices {
    let mut known = KnownServices::new();
    for (name, service) in &release.file.service {
        let traffic_port = service.traffic_port().cloned();
        known.insert(name.clone(), KnownService { traffic_port, proxy: service.proxy.clone() });
    }
    known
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

/// Services and deployments that one batch touched.
#[derive(Default)]
struct Touched {
    services: BTreeSet<ServiceKey>,
    deployments: BTreeSet<(PipelineName, EnvironmentName)>,
    rollouts: BTreeSet<RolloutId>,
    /// Releases that changed, and unknown releases that something now refers to.
    releases: BTreeSet<ReleaseId>,
}
