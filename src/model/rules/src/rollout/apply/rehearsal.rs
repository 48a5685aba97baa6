//! Applies what concerns the rehearsal of a waiting deploy: its beginning, its end, and what people
//! say about it.

use swell_records::{
    clone::{Findings, Obstacle},
    event::EventKind,
    protection::Statement,
    rejection::{InvalidValue, RefusedStep, Rejection, RuleError},
    rollout::{BlockReason, DeployOptions, EndReason, Purpose, RolloutHead, RolloutState},
    tables::Tables,
};
use swell_values::{
    check::{Check, is_enforced},
    ids::{DeploymentId, RolloutId},
    subject::Subject,
};

use super::{
    start,
    steps::{end, illegal, named_event, open_head, save_head},
};
use crate::{
    authorization::policy::check_entry,
    context::{Context, invalid},
    rollout::planning::{blocked, check_release},
    workload::{
        accessory::readiness::{self, Readiness},
        data::clones::{self, rehearsal},
    },
};

/// Begins the rehearsal of the deploy `id`, or ends a rollout that only rehearses once it has its
/// outcome.
pub(crate) fn step<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
) -> Result<Subject, RuleError> {
    let mut rollout = open_head(context, id, RefusedStep::Start)?;
    let environment = context.environment(&rollout.environment)?;
    let deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    // The clone has the environment's data and secrets, so it runs only what may run there.
    let is_cleared = blocked(&environment, Some(&deployment), &rollout, context.at).is_none()
        || !is_enforced(Check::RehearsalAfterApproval);
    if rollout.state != RolloutState::Blocked
        || !is_cleared
        || readiness::of(context.tables, &rollout)? != Readiness::Unrehearsed
    {
        return Err(Rejection::PlanOutdated(Subject::Rollout(id)).into());
    }
    let release = context.release(&rollout.release)?;
    let is_forced = rollout.clearance.is_forced;
    let purpose = rollout.purpose;
    let checked = check_release(context.tables, &environment, &release, Some(&deployment), purpose)
        .and_then(|()| check_entry(context.tables, &environment, &release, purpose, is_forced));
    if let Err(RuleError::Rejected(rejection)) = checked {
        return start::reject(context, id, &rejection);
    }
    checked?;

    if rehearsal::current(&rollout, &deployment).is_some() {
        let rollout = context.rollout(id)?;
        return end(context, rollout, RolloutState::Canceled, Some(EndReason::Rehearsed));
    }
    clones::apply::follow(context, &deployment.id())?;
    rehearsal::begin(context, &mut rollout)?;
    save_head(context, rollout)
}

/// Refuses options that contradict each other, or that would push another deploy out of the queue.
pub(super) fn check_options<T: Tables>(
    context: &Context<'_, T>,
    id: &DeploymentId,
    purpose: Purpose,
    options: DeployOptions,
) -> Result<(), RuleError> {
    if !options.only_rehearses {
        return Ok(());
    }
    if purpose == Purpose::Rollback || options.skips_rehearsal || options.skips_bakes {
        return Err(invalid("options", "a rehearsal alone can skip nothing, and is no rollback"));
    }
    match context.deployment(&id.environment, &id.pipeline)?.next {
        Some(next) => {
            let subject = Subject::Environment(id.environment.clone());
            Err(Rejection::Held { subject, holder: Subject::Rollout(next) }.into())
        }
        None => Ok(()),
    }
}

/// Gives the deploy `id`, which was just requested, the options about its rehearsal.
pub(super) fn apply_options<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    options: DeployOptions,
    why: Option<&String>,
) -> Result<(), RuleError> {
    let mut rollout = context.rollout_head(id)?;
    if rollout.state != RolloutState::Blocked || rollout.purpose != Purpose::Deploy {
        return Ok(());
    }
    rollout.clearance.only_rehearses = options.only_rehearses;
    if options.skips_rehearsal {
        skip(context, &mut rollout, why)?;
    }
    Ok(context.tables.put(&rollout)?)
}

/// Skips the rehearsal that the deploy `id` waits for, or accepts its plan. Returns false if it
/// waits for neither.
pub(super) fn promote<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    why: Option<&String>,
) -> Result<bool, RuleError> {
    let mut rollout = context.rollout_head(id)?;
    if rollout.state != RolloutState::Blocked {
        return Ok(false);
    }
    let release = context.release(&rollout.release)?;
    match rehearsal::need(context.tables, &rollout, &release)? {
        rehearsal::Need::Wait(_) if rollout.clearance.only_rehearses => {
            return Err(illegal(&rollout, RefusedStep::Promote));
        }
        rehearsal::Need::Wait(BlockReason::Rehearsal) => skip(context, &mut rollout, why)?,
        rehearsal::Need::Wait(_) => accept(context, &mut rollout, why),
        rehearsal::Need::Nothing | rehearsal::Need::Step => return Ok(false),
    }
    context.check_revision(&Subject::Rollout(id), rollout.revision)?;
    let application = rollout.deployment_id();
    context.tables.put(&rollout)?;
    clones::apply::follow(context, &application)?;
    Ok(true)
}

fn skip<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &mut RolloutHead,
    why: Option<&String>,
) -> Result<(), RuleError> {
    let why = why.cloned().ok_or(InvalidValue::SkipWithoutReason)?;
    let skipped = Obstacle::Skipped { by: context.principal.clone(), why };
    rehearsal::conclude(context, rollout, Findings::none(skipped), 0)
}

fn accept<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &mut RolloutHead,
    why: Option<&String>,
) {
    named_event(context, rollout, EventKind::RolloutPlanAccepted).why_given(why);
    let statement = Statement { by: context.principal.clone(), why: why.cloned(), at: context.at };
    if let Some(outcome) = rollout.clearance.rehearsal.as_mut().and_then(|it| it.outcome.as_mut()) {
        outcome.accepted = Some(statement);
    }
}
