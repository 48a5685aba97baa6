//! Formats the details of a failure: its reason, the last output and a hint. Does no I/O.

use super::{
    once::Once, output::output, rehearsal::rehearsal_details, resource::FollowedResource, words,
};
use crate::{
    build::BuildView, fleet::failure::FailedTargetView, open::Open, processes::NewErrorView,
    rollout::RolloutView,
};
use swell_records::{
    rollout::{FAILURES_KEPT_MAX, RolloutState, Verdict},
    task::TaskState,
};

/// How many failed targets are shown.
const TARGETS_SHOWN_MAX: usize = 3;

/// The details of a failure; none if nothing failed.
pub fn failure_details(resource: &FollowedResource) -> Option<String> {
    let text = other_details(resource, &mut Once::default())?;
    Some(match resource {
        FollowedResource::Build(_) => text,
        FollowedResource::Rollout(rollout) => {
            text + &format!("  details: swell why {}\n", rollout.id)
        }
    })
}

/// The details of a failure, without those that the report has already given.
pub fn other_details(resource: &FollowedResource, once: &mut Once) -> Option<String> {
    let text = match resource {
        FollowedResource::Build(build) => of_build(build, once),
        FollowedResource::Rollout(rollout) => of_rollout(rollout, once),
    };
    (!text.is_empty()).then_some(text)
}

fn of_build(build: &BuildView, once: &mut Once) -> String {
    // Show the last attempt only if the build failed. A build that was queued again after a lost
    // attempt has not failed.
    if build.state.known().is_some_and(|state| !state.is_failure()) {
        return String::new();
    }
    let last = build.attempts.last();
    let Some(failure) = last.and_then(|attempt| attempt.failure.as_ref()) else {
        return String::new();
    };
    let phase = failure.phase.as_ref().map(|phase| format!(" in {phase}")).unwrap_or_default();
    let mut text = format!("{} failed{phase}{}\n", build.id, once.cause(&failure.reason));
    text += &output(&failure.output);
    text += &hint(&failure.hint, once);
    text + &format!("  full log: swell logs {}\n", build.id)
}

fn of_rollout(rollout: &RolloutView, once: &mut Once) -> String {
    let mut text = String::new();
    for record in rollout.verdicts.iter().filter(|record| record.verdict == Verdict::Fail) {
        if let Some(evidence) = once.say(&record.evidence) {
            text += &format!(
                "{} wave {} failed its {} gate: {evidence}\n",
                rollout.id, record.wave, record.gate
            );
        }
    }

    use RolloutState::{Canceled, Failed, Preempted, RolledBack};
    let stopped = matches!(rollout.state, Open::Known(RolledBack | Failed | Canceled | Preempted));
    if stopped
        && text.is_empty()
        && let Some(why) = rollout.why.as_ref().and_then(|why| once.say(why))
    {
        text += &format!("{} {}: {why}\n", rollout.id, rollout.state);
    }

    // A deploy that has begun has left its rehearsal behind.
    if let Some(rehearsal) = &rollout.rehearsal
        && rollout.started_at.is_none()
        && rehearsal.plan.is_some()
    {
        text += once.say(&rehearsal_details(rehearsal)).unwrap_or_default();
        if stopped {
            text += &hint(rollout.hint.as_deref().unwrap_or_default(), once);
        }
    }

    for task in rollout
        .tasks
        .iter()
        .filter(|task| matches!(task.state, Open::Known(TaskState::Failed | TaskState::Unknown)))
    {
        text += &output(&task.last_output);
        text += &format!("  full output: swell task logs {}\n", task.id);
    }
    text + &other_failed_targets(&rollout.failures, once)
}

/// The first failed targets: reason, exit status, last probe and last output.
pub fn failed_targets(failures: &[FailedTargetView]) -> String {
    other_failed_targets(failures, &mut Once::default())
}

/// Like `failed_targets`, but omits the reasons and hints that the report has already given.
pub fn other_failed_targets(failures: &[FailedTargetView], once: &mut Once) -> String {
    let mut text = String::new();
    for (place, FailedTargetView { target, reverting, failure, .. }) in
        failures.iter().enumerate().take(TARGETS_SHOWN_MAX)
    {
        let service =
            failure.service.as_ref().map(|service| format!(" ({service})")).unwrap_or_default();
        let when = if *reverting { " while being reverted" } else { "" };
        text += &format!(
            "{target}{service} failed{when}{}\n",
            words::printable(&once.cause(&failure.reason))
        );
        text += &failure.exit.as_ref().map(|exit| format!("  ended: {exit}\n")).unwrap_or_default();
        let probe = failure.probe.as_ref().and_then(|probe| once.say(probe));
        text += &probe
            .map(|probe| format!("  last probe: {}\n", words::one_line(probe, 200)))
            .unwrap_or_default();
        text += &match failures[..place]
            .iter()
            .find(|earlier| !failure.output.is_empty() && earlier.failure.output == failure.output)
        {
            Some(earlier) => format!("  | (the same output as on {})\n", earlier.target),
            None => output(&failure.output),
        };
        text += &hint(&failure.hint, once);
    }

    if let more @ 1.. = failures.len().saturating_sub(TARGETS_SHOWN_MAX) {
        let bound = if failures.len() >= FAILURES_KEPT_MAX { "at least " } else { "" };
        text += &format!("and {bound}{} more\n", words::count(more as u64, "target"));
    }
    text
}

fn hint(hint: &str, once: &mut Once) -> String {
    once.say(hint).map(|hint| format!("  hint: {hint}\n")).unwrap_or_default()
}

/// Formats an error that began with `rollout`.
pub fn new_error(rollout: &RolloutView, error: &NewErrorView) -> String {
    let location = error.location.as_ref().map(|place| format!("   ({place})")).unwrap_or_default();
    let id = &rollout.id;
    let new = &rollout.release;
    let old = rollout.stable.as_deref().unwrap_or("the old release");
    let times = |count| words::count(count, "time");
    let who = match (error.count, error.old_count) {
        (count, 0) => format!("Only {new} printed this, {}", times(count)),
        (0, count) => format!("Since {id} began, {old} printed this {}", times(count)),
        (count, old_count) => format!(
            "Since {id} began, {old} printed this {} and {new} {}",
            times(old_count),
            times(count)
        ),
    };
    format!(
        "{who} in service {}:\n  {}\n",
        error.service,
        words::printable(&format!("{}{location}", error.message)).replace('\n', " ")
    )
}
