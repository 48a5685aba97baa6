//! Chooses the next batch of targets to change, within invariant 4: a rollout never makes more than
//! `max_unavailable` targets unavailable at once. With `spread = "zone"`, the unavailable targets
//! must also be in one zone.

use roaring::RoaringBitmap;
use swell_records::placement::Placement;

/// Input of [`next_batch`]. The sets hold target numbers of the environment.
#[derive(Debug, Clone, Copy)]
pub struct BatchInput<'s> {
    /// The connected targets that still have to change. Disconnected targets are excluded, because
    /// they might connect and stop an instance when the budget is already spent.
    pub left: &'s RoaringBitmap,
    /// Targets that do not serve now.
    pub down: &'s RoaringBitmap,
    /// Targets that use up the budget: `availability::unavailable`.
    pub at_risk: &'s RoaringBitmap,
    /// The targets of each zone: `Plan::zones`. Used with `spread_zone` only.
    pub zones: &'s [RoaringBitmap],
    /// The most targets that may be at risk at once.
    pub max_unavailable: u32,
    /// Whether the unavailable targets must all be in one zone.
    pub spread_zone: bool,
}

/// Returns the targets to change next.
///
/// - Targets that are not serving or are already at risk are changed at once, outside the budget.
/// - The other targets fill what is left of `max_unavailable`, lowest numbers first.
/// - With `spread_zone`, those other targets come from the zone that has targets at risk. If no
///   zone has any, they come from the first zone with targets left. If two zones have targets at
///   risk, none are chosen until one of the zones has recovered. Targets at risk without a zone
///   count as a zone of their own.
///
/// Once failed targets have used up the budget, nothing more is changed, and the batch's deadline
/// ends the wave.
pub fn next_batch(state: &BatchInput<'_>) -> RoaringBitmap {
    let free = state.left & &(state.down | state.at_risk);
    let budget = u64::from(state.max_unavailable).saturating_sub(state.at_risk.len());
    let serving = state.left - &free;
    let may_stop = if state.spread_zone {
        within_one_zone(&serving, state.at_risk, state.zones)
    } else {
        serving
    };
    may_stop.into_iter().take(budget as usize).collect::<RoaringBitmap>() | free
}

/// Like [`next_batch`], but `max_unavailable` also holds for each placed service: as the same share
/// of its targets that it is of all `total` targets, and at least one.
pub(crate) fn next_placed_batch(
    state: &BatchInput<'_>,
    placement: &Placement,
    total: u64,
) -> RoaringBitmap {
    let mut batch = next_batch(state);
    for entry in &placement.services {
        let targets = entry.running().targets();
        let share = targets.len() * u64::from(state.max_unavailable) / total.max(1);
        let budget = share.max(1).saturating_sub(targets.intersection_len(state.at_risk));

        let stopping = (&batch & &targets) - state.down - state.at_risk;
        batch -= stopping.iter().skip(budget as usize).collect::<RoaringBitmap>();
    }
    batch
}

fn within_one_zone(
    serving: &RoaringBitmap,
    at_risk: &RoaringBitmap,
    zones: &[RoaringBitmap],
) -> RoaringBitmap {
    let mut disturbed = zones.iter().filter(|zone| !zone.is_disjoint(at_risk));
    let zone = match (disturbed.next(), disturbed.next()) {
        (Some(_), Some(_)) => None,
        (Some(zone), None) => at_risk.is_subset(zone).then_some(zone),
        (None, _) if at_risk.is_empty() => zones.iter().find(|zone| !zone.is_disjoint(serving)),
        (None, _) => None,
    };
    zone.map(|zone| zone & serving).unwrap_or_default()
}
