//! Finds whether a warm release could take over all users.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{ObservedSets, connected_of, lost_of, members},
    rollout::Deployment,
    tables::{ReadTables, TablesError},
};

use crate::workload::reported::Reported;

/// The old release can take over if it is ready on this percentage of the serving targets.
const WARM_ENOUGH_PERCENT: u64 = 75;

/// A recall is complete if this percentage of the targets have followed it.
const RECALLED_PERCENT: u64 = 95;

/// Whether enough instances of the split's old release are ready to carry all users. Reads a few
/// records for each 1,024 targets.
pub(super) fn is_warm_enough<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<bool, TablesError> {
    let Some(split) = &deployment.split else { return Ok(false) };
    if !outdated_targets(tables, deployment)?.is_empty() {
        return Ok(false);
    }
    let members = members(tables, &deployment.environment)?;
    let present = &members - lost_of(tables, &members)?;

    // A target that runs only a worker keeps nothing warm.
    let reported = Reported::of(tables, &deployment.id(), &present)?;
    let mut carriers = RoaringBitmap::new();
    for service in &split.services {
        carriers |= reported.service(service).targets;
    }

    let observed = ObservedSets::of(tables, &deployment.id(), &carriers)?;
    let ready = (observed.settled_on(Some(&split.old)) | &observed.warm).len();
    Ok(ready > 0 && ready * 100 >= observed.serving.len() * WARM_ENOUGH_PERCENT)
}

/// Whether the old release has taken the place of a recalled one, on all but a few targets.
pub(super) fn is_recalled<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<bool, TablesError> {
    let Some(recall) = &deployment.recall else { return Ok(false) };
    let present = connected_of(tables, &members(tables, &deployment.environment)?)?;
    let observed = ObservedSets::of(tables, &deployment.id(), &present)?;
    let ready = observed.settled_on(Some(&recall.old)).len();
    let left = observed.releases.get(&Some(recall.new.clone())).map_or(0, RoaringBitmap::len);
    let on_their_way =
        observed.releases.get(&Some(recall.old.clone())).map_or(0, RoaringBitmap::len);
    Ok(ready > 0 && ready * 100 >= (on_their_way + left) * RECALLED_PERCENT)
}

/// The connected targets that still wait for their restart with a changed setting.
pub fn outdated_targets<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<RoaringBitmap, TablesError> {
    if deployment.outdated.is_empty() {
        return Ok(RoaringBitmap::new());
    }
    let waiting = &deployment.outdated.targets & members(tables, &deployment.environment)?;
    connected_of(tables, &waiting)
}
