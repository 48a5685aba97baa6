//! Applies changed and removed records to the assignments.

use std::{
    collections::{BTreeSet, btree_map::Entry},
    sync::Arc,
};

use roaring::RoaringBitmap;

use super::{AssignedEnvironment, Assignments, DeploymentKey, find_leases, lease_order};
use swell_records::{
    change::Change,
    fleet::{PortLeases, chunk::TargetChunk},
    placement::Fence,
    rollout::{ChunkSets, Rollout, RolloutHead},
    tables::{Key, KeyPart, Table},
};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, EnvironmentName, PipelineName, ReleaseId, RolloutId},
};
use swell_wire::{desired::DesiredRelease, frames::SharedRelease};

impl Assignments {
    /// Applies one change. Deployments that must be reassigned are added to `stale`.
    pub(super) fn take(
        &mut self,
        change: &Change,
        changed: &mut RoaringBitmap,
        stale: &mut BTreeSet<DeploymentKey>,
    ) {
        match change {
            Change::Cluster(cluster) => {
                self.state_version.cluster = cluster.generation;
                self.next_rollout = cluster.next_rollout;
            }
            Change::Target(target) => {
                self.set_name(target.index, Some(target.info.name.clone()));
                changed.insert(target.index);
            }
            Change::Environment(record) => {
                self.environments.entry(record.name.clone()).or_default();
            }
            Change::EnvironmentMembers(record) => {
                self.set_members(
                    &record.environment,
                    record.chunk,
                    &record.targets,
                    changed,
                    stale,
                );
            }
            Change::Deployment(record) => {
                stale.insert((record.environment.clone(), record.pipeline.clone()));
                if let Some(restart) = &record.restart {
                    *changed |= &restart.batch;
                }
                *changed |= self.set_keeping(record.id(), record.keeping());
                *changed |= self.set_fence(record.id(), &record.fence);
                self.put_deployment(Arc::clone(record));
            }
            Change::Rollout(head) => self.set_head(head, stale),
            Change::RolloutPlanTargets(plan) => {
                if let Some(rollout) = self.rollouts.get_mut(&plan.rollout) {
                    for (place, targets) in &plan.before {
                        if let Some((_, before)) = rollout.before.get_mut(*place as usize) {
                            targets.replace_in(plan.chunk, before);
                        }
                    }
                    stale.insert((rollout.environment.clone(), rollout.pipeline.clone()));
                }
            }
            Change::RolloutTargets(targets) => {
                self.set_steps(targets.rollout, targets.chunk, &targets.sets, changed, stale)
            }
            Change::PortLeases(leases) => {
                *changed |= self.set_leases(leases);
            }
            Change::Release(release) => self.forget_release(|kept, _| *kept == release.id, stale),
            Change::Artifact(artifact) => {
                self.forget_release(
                    |_, known| known.is_none_or(|known| known.artifact == artifact.digest),
                    stale,
                );
            }
            Change::Removed(table, key) => self.remove(*table, key, changed, stale),
            _ => {}
        }
    }

    /// Stores `leases`, and returns the targets whose ports changed.
    fn set_leases(&mut self, leases: &Arc<PortLeases>) -> RoaringBitmap {
        let kept = self.leases.entry(leases.chunk).or_default();
        let moved = match find_leases(kept, lease_order(leases)) {
            Ok(place) => {
                let before = std::mem::replace(&mut kept[place], Arc::clone(leases));
                leases.first_ports.moved(&before.first_ports)
            }
            Err(place) => {
                kept.insert(place, Arc::clone(leases));
                leases.first_ports.targets()
            }
        };
        moved.bitmap(leases.chunk)
    }

    fn remove(
        &mut self,
        table: Table,
        key: &Key,
        changed: &mut RoaringBitmap,
        stale: &mut BTreeSet<DeploymentKey>,
    ) {
        match (table, key.0.as_slice()) {
            (Table::Targets, [KeyPart::Number(target)]) => {
                self.set_name(*target as u32, None);
                changed.insert(*target as u32);
            }
            (
                Table::PortLeases,
                [
                    KeyPart::Number(chunk),
                    KeyPart::Text(pipeline),
                    KeyPart::Text(environment),
                    KeyPart::Text(service),
                    KeyPart::Text(port),
                ],
            ) => {
                let Entry::Occupied(mut kept) = self.leases.entry(*chunk as u32) else { return };
                let wanted = [pipeline, environment, service, port].map(String::as_str);
                if let Ok(place) = find_leases(kept.get(), wanted) {
                    *changed |=
                        kept.get_mut().remove(place).first_ports.targets().bitmap(*chunk as u32);
                }
                if kept.get().is_empty() {
                    kept.remove();
                }
            }
            (Table::EnvironmentMembers, [KeyPart::Text(name), KeyPart::Number(chunk)]) => {
                if let Ok(name) = name.parse() {
                    self.set_members(&name, *chunk as u32, &TargetChunk::default(), changed, stale);
                }
            }
            (Table::RolloutTargets, [KeyPart::Number(rollout), KeyPart::Number(chunk)]) => {
                self.set_steps(
                    RolloutId(*rollout),
                    *chunk as u32,
                    &ChunkSets::default(),
                    changed,
                    stale,
                );
            }
            (Table::Environments, [KeyPart::Text(name)]) => {
                let gone = name
                    .parse()
                    .ok()
                    .and_then(|name: EnvironmentName| self.environments.remove(&name));
                *changed |= gone.map(|gone| gone.members).unwrap_or_default();
            }
            (Table::Deployments, [KeyPart::Text(environment), KeyPart::Text(pipeline)]) => {
                self.remove_deployment(environment, pipeline, changed);
            }
            (Table::Artifacts, [KeyPart::Text(digest)]) => {
                let Ok(digest) = digest.parse::<Digest>() else { return };
                // Releases that already lacked their artifact are unaffected.
                self.forget_release(
                    |_, known| known.is_some_and(|known| known.artifact == digest),
                    stale,
                );
            }
            _ => {}
        }
    }

    fn remove_deployment(
        &mut self,
        environment: &str,
        pipeline: &str,
        changed: &mut RoaringBitmap,
    ) {
        let Ok(environment) = environment.parse::<EnvironmentName>() else { return };
        let Ok(pipeline) = pipeline.parse::<PipelineName>() else { return };
        let id = DeploymentId::new(&pipeline, &environment);
        *changed |= self.set_fence(id.clone(), &Fence::default());
        *changed |= self.set_keeping(id, RoaringBitmap::new());
        let place: Option<&mut AssignedEnvironment> = self.environments.get_mut(&environment);
        let gone = place.and_then(|place| place.deployments.remove(&pipeline));
        if let Some(gone) = gone {
            for targets in gone.sets.values() {
                *changed |= targets;
            }
        }
    }

    /// Replaces one chunk of the sets that determine which step of a rollout a target must answer.
    /// The rollout's other sets do not affect assignments.
    fn set_steps(
        &mut self,
        id: RolloutId,
        chunk: u32,
        sets: &ChunkSets,
        changed: &mut RoaringBitmap,
        stale: &mut BTreeSet<DeploymentKey>,
    ) {
        let Some(rollout) = self.rollouts.get_mut(&id) else { return };
        let moved = sets.changed.replace_in(chunk, &mut rollout.sets.changed)
            | sets.reverted.replace_in(chunk, &mut rollout.sets.reverted)
            | sets.disturbed.replace_in(chunk, &mut rollout.sets.disturbed);
        if !moved.is_empty() {
            stale.insert((rollout.environment.clone(), rollout.pipeline.clone()));
            // These targets count as changed even if their release is the same, because their
            // reports must answer this step.
            *changed |= moved;
        }
    }

    /// Replaces one chunk of an environment's members.
    fn set_members(
        &mut self,
        name: &EnvironmentName,
        chunk: u32,
        members: &TargetChunk,
        changed: &mut RoaringBitmap,
        stale: &mut BTreeSet<DeploymentKey>,
    ) {
        let Some(environment) = self.environments.get_mut(name) else { return };
        let moved = members.replace_in(chunk, &mut environment.members);
        if !moved.is_empty() {
            *changed |= moved;
            stale.extend(
                environment.deployments.keys().map(|pipeline| (name.clone(), pipeline.clone())),
            );
        }
    }

    /// Stores a rollout's head, which includes whether it has ended. The targets that it moved
    /// arrive separately, in chunks.
    fn set_head(&mut self, head: &Arc<RolloutHead>, stale: &mut BTreeSet<DeploymentKey>) {
        let key = (head.environment.clone(), head.pipeline.clone());
        let head = head.as_ref().clone();
        match self.rollouts.entry(head.id) {
            Entry::Vacant(new) => {
                new.insert(Rollout::new(head));
                stale.insert(key);
            }
            Entry::Occupied(mut known) => {
                let known = known.get_mut();
                // A new state requires reassignment: an ended rollout is dropped, and a starting
                // one brings its targets' previous assignments.
                if known.state != head.state {
                    stale.insert(key);
                }
                if known.before.is_empty() {
                    let empty =
                        |release: &Option<ReleaseId>| (release.clone(), RoaringBitmap::new());
                    known.before = head.before_releases.iter().map(empty).collect();
                }
                known.head = head;
            }
        }
    }

    /// Drops the descriptions of the matching releases, and marks their deployments as stale. The
    /// releases are read again when those deployments are reassigned.
    fn forget_release(
        &mut self,
        is_it: impl Fn(&ReleaseId, Option<&DesiredRelease>) -> bool,
        stale: &mut BTreeSet<DeploymentKey>,
    ) {
        for (environment, place) in &mut self.environments {
            for (pipeline, deployment) in &mut place.deployments {
                let before = deployment.releases.len();
                let description =
                    |known: &Option<Arc<SharedRelease>>| known.as_ref().map(Arc::clone);
                deployment.releases.retain(|id, known| {
                    !is_it(id, description(known).as_ref().map(|known| &known.release))
                });
                if deployment.releases.len() != before {
                    stale.insert((environment.clone(), pipeline.clone()));
                }
            }
        }
    }
}
