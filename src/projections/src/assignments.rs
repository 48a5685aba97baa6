//! Computes what each target should run. Each deployment's targets are grouped by release, and
//! every release is described only once. This projection does not track connections, or what each
//! agent was sent.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    hash::{DefaultHasher, Hasher as _},
    sync::Arc,
};

use roaring::RoaringBitmap;

use swell_records::{
    change::AppliedBatch,
    cluster::Cluster,
    fleet::{
        Environment, EnvironmentMembers, PortLeases, Target, chunk::chunk_of,
        observation::AssignedBy,
    },
    placement::Fence,
    release::{Artifact, Release, release_key},
    rollout::{Deployment, OpenRollout, Rollout},
    tables::{ReadTables, Scan, TablesError, key},
};
use swell_rules::workload::assignment::{self, assigned_sets};
use swell_values::{
    digest::Digest,
    ids::{
        DeploymentId, EnvironmentName, PipelineName, PortName, ReleaseId, RolloutId, ServiceName,
        TargetName,
    },
};
use swell_wire::{
    desired::{DesiredChange, DesiredHasher, DesiredRelease, DesiredTarget, StateVersion},
    frames::{Delivery, Parcel, SharedRelease},
};

mod updates;

/// Identifies the desired state of a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredIdentity {
    /// [`DesiredTarget::hash`] of the state, which agents send too.
    pub hash: Digest,
    /// A hash of each release with its ports, in the order of deployments. The hashes are only
    /// meaningful within this process. [`DesiredChange::complete`] detects a collision.
    pub releases: Vec<u64>,
}

/// The releases that are assigned to one target.
#[derive(Debug)]
pub struct Assigned<'a> {
    state_version: StateVersion,
    target: u32,
    name: &'a TargetName,
    /// In the order of deployments.
    releases: Vec<(&'a DeploymentId, &'a Arc<SharedRelease>)>,
    /// The keys of [`DesiredTarget::kept`], in order.
    kept: Vec<&'a DeploymentId>,
    /// The port leases of the target's chunk.
    leases: &'a [Arc<PortLeases>],
    /// [`DesiredTarget::assigned_by`] of its desired state.
    pub assigned_by: BTreeMap<DeploymentId, AssignedBy>,
}

impl Assigned<'_> {
    /// Identifies the desired state without building it.
    pub fn identity(&self) -> DesiredIdentity {
        let mut hasher = DesiredHasher::for_deployments(self.releases.len());
        let hash = |&(deployment, assigned): &(&DeploymentId, &Arc<SharedRelease>)| {
            let ports =
                assigned.release.ports_with(|service, port| self.pair(deployment, service, port));
            let mut release = DefaultHasher::new();
            release.write(hasher.add(deployment, &assigned.hash, ports));
            release.finish()
        };
        let releases = self.releases.iter().map(hash).collect();
        for deployment in self.kept.iter() {
            hasher.keep(deployment);
        }
        DesiredIdentity { hash: hasher.finish(), releases }
    }

    /// Returns the desired state, leaving out the releases that the agent already has according to
    /// `known`. `identity` must be the result of [`Assigned::identity`].
    pub fn since(&self, identity: &DesiredIdentity, known: &[u64]) -> Delivery {
        let mut parcels = Vec::new();
        let mut unchanged = Vec::with_capacity(known.len());
        for (&(deployment, assigned), release) in self.releases.iter().zip(&identity.releases) {
            if known.contains(release) {
                unchanged.push(deployment.clone());
            } else {
                parcels.push(self.parcel(deployment, assigned));
            }
        }

        let target = self.name.clone();
        let assigned_by = self.assigned_by.clone();
        let kept = self.kept.iter().map(|&deployment| (deployment.clone(), None)).collect();
        let desired = DesiredTarget {
            state_version: self.state_version,
            target,
            deployments: BTreeMap::new(),
            assigned_by,
            kept,
        };
        let unchanged = BTreeSet::from_iter(unchanged);
        Delivery { change: DesiredChange { desired, unchanged, hash: identity.hash }, parcels }
    }

    fn parcel(&self, deployment: &DeploymentId, shared: &Arc<SharedRelease>) -> Parcel {
        let ports = shared
            .release
            .ports_with(|service, port| self.pair(deployment, service, port))
            .map(|(service, port, numbers)| (service.clone(), port.clone(), numbers.collect()))
            .collect();
        Parcel { deployment: deployment.clone(), shared: Arc::clone(shared), ports }
    }

    /// The pair of ports that the target leases for an `auto` port.
    fn pair(
        &self,
        deployment: &DeploymentId,
        service: &ServiceName,
        port: &PortName,
    ) -> Option<[u16; 2]> {
        let DeploymentId { pipeline, environment } = deployment;
        let wanted = [pipeline.as_str(), environment.as_str(), service.as_str(), port.as_str()];
        let place = find_leases(self.leases, wanted).ok()?;
        self.leases[place].pair(self.target)
    }
}

/// The assignments of one pipeline in one environment.
#[derive(Debug, Clone, PartialEq)]
struct AssignedDeployment {
    id: DeploymentId,
    record: Arc<Deployment>,
    /// The environment's members, by the release that they should run. A member that should run
    /// nothing is in no set.
    sets: BTreeMap<ReleaseId, RoaringBitmap>,
    /// The description of each release. `None` if its artifact is gone, so that no target can run
    /// it.
    releases: BTreeMap<ReleaseId, Option<Arc<SharedRelease>>>,
    /// The members, grouped by the part of their release that is placed on them.
    placed: Vec<(RoaringBitmap, Arc<SharedRelease>)>,
}

impl AssignedDeployment {
    fn release_of(&self, target: u32) -> Option<&Arc<SharedRelease>> {
        let group = self.placed.iter().find(|(targets, _)| targets.contains(target));
        group.map(|(_, release)| release)
    }

    /// Applies the placement to `sets`, and returns the targets whose services changed.
    fn place(&mut self) -> RoaringBitmap {
        let placement = &self.record.placement;
        let before = std::mem::take(&mut self.placed);
        let mut changed = RoaringBitmap::new();
        for (id, targets) in &self.sets {
            let Some(Some(whole)) = self.releases.get(id) else { continue };
            for group in placement.groups(targets) {
                let Some(sample) = group.min() else { continue };
                let release = whole.release.on_target(placement, sample);
                let assigned = if release == whole.release {
                    Arc::clone(whole)
                } else {
                    Arc::new(SharedRelease::new(release))
                };

                let same = before.iter().filter(|(_, known)| known.hash == assigned.hash);
                changed |= same.fold(group.clone(), |rest, (targets, _)| rest - targets);
                self.placed.push((group, assigned));
            }
        }
        changed
    }
}

#[derive(Debug, Clone, PartialEq, Default)]
struct AssignedEnvironment {
    members: RoaringBitmap,
    deployments: BTreeMap<PipelineName, AssignedDeployment>,
}

/// The assignments of all targets, as of one log index.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Assignments {
    state_version: StateVersion,
    /// Number of the next rollout.
    next_rollout: u64,
    environments: BTreeMap<EnvironmentName, AssignedEnvironment>,
    /// The open rollouts, and ended ones that a deployment still refers to. Only the parts that
    /// determine their targets' assignments are kept.
    rollouts: BTreeMap<RolloutId, Rollout>,
    /// [`Deployment::keeping`] of the deployments for which it is not empty.
    keeping: BTreeMap<DeploymentId, RoaringBitmap>,
    /// The fences that are not empty.
    fences: BTreeMap<DeploymentId, Fence>,
    /// Names by target number.
    targets: Vec<Option<TargetName>>,
    /// Port leases by chunk, in the order of their keys.
    leases: BTreeMap<u32, Vec<Arc<PortLeases>>>,
}

type DeploymentKey = (EnvironmentName, PipelineName);

impl Assignments {
    /// Computes the assignments from state as of the log index `applied`.
    pub fn from_tables<T: ReadTables>(tables: &T, applied: u64) -> Result<Self, TablesError> {
        let cluster = Cluster::load(tables)?;
        let mut all = Self {
            state_version: StateVersion { cluster: cluster.generation, index: applied },
            next_rollout: cluster.next_rollout,
            ..Self::default()
        };
        tables.for_each(Scan::all(), |target: Target| {
            all.set_name(target.index, Some(target.info.name))
        })?;
        tables.for_each(Scan::all(), |leases: PortLeases| {
            all.leases.entry(leases.chunk).or_default().push(Arc::new(leases))
        })?;
        tables.for_each(Scan::all(), |environment: Environment| {
            all.environments.entry(environment.name).or_default();
        })?;
        tables.for_each(Scan::all(), |members: EnvironmentMembers| {
            let environment = all.environments.entry(members.environment).or_default();
            environment.members |= members.targets.bitmap(members.chunk);
        })?;
        for id in OpenRollout::all(tables)? {
            all.load_rollout(tables, id)?;
        }

        let mut deployments = Vec::new();
        tables.for_each(Scan::all(), |deployment: Deployment| {
            deployments.push(Arc::new(deployment))
        })?;
        for record in deployments {
            if let Some(id) = record.rollout {
                all.load_rollout(tables, id)?;
            }
            let key = (record.environment.clone(), record.pipeline.clone());
            all.set_keeping(record.id(), record.keeping());
            all.set_fence(record.id(), &record.fence);
            all.put_deployment(record);
            all.assign(tables, &key)?;
        }
        Ok(all)
    }

    /// Applies a batch, and returns the targets whose desired state may have changed. `tables` must
    /// include at least that batch. Only releases that no target was assigned before are read from
    /// it.
    ///
    /// # Errors
    /// When state cannot be read. The projection must then be rebuilt.
    pub fn update<T: ReadTables>(
        &mut self,
        batch: &AppliedBatch,
        tables: &T,
    ) -> Result<RoaringBitmap, TablesError> {
        let mut changed = RoaringBitmap::new();
        let mut stale = BTreeSet::new();
        for change in &batch.changes {
            self.take(change, &mut changed, &mut stale);
        }
        for key in &stale {
            changed |= self.assign(tables, key)?;
        }

        if !stale.is_empty() {
            let deployments =
                self.environments.values().flat_map(|environment| environment.deployments.values());
            let named: BTreeSet<RolloutId> =
                deployments.filter_map(|deployment| deployment.record.rollout).collect();
            self.rollouts.retain(|id, rollout| !rollout.state.is_end() || named.contains(id));
        }
        self.state_version.index = batch.index;
        Ok(changed)
    }

    /// Returns the version of the state that the assignments were computed from.
    pub fn state_version(&self) -> StateVersion {
        self.state_version
    }

    #[cfg(test)]
    pub(crate) fn at_index(&mut self, index: u64) {
        self.state_version.index = index;
    }

    /// Returns a target's assignments, or `None` if there is no such target.
    pub fn of(&self, target: u32) -> Option<Assigned<'_>> {
        let name = self.targets.get(target as usize)?.as_ref()?;
        let mut releases = Vec::new();
        let mut assigned_by = BTreeMap::new();
        for environment in
            self.environments.values().filter(|environment| environment.members.contains(target))
        {
            let is_first = releases.is_empty();
            releases.reserve(environment.deployments.len());
            for deployment in environment.deployments.values() {
                releases
                    .extend(deployment.release_of(target).map(|release| (&deployment.id, release)));
                let rollout = deployment.record.rollout.and_then(|id| self.rollouts.get(&id));
                if let Some(step) = assignment::assigned_by(&deployment.record, rollout, target) {
                    assigned_by.insert(deployment.id.clone(), step);
                }
            }
            if !is_first {
                releases.sort_by_key(|(id, _)| *id);
            }
        }

        for (id, fence) in self.fences.iter().filter(|(_, it)| it.targets.contains(target)) {
            releases.retain(|(deployment, _)| *deployment != id);
            assigned_by.insert(id.clone(), fence.step());
        }

        let leases = self.leases.get(&chunk_of(target)).map_or(&[][..], Vec::as_slice);
        let keeping = self.keeping.iter().filter(|(_, targets)| targets.contains(target));
        Some(Assigned {
            state_version: self.state_version,
            kept: keeping.map(|(id, _)| id).collect(),
            target,
            name,
            releases,
            leases,
            assigned_by,
        })
    }

    /// The deployments on which the agent of `target` reports: those that it should run, and those
    /// whose rollouts wait for its answer.
    pub fn deployments(&self, target: u32) -> BTreeSet<DeploymentId> {
        let Some(Assigned { releases, kept, assigned_by, .. }) = self.of(target) else {
            return BTreeSet::new();
        };
        releases
            .into_iter()
            .map(|(id, _)| id)
            .chain(kept)
            .cloned()
            .chain(assigned_by.into_keys())
            .collect()
    }

    /// Whether `target` should run `service`. The services of a release that it keeps from before a
    /// restore are not known, so any service of that deployment passes.
    pub fn runs(&self, target: u32, service: &swell_values::service::ServiceKey) -> bool {
        let environment = self.environments.get(&service.environment);
        let deployment = environment.and_then(|known| known.deployments.get(&service.pipeline));
        let assigned = deployment.and_then(|deployment| deployment.release_of(target));
        assigned.is_some_and(|assigned| assigned.release.services.contains_key(&service.service))
            || self.keeping.get(&service.deployment()).is_some_and(|kept| kept.contains(target))
    }

    /// Whether there is, or ever was, a rollout with this id.
    pub fn has_had(&self, rollout: RolloutId) -> bool {
        rollout.0 < self.next_rollout
    }

    /// Every environment with its members.
    pub(crate) fn environments(&self) -> impl Iterator<Item = (&EnvironmentName, &RoaringBitmap)> {
        self.environments.iter().map(|(name, environment)| (name, &environment.members))
    }

    /// The open rollouts, and ended ones that a deployment still refers to, by id. Only their sets
    /// `changed`, `reverted` and `disturbed` are kept.
    pub(crate) fn rollouts(&self) -> &BTreeMap<RolloutId, Rollout> {
        &self.rollouts
    }

    /// Replaces the targets that keep a deployment, and returns those that begin or cease to.
    fn set_keeping(&mut self, id: DeploymentId, targets: RoaringBitmap) -> RoaringBitmap {
        let moved = self.keeping.remove(&id).unwrap_or_default() ^ &targets;
        if !targets.is_empty() {
            self.keeping.insert(id, targets);
        }
        moved
    }

    /// Replaces the fence of a deployment, and returns the targets for which that changes anything.
    fn set_fence(&mut self, id: DeploymentId, fence: &Fence) -> RoaringBitmap {
        let before = self.fences.remove(&id).unwrap_or_default();
        if !fence.is_empty() {
            self.fences.insert(id, fence.clone());
        }
        if before.number == fence.number {
            before.targets ^ &fence.targets
        } else {
            before.targets | &fence.targets
        }
    }

    fn set_name(&mut self, target: u32, name: Option<TargetName>) {
        let index = target as usize;
        if self.targets.len() <= index {
            self.targets.resize(index + 1, None);
        }
        self.targets[index] = name;
        while self.targets.last().is_some_and(Option::is_none) {
            self.targets.pop();
        }
    }

    fn load_rollout<T: ReadTables>(
        &mut self,
        tables: &T,
        id: RolloutId,
    ) -> Result<(), TablesError> {
        if !self.rollouts.contains_key(&id)
            && let Some(rollout) = Rollout::load(tables, id)?
        {
            let mut kept = Rollout::new(rollout.head);
            kept.before = rollout.before;
            kept.sets.changed = rollout.sets.changed;
            kept.sets.reverted = rollout.sets.reverted;
            kept.sets.disturbed = rollout.sets.disturbed;
            self.rollouts.insert(id, kept);
        }
        Ok(())
    }

    /// Stores the deployment's record. Its targets are assigned later.
    fn put_deployment(&mut self, record: Arc<Deployment>) {
        let environment = self.environments.entry(record.environment.clone()).or_default();
        match environment.deployments.entry(record.pipeline.clone()) {
            Entry::Occupied(kept) => {
                let kept = kept.into_mut();
                if kept.record.addresses != record.addresses {
                    kept.releases.clear();
                }
                kept.record = record;
            }
            Entry::Vacant(new) => {
                new.insert(AssignedDeployment {
                    id: record.id(),
                    record,
                    sets: BTreeMap::new(),
                    releases: BTreeMap::new(),
                    placed: Vec::new(),
                });
            }
        }
    }

    /// Reassigns the targets of a deployment, and returns those whose assignment changed.
    fn assign<T: ReadTables>(
        &mut self,
        tables: &T,
        (environment_name, pipeline): &DeploymentKey,
    ) -> Result<RoaringBitmap, TablesError> {
        let Some(environment) = self.environments.get_mut(environment_name) else {
            return Ok(RoaringBitmap::new());
        };
        let Some(deployment) = environment.deployments.get_mut(pipeline) else {
            return Ok(RoaringBitmap::new());
        };
        let rollout = deployment.record.rollout.and_then(|id| self.rollouts.get(&id));
        let sets = assigned_sets(&deployment.record, rollout, &environment.members);
        let mut changed = RoaringBitmap::new();

        for (release, targets) in &sets {
            changed |= deployment
                .sets
                .get(release)
                .map_or_else(|| targets.clone(), |before| before ^ targets);
            let is_outdated = |known: &Option<Arc<SharedRelease>>| {
                known.as_ref().is_some_and(|known| !known.release.is_as_in(&deployment.record))
            };
            if deployment.releases.get(release).is_none_or(is_outdated) {
                changed |= targets;
                deployment
                    .releases
                    .insert(release.clone(), describe(tables, &deployment.record, release)?);
            }
        }

        for (_, targets) in
            deployment.sets.iter().filter(|(release, _)| !sets.contains_key(release))
        {
            changed |= targets;
        }

        deployment.releases.retain(|release, _| sets.contains_key(release));
        deployment.sets = sets;
        changed |= deployment.place();
        Ok(changed)
    }
}

/// The sort key of the leases in one chunk, which matches the order of their keys in state.
fn lease_order(leases: &PortLeases) -> [&str; 4] {
    [
        leases.pipeline.as_str(),
        leases.environment.as_str(),
        leases.service.as_str(),
        leases.port.as_str(),
    ]
}

/// Binary search for a record. Returns its index, or as the error the index at which to insert it.
fn find_leases(kept: &[Arc<PortLeases>], wanted: [&str; 4]) -> Result<usize, usize> {
    kept.binary_search_by(|leases| lease_order(leases).cmp(&wanted))
}

fn describe<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    id: &ReleaseId,
) -> Result<Option<Arc<SharedRelease>>, TablesError> {
    let Some(release) = tables.get::<Release>(&release_key(id))? else { return Ok(None) };
    let Some(artifact) = tables.get::<Artifact>(&key(release.artifact.hex().as_str()))? else {
        return Ok(None);
    };
    let release = DesiredRelease::new(deployment, &release, &artifact).as_in(deployment);
    Ok(Some(Arc::new(SharedRelease::new(release))))
}
