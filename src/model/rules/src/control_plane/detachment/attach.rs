//! Begins and ends the detachment of one deployment.

use roaring::RoaringBitmap;
use swell_records::{
    event::{DataKey, EventKind},
    flag::{FLAGS_WITHHELD, FlagSet},
    fleet::members,
    rejection::RuleError,
    restore::{Detachment, Restore},
    rollout::{Deployment, RolloutState},
    tables::{ReadTables, Record, Tables, TablesError},
};
use swell_values::{ids::DeploymentId, subject::Subject};

use super::difference::differences;
use crate::{
    context::Context,
    workload::{assignment::assigned_sets, placement, port_leases, task},
};

pub(crate) fn detach<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    detachment: Detachment,
) -> Result<(), RuleError> {
    deployment.detached = Some(Box::new(detachment));
    announce(context, deployment, EventKind::EnvironmentPipelineDetached);
    task::lifecycle::doubt_migrations(context, &deployment.id())
}

/// Gives a deployment its recorded assignments back, if they are what its targets run.
pub(crate) fn if_unchanged<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
) -> Result<(), RuleError> {
    let detached = context.deployment(&id.environment, &id.pipeline)?;
    if !detached.is_detached() || !differences(context.tables, &detached)?.is_empty() {
        return Ok(());
    }

    task::lifecycle::forget_skipped_migrations(context, id)?;
    let mut deployment = detached.as_recorded();
    deployment.keepers.clear();
    let members = members(context.tables, &id.environment)?;
    let retained = deployment.retained.iter().flat_map(|(_, targets)| targets - &members);
    for departed in RoaringBitmap::from_iter(retained) {
        deployment.stop_retaining(departed);
    }

    for (release, targets) in assigned_sets(&deployment, None, &members) {
        let release = context.release(&release)?;
        port_leases::lease(context.tables, &targets, &id.environment, &release)?;
    }
    if let Some(stable) = &deployment.stable {
        task::lifecycle::adopt_schedules(context, &context.release(stable)?, &id.environment)?;
        send_flags(context, id)?;
    }
    announce(context, &deployment, EventKind::EnvironmentPipelineAttached);

    let blank = Deployment::new(id.environment.clone(), id.pipeline.clone());
    if deployment == (Deployment { revision: deployment.revision, ..blank }) {
        return context.delete_deployment(&deployment);
    }
    // The fleet may have grown meanwhile.
    placement::update::deployment(context, &mut deployment)
}

/// Notes that a rollout starts. Flags that differ stay withheld, so that an abort changes nothing.
pub(crate) fn rollout_starts<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
) -> Result<(), RuleError> {
    if let Some(detachment) = &mut deployment.detached {
        detachment.has_deploy_started = true;
        if detachment.has_other_flags {
            return Ok(());
        }
    }
    if Restore::load(context.tables)?.is_some() {
        send_flags(context, &deployment.id())?;
    }
    Ok(())
}

/// Ends the detachment, if there is one, of a deployment whose rollout has succeeded.
pub(crate) fn rollout_deployed<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
) -> Result<(), RuleError> {
    let detachment = deployment.detached.take();
    deployment.keepers = deployment.keeping();
    let Some(detachment) = detachment else { return Ok(()) };

    // A lost release may have been irreversible, so no rollback goes past it by default.
    if detachment.has_lost_release {
        deployment.history.retain(|past| past.end != RolloutState::Deployed);
    }
    announce(context, deployment, EventKind::EnvironmentPipelineAttached);
    send_flags(context, &deployment.id())
}

/// Remembers that a person has ended a detachment by undeploying.
pub(crate) fn undeployed<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &Deployment,
) -> Result<(), RuleError> {
    if deployment.is_detached()
        && let Some(mut restore) = Restore::load(context.tables)?
    {
        restore.undeployed.insert(deployment.id());
        context.tables.put(&restore)?;
    }
    task::lifecycle::forget_skipped_migrations(context, &deployment.id())
}

pub(crate) fn flags_of<T: ReadTables>(
    tables: &T,
    id: &DeploymentId,
) -> Result<FlagSet, TablesError> {
    let empty = FlagSet::empty(&id.environment, &id.pipeline);
    Ok(tables.get(&empty.key())?.unwrap_or(empty))
}

/// Lets agents have the flags of the state, even if there are none.
fn send_flags<T: Tables>(context: &mut Context<'_, T>, id: &DeploymentId) -> Result<(), RuleError> {
    let mut flags = flags_of(context.tables, id)?;
    if flags.values.revision == FLAGS_WITHHELD {
        flags.values.revision = context.index;
        context.tables.put(&flags)?;
    }
    Ok(())
}

fn announce<T: Tables>(context: &mut Context<'_, T>, deployment: &Deployment, kind: EventKind) {
    let subject = Subject::Environment(deployment.environment.clone());
    context.event(subject, kind).data(DataKey::Pipeline, &deployment.pipeline);
}
