//! Sets and lifts the hold on automatic deploys. A person's rollback or abort sets the hold, so
//! that the next build does not bring the fault back. Only a person ends it.

use swell_records::{
    event::{DataKey, EventKind},
    protection::{ProtectionRejection, Statement},
    rejection::{Rejection, RuleError},
    rollout::{Deployment, RolloutHead, reason::given},
    tables::Tables,
};
use swell_values::{
    ids::{EnvironmentName, PipelineName},
    subject::Subject,
};

use crate::{
    authorization::access::{Permission, Resource, Rights},
    context::{Context, Draft, invalid},
};

pub(super) fn set<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    why: Option<&String>,
) {
    deployment.hold =
        Some(Statement { by: context.principal.clone(), why: given(why), at: context.at });
    let event = context.event(
        Subject::Environment(deployment.environment.clone()),
        EventKind::EnvironmentDeploysSuspended,
    );
    event.data(DataKey::Pipeline, &deployment.pipeline).why_given(why);
}

/// Lifts the hold at a person's request.
pub(crate) fn lift<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    pipeline: &PipelineName,
) -> Result<Subject, RuleError> {
    context.environment(name)?;
    let mut deployment = context.deployment(name, pipeline)?;
    if deployment.hold.is_none() {
        let why = format!("automatic deploys of {pipeline} to {name} are not on hold");
        return Err(invalid("hold", why));
    }

    clear(context, &mut deployment);
    context.put_deployment(&mut deployment)?;
    Ok(Subject::Environment(name.clone()))
}

/// Lets `rollout` end the current hold, if it deploys another build and the command's principal may
/// lift holds. New settings or secrets for the stable build repair nothing on the branch.
pub(super) fn allow_lifting<T: Tables>(
    context: &Context<'_, T>,
    deployment: &Deployment,
    rollout: &mut RolloutHead,
) -> Result<(), RuleError> {
    let Some(hold) = &deployment.hold else { return Ok(()) };
    if let Some(stable) = &deployment.stable
        && context.release(stable)?.build == context.release(&rollout.release)?.build
    {
        return Ok(());
    }

    let rights = Rights::load(context.tables, &context.principal)?;
    if rights.allows(
        context.tables,
        Permission::LiftHold,
        &Resource::Deployment(deployment.id()),
    )? {
        rollout.clearance.lifts_hold_of = Some(hold.at);
    }
    Ok(())
}

/// Lifts the hold that `rollout` was allowed to end, now that its release is deployed.
pub(super) fn lift_after<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    rollout: &RolloutHead,
) {
    if rollout.clearance.lifts(deployment.hold.as_ref()) {
        clear(context, deployment).data(DataKey::Rollout, rollout.id);
    }
}

fn clear<'c, T: Tables>(
    context: &'c mut Context<'_, T>,
    deployment: &mut Deployment,
) -> &'c mut Draft {
    deployment.hold = None;
    let subject = Subject::Environment(deployment.environment.clone());
    let event = context.event(subject, EventKind::EnvironmentDeploysResumed);
    event.data(DataKey::Pipeline, &deployment.pipeline)
}

/// Refuses an automatic deploy while the hold is set.
pub(super) fn check(deployment: &Deployment) -> Result<(), Rejection> {
    let Some(hold) = &deployment.hold else { return Ok(()) };
    let environment = deployment.environment.clone();
    let pipeline = deployment.pipeline.clone();
    Err(ProtectionRejection::OnHold { environment, pipeline, by: hold.by.name.clone() }.into())
}
