//! Checks a proposed plan against its input, without reading targets. A wave may contain any
//! targets, but the sizes of the waves and the limits must match the input.

use roaring::RoaringBitmap;
use swell_records::rollout::plan::Plan;

use super::{PlanInput, bounds};

/// Whether `plan` has the waves and limits that `input` asks for, with targets among `members`.
/// Ignores the targets of `input`.
pub fn is_allowed(plan: &Plan, input: &PlanInput, members: &RoaringBitmap) -> bool {
    let targets = plan.targets();
    let total = targets.len();
    let waves_are_apart = plan.waves.iter().map(|wave| wave.targets.len()).sum::<u64>() == total;
    let zoned = plan.zones.iter().fold(RoaringBitmap::new(), |all, zone| all | zone);
    let zones_are_apart = plan.zones.iter().map(RoaringBitmap::len).sum::<u64>() == zoned.len();
    let zones_fit =
        if input.spread_zone { zones_are_apart && zoned == targets } else { plan.zones.is_empty() };
    total > 0
        && targets.is_subset(members)
        && waves_are_apart
        && zones_fit
        && u64::from(plan.total) == total
        && plan.spread_zone == input.spread_zone
        && plan.max_unavailable == input.max_unavailable.rounded_down(plan.total).max(1)
        && waves_fit(plan, input)
        && plan.waves.is_sorted_by_key(|wave| input.rank(wave.region.as_deref()))
}

/// Whether the waves of each region have the size and the `max_failures` that `input` asks for.
fn waves_fit(plan: &Plan, input: &PlanInput) -> bool {
    let mut attempted = 0;
    for region in plan.waves.chunk_by(|a, b| a.region == b.region) {
        let sizes = || region.iter().map(|wave| wave.targets.len() as u32);
        if region[0].region.is_some() != input.by_region
            || !cumulative(sizes()).eq(expected(input, sizes().sum()))
        {
            return false;
        }
        for wave in region {
            attempted += wave.targets.len() as u32;
            if wave.max_failures != input.max_failures.rounded_down(attempted) {
                return false;
            }
        }
    }
    true
}

fn cumulative(sizes: impl Iterator<Item = u32>) -> impl Iterator<Item = u32> {
    sizes.scan(0, |sum, size| {
        *sum += size;
        Some(*sum)
    })
}

/// The cumulative number of a region's targets changed by the end of each wave. Waves that would
/// add no target are skipped.
fn expected(input: &PlanInput, count: u32) -> impl Iterator<Item = u32> {
    let mut done = 0;
    bounds(input, count).into_iter().filter(move |bound| {
        let adds = *bound > done;
        done = done.max(*bound);
        adds
    })
}
