//! Warns if failures rise soon after a flag has changed. The change is never undone automatically,
//! because a flag may be a kill switch, or choose where data is written.

use swell_records::{
    event::{DataKey, EventKind},
    failing_requests::FailureRate,
    flag::{
        FlagAction, FlagEdit,
        watch::{FlagWatch, FlagWatchStep},
    },
    fleet::EnvironmentAction,
    rejection::RuleError,
    rollout::Deployment,
    tables::Tables,
};
use swell_values::{
    ids::{EnvironmentName, PipelineName},
    subject::Subject,
    units::{Millis, Timestamp},
};

use crate::{
    context::Context,
    monitoring::failure_rise::{Rise, has_risen},
};

const WATCHED_FOR: Millis = Millis::from_secs(300);
/// The most changes that are remembered. The oldest one makes room.
const CHANGES_MAX: usize = 5;

/// The next step of the watch over the flags of `deployment`, whose last minute was `recent`.
pub fn next_flag_step(
    deployment: &Deployment,
    recent: FailureRate,
    rise: &mut Rise,
    monotonic: Millis,
    now: Timestamp,
) -> Option<EnvironmentAction> {
    let watch = deployment.flag_watch.as_ref()?;
    let is_over = watch.changes.values().all(|at| now.since(*at) > WATCHED_FOR);
    let step = match watch.usual {
        None => FlagWatchStep::RecordUsual(recent),
        Some(usual) if watch.rose_at.is_some() => {
            // A lack of requests does not show that the failures have ended.
            if recent.requests == 0 || has_risen(recent, usual) {
                return None;
            }
            FlagWatchStep::End
        }
        Some(_) if is_over => FlagWatchStep::End,
        Some(usual) if rise.is_confirmed(recent, usual, monotonic) => FlagWatchStep::Warn(recent),
        Some(_) => return None,
    };

    Some(EnvironmentAction::WatchFlags {
        name: deployment.environment.clone(),
        pipeline: deployment.pipeline.clone(),
        revision: deployment.revision,
        step,
    })
}

/// Begins to watch a change. A flag under suspicion is cleared by its next change. An undo is not
/// watched, because a further undo would not take it back.
pub(super) fn note_change<T: Tables>(
    context: &mut Context<'_, T>,
    action: &FlagAction,
) -> Result<(), RuleError> {
    let mut deployment = context.deployment(&action.environment, &action.pipeline)?;
    if !deployment.is_in_use() {
        return Ok(());
    }

    let mut watch = deployment.flag_watch.take().unwrap_or_default();
    watch.changes.remove(&action.name);
    if watch.rose_at.is_none() && action.edit != FlagEdit::Undo {
        make_room(&mut watch);
        watch.changes.insert(action.name.clone(), context.at);
    }
    deployment.flag_watch = (!watch.changes.is_empty()).then_some(watch);
    context.put_deployment(&mut deployment)
}

fn make_room(watch: &mut FlagWatch) {
    let oldest = watch.changes.iter().min_by_key(|(_, at)| **at).map(|(name, _)| name.clone());
    if let Some(oldest) = oldest
        && watch.changes.len() >= CHANGES_MAX
    {
        watch.changes.remove(&oldest);
    }
}

/// Applies `step`, unless the deployment has changed since `revision`.
pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    pipeline: &PipelineName,
    revision: u64,
    step: FlagWatchStep,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(name.clone());
    let mut deployment = context.deployment(name, pipeline)?;
    if deployment.revision != revision {
        return Ok(subject);
    }
    let Some(watch) = &mut deployment.flag_watch else { return Ok(subject) };

    match step {
        FlagWatchStep::RecordUsual(usual) => watch.usual = Some(usual),
        FlagWatchStep::End => deployment.flag_watch = None,
        FlagWatchStep::Warn(rate) => {
            watch.rose_at = Some(context.at);
            watch.changes.retain(|_, at| context.at.since(*at) <= WATCHED_FOR);
            for flag in watch.suspects() {
                let event = context.event(subject.clone(), EventKind::FlagSuspected);
                event.data(DataKey::Pipeline, pipeline).data(DataKey::Environment, name);
                event.data(DataKey::Flag, flag);
                event.data(DataKey::Requests, rate.requests).data(DataKey::Failed, rate.errors);
            }
        }
    }
    context.put_deployment(&mut deployment)?;
    Ok(subject)
}
