//! Sets and lifts the hold on automatic deploys. A person's rollback sets the hold, so that a build
//! that was already running does not bring the fault back.

use crate::{
    apply::context::Context,
    event::{DataKey, EventKind, Subject},
    ids::{EnvironmentName, PipelineName},
    protection::{ProtectionRejection, Statement},
    rejection::{Rejection, RuleError},
    rollout::{Deployment, EndReason, RolloutState, StartReason, apply::steps::end, reason::given},
    tables::Tables,
};

/// Sets the hold at a person's request. An automatic rollout that has not begun is canceled.
pub(crate) fn request<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
    pipeline: &PipelineName,
    why: Option<&String>,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(context.environment(environment)?.name);
    context.pipeline(pipeline)?;
    let mut deployment = context.deployment(environment, pipeline)?;
    set(context, &mut deployment, why);
    context.put_deployment(&mut deployment)?;
    if let Some((next, Err(refusal))) = deployment.next.map(|next| (next, check(&deployment))) {
        let next = context.rollout(next)?;
        if !matches!(next.start_reason, StartReason::Requested(_)) {
            end(
                context,
                next,
                RolloutState::Canceled,
                Some(EndReason::Rejected(Box::new(refusal))),
            )?;
        }
    }
    Ok(subject)
}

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

/// Lifts the hold, and returns whether there was one.
pub(crate) fn lift<T: Tables>(context: &mut Context<'_, T>, deployment: &mut Deployment) -> bool {
    let was_set = deployment.hold.take().is_some();
    if was_set {
        let event = context.event(
            Subject::Environment(deployment.environment.clone()),
            EventKind::EnvironmentDeploysResumed,
        );
        event.data(DataKey::Pipeline, &deployment.pipeline);
    }
    was_set
}

/// Refuses an automatic deploy while the hold is set.
pub(super) fn check(deployment: &Deployment) -> Result<(), Rejection> {
    let Some(hold) = &deployment.hold else { return Ok(()) };
    let (environment, pipeline) = (deployment.environment.clone(), deployment.pipeline.clone());
    Err(ProtectionRejection::OnHold { environment, pipeline, by: hold.by.name.clone() }.into())
}
