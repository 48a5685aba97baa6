//! Decides which targets are reverted next. Where new instances start beside the old, all targets
//! are reverted at once. Where they replace them in place, targets are reverted in batches within
//! `rollback.max_unavailable`, and one zone at a time with `spread = "zone"`.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::members,
    rollout::{Deployment, Rollout, RolloutAction, TargetSample, WaitReason},
    tables::{ReadTables, TablesError},
};

use super::{Conditions, Next, serving_nothing};
use crate::{
    rollout::plan::{BatchInput, next_placed_batch},
    workload::{
        availability::{at_risk, is_stepwise, max_unavailable, zones_of},
        placement::rollouts::waiting_givers,
    },
};

pub(super) fn next<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    seen: &Conditions,
) -> Result<Next, TablesError> {
    let sets = &rollout.sets;
    let members = members(tables, &rollout.environment)?;
    let touched = rollout.touched() & &members;
    let left = &touched - &sets.reverted;
    let postponed = postponed(tables, rollout, &(&left & &seen.lost))?;
    let unreverted = &left - &postponed;
    let missing = &(&touched - &unreverted) - &sets.restored;
    let late = seen.elapsed > rollout.settings.rollback_deadline;

    if unreverted.is_empty() {
        let unreachable = &missing & &(&seen.lost | &(&missing - &seen.connected));
        if !late && !missing.is_subset(&seen.lost) {
            return Ok(Next::wait(WaitReason::Restoration {
                targets: TargetSample::of(tables, &(&missing - &seen.lost))?,
            }));
        }
        if missing != unreachable && !rollout.is_rollback_late() {
            return Ok(record_elapsed(rollout, seen));
        }
        return Ok(Next::act(RolloutAction::FinishRollback { rollout: rollout.id, unreachable }));
    }

    let open = (&unreverted | &missing) & &seen.connected;
    let waiting = if late { RoaringBitmap::new() } else { waiting_givers(tables, rollout, &open)? };
    let targets = step(tables, rollout, seen, &members, &(&unreverted - &waiting))?;
    if !targets.is_empty() {
        return Ok(Next::act(RolloutAction::RevertTargets { rollout: rollout.id, targets }));
    }
    if late && !rollout.is_rollback_late() {
        // Targets that missed the deadline no longer hold up the others.
        return Ok(record_elapsed(rollout, seen));
    }

    let on_the_way = at_risk(rollout, &members, &seen.lost) | waiting;
    if on_the_way.is_empty() {
        return Ok(Next::wait(WaitReason::Connection {
            targets: TargetSample::of(tables, &unreverted)?,
        }));
    }
    Ok(Next::wait(WaitReason::Restoration { targets: TargetSample::of(tables, &on_the_way)? }))
}

/// Records the elapsed time, because `apply` sees a missed deadline only through the time in state.
fn record_elapsed(rollout: &Rollout, seen: &Conditions) -> Next {
    Next::act(rollout.watched_for(seen.elapsed))
}

/// The `lost` targets that are not reverted while they are lost. With in-place starts, they would
/// all stop at once when they return. Instead they follow the stable release in steps, as
/// stragglers.
fn postponed<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    lost: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    if !is_stepwise(rollout) {
        return Ok(RoaringBitmap::new());
    }
    Ok(lost - &serving_nothing(tables, rollout, lost)?)
}

/// Chooses the next batch of `unreverted`.
fn step<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    seen: &Conditions,
    members: &RoaringBitmap,
    unreverted: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    if !is_stepwise(rollout) {
        return Ok(unreverted.clone());
    }
    let at_risk = at_risk(rollout, members, &seen.lost);
    let down = serving_nothing(tables, rollout, unreverted)?;
    let mut zones = zones_of(rollout, &rollout.touched());

    // A zone that has unavailable targets already comes first.
    zones.sort_by_key(|zone| zone.is_disjoint(&rollout.given_up()));
    let input = BatchInput {
        // A disconnected target that serves is skipped, because it might connect and stop an
        // instance when the budget is already spent.
        left: &(unreverted & &(&seen.connected | &down)),
        down: &down,
        at_risk: &at_risk,
        zones: &zones,
        max_unavailable: max_unavailable(rollout),
        spread_zone: rollout.plan.spread_zone,
    };
    let placement = Deployment::load(tables, &rollout.deployment_id())?.placement;
    Ok(next_placed_batch(&input, &placement, u64::from(rollout.plan.total)))
}
