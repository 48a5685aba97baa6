//! Decides the steps of a restart. A batch begins only when the whole previous batch is healthy,
//! and is as large as `max_unavailable` and `spread` allow. Broken targets go first, so that
//! repeating a failing restart breaks no further targets.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{EnvironmentAction, ObservedSets, connected_of, cordoned_of, lost_of, members},
    rollout::{Deployment, RestartState},
    tables::{ReadTables, TablesError},
};
use swell_values::units::Millis;

use super::{
    plan::{BatchInput, next_placed_batch},
    restart_answers::batch_answers,
    stragglers::{Pace, is_taken_along},
};

/// A step of a restart.
pub(crate) enum RestartStep {
    Batch(RoaringBitmap),
    End(RestartState),
}

/// The command that advances the restart of `deployment`, if a step is due. `waited` is the time
/// since the current batch began.
pub fn next<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    waited: Millis,
) -> Result<Option<EnvironmentAction>, TablesError> {
    let Some(restart) = deployment.open_restart() else { return Ok(None) };
    let is_late = Pace::of(tables, deployment)?.is_some_and(|pace| waited > pace.deadline);
    let overdue = if is_late { restart.batch.clone() } else { RoaringBitmap::new() };
    let name = deployment.environment.clone();
    let pipeline = deployment.pipeline.clone();
    Ok(due_step(tables, deployment, &overdue)?.map(|_| EnvironmentAction::AdvanceRestart {
        name,
        pipeline,
        overdue,
    }))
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
    let Some(pace) = Pace::of(tables, deployment)? else { return end(RestartState::Superseded) };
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
    // A restart of a single target may have named a cordoned target on purpose.
    if restart.total > 1 {
        waiting -= cordoned_of(tables, &waiting)?;
    }
    if waiting.is_empty() {
        return end(if restart.restarted + answers.healthy.len() > 0 {
            RestartState::Restarted
        } else {
            RestartState::Failed
        });
    }

    if is_taken_along(tables, deployment)? {
        return end(RestartState::Superseded);
    }
    let connected = connected_of(tables, &waiting)?;
    let observed = ObservedSets::of(tables, &deployment.id(), &connected)?;
    let broken = &connected - &observed.settled;
    let left = if broken.is_empty() { connected } else { broken };
    let input = BatchInput {
        left: &left,
        down: &(&left - &observed.serving),
        at_risk: &pace.at_risk,
        zones: &pace.zones(tables, &(&left | &pace.at_risk))?,
        max_unavailable: pace.max_unavailable,
        spread_zone: pace.spread_zone,
    };
    let batch = next_placed_batch(&input, &deployment.placement, members.len());
    Ok((!batch.is_empty()).then_some(RestartStep::Batch(batch)))
}
