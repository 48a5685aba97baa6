//! Decides the steps of a restart. A batch begins only when the whole previous batch is healthy,
//! and is as large as `max_unavailable` and `spread` allow. Broken targets go first, so that
//! repeating a failing restart breaks no further targets.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{ObservedSets, connected_of, cordoned_of, lost_of, members},
    rollout::{Deployment, RestartState},
    tables::{ReadTables, TablesError},
};

use super::budget::{Budget, next_deploy};
use crate::workload::{
    assignment::assigned_sets,
    availability::batch_answers,
    precedence::{self, Activity},
};

/// A step of a restart.
pub(crate) enum RestartStep {
    Batch(RoaringBitmap),
    End(RestartState),
}

/// The step that is due. `apply` calls this function too, so the proposer of a command never
/// chooses the targets.
pub(crate) fn due_step<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    overdue: &RoaringBitmap,
) -> Result<Option<RestartStep>, TablesError> {
    let end = |state| Ok(Some(RestartStep::End(state)));
    let Some(restart) = deployment.open_restart() else { return Ok(None) };
    let Some(budget) = Budget::of(tables, deployment)? else {
        return end(RestartState::Superseded);
    };
    let members = members(tables, &deployment.environment)?;
    let answers = batch_answers(restart, tables, &deployment.id())?;
    let pending = (&restart.batch & &members) - &answers.healthy;
    if !pending.is_empty() {
        return if pending.is_disjoint(&(answers.failing | overdue)) {
            Ok(None)
        } else {
            end(RestartState::Failed)
        };
    }

    // The restart waits for a target that is merely disconnected, because it will soon return or be
    // declared lost.
    let mut waiting = (&restart.waiting & &members) - lost_of(tables, &restart.waiting)?;
    // A restart of a single target may have named a cordoned target on purpose. A target with an
    // old password would fail its users, so a cordon does not spare it.
    if restart.total > 1 {
        waiting -= cordoned_of(tables, &waiting)? - &deployment.outdated.targets;
    }
    if waiting.is_empty() {
        return end(if restart.restarted + answers.healthy.len() > 0 {
            RestartState::Restarted
        } else {
            RestartState::Failed
        });
    }

    // A deploy would leave most users on the old password for as long as its canary bakes, and an
    // abort would send the others back to it.
    let next = if waiting.is_disjoint(&deployment.outdated.targets) {
        next_deploy(tables, deployment)?
    } else {
        Activity::QueuedDeploy
    };
    if let Some(hold) = precedence::yields_to(deployment, Activity::Restart, next) {
        // A rollout replaces the remaining instances too. Anything else only delays the restart.
        let is_rollout =
            matches!(hold.by, Activity::Rollback | Activity::Rollout | Activity::Deploy);
        return if is_rollout { end(RestartState::Superseded) } else { Ok(None) };
    }

    let connected = connected_of(tables, &waiting)?;
    let observed = ObservedSets::of(tables, &deployment.id(), &connected)?;
    let broken = &connected - &observed.settled;
    let left = if broken.is_empty() { connected } else { broken };
    let batch = budget.batch(tables, deployment, &left)?;
    Ok((!batch.is_empty()).then_some(RestartStep::Batch(batch)))
}

/// The targets whose restart with a changed setting may begin now. A lost target gets its restart
/// when it returns. One that would lose a database file waits for a person's restart.
pub(crate) fn due_for_setting<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<RoaringBitmap, TablesError> {
    if deployment.outdated.is_empty()
        || deployment.stable.is_none()
        || deployment.open_restart().is_some()
        || !precedence::allows(deployment, Activity::Restart)
    {
        return Ok(RoaringBitmap::new());
    }
    let members = members(tables, &deployment.environment)?;
    let marked = (&deployment.outdated.targets & &members) - &deployment.data_at_risk;
    let assigned = assigned_sets(deployment, None, &marked).into_values();
    connected_of(tables, &assigned.fold(RoaringBitmap::new(), |all, targets| all | targets))
}
