//! Formats progress as one line for each change since the last poll.

use std::fmt::Display;

use super::{
    once::Once,
    resource::{FollowedResource, short_ref},
    traffic, words,
};
use crate::{
    build::{AttemptView, BuildView},
    open::Open,
    reason::NEXT_STEP,
    rollout::{Counts, RolloutView, VerdictView, rehearsal::RehearsalState},
};
use swell_records::rollout::{RolloutState, Verdict};

/// One line for each change from `old` to `new`. `old` is `None` on the first call.
pub(super) fn changes(old: Option<&FollowedResource>, new: &FollowedResource) -> Vec<String> {
    match (old, new) {
        (Some(FollowedResource::Build(old)), FollowedResource::Build(new)) => build(Some(old), new),
        (Some(FollowedResource::Rollout(old)), FollowedResource::Rollout(new)) => {
            rollout(Some(old), new)
        }
        (_, FollowedResource::Build(new)) => build(None, new),
        (_, FollowedResource::Rollout(new)) => rollout(None, new),
    }
}

fn state<S: PartialEq + Display>(id: &str, old: Option<&S>, new: &S) -> Option<String> {
    match old {
        None => Some(format!("{id} {new}")),
        Some(old) if old != new => Some(format!("{id} {old} -> {new}")),
        Some(_) => None,
    }
}

fn build(old: Option<&BuildView>, new: &BuildView) -> Vec<String> {
    let mut lines = Vec::new();
    if old.is_none() {
        lines.push(format!(
            "{}: building {} {} ({})",
            new.id,
            new.pipeline,
            words::commit(words::short(&new.commit), new.is_upload()),
            short_ref(&new.git_ref)
        ));
    }

    for attempt in &new.attempts {
        let before =
            old.and_then(|old| old.attempts.iter().find(|before| before.number == attempt.number));
        lines.extend(attempt_changes(&new.id, before, attempt));
    }

    if let Some(earlier) = &new.unchanged_since
        && old.is_none_or(|old| old.unchanged_since.is_none())
    {
        lines.push(format!(
            "{} has the same inputs as {earlier}, and takes its artifact; `--again` builds",
            new.id
        ));
    }
    lines.extend(state(&new.id, old.map(|old| &old.state), &new.state));
    lines
}

fn attempt_changes(id: &str, old: Option<&AttemptView>, new: &AttemptView) -> Vec<String> {
    let mut lines = Vec::new();
    if old.is_none() {
        lines.push(format!("{id} attempt {} on runner {}", new.number, new.runner));
    }
    if let Some(why) = &new.unisolated
        && old.is_none_or(|old| old.unisolated.is_none())
    {
        lines.push(format!("{id} is NOT ISOLATED: {why}"));
    }

    for phase in &new.phases {
        let before =
            old.and_then(|old| old.phases.iter().find(|before| before.phase == phase.phase));
        let ended_before = before.is_some_and(|before| before.ended_at.is_some());
        match phase.ended_at {
            Some(_) if ended_before => {}
            Some(_) if phase.skipped => lines.push(format!("{id} {}: skipped", phase.phase)),
            Some(ended_at) => {
                let took = words::duration(ended_at.saturating_sub(phase.started_at));
                let exit = phase
                    .exit_code
                    .filter(|code| *code != 0)
                    .map(|code| format!(", exit {code}"))
                    .unwrap_or_default();
                lines.push(format!("{id} {}: {took}{exit}", phase.phase));
            }
            None if before.is_none() => lines.push(format!("{id} {} …", phase.phase)),
            None => {}
        }
    }

    let ended_now = new.end.is_some() && old.is_none_or(|old| old.end.is_none());
    if ended_now && let Some(failure) = &new.failure {
        lines.push(format!("{id} attempt {}: {}", new.number, failure.reason));
    }
    lines
}

fn rollout(old: Option<&RolloutView>, new: &RolloutView) -> Vec<String> {
    let id = &new.id;
    let mut lines = Vec::new();
    if let Some(summary) = passed_rehearsal(new)
        && old.and_then(passed_rehearsal).is_none()
    {
        lines.push(format!("{id} rehearsed: {summary}"));
    }

    // A rollout has no targets or waves before it starts.
    if !new.waves.is_empty() && old.is_none_or(|old| old.waves.is_empty()) {
        lines.push(headline(new));
    }

    // Every rollout starts as `blocked`, at least until it has a plan. Printing that word would
    // alarm the user needlessly.
    if !is_blocked(new) {
        lines.extend(state(
            id,
            old.filter(|old| !is_blocked(old)).map(|old| &old.state),
            &new.state,
        ));
    } else if old.is_none_or(|old| old.waits_for != new.waits_for)
        && new.waits_for.as_deref() != Some(NEXT_STEP)
    {
        let reason = new.waits_for.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        lines.push(format!("{id} has not started{reason}"));
    }

    if old.map(|old| old.paused.is_some()) != Some(new.paused.is_some()) {
        match &new.paused {
            Some(pause) => lines.push(format!(
                "{id} paused {}",
                words::attribution(&pause.by, pause.why.as_deref())
            )),
            None if old.is_some() => lines.push(format!("{id} resumed")),
            None => {}
        }
    }

    let replaced = new
        .replaced_secrets
        .iter()
        .filter(|sentence| old.is_none_or(|old| !old.replaced_secrets.contains(sentence)));
    lines.extend(replaced.map(|sentence| format!("{id} {sentence}")));
    for wave in &new.waves {
        let before =
            old.and_then(|old| old.waves.iter().find(|before| before.number == wave.number));
        let untouched = wave.counts.waiting == wave.targets.count && before.is_none();
        if !untouched && before.map(|before| &before.counts) != Some(&wave.counts) {
            let of = format!("wave {}/{}", wave.number, new.waves.len());
            lines.push(format!("{id} {of}: {}", counts(&wave.counts, wave.targets.count)));
        }
    }

    let mut once = Once::after(&lines.join("\n"));
    for record in new.verdicts.iter().skip(old.map_or(0, |old| old.verdicts.len())) {
        lines.push(format!("{id} {}", verdict(record, &mut once)));
    }

    let before = old.and_then(traffic::position);
    let now = traffic::position(new);
    // Every split starts with no traffic on the new release, so that is not worth a line.
    let has_just_begun = before.is_none()
        && traffic::split(new)
            .is_some_and(|split| traffic::is_on_trial(split) && split.share == 0.0);
    if before != now && !has_just_begun {
        lines.extend(now.map(|position| format!("{id} {position}")));
    }

    for failed in new.failures.iter().skip(old.map_or(0, |old| old.failures.len())) {
        lines.push(format!("{id} {} failed: {}", failed.target, failed.failure.reason));
    }
    lines
}

/// What the rehearsal has found, if the deploy goes on after it. The result of the command tells of
/// any other rehearsal.
pub fn passed_rehearsal(rollout: &RolloutView) -> Option<&str> {
    let rehearsal = rollout.rehearsal.as_ref()?;
    (rehearsal.state == RehearsalState::Done && !rehearsal.only).then_some(&rehearsal.summary)
}

/// The line that announces what a rollout will do.
fn headline(new: &RolloutView) -> String {
    let id = &new.id;
    let waves = words::count(new.waves.len() as u64, "wave");
    let least = new
        .timing
        .as_ref()
        .map(|timing| format!(", at least {}", words::duration(timing.min_duration_ms)))
        .unwrap_or_default();
    let from = new
        .stable
        .as_ref()
        .filter(|stable| **stable != new.release)
        .map(|stable| format!(" from {stable}"))
        .unwrap_or_default();
    let targets = words::count(new.total.into(), "target");
    format!("{id}: {} to {}{from}, {targets} in {waves}{least}", new.release, new.environment)
}

/// Formats a verdict as `wave 1 bake: pass: …`. If the verdict stopped the rollout, evidence that
/// was already printed is omitted.
pub fn verdict(record: &VerdictView, once: &mut Once) -> String {
    let share = record
        .traffic
        .as_ref()
        .map(|traffic| format!(" at {} of the traffic", traffic::share(traffic.judgment.share)));
    let evidence = match record.verdict {
        Open::Known(Verdict::Pass | Verdict::Overridden) => format!(": {}", record.evidence),
        _ => once.cause(&record.evidence),
    };
    format!(
        "wave {} {}{}: {}{evidence}",
        record.wave,
        record.gate,
        share.unwrap_or_default(),
        record.verdict
    )
}

fn is_blocked(rollout: &RolloutView) -> bool {
    rollout.state == RolloutState::Blocked
}

/// The targets of a wave by state: `3/5 healthy, 2 changing`.
pub fn counts(counts: &Counts, of: u64) -> String {
    let mut parts = vec![format!("{}/{of} healthy", counts.healthy)];
    let rest = [
        (counts.changing, "changing"),
        (counts.failed, "failed"),
        (counts.reverting, "reverting"),
        (counts.restored, "restored"),
        (counts.left_out, "left out"),
    ];

    parts.extend(
        rest.into_iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, what)| format!("{count} {what}")),
    );
    parts.join(", ")
}
