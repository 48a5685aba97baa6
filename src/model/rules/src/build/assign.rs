//! Assigns queued builds to runners, within each pipeline's concurrency limit. A build never has
//! two live attempts at once.

use swell_records::{
    build::{ATTEMPTS_MAX, Attempt, BuildState, PipelineLoad},
    event::{DataKey, EventKind},
    rejection::{RefusedStep, Rejection, RuleError},
    tables::{Tables, key},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::{BuildId, RunnerName},
    subject::Subject,
};

use super::transition::{illegal, save};
use crate::{context::Context, fleet::runner_apply::record_assignment};

pub(super) fn assign<T: Tables>(
    context: &mut Context<'_, T>,
    id: BuildId,
    runner: &RunnerName,
) -> Result<Subject, RuleError> {
    let mut build = context.build(id)?;
    let is_live = build.live_attempt().is_some() && is_enforced(Check::LiveAttempt);
    if build.state != BuildState::Queued || is_live {
        return Err(illegal(&build, RefusedStep::Assign));
    }

    let pipeline = context.pipeline(&build.pipeline)?;
    let load: Option<PipelineLoad> = context.tables.get(&key(build.pipeline.as_str()))?;
    let running = load.map_or(0, |load| load.running);
    if running >= pipeline.concurrency && is_enforced(Check::Concurrency) {
        let pipeline = Subject::Pipeline(pipeline.name);
        return Err(Rejection::ConcurrencyReached { pipeline, running }.into());
    }
    if build.attempts.len() >= ATTEMPTS_MAX {
        return Err(illegal(&build, RefusedStep::AttemptAgain));
    }

    record_assignment(context, runner, &pipeline)?;
    let number = build.attempts.len() as u32 + 1;
    build.attempts.push(Attempt {
        number,
        runner: runner.clone(),
        assigned_at: context.at,
        acknowledged: false,
        phases: Vec::new(),
        unisolated: None,
        facts: Default::default(),
        built: None,
        built_others: Default::default(),
        unusable_image: None,
        log: None,
        end: None,
        ended_at: None,
    });

    context
        .event(Subject::Build(id), EventKind::BuildAssigned)
        .data(DataKey::Attempt, number)
        .data(DataKey::Runner, runner);
    save(context, build)
}
