//! Applies what a person asks of a deploy in an incident: to skip its bakes, or to end the hold.
//! Waves, probes, tasks, approvals and freezes apply as usual.

use swell_records::{
    event::EventKind,
    gate::Gate,
    protection::Statement,
    rejection::{InvalidValue, RefusedStep, RuleError},
    rollout::{DeployOptions, Purpose, RolloutState},
    tables::Tables,
};
use swell_values::{ids::RolloutId, subject::Subject};

use super::{
    create::{Request, create, create_following_rollouts},
    forward, hold, rehearsal,
    steps::{illegal, named_event, open_head, save_head},
};
use crate::context::Context;

/// Creates the rollout that a person requested. An urgent deploy takes over an open deploy of the
/// same release, because it would otherwise wait for that rollout's bakes.
pub(super) fn request<T: Tables>(
    context: &mut Context<'_, T>,
    request: Request<'_>,
    options: DeployOptions,
) -> Result<Subject, RuleError> {
    let why = request.reason.why().cloned();
    let open = if options.skips_bakes { open_deploy(context, &request)? } else { None };
    let subject = match open {
        Some(id) => {
            let mut rollout = context.rollout_head(id)?;
            rollout.clearance.allows_data_loss |= request.allows_data_loss;
            context.tables.put(&rollout)?;
            Subject::Rollout(id)
        }
        None => create(context, request)?,
    };
    let Subject::Rollout(id) = subject else { return Ok(subject) };

    if options.skips_rehearsal || options.only_rehearses {
        rehearsal::apply_options(context, id, options, why.as_ref())?;
    }
    if options.lifts_hold {
        let mut rollout = context.rollout_head(id)?;
        let deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
        hold::allow_lifting(context, &deployment, &mut rollout)?;
        save_head(context, rollout)?;
    }
    if options.skips_bakes {
        skip_bakes(context, id, false, why)?;
    }
    Ok(subject)
}

/// The rollout that is deploying the requested release already, or waits to do so.
fn open_deploy<T: Tables>(
    context: &Context<'_, T>,
    request: &Request<'_>,
) -> Result<Option<RolloutId>, RuleError> {
    let deployment = context.deployment(request.environment, &request.release.pipeline)?;
    for id in deployment.open_rollouts() {
        let open = context.rollout_head(id)?;
        let is_deploying = open.purpose == Purpose::Deploy
            && open.state != RolloutState::RollingBack
            && !open.clearance.only_rehearses;
        if is_deploying && open.release == *request.release {
            return Ok(Some(id));
        }
    }
    Ok(None)
}

/// Skips the current bake and all later ones. Like a promotion, this ends a pause.
pub(super) fn skip_bakes<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    force: bool,
    why: Option<String>,
) -> Result<Subject, RuleError> {
    let mut rollout = open_head(context, id, RefusedStep::Promote)?;
    if rollout.state == RolloutState::RollingBack {
        return Err(illegal(&rollout, RefusedStep::Promote));
    }
    if why.is_none() {
        return Err(InvalidValue::SkipWithoutReason.into());
    }

    named_event(context, &rollout, EventKind::RolloutBakesSkipped).why_given(why.as_ref());
    let by = context.principal.clone();
    rollout.clearance.bakes_skipped = Some(Statement { by, why: why.clone(), at: context.at });
    let is_baking = rollout.gate == Gate::Bake;
    let is_paused = rollout.paused.is_some();
    // The revision changes last, because the steps below check it against `If-Match` again.
    context.tables.put(&rollout)?;

    if rehearsal::promote(context, id, why.as_ref())? {
        save_head(context, context.rollout_head(id)?)
    } else if is_baking || force {
        forward::promote(context, id, force, why)?;
        create_following_rollouts(context, id)
    } else if is_paused {
        forward::resume(context, id)
    } else {
        save_head(context, rollout)
    }
}
