//! The next step for each reason that a deployment's own record gives.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{EnvironmentAction, connected_of, cordoned_of, members},
    rollout::Deployment,
    tables::{ReadTables, TablesError},
};
use swell_values::units::{Millis, Timestamp};

use crate::{
    rollout::{
        budget::{Budget, next_deploy},
        restart_steps::{due_for_setting, due_step},
    },
    workload::precedence::{self, Activity},
};

/// Starts the rotation that waits, if it may.
pub(super) fn rotation(deployment: &Deployment) -> Option<EnvironmentAction> {
    if deployment.rotation.is_none() || !precedence::allows(deployment, Activity::Rotation) {
        return None;
    }
    let name = deployment.environment.clone();
    Some(EnvironmentAction::StartRotation { name, pipeline: deployment.pipeline.clone() })
}

/// Advances the restart, if a step is due. Its current batch began `waited` ago. Without a
/// restart, begins the one that a changed password or address needs.
pub(crate) fn restart<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    waited: Millis,
) -> Result<Option<EnvironmentAction>, TablesError> {
    let advance = |overdue| {
        let name = deployment.environment.clone();
        EnvironmentAction::AdvanceRestart { name, pipeline: deployment.pipeline.clone(), overdue }
    };
    let Some(restart) = deployment.open_restart() else {
        let is_due = !due_for_setting(tables, deployment)?.is_empty();
        return Ok(is_due.then(|| advance(RoaringBitmap::new())));
    };
    let is_late = Budget::of(tables, deployment)?.is_some_and(|budget| waited > budget.deadline);
    let overdue = if is_late { restart.batch.clone() } else { RoaringBitmap::new() };
    if due_step(tables, deployment, &overdue)?.is_none() {
        return Ok(None);
    }
    Ok(Some(advance(overdue)))
}

/// Lets further stragglers follow the stable release. Their last step began `waited` ago.
///
/// A straggler is a target that missed an in-place rollout, because it joined during the rollout,
/// was lost or was cordoned. If stragglers followed as soon as they could, they would all stop at
/// once. Instead they keep their release and follow in steps.
pub(crate) fn catch_up<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    waited: Millis,
) -> Result<Option<EnvironmentAction>, TablesError> {
    // A running rollout has taken over the targets of the last step, and counts them itself.
    if !deployment.is_catching_up() || deployment.rollout.is_some() {
        return Ok(None);
    }
    let left = ready_stragglers(tables, deployment)?;
    if left.is_empty() && deployment.catching_up.is_empty() {
        return Ok(None);
    }
    let Some(mut budget) = Budget::of(tables, deployment)? else { return Ok(None) };

    let awaited = &deployment.catching_up & (&budget.unavailable | &budget.lost);
    let late = if waited > budget.deadline { awaited.clone() } else { RoaringBitmap::new() };
    let step = |targets, given_up| {
        let name = deployment.environment.clone();
        let pipeline = deployment.pipeline.clone();
        Some(EnvironmentAction::CatchUp { name, pipeline, targets, given_up })
    };

    // A step without targets ends the last step, once its targets are healthy or late. It stops
    // nothing, so it waits for nothing. Otherwise a broken straggler would use up the budget of
    // restarts and rollouts for as long as the other stragglers are held or away.
    if left.is_empty() {
        let given_up = budget.give_up(&late);
        let is_over = awaited.is_empty() || !given_up.is_empty();
        return Ok(if is_over { step(left, given_up) } else { None });
    }

    // A lost target is not given up while others follow, because it stops when it returns.
    let given_up = budget.give_up(&(late - &budget.lost));
    let targets = budget.batch(tables, deployment, &left)?;
    Ok(if targets.is_empty() { None } else { step(targets, given_up) })
}

/// The stragglers that could follow now, if the budget had room for them.
fn ready_stragglers<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<RoaringBitmap, TablesError> {
    let connected = connected_of(tables, &deployment.stragglers)?;
    if connected.is_empty() {
        return Ok(connected);
    }
    let next = next_deploy(tables, deployment)?;
    if precedence::yields_to(deployment, Activity::CatchUp, next).is_some() {
        return Ok(RoaringBitmap::new());
    }
    Ok((&connected & members(tables, &deployment.environment)?) - cordoned_of(tables, &connected)?)
}

/// The time at which the warm release is to stop, and the action that stops it.
pub(crate) fn warm_stop(deployment: &Deployment) -> Option<(Timestamp, EnvironmentAction)> {
    let split = deployment.split.as_ref()?;
    let at = split.warm_until()?;
    if !precedence::allows(deployment, Activity::WarmStop) {
        return None;
    }
    let name = deployment.environment.clone();
    let pipeline = deployment.pipeline.clone();
    Some((at, EnvironmentAction::StopWarmRelease { name, pipeline, rollout: split.rollout }))
}
