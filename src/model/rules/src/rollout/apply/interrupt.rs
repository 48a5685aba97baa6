//! Breaks off a bake, and puts the old release in the place of the new one.

use swell_records::{
    fleet::members,
    gate::Gate,
    rejection::RuleError,
    rollout::{Deployment, RolloutHead, watch::Recall},
    tables::Tables,
};
use swell_values::units::Millis;

use crate::{
    context::Context,
    rollout::recall::may_recall,
    workload::{port_leases, task},
};

/// Makes `rollout` wait until its changed targets are healthy, and then begin its step again.
pub(super) fn interrupt<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &mut RolloutHead,
) -> Result<(), RuleError> {
    task::lifecycle::end_step(context, rollout)?;
    rollout.gate = Gate::Convergence;
    rollout.pending.clear();
    rollout.elapsed = Millis(0);
    rollout.clearance.interruptions += 1;
    Ok(())
}

/// Assigns the release before `rollout` to the targets that run its release.
pub(super) fn recall<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    rollout: &RolloutHead,
) -> Result<(), RuleError> {
    let Some(old) = rollout.stable.clone() else { return Ok(()) };
    // A target that has joined since has no ports for it.
    let members = members(context.tables, &rollout.environment)?;
    let release = context.release(&old)?;
    port_leases::lease(context.tables, &members, &rollout.environment, &release)?;
    deployment.recall = Some(Recall { new: rollout.release.clone(), old });
    Ok(())
}

/// Returns the workers of a suspect release to the old one. They take their work from a queue, so
/// moving users does not stop them.
pub(super) fn recall_workers<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &RolloutHead,
) -> Result<(), RuleError> {
    let mut deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    let release = context.release(&rollout.release)?;
    let has_workers = release.file.service.values().any(|service| !service.speaks_http());
    if rollout.gate == Gate::Bake
        && has_workers
        && deployment.rollback.is_none()
        && may_recall(context.tables, &deployment, rollout)?
    {
        recall(context, &mut deployment, rollout)?;
        context.put_deployment(&mut deployment)?;
    }
    Ok(())
}
