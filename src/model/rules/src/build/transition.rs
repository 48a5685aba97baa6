//! The steps that all commands on builds share: fencing an attempt, changing state, and writing the
//! record.

use swell_records::{
    build::{Attempt, AttemptEnd, Build, BuildState, index},
    event::{DataKey, EventKind},
    rejection::{RefusedStep, Rejection, RuleError},
    tables::{Tables, key},
};
use swell_values::{
    check::{Check, is_enforced},
    digest::Digest,
    ids::BuildId,
    principal::Role,
    subject::Subject,
};

use crate::{
    context::{Context, Draft},
    fleet::runner_apply::retire_if_used,
};

/// Reads a build whose live attempt is `attempt`. If a runner sent the command, the attempt must
/// also be assigned to that runner.
pub(super) fn live<T: Tables>(
    context: &Context<'_, T>,
    id: BuildId,
    attempt: u32,
) -> Result<Build, RuleError> {
    let build = context.build(id)?;
    let by = &context.principal;
    match build
        .live_attempt()
        .filter(|live| by.role != Role::Runner || by.name == live.runner.as_str())
    {
        Some(live) if live.number == attempt || !is_enforced(Check::Fence) => Ok(build),
        _ => Err(Rejection::StaleAttempt(Subject::Build(id), attempt).into()),
    }
}

pub(super) fn last_attempt(build: &mut Build) -> Result<&mut Attempt, RuleError> {
    let id = build.id;
    build.attempts.last_mut().ok_or_else(|| Rejection::StaleAttempt(Subject::Build(id), 0).into())
}

pub(super) fn close_attempt<T: Tables>(
    context: &Context<'_, T>,
    build: &mut Build,
    end: AttemptEnd,
    log: Option<Digest>,
) -> Result<(), RuleError> {
    let at = context.at;
    let attempt = last_attempt(build)?;
    attempt.end = Some(end);
    attempt.log = log;
    attempt.ended_at = Some(at);
    build.reuse.offer = None;
    Ok(())
}

pub(super) fn illegal(build: &Build, step: RefusedStep) -> RuleError {
    Rejection::Illegal { subject: Subject::Build(build.id), state: build.state.to_string(), step }
        .into()
}

/// Changes the state of a build, and returns the event for the new state. No other function changes
/// a build's state.
pub(super) fn move_to<'c, T: Tables>(
    context: &'c mut Context<'_, T>,
    build: &mut Build,
    next: BuildState,
) -> Result<&'c mut Draft, RuleError> {
    if !build.state.may_become(next) && is_enforced(Check::BuildArrow) {
        return Err(illegal(build, RefusedStep::Become(next.to_string())));
    }
    let at = context.at;
    let from = build.state;
    build.state = next;
    build.ended_at = next.is_end().then_some(at);
    let event =
        context.event(Subject::Build(build.id), EventKind::of_build_state(next)).moved(from, next);
    Ok(event.data(DataKey::Pipeline, &build.pipeline))
}

/// Takes the build through the states that lead to `end`, so that each transition has its event.
pub(super) fn pass_states<T: Tables>(
    context: &mut Context<'_, T>,
    build: &mut Build,
    end: BuildState,
) -> Result<(), RuleError> {
    let way =
        [BuildState::Building, BuildState::Testing, BuildState::Packaging, BuildState::Uploading];
    for next in way {
        if build.state.may_become(end) || build.state == BuildState::Uploading {
            return Ok(());
        }
        if build.state.may_become(next) {
            move_to(context, build, next)?;
        }
    }
    Ok(())
}

pub(super) fn save<T: Tables>(
    context: &mut Context<'_, T>,
    mut build: Build,
) -> Result<Subject, RuleError> {
    build.revision = context.index;
    let before: Option<Build> = context.tables.get(&key(build.id.0))?;
    index::update(context.tables, before.as_ref(), Some(&build))?;
    super::commit_status::queue(context.tables, before.as_ref(), &build, context.at)?;
    context.tables.put(&build)?;
    if let Some(ended) = before.as_ref().and_then(Build::live_attempt)
        && build.live_attempt().is_none()
    {
        retire_if_used(context, &ended.runner)?;
    }
    Ok(Subject::Build(build.id))
}
