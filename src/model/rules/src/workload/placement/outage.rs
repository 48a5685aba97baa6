//! Finds the service that a drain, a label or a selector would leave without an instance.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use swell_records::{
    data::Volume,
    fleet::{
        Environment, Target,
        chunk::{chunk_of, chunks_of},
        connected_of, is_member, members, members_in_chunks,
    },
    placement::PlacementRejection,
    rejection::RuleError,
    rollout::{Deployment, deployed::deployments_in},
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_values::ids::ServiceName;

use super::pool;
use crate::workload::availability;
use crate::workload::reported::Reported;

/// The deployments of a target before a change.
pub(crate) struct OutageCheck {
    target: Target,
    before: Vec<Deployment>,
}

impl OutageCheck {
    /// Remembers what `target` runs. Call this before the change.
    pub fn begin<T: ReadTables>(tables: &T, target: &Target) -> Result<Self, TablesError> {
        let mut before = Vec::new();
        for Environment { name, .. } in tables.scan(&Scan::all(), SCAN_RECORDS_MAX)? {
            if is_member(tables, &name, target.index)? {
                before.extend(deployments_in(tables, &name)?);
            }
        }
        before.retain(|deployment| deployment.is_in_use() || deployment.is_detached());
        Ok(Self { target: target.clone(), before })
    }

    /// The checks for many targets that leave an environment together. One target represents the
    /// services that run everywhere, and one for each of the other services.
    pub fn of_leaving<T: ReadTables>(
        tables: &T,
        environment: &Environment,
    ) -> Result<Vec<Self>, TablesError> {
        let leaving = &environment.leaving;
        let any = connected_of(tables, leaving)?.min();
        let mut checks = Vec::new();
        for deployment in deployments_in(tables, &environment.name)? {
            if !deployment.is_in_use() {
                continue;
            }
            let entries = deployment.placement.services.iter();
            let placed = entries.filter_map(|entry| (entry.placed.targets() & leaving).min());
            for index in placed.chain(any) {
                let target: Option<Target> = tables.get(&key(index))?;
                checks
                    .extend(target.map(|target| Self { target, before: vec![deployment.clone()] }));
            }
        }
        Ok(checks)
    }

    /// Rejects the change that `tables` now hold, if it causes an outage.
    pub fn finish<T: ReadTables>(self, tables: &T) -> Result<(), RuleError> {
        for before in &self.before {
            if let Some(after) = tables.get::<Deployment>(&before.key())? {
                self.check(tables, before, &after)?;
            }
        }
        Ok(())
    }

    fn check<T: ReadTables>(
        &self,
        tables: &T,
        before: &Deployment,
        after: &Deployment,
    ) -> Result<(), RuleError> {
        let index = self.target.index;
        let reported = Reported::of(tables, &before.id(), &[index].into())?;
        let leaves = !is_member(tables, &after.environment, index)?
            || pool::leaving(tables, &after.environment)?.contains(index);

        let mut stopped = BTreeSet::new();
        for entry in before.placement.services.iter().filter(|entry| entry.placed.on(index) > 0) {
            let mut entries = after.placement.entries(&entry.service);
            if entries.any(|now| now.demand == entry.demand && now.placed.on(index) == 0) {
                stopped.insert(&entry.service);
            }
        }
        if leaves {
            let present = reported.0.iter().filter(|(_, service)| !service.present.is_empty());
            stopped.extend(present.map(|(name, _)| name));
        }

        for service in stopped {
            let has_data = before.placement.entries(service).any(|entry| entry.demand.has_data)
                || !reported.service(service).with_data.is_empty();
            let is_serving = !reported.service(service).serving.is_empty();
            let is_safe = !has_data
                && (self.is_replaced(after, service, is_serving)
                    || self.serves_elsewhere(tables, after, service)?);
            if !is_safe {
                return Err(self.rejection(tables, after, service.clone(), has_data)?.into());
            }
        }
        Ok(())
    }

    /// Whether another target takes the instance over before it stops serving.
    fn is_replaced(&self, after: &Deployment, service: &ServiceName, is_serving: bool) -> bool {
        !after.is_detached()
            && after.placement.entries(service).any(|entry| {
                !entry.placed.is_empty() && (entry.kept.on(self.target.index) > 0 || !is_serving)
            })
    }

    /// Whether a connected target that keeps the service serves it, and is not about to stop. In a
    /// large fleet, the target's own chunk usually settles this.
    fn serves_elsewhere<T: ReadTables>(
        &self,
        tables: &T,
        after: &Deployment,
        service: &ServiceName,
    ) -> Result<bool, TablesError> {
        let own_chunk = [chunk_of(self.target.index)].into();
        let near = members_in_chunks(tables, &after.environment, &own_chunk)?;
        if serves_on(tables, after, service, near)? {
            return Ok(true);
        }
        for (chunk, targets) in chunks_of(&members(tables, &after.environment)?) {
            if serves_on(tables, after, service, targets.bitmap(chunk))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn rejection<T: ReadTables>(
        &self,
        tables: &T,
        of: &Deployment,
        service: ServiceName,
        has_data: bool,
    ) -> Result<PlacementRejection, TablesError> {
        let deployment = of.id();
        let target = self.target.info.name.clone();
        if !has_data {
            return Ok(PlacementRejection::Outage { deployment, service, target });
        }
        let mut volumes = Volume::of(tables, &deployment)?.into_iter();
        let here = volumes.find(|it| it.is_in_use && it.home.index == self.target.index);
        let volume = here.map(|volume| volume.name(tables)).transpose()?;
        Ok(PlacementRejection::BoundOutage { deployment, service, target, volume })
    }
}

fn serves_on<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
    members: RoaringBitmap,
) -> Result<bool, TablesError> {
    let mut staying = members - pool::leaving(tables, &deployment.environment)?;
    let placed = deployment.placement.entries(service).map(|entry| entry.placed.targets());
    if let Some(placed) = placed.reduce(|all, targets| all | targets)
        && !deployment.is_detached()
    {
        staying &= placed;
    }
    let reported = Reported::of(tables, &deployment.id(), &connected_of(tables, &staying)?)?;
    let serving = reported.service(service).serving.targets();
    Ok(!serving.is_empty() && availability::unavailable(tables, deployment, &serving)? != serving)
}
