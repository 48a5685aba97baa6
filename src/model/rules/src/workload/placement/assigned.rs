//! Combines a placement with the release that each target is assigned. The result says which
//! instances should run at this moment, also in the middle of a rollout.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_pipeline_file::Service;
use swell_records::{
    fleet::{existing_of, members},
    placement::{Counts, Placement, Shortfall},
    release::{Release, release_key},
    restore::Restore,
    rollout::{Deployment, Rollout},
    tables::{ReadTables, TablesError},
};
use swell_values::ids::{ReleaseId, ServiceName};

use super::{homes, pool};
use crate::workload::assignment::assigned_sets;
use crate::workload::reported::Reported;

/// The instances that the targets of a deployment should run now.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AssignedInstances {
    pub services: BTreeMap<ServiceName, AssignedService>,
    /// The targets that run a service, or that hold the files of a release without services.
    pub targets: RoaringBitmap,
}

/// The instances of one service that targets should run now.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AssignedService {
    pub placed: Counts,
    /// `placed`, and the instances that still run on targets that they are leaving.
    pub running: Counts,
    /// The number of instances for which there is no target.
    pub unplaced: u64,
    pub shortfall: Option<Shortfall>,
    pub has_data: bool,
    /// The number of instances that a person set.
    pub scale: Option<u32>,
    pub count_change: Option<CountChange>,
}

/// The numbers of instances before and after a rollout. In between, each target runs its share of
/// one or the other, so the total is neither.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CountChange {
    pub from: u64,
    pub to: u64,
}

impl AssignedService {
    /// The number of instances that the service should have; at least one.
    pub fn wanted(&self) -> u64 {
        (self.placed.total() + self.unplaced).max(1)
    }
}

impl AssignedInstances {
    /// Reads the instances of `deployment`.
    pub fn of<T: ReadTables>(tables: &T, deployment: &Deployment) -> Result<Self, TablesError> {
        Self::with(tables, deployment, &deployment.placement)
    }

    /// Reads the instances that `deployment` would have with `placement`.
    pub(super) fn with<T: ReadTables>(
        tables: &T,
        deployment: &Deployment,
        placement: &Placement,
    ) -> Result<Self, TablesError> {
        let rollout = deployment.rollout.map(|id| Rollout::load(tables, id)).transpose()?.flatten();
        let members = members(tables, &deployment.environment)?;
        let mut sets = assigned_sets(deployment, rollout.as_ref(), &members);
        if let Some(stable) = &deployment.stable {
            // Its services are wanted even if no target is left to run them.
            sets.entry(stable.clone()).or_default();
        }

        let mut all = Self::default();
        let mut leading = Vec::new();
        for (id, targets) in &sets {
            let services = services_of(tables, id)?;
            let leads = deployment.stable.as_ref() == Some(id)
                || rollout.as_ref().is_some_and(|rollout| rollout.release == *id);
            all.add_release(placement, &services, targets);
            if leads {
                all.add_shortfalls(placement, &services);
                leading.push(services);
            }
        }

        // A service that a rollout adds or drops is not missing while it has no target.
        all.services.retain(|name, service| {
            !service.running.is_empty() || leading.iter().all(|of| of.contains_key(name))
        });
        if let Some(rollout) = &rollout
            && rollout.state.is_forward()
        {
            all.add_count_changes(tables, placement, rollout, members.len())?;
        }
        let leaving = pool::leaving(tables, &deployment.environment)?;
        for service in all.services.values_mut() {
            service.placed = service.placed.outside(&leaving);
            if members.is_subset(&leaving) {
                service.shortfall.get_or_insert(Shortfall::NoTarget { select: BTreeMap::new() });
            }
        }
        let assigned = sets.into_values().fold(RoaringBitmap::new(), |all, targets| all | targets);
        all.add_kept(tables, deployment, &(deployment.keeping() - assigned))?;
        if deployment.is_detached() {
            let mut silent = members - Restore::load(tables)?.unwrap_or_default().surveyed;
            // Once an accessory's one instance is found, only its former target is still in doubt.
            if deployment.pipeline.is_accessory() && !all.services.is_empty() {
                silent &= homes(placement);
            }
            all.targets |= silent;
        }
        Ok(all)
    }

    fn add_count_changes<T: ReadTables>(
        &mut self,
        tables: &T,
        placement: &Placement,
        rollout: &Rollout,
        members: u64,
    ) -> Result<(), TablesError> {
        let Some(stable) = &rollout.stable else { return Ok(()) };
        let old = services_of(tables, stable)?;
        let new = services_of(tables, &rollout.release)?;

        for (name, service) in &mut self.services {
            let wanted = |settings: &Service| {
                placement.entry(name, settings).map_or(members, |entry| entry.wanted)
            };
            let from = old.get(name).map_or(0, wanted);
            let to = new.get(name).map_or(0, wanted);
            service.count_change = (from != to).then_some(CountChange { from, to });
        }
        Ok(())
    }

    /// Adds what `keepers` run from before a restore. Only their reports say what that is.
    fn add_kept<T: ReadTables>(
        &mut self,
        tables: &T,
        deployment: &Deployment,
        keepers: &RoaringBitmap,
    ) -> Result<(), TablesError> {
        let existing = existing_of(tables, keepers)?;
        if !deployment.pipeline.is_accessory() {
            self.targets |= &existing;
        }

        for (name, reported) in Reported::of(tables, &deployment.id(), keepers)?.0 {
            if reported.present.is_empty() {
                continue;
            }
            let service = self.services.entry(name).or_default();
            service.placed = service.placed.union(&reported.present);
            service.running = service.running.union(&reported.present);
            self.targets |= &reported.targets & &existing;
            service.has_data |= !reported.with_data.is_empty();
        }
        Ok(())
    }

    fn add_release(
        &mut self,
        placement: &Placement,
        services: &BTreeMap<ServiceName, Service>,
        targets: &RoaringBitmap,
    ) {
        if services.is_empty() {
            self.targets |= targets;
        }
        for (name, settings) in services {
            let running = placement.running(name, settings, targets);
            let placed = match placement.entry(name, settings) {
                Some(entry) => entry.placed.within(targets),
                None => running.clone(),
            };
            self.targets |= running.targets();

            let service = self.services.entry(name.clone()).or_default();
            service.placed = service.placed.union(&placed);
            service.running = service.running.union(&running);
            service.has_data |= !settings.data.is_empty();
            service.scale = service.scale.or(placement.scale(name, settings.instances));
        }
    }

    fn add_shortfalls(&mut self, placement: &Placement, services: &BTreeMap<ServiceName, Service>) {
        for (name, settings) in services {
            let Some(entry) = placement.entry(name, settings) else { continue };
            let unplaced = entry.wanted.saturating_sub(entry.placed.total());

            let service = self.services.entry(name.clone()).or_default();
            service.unplaced = service.unplaced.max(unplaced);
            if service.shortfall.is_none() {
                service.shortfall = entry.shortfall.clone();
            }
        }
    }
}

/// The services of a release. Empty if state lacks the release.
pub(super) fn services_of<T: ReadTables>(
    tables: &T,
    release: &ReleaseId,
) -> Result<BTreeMap<ServiceName, Service>, TablesError> {
    let release: Option<Release> = tables.get(&release_key(release))?;
    Ok(release.map(|release| release.file.service).unwrap_or_default())
}
