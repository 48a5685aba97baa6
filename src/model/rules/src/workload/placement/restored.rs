//! Compares a placement that came from a backup with the instances that targets report.

use roaring::RoaringBitmap;
use swell_records::{
    cluster::Cluster,
    fleet::existing_of,
    placement::{BoundData, Placement},
    restore::Restore,
    rollout::Deployment,
    tables::{ReadTables, TablesError},
};
use swell_values::ids::ServiceName;

use super::AssignedInstances;
use crate::workload::reported::Reported;

/// A service whose data is reported in another place than the state says.
#[derive(Debug, Clone, PartialEq)]
pub struct DataConflict {
    pub service: ServiceName,
    /// The bound targets that report no instance.
    pub bound: RoaringBitmap,
    /// The targets that report an instance with data, but are not bound.
    pub reported: RoaringBitmap,
}

/// Whether the targets report exactly the instances that the placement gives them. Nothing is
/// expected of `newcomers`.
pub fn matches_reports<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    newcomers: &RoaringBitmap,
) -> Result<bool, TablesError> {
    let mut reported = reported_anywhere(tables, deployment)?.0;
    for (name, service) in AssignedInstances::of(tables, deployment)?.services {
        if reported.remove(&name).unwrap_or_default().present != service.running.outside(newcomers)
        {
            return Ok(false);
        }
    }
    Ok(reported.values().all(|service| service.present.is_empty()))
}

/// The targets on which `placement` has an instance or data.
pub(crate) fn homes(placement: &Placement) -> RoaringBitmap {
    let mut homes = data_homes(placement);
    for entry in &placement.services {
        homes |= entry.running().targets();
    }
    homes
}

/// The targets on which `placement` has data.
fn data_homes(placement: &Placement) -> RoaringBitmap {
    placement.data.values().fold(RoaringBitmap::new(), |all, data| all | data.owners())
}

/// The services whose data seems to have moved since the backup. Further instances beside the
/// bound ones are no conflict: the next deploy binds them where they run.
pub fn data_conflicts<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Vec<DataConflict>, TablesError> {
    let mut conflicts = Vec::new();
    if deployment.placement.data.is_empty() {
        return Ok(conflicts);
    }

    let all = reported_anywhere(tables, deployment)?;
    let stopping = known_old_homes(deployment);
    for (service, data) in &deployment.placement.data {
        let with_data = all.service(service).with_data - &stopping;
        let bound = data.owners() - &with_data;
        let reported = with_data - data.owners();
        if !bound.is_empty() && !reported.is_empty() {
            conflicts.push(DataConflict { service: service.clone(), bound, reported });
        }
    }
    Ok(conflicts)
}

/// The fenced targets whose copies are known to be outdated, and so contradict nothing. A target
/// that was removed and has returned is fenced too, but may have the current data.
fn known_old_homes(deployment: &Deployment) -> RoaringBitmap {
    let mut may_be_current = deployment.keepers.clone();
    for data in deployment.placement.data.values() {
        may_be_current -= &data.vacated;
    }
    &deployment.fence.targets - may_be_current
}

/// The targets that have the data of `service`. While a deployment is detached, its bindings are
/// those of the backup, so reports count first. `None` if no data is known.
pub fn data_targets<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
) -> Result<Option<RoaringBitmap>, TablesError> {
    let bound = deployment.placement.data.get(service).map(BoundData::owners);
    if !deployment.is_detached() {
        return Ok(bound);
    }

    let reported = reported_anywhere(tables, deployment)?.service(service).with_data;
    let surveyed = Restore::load(tables)?.unwrap_or_default().surveyed;
    let silent = existing_of(tables, &(bound.clone().unwrap_or_default() - surveyed))?;
    Ok(if reported.is_empty() { bound } else { Some(reported | silent) })
}

/// Whether a target of a detached deployment has said that it keeps the data of `service`, and a
/// deploy would use that data.
pub(crate) fn is_data_kept<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
) -> Result<bool, TablesError> {
    let running = reported_anywhere(tables, deployment)?.service(service).with_data;
    let mut holders =
        (running | data_holders(tables, deployment, service)?) - known_old_homes(deployment);
    if let Some(data) = deployment.placement.data.get(service) {
        holders &= data.targets();
    }
    Ok(!holders.is_empty())
}

/// The existing targets that had an instance of `service` with data when the cluster was restored.
pub(super) fn data_holders<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
) -> Result<RoaringBitmap, TablesError> {
    match deployment.detached.as_ref().and_then(|it| it.data_holders.get(service)) {
        Some(holders) => existing_of(tables, holders),
        None => Ok(RoaringBitmap::new()),
    }
}

/// What remains of a placement when its deployment stops. The reports of a detached deployment are
/// the last trace of data that the backup did not know, so that data is bound now.
pub(crate) fn after_undeploy<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Placement, TablesError> {
    let mut placement = deployment.placement.at_rest();
    let Some(detachment) = &deployment.detached else { return Ok(placement) };
    for (service, reported) in reported_anywhere(tables, deployment)?.0 {
        if !reported.with_data.is_empty() {
            placement.data.entry(service).or_default().bind(&reported.with_data);
        }
    }
    for (service, holders) in &detachment.data_holders {
        if !placement.data.contains_key(service) {
            placement.data.entry(service.clone()).or_default().bind(holders);
        }
    }
    Ok(placement)
}

/// Includes targets outside the environment, whose members the backup may have wrong too.
fn reported_anywhere<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Reported, TablesError> {
    let mut targets = RoaringBitmap::new();
    targets.insert_range(0..Cluster::load(tables)?.next_target);
    Reported::of(tables, &deployment.id(), &targets)
}
