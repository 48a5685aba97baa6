//! Chooses another canary when all targets of the first wave have left the environment, as after a
//! drain. A lost canary is not replaced, because the release may be what took its machine down.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{connected_of, cordoned_of},
    gate::Gate,
    release::{Release, release_key},
    rollout::{Deployment, Purpose, Rollout, plan::Plan},
    tables::{ReadTables, TablesError},
};

use crate::workload::placement::rollouts::telling_targets;

/// The one of `members` that takes over as the canary. None if the first wave still has a member,
/// or if no other can take over.
pub(crate) fn replacement<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    members: &RoaringBitmap,
) -> Result<Option<u32>, TablesError> {
    let Some(first) = rollout.plan.waves.first() else { return Ok(None) };
    // Repeating the wave must not repeat its `after` task.
    let may_repeat =
        rollout.purpose == Purpose::Deploy && rollout.wave == 0 && rollout.gate != Gate::After;
    if !may_repeat || !first.targets.is_disjoint(members) {
        return Ok(None);
    }
    let Some(release) = tables.get::<Release>(&release_key(&rollout.release))? else {
        return Ok(None);
    };

    let deployment = Deployment::load(tables, &rollout.deployment_id())?;
    let available = connected_of(tables, members)? - cordoned_of(tables, members)?;
    let telling = telling_targets(tables, &deployment, &release, members)?;
    let candidates = &telling & available;
    let mut of_region = rollout.plan.waves.iter().filter(|wave| wave.region == first.region);
    let planned = of_region.find_map(|wave| (&wave.targets & &candidates).min());
    if planned.is_some() || first.region.is_some() {
        return Ok(planned);
    }

    // A target that has just taken over the canary's instance is in no wave. Its connection must
    // not matter here, because only the targets of its plan wake a rollout.
    let unplanned = telling - rollout.plan.targets();
    let mut counted = deployment.placement.services.iter();
    Ok(counted.find_map(|entry| (entry.placed.targets() & &unplanned).min()))
}

/// Moves `target` into the first wave.
pub(super) fn move_to_first_wave(plan: &mut Plan, target: u32) {
    if !plan.targets().contains(target) {
        plan.total += 1;
        if plan.spread_zone {
            // It changes alone, so its true zone does not matter.
            plan.zones.push([target].into());
        }
    }

    for wave in &mut plan.waves {
        wave.targets.remove(target);
    }
    if let Some(first) = plan.waves.first_mut() {
        first.targets.insert(target);
    }
}
