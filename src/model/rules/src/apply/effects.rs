//! Finds the instances that a command would start and stop, and the safeguards that it would
//! weaken. The command is tried on a copy of the state, so the prediction cannot differ from the
//! rules.

use swell_records::{
    command::Action,
    fleet::{Environment, EnvironmentAction, FleetAction, connected_of, members},
    lifecycle::{Consequence, InstanceChange},
    placement::PlacementAction,
    rejection::RuleError,
    rollout::{Deployment, Rollout, deployed::deployments_in},
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_values::{ids::ServiceName, principal::Principal};

use super::tried;
use crate::{
    authorization::weakening::PolicyChange,
    rollout::canary,
    workload::placement::{AssignedInstances, AssignedService},
    workload::reported::Reported,
};

/// Lists how `action` would change instances and protections. Empty if it would be rejected.
pub fn effects<T: ReadTables>(
    tables: &T,
    action: &Action,
    principal: &Principal,
) -> Result<Vec<Consequence>, TablesError> {
    let policy_change = PolicyChange::of(tables, action.plain())?;
    if !moves_instances(action) && policy_change.is_none() {
        return Ok(Vec::new());
    }
    let after = match tried(tables, action.clone(), principal.clone(), None) {
        Ok(after) => after,
        Err(RuleError::Rejected(_)) => return Ok(Vec::new()),
        Err(RuleError::Tables(error)) => return Err(error),
    };

    let mut all = Vec::new();
    if let Some(change) = policy_change {
        all.extend(change.losses(&after)?.into_iter().map(Consequence::Weakens));
    }
    if !moves_instances(action) {
        return Ok(all);
    }

    for environment in tables.scan::<Environment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        let is_same = after.get::<Environment>(&environment.key())?.as_ref() == Some(&environment);
        for old in deployments_in(tables, &environment.name)? {
            let Some(new) = after.get::<Deployment>(&old.key())? else { continue };
            let newly_fenced = &new.fence.targets - &old.fence.targets;
            if new.is_in_use() && !connected_of(tables, &newly_fenced)?.is_empty() {
                all.push(Consequence::Fenced(new.id()));
            }
            if is_same && old.placement == new.placement {
                continue;
            }
            let mut assigned = AssignedInstances::of(&after, &new)?.services;
            if let Some(rollout) =
                old.rollout.map(|id| Rollout::load(tables, id)).transpose()?.flatten()
                && !has_next_canary(&after, &rollout)?
            {
                all.extend(stranded(&rollout, assigned.values()));
            }
            for (service, before) in AssignedInstances::of(tables, &old)?.services {
                let now = assigned.remove(&service).unwrap_or_default();
                all.extend(change(tables, [&old, &new], service, [&before, &now])?);
            }
        }
    }
    Ok(all)
}

/// Whether another target becomes the canary, once the leaving targets have left.
fn has_next_canary<T: ReadTables>(tables: &T, rollout: &Rollout) -> Result<bool, TablesError> {
    let environment: Option<Environment> = tables.get(&key(rollout.environment.as_str()))?;
    let leaving = environment.map(|environment| environment.leaving).unwrap_or_default();
    let staying = members(tables, &rollout.environment)? - leaving;
    Ok(canary::replacement(tables, rollout, &staying)?.is_some())
}

/// Says so if no instance stays on the targets of a rollout's first wave.
fn stranded<'s>(
    rollout: &Rollout,
    mut services: impl Iterator<Item = &'s AssignedService>,
) -> Option<Consequence> {
    if rollout.wave != 0 || !rollout.state.is_forward() {
        return None;
    }
    let wave = rollout.plan.waves.first()?;
    let is_empty = services.all(|service| service.placed.targets().is_disjoint(&wave.targets));
    let pipeline = rollout.pipeline.clone();
    is_empty.then_some(Consequence::RolloutStranded { pipeline, rollout: rollout.id })
}

fn moves_instances(action: &Action) -> bool {
    matches!(
        action.plain(),
        Action::Placement(PlacementAction::Scale { .. } | PlacementAction::Move(_))
            | Action::Environment(EnvironmentAction::Edit { .. })
            | Action::Fleet(FleetAction::Drain { .. } | FleetAction::Relabel { .. })
    )
}

/// Compares one service before and after the command. None if nothing changes for it.
fn change<T: ReadTables>(
    tables: &T,
    [old, new]: [&Deployment; 2],
    service: ServiceName,
    [before, after]: [&AssignedService; 2],
) -> Result<Option<Consequence>, TablesError> {
    let starts_empty = |target: &u32| {
        let binding = new.placement.binding(&service, *target);
        binding != old.placement.binding(&service, *target)
            && binding.is_some_and(|binding| binding.existing.is_empty())
    };
    let empty_starts = after.placed.targets().iter().filter(starts_empty).count() as u64;
    let stopped_now = before.running.surplus(&after.running);
    let stops = before.placed.surplus(&after.placed).max(stopped_now);
    let starts = after.placed.surplus(&before.placed).max(empty_starts);
    if stops + starts == 0 && before.unplaced == after.unplaced {
        return Ok(None);
    }

    let reachable = connected_of(tables, &after.placed.targets())?;
    let serving = Reported::of(tables, &old.id(), &reachable)?.service(&service).serving;
    let is_kept = new.placement.entries(&service).any(|entry| !entry.kept.is_empty());
    Ok(Some(Consequence::Instances(Box::new(InstanceChange {
        deployment: old.id(),
        stops,
        starts,
        empty_starts,
        still_serving: after.placed.intersection(&serving).total(),
        is_handed_over: is_kept && !after.has_data,
        placed: after.placed.total(),
        wanted: after.wanted(),
        shortfall: after.shortfall.clone(),
        service,
    }))))
}
