//! Watches a rollback: whether the release that users went back to still works.

use swell_records::{
    failing_requests::FailureRate,
    rollout::{
        finding::{Finding, FindingKind, Rates},
        watch::{PROBATION_MAX, Symptom, Trigger, WatchStep},
    },
    tables::ReadTables,
};

use super::{
    compare::{ERRORS_MIN, has_ended},
    reading::WatchTimers,
    scene::{Decision, LATELY, Scene},
};
use crate::monitoring::failure_rise::has_risen;

/// The time and the requests after which a rollback has shown what it does.
const SECONDS_MIN: u64 = 30;
const REQUESTS_MIN: u64 = 30;
/// The longest that the watch waits for those requests.
const SECONDS_MAX: u64 = 900;
/// How long users have to ask the old release for what the new one failed.
const UNPROVEN_SECONDS: u64 = 120;

/// The next step after a rollback. `tested` is the rise for which the watch itself went back.
pub(super) fn after_going_back<T: ReadTables>(
    scene: &Scene<'_, T>,
    tested: Option<Trigger>,
    is_settled: bool,
    timers: &WatchTimers,
) -> Decision {
    let Scene { watch, reading, .. } = *scene;
    let seconds = timers.stage.seconds(reading);
    let total = timers.stage.total(reading);
    let after = FailureRate::from(total.old.plus(total.unserved));
    let fails = after.errors >= ERRORS_MIN.min(after.requests).max(3)
        && has_risen(after, watch.usual)
        && seconds >= LATELY;

    // An abort does not end a migration, and does not undo one.
    if scene.is_migrating() {
        let seen = Rates { old: after, ..Rates::default() };
        let finding = scene.blaming(FindingKind::MigrationBlocks, seen)?;
        return Ok(if fails { scene.note(finding) } else { None });
    }
    if !is_settled {
        return Ok(None);
    }

    if let Some(trigger) = tested {
        return Ok(end_of_test(scene, trigger, after, fails, seconds));
    }
    if fails && let Some(step) = when_old_release_fails(scene, after, timers)? {
        return Ok(Some(step));
    }

    let has_shown = seconds >= SECONDS_MIN && after.requests >= REQUESTS_MIN;
    Ok((has_shown || seconds >= SECONDS_MAX).then_some(WatchStep::Finish))
}

/// A rollback that only tests the release stands once the old release has done better. It is undone
/// if that one `fails` too, or if users do not ask for what had failed.
fn end_of_test<T>(
    scene: &Scene<'_, T>,
    trigger: Trigger,
    after: FailureRate,
    fails: bool,
    seconds: u64,
) -> Option<WatchStep> {
    let risen = FailureRate::from(trigger.requests);
    let is_unproven = trigger.symptom == Symptom::Failures && scene.reading.is_old_untried;
    let is_better = has_ended(after, risen, scene.watch.usual) && seconds >= LATELY;
    let has_shown = seconds >= SECONDS_MIN && after.requests >= REQUESTS_MIN;

    if fails && after.share() >= risen.share() / 2.0 && risen.errors > 0 {
        return Some(WatchStep::GoForward(after));
    }
    if is_unproven && is_better && has_shown && seconds >= UNPROVEN_SECONDS {
        return Some(WatchStep::GoForward(after));
    }
    let is_over = !is_unproven && (is_better || has_shown) || seconds >= PROBATION_MAX.0 / 1000;
    is_over.then_some(WatchStep::Finish)
}

fn when_old_release_fails<T: ReadTables>(
    scene: &Scene<'_, T>,
    after: FailureRate,
    timers: &WatchTimers,
) -> Decision {
    if scene.case().other_cause()?.is_some() {
        return Ok(None);
    }
    let before = timers.before_going_back;
    let seen = Rates { old: after, new: before };

    // If the rollback was made in the first seconds of an outage, only those seconds show it.
    let left = &scene.reading.new;
    let is_worse = scene.rollout.has_tried_release()
        && before.requests > 0
        && has_risen(after, before)
        && after.share() > left.peak();
    let kind = if is_worse { FindingKind::RollbackIsWorse } else { FindingKind::MigrationBrokeOld };
    let is_known = scene.watch.lasting_finding().is_some_and(|it| it.migration.is_some());
    Ok(match (is_worse, scene.has_migrated()) {
        (true, false) => scene.note(Finding::new(kind, seen)),
        (true, true) => scene.note(scene.blaming(kind, seen)?),
        (false, true) if !is_known => scene.note(scene.blaming(kind, seen)?),
        (false, _) => None,
    })
}
