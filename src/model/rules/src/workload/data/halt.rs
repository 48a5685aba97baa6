//! Keeps deployments stopped while their data is replaced. A halt is a fence that its targets do
//! not lift by answering it, so desired states, routes and names need to know nothing else.

use roaring::RoaringBitmap;
use swell_records::{
    data::{TransferHold, Volume},
    fleet::{connected_of, members},
    rejection::RuleError,
    rollout::{Deployment, accessories_of},
    tables::{ReadTables, Tables, TablesError},
    task::{TaskHistory, TaskState},
};
use swell_values::ids::DeploymentId;

use crate::{
    context::Context,
    workload::{fence, task},
};

/// The deployments that a transfer of `volume` stops: the application first, if it is another one.
pub(super) fn affected<T: ReadTables>(
    tables: &T,
    volume: &Volume,
) -> Result<Vec<Deployment>, TablesError> {
    let mut ids = vec![volume.deployment.owner(), volume.deployment.clone()];
    ids.dedup();
    let all: Result<Vec<_>, _> = ids.iter().map(|id| Deployment::load(tables, id)).collect();
    Ok(all?.into_iter().filter(|deployment| deployment.revision != 0).collect())
}

/// The application of `volume` with all its accessories.
pub(super) fn family<T: ReadTables>(
    tables: &T,
    volume: &Volume,
) -> Result<Vec<Deployment>, TablesError> {
    let owner = volume.deployment.owner();
    let mut family = accessories_of(tables, &owner)?;
    family.push(Deployment::load(tables, &owner)?);
    Ok(family)
}

/// Gives the transfer of `volume` its place in the order of precedence of the affected deployments.
pub(super) fn announce<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &Volume,
    is_switching: bool,
) -> Result<(), RuleError> {
    for mut deployment in affected(context.tables, volume)? {
        deployment.transfer = Some(TransferHold { volume: volume.volume_key(), is_switching });
        context.put_deployment(&mut deployment)?;
    }
    Ok(())
}

/// Stops the application of an accessory on all its targets. A detached one keeps what it runs,
/// because no server could start that again. So does one with a running rollout, which would blame
/// its release: that happens only while the accessory is down, and so has no users.
pub(super) fn stop_users<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &Volume,
) -> Result<(), RuleError> {
    let owner = Deployment::load(context.tables, &volume.deployment.owner())?;
    if !volume.deployment.pipeline.is_accessory()
        || owner.stable.is_none()
        || owner.running_rollout().is_some()
    {
        return Ok(());
    }
    let targets = members(context.tables, &owner.environment)?;
    stop(context, &owner.id(), &targets)
}

/// Stops the instances and the task runs that a deployment has on `targets`.
pub(super) fn stop<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
    targets: &RoaringBitmap,
) -> Result<(), RuleError> {
    let mut deployment = Deployment::load(context.tables, id)?;
    // A target would fall back on the release that it has kept from before a restore of the
    // cluster.
    deployment.keepers -= targets;
    fence::hold(&mut deployment.fence, targets, context.index);
    context.put_deployment(&mut deployment)?;
    task::lifecycle::stop_runs_on(context, id, targets)
}

/// The halted targets on which something of `deployment` may still run.
pub(super) fn not_stopped<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<RoaringBitmap, TablesError> {
    let mut targets = &deployment.fence.held - &deployment.fence.answered;
    let history = TaskHistory::load(tables, &deployment.pipeline, &deployment.environment)?;
    for run in history.open_runs(tables)? {
        let target = run.target_index().filter(|target| deployment.fence.held.contains(*target));
        if run.state == TaskState::Running {
            targets.extend(target);
        }
    }
    Ok(targets)
}

/// Whether the application has stopped wherever it can be reached. The other targets stay fenced
/// until they have.
pub(super) fn have_users_stopped<T: ReadTables>(
    tables: &T,
    volume: &Volume,
) -> Result<bool, TablesError> {
    let owner = Deployment::load(tables, &volume.deployment.owner())?;
    Ok(connected_of(tables, &not_stopped(tables, &owner)?)?.is_empty())
}

/// Lets a deployment start again.
pub(super) fn resume<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
) -> Result<(), RuleError> {
    let mut deployment = Deployment::load(context.tables, id)?;
    fence::release(&mut deployment.fence);
    context.put_deployment(&mut deployment)
}

/// Ends all that the transfer of `volume` holds back.
pub(super) fn end<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &Volume,
) -> Result<(), RuleError> {
    for mut deployment in affected(context.tables, volume)? {
        fence::release(&mut deployment.fence);
        deployment.transfer = None;
        context.put_deployment(&mut deployment)?;
    }
    Ok(())
}
