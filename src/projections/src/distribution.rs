//! Computes which artifacts each target fetches for running rollouts, and from which neighbors and
//! caches. This projection does not track what each agent was sent.
//!
//! Only connected targets can be neighbors or caches. A target that died or was revoked therefore
//! leaves all lists when its session ends.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use roaring::RoaringBitmap;

use crate::{assignments::Assignments, targets::Targets};
use swell_records::{
    change::{AppliedBatch, Change},
    fleet::{Target, is_cache},
    release::{Artifact, Release, release_key},
    rollout::RolloutHead,
    tables::{KeyPart, ReadTables, Table, TablesError, key},
};
use swell_rules::artifact::distribution::Neighborhood;
use swell_values::{
    digest::Digest,
    ids::{EnvironmentName, RolloutId},
};
use swell_wire::distribution::{
    ArtifactRef, DistributionPlan, Participant, Peer, PlannedArtifact, Swarm, fetch_role,
    is_fetched_by_all, stall_spread_ms,
};

/// The other projections, which must have been updated with the same batches.
#[derive(Clone, Copy)]
pub struct Fleet<'p> {
    pub targets: &'p Targets,
    pub assignments: &'p Assignments,
    pub connected: &'p RoaringBitmap,
}

#[derive(Debug, Clone, PartialEq, Default)]
struct Region {
    targets: RoaringBitmap,
    caches: RoaringBitmap,
}

#[derive(Debug, Clone, PartialEq, Default)]
struct Environment {
    members: RoaringBitmap,
    /// The members that are placed in `zones`.
    placed: RoaringBitmap,
    /// By region and zone.
    zones: BTreeMap<(String, String), Neighborhood>,
    /// The rollouts that are moving forward.
    rollouts: BTreeMap<RolloutId, Fetching>,
}

#[derive(Debug, Clone, PartialEq)]
struct Fetching {
    /// The release's own artifact, and the layers of its images.
    artifacts: Vec<ArtifactRef>,
    is_for_all: bool,
}

/// The plans of all targets, as of one log index.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Distribution {
    /// The connected targets that have a peer key, as they were when they were placed.
    present: HashMap<u32, Arc<Target>>,
    /// The targets in `present` that have a peer port.
    listening: RoaringBitmap,
    regions: BTreeMap<String, Region>,
    environments: BTreeMap<EnvironmentName, Environment>,
}

impl Distribution {
    /// Computes the plans from state.
    pub fn from_tables<T: ReadTables>(tables: &T, fleet: Fleet<'_>) -> Result<Self, TablesError> {
        let mut all = Self::default();
        all.follow_targets(fleet.connected, fleet);
        for rollout in fleet.assignments.rollouts().values() {
            all.follow_rollout(tables, rollout)?;
        }
        Ok(all)
    }

    /// Applies a batch. `moved` has the targets whose presence the batch changed. Returns the
    /// targets whose plans may have changed, but may omit those whose assignments changed too.
    ///
    /// # Errors
    /// When state cannot be read. The projection must then be rebuilt.
    pub fn update<T: ReadTables>(
        &mut self,
        batch: &AppliedBatch,
        mut moved: RoaringBitmap,
        tables: &T,
        fleet: Fleet<'_>,
    ) -> Result<RoaringBitmap, TablesError> {
        let mut have_members_changed = false;
        for change in &batch.changes {
            match change {
                Change::Target(target) => moved.extend([target.index]),
                Change::Removed(Table::Targets, key) => {
                    if let [KeyPart::Number(target)] = key.0.as_slice() {
                        moved.insert(*target as u32);
                    }
                }
                Change::Environment(_)
                | Change::EnvironmentMembers(_)
                | Change::Removed(Table::Environments | Table::EnvironmentMembers, _) => {
                    have_members_changed = true
                }
                _ => {}
            }
        }

        let mut changed = RoaringBitmap::new();
        if have_members_changed || !moved.is_empty() {
            changed = self.follow_targets(&moved, fleet);
        }

        for change in &batch.changes {
            if let Change::Rollout(rollout) = change {
                changed |= self.follow_rollout(tables, rollout)?;
            }
        }
        Ok(changed)
    }

    /// Returns the plan of `target`, even if it does not count as connected yet. `None` if its
    /// agent has no peer key.
    pub fn plan(&self, target: u32, fleet: Fleet<'_>) -> Option<DistributionPlan> {
        let info = &fleet.targets.get(target)?.info;
        info.peer?;
        let peer = |other: u32| Peer::of(self.present.get(&other)?);
        let caches = self
            .regions
            .get(&info.region)
            .into_iter()
            .flat_map(|region| &region.caches)
            .filter_map(peer)
            .collect();

        let swarm = |environment: &Environment| {
            let listens = info.peer.is_some_and(|peer| peer.port.is_some());
            let zone = if listens {
                environment.zones.get(&(info.region.clone(), info.zone.clone()))
            } else {
                None
            };
            let neighbors = zone.map(|zone| zone.neighbors(target)).unwrap_or_default();
            let planned = |(id, fetching): (&RolloutId, &Fetching)| {
                let rollout = fleet.assignments.rollouts().get(id)?;
                let participant = Participant {
                    is_assigned: rollout.sets.changed.contains(target),
                    is_seed: zone.is_some_and(|zone| zone.seeds().any(|seed| seed == target)),
                    has_neighbors: !neighbors.is_empty(),
                    environment_size: environment.members.len(),
                };
                let role = fetch_role(rollout, participant)?;
                let planned = |artifact: &ArtifactRef| PlannedArtifact {
                    rollout: *id,
                    pipeline: rollout.pipeline.clone(),
                    artifact: *artifact,
                    role,
                };
                Some(fetching.artifacts.iter().map(planned).collect::<Vec<_>>())
            };

            let artifacts: Vec<PlannedArtifact> =
                environment.rollouts.iter().filter_map(planned).flatten().collect();
            (!artifacts.is_empty()).then(|| Swarm {
                neighbors: neighbors.iter().copied().filter_map(peer).collect(),
                stall_spread_ms: stall_spread_ms(zone.map_or(0, Neighborhood::size)),
                artifacts,
            })
        };

        let is_concerned = |environment: &&Environment| {
            !environment.rollouts.is_empty() && environment.members.contains(target)
        };
        let swarms = self.environments.values().filter(is_concerned).filter_map(swarm).collect();
        Some(DistributionPlan { caches, swarms }.bounded())
    }

    /// The rollouts whose artifacts all targets fetch now, each with those targets.
    pub fn fetched_by_all(&self) -> impl Iterator<Item = (RolloutId, &RoaringBitmap)> {
        self.environments.values().flat_map(|Environment { members, rollouts, .. }| {
            rollouts
                .iter()
                .filter(|(_, fetching)| fetching.is_for_all)
                .map(move |(id, _)| (*id, members))
        })
    }

    /// Places the targets in `moved` again, and updates the members of every environment.
    fn follow_targets(&mut self, moved: &RoaringBitmap, fleet: Fleet<'_>) -> RoaringBitmap {
        let mut changed = RoaringBitmap::new();
        for environment in self.environments.values_mut() {
            for target in
                (&environment.placed & moved).iter().filter_map(|target| self.present.get(&target))
            {
                environment.place(target, false, &mut changed);
            }
        }

        for index in moved {
            if let Some(before) = self.present.remove(&index) {
                self.set_present(&before, false, &mut changed);
            }
            let is_present = |target: &&Arc<Target>| {
                target.info.peer.is_some() && fleet.connected.contains(index)
            };
            if let Some(target) = fleet.targets.get(index).filter(is_present) {
                self.set_present(target, true, &mut changed);
                self.present.insert(index, Arc::clone(target));
            }
        }

        let mut before = std::mem::take(&mut self.environments);
        for (name, members) in fleet.assignments.environments() {
            let mut environment = before.remove(name).unwrap_or_default();
            environment.members.clone_from(members);
            for target in ((members & &self.listening) ^ &environment.placed)
                .iter()
                .filter_map(|target| self.present.get(&target))
            {
                environment.place(target, members.contains(target.index), &mut changed);
            }
            self.environments.insert(name.clone(), environment);
        }
        changed
    }

    fn set_present(&mut self, target: &Target, is_present: bool, changed: &mut RoaringBitmap) {
        let set = |targets: &mut RoaringBitmap| {
            if is_present { targets.insert(target.index) } else { targets.remove(target.index) }
        };
        let region = self.regions.entry(target.info.region.clone()).or_default();
        set(&mut region.targets);
        if target.info.peer.is_some_and(|peer| peer.port.is_some()) {
            set(&mut self.listening);
            if is_cache(&target.info.labels) {
                set(&mut region.caches);
                *changed |= &region.targets;
            }
        }

        // The target's session began before it counted as connected, so it may have missed a
        // change.
        changed.insert(target.index);
        if region.targets.is_empty() {
            self.regions.remove(&target.info.region);
        }
    }

    fn follow_rollout<T: ReadTables>(
        &mut self,
        tables: &T,
        rollout: &RolloutHead,
    ) -> Result<RoaringBitmap, TablesError> {
        let Some(environment) = self.environments.get_mut(&rollout.environment) else {
            return Ok(RoaringBitmap::new());
        };
        let before = environment.rollouts.remove(&rollout.id);
        let artifacts = match &before {
            _ if !rollout.state.is_forward() => None,
            Some(before) => Some(before.artifacts.clone()),
            None => artifacts_of(tables, rollout)?,
        };
        let after = artifacts
            .map(|artifacts| Fetching { artifacts, is_for_all: is_fetched_by_all(rollout) });
        environment.rollouts.extend(after.clone().map(|after| (rollout.id, after)));

        // A starting rollout affects only its first wave, and those targets are notified anyway
        // because their assignments change.
        let is_start = before.is_none() && after.as_ref().is_some_and(|after| !after.is_for_all);
        Ok(if before == after || is_start {
            RoaringBitmap::new()
        } else {
            environment.members.clone()
        })
    }
}

impl Environment {
    /// Adds `target` to its zone or removes it, and adds the targets whose plans are affected to
    /// `changed`.
    fn place(&mut self, target: &Target, is_placed: bool, changed: &mut RoaringBitmap) {
        let name = (target.info.region.clone(), target.info.zone.clone());
        let zone = self.zones.entry(name.clone()).or_default();
        let seeds_before: Vec<u32> = zone.seeds().collect();
        if is_placed {
            zone.insert(target.index);
            self.placed.insert(target.index);
        } else {
            zone.remove(target.index);
            self.placed.remove(target.index);
        }

        if !self.rollouts.is_empty() {
            changed.extend(zone.neighbors(target.index).into_iter().chain([target.index]));
            if !zone.seeds().eq(seeds_before.iter().copied()) {
                changed.extend(zone.seeds().chain(seeds_before));
            }
        }
        if zone.size() == 0 {
            self.zones.remove(&name);
        }
    }
}

fn artifacts_of<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
) -> Result<Option<Vec<ArtifactRef>>, TablesError> {
    let Some(release) = tables.get::<Release>(&release_key(&rollout.release))? else {
        return Ok(None);
    };
    let find = |digest: Digest| {
        Ok(tables.get::<Artifact>(&key(digest.hex().as_str()))?.as_ref().map(ArtifactRef::from))
    };
    release.delivered().into_iter().map(find).collect()
}
