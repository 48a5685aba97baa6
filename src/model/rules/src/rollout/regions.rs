//! Keeps a rollout out of a region that is already unhealthy. A canary there would prove nothing
//! and would add to the trouble.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::ObservedSets,
    gate::Gate,
    rollout::Rollout,
    tables::{ReadTables, TablesError},
};

/// If at least half of the targets are not serving in the region that `rollout` is about to enter,
/// returns the region and those targets. A first deploy enters every region, because nothing is
/// serving yet.
pub(super) fn unhealthy_region<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    members: &RoaringBitmap,
    connected: &RoaringBitmap,
) -> Result<Option<(String, RoaringBitmap)>, TablesError> {
    let is_checked = rollout.settings.checks_regions
        && rollout.stable.is_some()
        && rollout.gate == Gate::Convergence;
    let region =
        rollout.plan.waves.get(rollout.wave as usize).and_then(|wave| wave.region.as_ref());
    if !is_checked || rollout.clearance.forced_wave == Some(rollout.wave) {
        return Ok(None);
    }
    let Some(region) = region else {
        return Ok(None);
    };
    let waves = rollout.plan.waves.iter().filter(|wave| wave.region.as_ref() == Some(region));
    let targets = waves.fold(RoaringBitmap::new(), |all, wave| all | &wave.targets) & members;
    if targets.is_empty()
        || !targets.is_disjoint(&rollout.sets.changed)
        || !targets.is_disjoint(&rollout.sets.left_out)
    {
        return Ok(None);
    }

    let down = &targets
        - (ObservedSets::of(tables, &rollout.deployment_id(), &targets)?.serving & connected);
    Ok((down.len() * 2 >= targets.len()).then(|| (region.clone(), down)))
}
