//! The remedies for targets that are away, and for data that is not where it should be.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{Target, connected_of, cordoned_of, members, selected},
    placement::{BoundData, MovedData},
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

/// The remedies for a target that is not connected. One that is not lost yet may be restarting.
pub(super) fn away(target: TargetName, is_lost: bool) -> Vec<Remedy> {
    let mut remedies = vec![Step::StartAgent(target.clone()).into()];
    if is_lost {
        remedies.push(Remedy::RemoveTarget(target));
    }
    remedies
}

/// The remedies for a service that lacks its data: a person puts the data on the target `to`, or
/// else gives it up. Without `to`, this chooses a target that can run the service.
pub(super) fn move_data<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
    to: Option<TargetName>,
) -> Result<Vec<Remedy>, TablesError> {
    let to = match to {
        Some(to) => to,
        None => match first_of(tables, &destinations(tables, deployment, service)?)? {
            Some(target) => target.info.name,
            None => {
                let entry = deployment.placement.entries(service).next();
                let select = entry.map(|entry| entry.demand.select.clone()).unwrap_or_default();
                return Ok(vec![add_target(&deployment.environment, select)]);
            }
        },
    };
    let moving = |data| Remedy::MoveData {
        deployment: deployment.id(),
        service: service.clone(),
        to: Some(to.clone()),
        data,
    };
    Ok(vec![moving(MovedData::Copied), moving(MovedData::Empty)])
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
