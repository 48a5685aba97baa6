//! The remedies for targets that are away, and for data that is not where it should be.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_records::{
    data::{FailureKind, Volume},
    fleet::existing_of,
    fleet::{Target, TargetByName, connected_of, cordoned_of, lost_of, members, selected},
    placement::{BoundData, MovedData},
    remedy::DataRemedy,
    remedy::{Remedy, Step},
    rollout::Deployment,
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::{EnvironmentName, ServiceName, TargetName};

/// The one of `targets` with the lowest number, unless it was removed.
pub(super) fn first_of<T: ReadTables>(
    tables: &T,
    targets: &RoaringBitmap,
) -> Result<Option<Target>, TablesError> {
    targets.min().map_or(Ok(None), |index| tables.get(&key(index)))
}

pub(super) fn is_lost<T: ReadTables>(tables: &T, name: &TargetName) -> Result<bool, TablesError> {
    let known: Option<TargetByName> = tables.get(&key(name.as_str()))?;
    Ok(!lost_of(tables, &known.map(|known| known.index).into_iter().collect())?.is_empty())
}

/// The remedies for a target that is not connected. One that is not lost yet may be restarting.
pub(super) fn away(target: TargetName, is_lost: bool) -> Vec<Remedy> {
    let mut remedies = vec![Step::StartAgent(target.clone()).into()];
    if is_lost {
        remedies.push(Remedy::RemoveTarget(target));
    }
    remedies
}

/// The remedies for a service that lacks its data on `target`: a snapshot brings it there, or a
/// person says that it is there after all, or else gives it up.
pub(super) fn put_data<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
    from: Option<TargetName>,
    target: TargetName,
) -> Result<Vec<Remedy>, TablesError> {
    let transfer = transfer_to(tables, deployment, service, from.as_ref(), Some(&target))?;
    // Naming the source is needless, and longer to type, if there is only one.
    let homes = deployment.placement.data.get(service).map_or(0, |data| data.targets().len());
    let from = if homes > 1 { from } else { None };
    let moving = |data| Remedy::MoveData {
        deployment: deployment.id(),
        service: service.clone(),
        from: from.clone(),
        to: Some(target.clone()),
        data,
    };
    Ok(transfer.into_iter().chain([moving(MovedData::Copied), moving(MovedData::Empty)]).collect())
}

/// Whether `remedy` only says that a target has the data already.
pub(super) fn is_confirmation(remedy: &Remedy) -> bool {
    matches!(remedy, Remedy::MoveData { data: MovedData::Copied, .. })
}

/// The move or restore that brings the data of `service` to the target `to`, if one can. Without
/// `from`, that is the data which `to` should have already, or else that of a removed target.
pub(super) fn transfer_to<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
    from: Option<&TargetName>,
    to: Option<&TargetName>,
) -> Result<Option<Remedy>, TablesError> {
    let Some(data) = deployment.placement.data.get(service) else { return Ok(None) };
    // A target that has an instance of its own can take no other's data.
    let known = to.map(|to| tables.get::<TargetByName>(&key(to.as_str()))).transpose()?.flatten();
    let owner = known.map(|known| known.index).filter(|index| data.owners().contains(*index));
    for volume in Volume::of(tables, &deployment.id())? {
        let home = [volume.home.index].into();
        let is_meant = match (from, owner) {
            (Some(from), _) => volume.home.name == *from,
            (None, Some(owner)) => volume.home.index == owner,
            (None, None) => existing_of(tables, &home)?.is_empty(),
        };
        let is_bound = data.owners().contains(volume.home.index);
        if !is_meant || !is_bound || volume.directories.is_disjoint(&data.directories) {
            continue;
        }
        if !crate::workload::data::may_transfer(tables, &volume)? {
            return Ok(None);
        }
        let name = volume.name(tables)?;
        let to = to.cloned();
        if from.is_some() && !connected_of(tables, &home)?.is_empty() && !lacks_data(&volume) {
            return Ok(Some(DataRemedy::Move { volume: name, to }.into()));
        }
        let has_snapshot = volume.own().next().is_some();
        return Ok(has_snapshot.then(|| DataRemedy::Restore { volume: name, to }.into()));
    }
    Ok(None)
}

/// Whether a move has found the volume's target without the data, and no snapshot has since found
/// any. The same move would fail again.
fn lacks_data(volume: &Volume) -> bool {
    volume.transfer.as_ref().is_some_and(|last| {
        last.failure.as_ref().is_some_and(|failure| failure.kind == FailureKind::NoData)
            && last.from == volume.home
            && volume.own().all(|snapshot| snapshot.number < last.number)
    })
}

/// Like [`put_data`], for data that needs a new home. `from` is None if its target was removed.
pub(super) fn move_data<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
    from: Option<TargetName>,
) -> Result<Vec<Remedy>, TablesError> {
    if let Some(to) = first_of(tables, &destinations(tables, deployment, service)?)? {
        return put_data(tables, deployment, service, from, to.info.name);
    }

    // A service that runs on every target would start new data on an added one, which could then
    // take no other. So it needs a count first.
    let data = deployment.placement.data.get(service);
    if let Some(data) = data.filter(|data| data.count == 0 && data.targets().len() > 1)
        && deployment.stable.is_some()
    {
        let instances = u32::try_from(data.targets().len()).unwrap_or(u32::MAX);
        let service = service.clone();
        return Ok(vec![Remedy::Scale { deployment: deployment.id(), service, instances }]);
    }
    let entry = deployment.placement.entries(service).next();
    let select = entry.map(|entry| entry.demand.select.clone()).unwrap_or_default();
    Ok(vec![add_target(&deployment.environment, select)])
}

/// The connected targets that could take an instance of `service`, and have none of its data.
pub(super) fn destinations<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
) -> Result<RoaringBitmap, TablesError> {
    let mut targets = connected_of(tables, &members(tables, &deployment.environment)?)?;
    targets -= cordoned_of(tables, &targets)?;
    targets -= deployment.placement.data.get(service).map(BoundData::owners).unwrap_or_default();
    for entry in deployment.placement.entries(service) {
        targets &= selected(tables, &entry.demand.select)?;
    }
    Ok(targets)
}

/// Adds a target to `environment` that has the labels of `select`.
pub(super) fn add_target(
    environment: &EnvironmentName,
    select: BTreeMap<String, String>,
) -> Remedy {
    let environment = environment.clone();
    if select.is_empty() {
        return Step::AddTarget(environment).into();
    }
    Step::AddSelectedTarget { environment, select }.into()
}
