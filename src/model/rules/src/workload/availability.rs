//! Counts the unavailable targets of a deployment, and limits them (invariant 4). Rollouts,
//! restarts, stragglers, moves and drains share this count, both when they decide and in `apply`.
//! The simulation has its own.
//!
//! A target is *at risk* if a rollout has left it without a healthy instance, or if its healthy
//! instance may stop at any moment. The target stays at risk when another rollout preempts the
//! first one, or when the rollout starts rolling back. A target that was not serving before it was
//! touched can be at risk only after it has been healthy once.
//!
//! Changing a target that is not serving or is already at risk needs no budget, because the change
//! takes no capacity away. While a target is at risk it does use up budget, so fewer other targets
//! may stop.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{ObservedSets, ObservedTargets, chunk::chunks_of, cordoned_of, lost_of},
    rejection::AvailabilityViolation,
    release::{Release, release_key},
    rollout::{Deployment, Restart, Rollout, RolloutState},
    tables::{ReadTables, TablesError},
};
use swell_values::ids::DeploymentId;

use crate::workload::port_leases::without_ports;

/// Those of the members `among` that some activity has put at risk, lost ones included. Their
/// reports may still say that they serve, because an agent stops an instance only some time after
/// it was told to.
///
/// A rollout takes over the targets that are at risk when it starts, so its own count is complete.
/// Moves and healing put no target at risk, because they take no serving instance away.
pub(crate) fn unavailable<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    among: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    if let Some(id) = deployment.rollout
        && let Some(rollout) = Rollout::load(tables, id)?
    {
        let none_lost = RoaringBitmap::new();
        return Ok(at_risk(&rollout, among, &none_lost) | returned(tables, &rollout, among)?);
    }

    let id = deployment.id();
    let mut unavailable = &deployment.catching_up & among;
    unavailable -=
        ObservedSets::of(tables, &id, &unavailable)?.settled_on(deployment.stable.as_ref());
    if let Some(restart) = deployment.open_restart() {
        unavailable |= (&restart.batch & among) - batch_answers(restart, tables, &id)?.healthy;
    }
    Ok(unavailable)
}

/// The targets of a batch, grouped by their answer to a restart. Reports from before the restart do
/// not count, although they name the same release.
#[derive(Default)]
pub(crate) struct BatchAnswers {
    pub healthy: RoaringBitmap,
    pub failing: RoaringBitmap,
}

/// Reads the progress of the restart's current batch.
pub(crate) fn batch_answers<T: ReadTables>(
    restart: &Restart,
    tables: &T,
    deployment: &DeploymentId,
) -> Result<BatchAnswers, TablesError> {
    let mut answers = BatchAnswers::default();
    for (chunk, targets) in chunks_of(&restart.batch) {
        let observed = ObservedTargets::load(tables, chunk, deployment)?;
        let answered = targets & observed.answered_restarts.with(&restart.number);
        answers.healthy |= (answered & observed.settled).bitmap(chunk);
        answers.failing |= (answered & observed.failing).bitmap(chunk);
    }
    Ok(answers)
}

/// The environment's `members` that are at risk because of this rollout or of the one that it
/// preempted. Targets that cannot be changed do not count, so that they do not hold up the others.
/// In a rollback, lost targets and those that missed the deadline do not count either.
pub fn at_risk(rollout: &Rollout, members: &RoaringBitmap, lost: &RoaringBitmap) -> RoaringBitmap {
    let sets = &rollout.sets;
    let excused = match rollout.state {
        RolloutState::RollingBack => lost.clone(),
        _ => &(&(&rollout.touched() - &rollout.plan.targets()) | &sets.left_out) - &sets.changed,
    };
    all_at_risk(rollout, members) - excused
}

/// The `members` that are at risk, including those that this rollout could not change.
fn all_at_risk(rollout: &Rollout, members: &RoaringBitmap) -> RoaringBitmap {
    let touched = rollout.touched();
    (&(&touched & members) - &answering(rollout, &touched))
        - &(&rollout.sets.down_before | &rollout.given_up())
}

/// The `members` that stay disturbed when `next` preempts `open`.
///
/// If `next` stops instances in batches, the result is the targets at risk, which `next` may change
/// all at once. Targets that missed a rollback's deadline count again, because they may still stop.
/// Otherwise the result is every target that has not been healthy since it was changed, so that a
/// new failure is not mistaken for an earlier one.
pub(crate) fn left_behind(
    open: &Rollout,
    next: &Rollout,
    members: &RoaringBitmap,
) -> RoaringBitmap {
    let touched = open.touched();
    let settled = match (is_stepwise(next), open.settings.in_place) {
        (true, true) => answering(open, &touched),
        (true, false) => &touched - &open.sets.not_serving,
        (false, _) => healthy(open),
    };
    let given_up = if is_stepwise(next) { RoaringBitmap::new() } else { open.given_up() };
    (&(&touched & members) - &settled) - &(&open.sets.down_before | &given_up)
}

/// The `members` at risk that this rollout left out but that can now be changed again. They use up
/// budget like any other target at risk.
pub(crate) fn returned<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    members: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let mut returned =
        (&all_at_risk(rollout, members) & &rollout.sets.left_out) - &rollout.sets.changed;
    if returned.is_empty() {
        return Ok(returned);
    }
    returned -= lost_of(tables, &returned)?;
    returned -= cordoned_of(tables, &returned)?;
    if let Some(release) = tables.get::<Release>(&release_key(&rollout.release))? {
        returned -= without_ports(tables, &returned, &rollout.environment, &release)?;
    }
    Ok(returned)
}

/// The targets of `touched` that have a healthy instance which is not about to stop.
fn answering(rollout: &Rollout, touched: &RoaringBitmap) -> RoaringBitmap {
    let sets = &rollout.sets;
    let serving = touched - &sets.not_serving;
    if !is_stepwise(rollout) {
        return serving;
    }
    let unassigned = &(&serving - &sets.changed) - &(&sets.reverted | &sets.disturbed);
    healthy(rollout) | unassigned
}

/// The targets that are healthy on the release that the rollout assigned them.
fn healthy(rollout: &Rollout) -> RoaringBitmap {
    let sets = &rollout.sets;
    &(&sets.healthy - &sets.reverted) | &sets.restored
}

/// Whether targets are changed in batches. While rolling back, that is the case if instances are
/// replaced in place and there is a release to go back to.
pub fn is_stepwise(rollout: &Rollout) -> bool {
    match rollout.state {
        RolloutState::RollingBack => {
            rollout.settings.in_place && rollout.settings.has_predecessor(rollout.stable.as_ref())
        }
        _ => rollout.settings.batched,
    }
}

/// The maximum number of targets at risk at once. The limit depends on whether the rollout is
/// moving forward or rolling back.
pub(crate) fn max_unavailable(rollout: &Rollout) -> u32 {
    match rollout.state {
        RolloutState::RollingBack => rollout.settings.rollback_max_unavailable,
        _ => rollout.plan.max_unavailable,
    }
}

/// Groups `targets` by zone. Those without a zone in the plan are one group.
pub(crate) fn zones_of(rollout: &Rollout, targets: &RoaringBitmap) -> Vec<RoaringBitmap> {
    let known = rollout.plan.zones.iter().fold(RoaringBitmap::new(), |all, zone| all | zone);
    let unknown = targets - &known;
    let zones = rollout.plan.zones.iter().map(|zone| zone & targets);
    zones.chain([unknown]).filter(|zone| !zone.is_empty()).collect()
}

/// The limit, if any, that is exceeded when the targets `at_risk` are all at risk. `stopping` holds
/// the targets of the batch that were serving and not at risk before the batch.
pub(crate) fn violation(
    rollout: &Rollout,
    at_risk: &RoaringBitmap,
    stopping: &RoaringBitmap,
) -> Option<AvailabilityViolation> {
    if !is_stepwise(rollout) || stopping.is_disjoint(at_risk) {
        // The batch puts no further target at risk. Repairs continue even if more targets are
        // unavailable than allowed.
        return None;
    }
    let zones = if rollout.plan.spread_zone { zones_of(rollout, at_risk) } else { Vec::new() };
    exceeded(at_risk, max_unavailable(rollout), &zones)
}

/// The limit, if any, that the `unavailable` targets exceed. `zones` groups them by zone, and is
/// empty if they may be in several.
pub(crate) fn exceeded(
    unavailable: &RoaringBitmap,
    max_unavailable: u32,
    zones: &[RoaringBitmap],
) -> Option<AvailabilityViolation> {
    let max = u64::from(max_unavailable);
    if unavailable.len() > max {
        return Some(AvailabilityViolation::Targets { unavailable: unavailable.len(), max });
    }
    (zones.len() > 1).then_some(AvailabilityViolation::Zones(zones.len() as u64))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::rollout::{Purpose, TargetSets};

    use super::*;
    use crate::testing::{FILE, World};

    /// A rollout that replaces a stable release in place on six targets.
    fn in_place(state: RolloutState, sets: TargetSets) -> (Rollout, RoaringBitmap) {
        let (mut world, file) = World::with_fleet(6, FILE);
        world.deployed(1, &file);
        let release = world.release(2, &file);
        let id = world.start(&release, Purpose::Deploy).unwrap();
        let mut rollout = Rollout { sets, ..world.rollout(id) };
        rollout.state = state;
        rollout.settings.in_place = true;
        rollout.settings.batched = true;
        (rollout, world.members())
    }

    /// A rollback in which no target is restored yet: 1 and 2 were down before, 2 and 3 missed the
    /// deadline, 4 was at risk from the start.
    fn rolling_back() -> (Rollout, RoaringBitmap) {
        let sets = TargetSets {
            changed: (0..4).collect(),
            reverted: (0..5).collect(),
            down_before: [1, 2].into(),
            given_up: [2, 3].into(),
            disturbed: [4].into(),
            ..TargetSets::default()
        };
        in_place(RolloutState::RollingBack, sets)
    }

    #[test]
    fn target_that_was_at_risk_from_the_start_stays_so_when_it_is_changed() {
        let sets =
            TargetSets { disturbed: [0, 1].into(), changed: [0].into(), ..TargetSets::default() };
        let (rollout, members) = in_place(RolloutState::Deploying, sets);
        assert_eq!(Vec::from_iter(at_risk(&rollout, &members, &RoaringBitmap::new())), [0, 1]);
    }

    #[test]
    fn rollback_counts_no_target_that_was_down_is_late_or_is_lost() {
        let (rollout, members) = rolling_back();
        assert_eq!(Vec::from_iter(at_risk(&rollout, &members, &RoaringBitmap::new())), [0, 4]);
        assert_eq!(Vec::from_iter(at_risk(&rollout, &members, &[0].into())), [4]);
    }

    #[test]
    fn next_rollout_takes_over_no_target_that_was_down_and_late_ones_only_if_it_stops_instances() {
        let (open, members) = rolling_back();
        let (mut next, _) = in_place(RolloutState::Deploying, TargetSets::default());
        assert_eq!(Vec::from_iter(left_behind(&open, &next, &members)), [0, 3, 4]);
        next.settings.in_place = false;
        next.settings.batched = false;
        assert_eq!(Vec::from_iter(left_behind(&open, &next, &members)), [0, 4]);
    }

    #[test]
    fn rolling_rollout_goes_back_at_once_where_instances_start_beside() {
        let (mut rollout, _) = rolling_back();
        assert!(is_stepwise(&rollout));
        rollout.settings.in_place = false;
        assert!(!is_stepwise(&rollout));
    }
}
