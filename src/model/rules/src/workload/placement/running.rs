//! Finds what the targets of a deployment run, by their reports.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{ObservedSets, members},
    rollout::Deployment,
    tables::{ReadTables, TablesError},
};
use swell_values::ids::ReleaseId;

/// The targets of a detached deployment, by the release that they report.
pub(crate) fn running<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<BTreeMap<ReleaseId, RoaringBitmap>, TablesError> {
    let targets = members(tables, &deployment.environment)? | &deployment.keepers;
    let reported = ObservedSets::of(tables, &deployment.id(), &targets)?.releases;
    let running = reported.into_iter().filter(|(_, targets)| !targets.is_empty());
    Ok(running.filter_map(|(release, targets)| Some((release?, targets))).collect())
}
