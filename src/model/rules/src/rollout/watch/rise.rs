//! Notices that failures have risen above those before the rollout, and chooses how to find out
//! why.

use swell_analysis::{Slot, TIMELINE_SECONDS};
use swell_records::{
    failing_requests::FailureRate,
    rollout::{
        Evidence,
        finding::{Finding, FindingKind, Obstacle, Rates},
        watch::{Symptom, Trigger, WatchPhase, WatchStep, Withdrawal},
    },
    tables::ReadTables,
};
use swell_values::units::Millis;

use super::{
    compare::{ERRORS_MIN, is_new_better, is_old_worse, is_queuing},
    reading::{Sample, WatchTimers, served},
    scene::{Decision, JUST_NOW, LATELY, Scene, rates},
};
use crate::monitoring::failure_rise::{has_risen, is_elevated};

/// With little traffic, this many failures add up to a rise, if their share has grown by this much.
const SLOW_RISE_ERRORS: u64 = 10;
const SLOW_RISE_SHARE: f64 = 0.03;

/// Going back in place stops the service twice, and a short outage that ends meanwhile would look
/// like proof. So it takes ten failures, and a release that has served this many requests must keep
/// failing for a while.
const HAS_WORKED_REQUESTS: u64 = 20;
const IN_PLACE_RISE_MIN: Millis = Millis::from_secs(15);

/// The share of failures by which a new release must exceed an old one that was found worse.
const OUTGROWN_BY: f64 = 0.1;

/// Failures that come back this soon after the last allowed withdrawal came back with the release.
const AT_ONCE_SECONDS: u64 = 60;

/// The step that follows from the present failures, if they call for one.
pub(super) fn when_failures_rise<T: ReadTables>(
    scene: &Scene<'_, T>,
    is_settled: bool,
    timers: &mut WatchTimers,
) -> Decision {
    if scene.watch.finds(&FindingKind::MigrationBrokeOld) && scene.is_canary() {
        return after_broken_old_release(scene, timers);
    }
    let has_broken_old = [FindingKind::MigrationBrokeOld, FindingKind::MovedForward]
        .iter()
        .any(|kind| scene.watch.finds(kind) && !scene.is_canary());
    let is_explained = scene.watch.lasting_finding().is_some_and(|it| it.kind.is_explanation());
    let Some(trigger) = trigger(scene, is_settled, timers) else { return Ok(None) };

    if has_outgrown_old(scene, trigger) {
        return Ok(Some(WatchStep::Reconsider));
    }

    let mut seen = rates(timers.stage.last(scene.reading, TIMELINE_SECONDS));
    if has_broken_old && is_elevated(seen.new, scene.watch.usual) && seen.new.errors >= ERRORS_MIN {
        seen.old = scene.watch.old_is_worse.map_or(seen.old, |rates| rates.old);
        return Ok(scene.note(scene.blaming(FindingKind::MigrationBrokeBoth, seen)?));
    }
    if is_explained {
        return Ok(second_look(scene, timers));
    }
    if scene.is_migrating() {
        return Ok(scene.note(scene.blaming(FindingKind::MigrationBlocks, seen)?));
    }
    if let Some(cause) = scene.case().other_cause()? {
        return Ok(scene.note(scene.untested(cause, seen)?));
    }
    if timers.is_disturbed(scene.reading) {
        return Ok(None);
    }
    if scene.is_canary() {
        return during_canary(scene, trigger, seen, timers);
    }
    if scene.case().depth_of_withdrawal()?.is_some() {
        return withdraw(scene, trigger, seen, timers);
    }
    go_back(scene, trigger, timers)
}

/// Failures that went on without the release looked like an outage. But an outage would hit the new
/// release too, which may take a canary some minutes to show.
fn second_look<T: ReadTables>(scene: &Scene<'_, T>, timers: &WatchTimers) -> Option<WatchStep> {
    let seen = rates(timers.stage.total(scene.reading));
    let is_only_old = scene.watch.finds(&FindingKind::Elsewhere)
        && scene.is_canary()
        && !scene.reading.is_new_untried
        && is_new_better(seen);
    is_only_old.then(|| WatchStep::Note(Finding::new(FindingKind::OldIsWorse, seen)))
}

/// Whether the new release now fails clearly more than the old one did when it was found worse.
fn has_outgrown_old<T: ReadTables>(scene: &Scene<'_, T>, trigger: Trigger) -> bool {
    let Some(known) = scene.watch.old_is_worse else { return false };
    let now = FailureRate::from(trigger.requests);
    trigger.symptom == Symptom::Failures
        && !scene.is_canary()
        && known.old.errors > 0
        && now.errors >= SLOW_RISE_ERRORS
        && now.share() > known.old.share() + OUTGROWN_BY
}

/// The requests in which a rise would show that the judge cannot see.
///
/// While both releases have users, the judge compares the new one with the old one. What it misses
/// is harm to the old release, so only that is read here.
fn watched<T: ReadTables>(scene: &Scene<'_, T>, is_settled: bool, sample: Sample) -> Slot {
    if scene.is_canary() || scene.rollout.gate.is_preparation() {
        sample.old
    } else if is_settled {
        sample.own()
    } else {
        sample.new
    }
}

/// The rise that this reading confirms, if any.
fn trigger<T: ReadTables>(
    scene: &Scene<'_, T>,
    is_settled: bool,
    timers: &mut WatchTimers,
) -> Option<Trigger> {
    let Scene { watch, reading, .. } = *scene;
    let now = reading.monotonic;
    let total = timers.stage.total(reading);
    let minute = timers.stage.last(reading, TIMELINE_SECONDS);
    let own = |sample| watched(scene, is_settled, sample);

    let just_now = own(timers.stage.last(reading, JUST_NOW));
    timers.risen.elapsed(has_risen(just_now.into(), watch.usual), now);
    let rises = timers.own_rise.is_confirmed(own(minute).into(), watch.usual, now);
    let adds_up = adds_up(scene, own(total).into(), timers);
    let (symptom, pick): (_, &dyn Fn(Sample) -> Slot) = if rises
        || adds_up
        || fails_again(scene, total)
    {
        (Symptom::Failures, &own)
    } else if timers.callees_rise.is_confirmed(minute.callees.into(), watch.usual_of_callees, now) {
        (Symptom::CalleeFailures, &|sample| sample.callees)
    } else {
        return None;
    };

    // The shortest window that shows a rate is the least diluted by the time before the rise.
    let windows = [timers.stage.last(reading, LATELY), minute].map(pick);
    let latest = windows.into_iter().find(|requests| requests.errors >= ERRORS_MIN);
    Some(Trigger {
        symptom,
        requests: latest.unwrap_or(if adds_up { pick(total) } else { pick(minute) }),
        follows_migration: symptom == Symptom::Failures
            && scene.has_migrated()
            && !timers.was_fine
            && watch.probation_until.is_some(),
        is_new_better: scene.is_canary() && !reading.is_new_untried && is_new_better(rates(minute)),
    })
}

/// Whether a release on probation has collected many failures, or nothing else, however slowly.
fn adds_up<T: ReadTables>(
    scene: &Scene<'_, T>,
    total: FailureRate,
    timers: &mut WatchTimers,
) -> bool {
    let usual = scene.watch.usual;
    let is_confirmed = timers.slow_rise.is_confirmed(total, usual, scene.reading.monotonic);
    is_confirmed
        && scene.watch.probation_until.is_some()
        && (total.errors >= SLOW_RISE_ERRORS || total.errors == total.requests)
        && total.share() >= usual.share() + SLOW_RISE_SHARE
}

/// Whether a release that failed every request before its withdrawal does so again. On a quiet
/// site, waiting for more would take minutes, and fail each user who comes.
fn fails_again<T: ReadTables>(scene: &Scene<'_, T>, total: Sample) -> bool {
    let WatchPhase::Returned(withdrawal) = scene.watch.phase else { return false };
    served(withdrawal.trigger.requests) == 0
        && withdrawal.trigger.requests.errors > 0
        && !scene.is_canary()
        && total.new.errors > 0
        && served(total.new) == 0
}

/// The old release, or a service that it calls, has got worse while the new one has some users.
fn during_canary<T: ReadTables>(
    scene: &Scene<'_, T>,
    trigger: Trigger,
    seen: Rates,
    timers: &WatchTimers,
) -> Decision {
    if trigger.follows_migration && scene.watch.phase == WatchPhase::Watching {
        return Ok(scene.note(scene.blaming(FindingKind::MigrationBrokeOld, seen)?));
    }

    // A withdrawal would send users from a release that works to one that is down or overloaded.
    let is_overwhelmed =
        FailureRate::from(trigger.requests).share() > 0.5 || is_queuing(trigger.requests);
    if trigger.symptom == Symptom::Failures && is_overwhelmed && trigger.is_new_better {
        return Ok(scene.note(Finding::new(FindingKind::OldIsWorse, seen)));
    }
    withdraw(scene, trigger, seen, timers)
}

/// The old release has failed since the migration. What to do depends on the new one.
///
/// If it works, every second of the canary only prolongs the harm, and a withdrawal would add to
/// it. If it fails too, it may still be the one that harms both, which a withdrawal shows.
fn after_broken_old_release<T: ReadTables>(scene: &Scene<'_, T>, timers: &WatchTimers) -> Decision {
    let total = timers.stage.total(scene.reading);
    let seen = rates(total);
    if is_new_better(seen) && !scene.reading.is_new_untried {
        return Ok(scene.note(scene.blaming(FindingKind::MovedForward, seen)?));
    }

    let usual = scene.watch.usual;
    let both_fail =
        seen.new.errors >= 3 && is_elevated(seen.new, usual) && has_risen(seen.old, usual);
    if !both_fail || !scene.case().is_ready_for_withdrawal() {
        return Ok(None);
    }
    if is_old_worse(seen) || scene.case().to_withdrawal()?.is_some() {
        return Ok(scene.note(scene.blaming(FindingKind::MigrationBrokeBoth, seen)?));
    }
    let trigger = Trigger {
        symptom: Symptom::Failures,
        requests: total.old,
        follows_migration: true,
        is_new_better: false,
    };
    withdraw(scene, trigger, seen, timers)
}

/// Begins a withdrawal, or says why there is none.
fn withdraw<T: ReadTables>(
    scene: &Scene<'_, T>,
    trigger: Trigger,
    seen: Rates,
    timers: &WatchTimers,
) -> Decision {
    let case = scene.case();
    if !case.is_ready_for_withdrawal() {
        return Ok(None);
    }
    let seconds = timers.stage.seconds(scene.reading);
    let earlier = match scene.watch.phase {
        WatchPhase::Returned(earlier) => Some(earlier),
        _ => None,
    };

    match (case.to_withdrawal()?, case.depth_of_withdrawal()?) {
        (Some(Obstacle::WithdrawalsUsed), _) if earlier.is_some() && seconds <= AT_ONCE_SECONDS => {
            let without = scene.watch.finding.as_ref().map(|finding| finding.rates.old);
            let rates = Rates { old: without.unwrap_or_default(), new: trigger.requests.into() };
            let finding = Finding::new(trigger.symptom.conviction(), rates);
            Ok(Some(WatchStep::RollBack(Evidence::Watch(Box::new(finding)))))
        }
        (None, Some(depth)) => Ok(Some(WatchStep::Withdraw(Withdrawal {
            trigger,
            depth: earlier.map_or(depth, |earlier| earlier.depth.max(depth)),
            came_back_after: earlier.map(|_earlier| Millis::from_secs(seconds)),
        }))),
        (obstacle, _) => {
            let kind = FindingKind::Untested(obstacle.unwrap_or(Obstacle::NotWarm));
            let finding = if trigger.follows_migration {
                scene.blaming(kind, seen)?
            } else {
                Finding::new(kind, seen)
            };
            Ok(scene.note(finding))
        }
    }
}

/// Tests a release beside which the old one cannot run, by rolling it back.
fn go_back<T: ReadTables>(
    scene: &Scene<'_, T>,
    trigger: Trigger,
    timers: &mut WatchTimers,
) -> Decision {
    let Scene { watch, reading, .. } = *scene;
    if scene.rollout.gate.is_preparation() {
        return Ok(None);
    }
    let has_worked = served(timers.whole.total(reading).new) >= HAS_WORKED_REQUESTS
        && FailureRate::from(timers.whole.total(reading).new).share() < 0.1;
    let is_quiet = trigger.requests.errors < ERRORS_MIN;
    let has_lasted = is_quiet || timers.risen.elapsed(true, reading.monotonic) >= IN_PLACE_RISE_MIN;
    let is_little = timers.whole.total(reading).own().errors < SLOW_RISE_ERRORS;
    if is_little || has_worked && !has_lasted {
        return Ok(None);
    }

    let seen = Rates { old: watch.usual, new: trigger.requests.into() };
    Ok(match scene.case().to_going_back()? {
        Some(obstacle) => scene.note(scene.untested(obstacle, seen)?),
        None => Some(WatchStep::GoBack(trigger)),
    })
}
