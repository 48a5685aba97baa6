//! Derives the desired state of a target from replicated state, so every server computes the same
//! result.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use roaring::RoaringBitmap;
use swell_records::{
    cluster::Cluster,
    fleet::{Environment, PortLeases, Target, chunk::chunk_of, members, observation::AssignedBy},
    placement::Fence,
    release::{Artifact, Release, release_key},
    restore::Restore,
    rollout::{Deployment, Purpose, Rollout},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_values::ids::{DeploymentId, EnvironmentName, PortName, ReleaseId, ServiceName};
use swell_wire::desired::{DesiredRelease, DesiredTarget, StateVersion};

/// The release of `deployment` that `target` should run, given the deployment's running rollout.
/// None if nothing should run.
pub fn assigned_release(
    deployment: &Deployment,
    rollout: Option<&Rollout>,
    target: u32,
) -> Option<ReleaseId> {
    let retained = deployment
        .retained
        .iter()
        .find(|(_, targets)| targets.contains(target))
        .map(|(release, _)| release);
    let running = |release: &Option<ReleaseId>| {
        release.as_ref().map(|release| deployment.in_place_of(release).clone())
    };
    let Some(rollout) = rollout else {
        return retained.map_or_else(|| running(&deployment.stable), Clone::clone);
    };
    if rollout.sets.reverted.contains(target) {
        return deployment.stable.clone();
    }
    if rollout.sets.changed.contains(target) {
        return Some(deployment.in_place_of(&rollout.release).clone());
    }

    let before = || {
        rollout
            .before
            .iter()
            .find(|(_, targets)| targets.contains(target))
            .map(|(release, _)| release)
    };
    retained.map_or_else(|| running(before().unwrap_or(&deployment.stable)), Clone::clone)
}

/// The releases that `target` may have to run: its assigned release, and the releases that it will
/// move to. Those are the stable release and the release of a rollout that is moving forward, even
/// if the target is not in that rollout's plan.
///
/// The rollout's release is omitted for a target that is cordoned or left out, because the target
/// may have been left out for lack of ports.
pub(crate) fn possible_releases(
    deployment: &Deployment,
    rollout: Option<&Rollout>,
    target: &Target,
) -> BTreeSet<ReleaseId> {
    let index = target.index;
    let is_retained = deployment.retained.iter().any(|(_, targets)| targets.contains(index));
    let stable = if !is_retained || deployment.stragglers.contains(index) {
        deployment.stable.clone()
    } else {
        None
    };
    let next = rollout
        .filter(|rollout| {
            rollout.state.is_forward()
                && target.cordoned.is_none()
                && !rollout.sets.left_out.contains(index)
        })
        .map(|rollout| rollout.release.clone());
    [assigned_release(deployment, rollout, index), stable, next].into_iter().flatten().collect()
}

/// The step of the open `rollout` that assigned `target` its release. Without a rollout, the
/// restart whose current batch includes the target. None if neither has touched the target.
pub fn assigned_by(
    deployment: &Deployment,
    rollout: Option<&Rollout>,
    target: u32,
) -> Option<AssignedBy> {
    let Some(rollout) = rollout else {
        let restart = deployment.open_restart()?;
        return restart.batch.contains(target).then_some(AssignedBy::Restart(restart.number));
    };
    if rollout.sets.reverted.contains(target) {
        return Some(AssignedBy::Revert(rollout.id));
    }
    if rollout.sets.changed.contains(target) {
        // While the release is recalled, reports say nothing about it.
        let is_assigned = *deployment.in_place_of(&rollout.release) == rollout.release;
        return is_assigned.then_some(AssignedBy::Change(rollout.id));
    }
    (rollout.purpose == Purpose::Rollback && rollout.sets.disturbed.contains(target))
        .then_some(AssignedBy::TakeOver(rollout.id))
}

/// Groups `members` by their [`assigned_release`]. Targets that should run nothing are left out.
pub fn assigned_sets(
    deployment: &Deployment,
    rollout: Option<&Rollout>,
    members: &RoaringBitmap,
) -> BTreeMap<ReleaseId, RoaringBitmap> {
    let mut sets: BTreeMap<ReleaseId, RoaringBitmap> = BTreeMap::new();
    let mut left = members.clone();
    let mut assign = |release: Option<&ReleaseId>, targets: &RoaringBitmap| {
        let targets = &left & targets;
        left -= &targets;
        if let Some(release) = release
            && !targets.is_empty()
        {
            *sets.entry(release.clone()).or_default() |= targets;
        }
    };

    if let Some(rollout) = rollout {
        assign(deployment.stable.as_ref(), &rollout.sets.reverted);
        assign(Some(deployment.in_place_of(&rollout.release)), &rollout.sets.changed);
    }

    for (release, targets) in &deployment.retained {
        assign(release.as_ref(), targets);
    }
    for (release, targets) in rollout.iter().flat_map(|rollout| &rollout.before) {
        assign(release.as_ref().map(|release| deployment.in_place_of(release)), targets);
    }
    assign(deployment.stable.as_ref().map(|stable| deployment.in_place_of(stable)), members);
    sets
}

/// Desired state of `target`, as of the log index `applied`.
pub fn desired<T: ReadTables>(
    tables: &T,
    target: &Target,
    applied: u64,
) -> Result<DesiredTarget, TablesError> {
    DesiredReader::new(tables, applied)?.of(target)
}

/// Reads the desired states of many targets. Records that the targets share are read only once.
pub struct DesiredReader<'t, T> {
    tables: &'t T,
    state_version: StateVersion,
    environments: Vec<InEnvironment>,
    /// The fences that are not empty.
    fences: Vec<(DeploymentId, Fence)>,
    /// Releases as they run in an environment, without the ports that each target chooses.
    releases: BTreeMap<(EnvironmentName, ReleaseId), Option<DesiredRelease>>,
}

struct InEnvironment {
    environment: EnvironmentName,
    members: RoaringBitmap,
    /// The environment's deployments, each with its running rollout. None until a target needs
    /// them.
    deployments: Option<Vec<(Deployment, Option<Rollout>)>>,
}

impl<'t, T: ReadTables> DesiredReader<'t, T> {
    /// A reader of state as of the log index `applied`.
    pub fn new(tables: &'t T, applied: u64) -> Result<Self, TablesError> {
        let cluster = Cluster::load(tables)?;
        let state_version = StateVersion { cluster: cluster.generation, index: applied };
        let mut environments = Vec::new();
        for Environment { name: environment, .. } in tables.scan(&Scan::all(), SCAN_RECORDS_MAX)? {
            let members = members(tables, &environment)?;
            environments.push(InEnvironment { environment, members, deployments: None });
        }
        let mut fences = Vec::new();
        tables.for_each(Scan::all(), |deployment: Deployment| {
            if !deployment.fence.is_empty() {
                fences.push((deployment.id(), deployment.fence));
            }
        })?;
        Ok(Self { tables, state_version, environments, fences, releases: BTreeMap::new() })
    }

    /// Desired state of `target`.
    pub fn of(&mut self, target: &Target) -> Result<DesiredTarget, TablesError> {
        let leases: Vec<PortLeases> =
            self.tables.scan(&Scan::prefix(key(chunk_of(target.index))), SCAN_RECORDS_MAX)?;
        let mut deployments = BTreeMap::new();
        let mut steps = BTreeMap::new();
        for place in
            self.environments.iter_mut().filter(|place| place.members.contains(target.index))
        {
            let name = &place.environment;
            let there = match &mut place.deployments {
                Some(there) => there,
                none => none.insert(deployments_in(self.tables, name)?),
            };
            for (deployment, rollout) in there {
                if let Some(step) = assigned_by(deployment, rollout.as_ref(), target.index) {
                    steps.insert(deployment.id(), step);
                }
                let Some(id) = assigned_release(deployment, rollout.as_ref(), target.index) else {
                    continue;
                };
                let release = match self.releases.entry((name.clone(), id)) {
                    Entry::Occupied(kept) => kept.into_mut(),
                    Entry::Vacant(new) => {
                        let release = desired_release(self.tables, deployment, &new.key().1)?;
                        new.insert(release.map(|release| release.as_in(deployment)))
                    }
                };

                if let Some(release) = release {
                    let id = deployment.id();
                    let leased = |service: &ServiceName, port: &PortName| {
                        let is_this = |kept: &&PortLeases| {
                            kept.deployment_id() == id
                                && kept.service == *service
                                && kept.port == *port
                        };
                        leases.iter().find(is_this)?.pair(target.index)
                    };
                    let release = release.on_target(&deployment.placement, target.index);
                    deployments.insert(deployment.id(), release.with_ports(leased));
                }
            }
        }

        // A fence comes before every assignment, and also holds outside the environment. A target
        // that is assigned a release does not fall back on the one that it kept from before a
        // restore. It would have to restart that one to pass the fence, which may never succeed.
        let mut kept = kept_by(self.tables, target.index)?;
        for (id, fence) in self.fences.iter().filter(|(_, it)| it.targets.contains(target.index)) {
            if deployments.remove(id).is_some() {
                kept.remove(id);
            }
            steps.insert(id.clone(), fence.step());
        }

        Ok(DesiredTarget {
            state_version: self.state_version,
            target: target.info.name.clone(),
            deployments,
            assigned_by: steps,
            kept,
        })
    }
}

/// [`DesiredTarget::kept`] of `target`, which need not be a member of those environments.
fn kept_by<T: ReadTables>(
    tables: &T,
    target: u32,
) -> Result<BTreeMap<DeploymentId, Option<DesiredRelease>>, TablesError> {
    let mut kept = BTreeMap::new();
    if Restore::load(tables)?.is_some() {
        tables.for_each(Scan::all(), |deployment: Deployment| {
            kept.extend(deployment.keeps(target).then(|| (deployment.id(), None)));
        })?;
    }
    Ok(kept)
}

fn deployments_in<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
) -> Result<Vec<(Deployment, Option<Rollout>)>, TablesError> {
    let deployments: Vec<Deployment> =
        tables.scan(&Scan::prefix(key(environment.as_str())), SCAN_RECORDS_MAX)?;
    let with_rollout = |deployment: Deployment| {
        let rollout = deployment.rollout.map(|id| Rollout::load(tables, id)).transpose()?.flatten();
        Ok((deployment, rollout))
    };
    deployments.into_iter().map(with_rollout).collect()
}

fn desired_release<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    id: &ReleaseId,
) -> Result<Option<DesiredRelease>, TablesError> {
    let Some(release) = tables.get::<Release>(&release_key(id))? else { return Ok(None) };
    let Some(artifact) = tables.get::<Artifact>(&key(release.artifact.hex().as_str()))? else {
        return Ok(None);
    };
    Ok(Some(DesiredRelease::new(deployment, &release, &artifact)))
}
