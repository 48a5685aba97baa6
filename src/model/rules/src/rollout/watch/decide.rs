//! Chooses the watch's next step from state and from the leader's readings.

use swell_analysis::TIMELINE_SECONDS;
use swell_records::{
    failing_requests::FailureRate,
    gate::Gate,
    rollout::{
        Deployment, RolloutAction, RolloutHead,
        watch::{Depth, WatchPhase, WatchStep, Withdrawal},
    },
    tables::{ReadTables, TablesError},
};
use swell_values::units::{Millis, Timestamp};

use super::{
    down::when_down,
    reading::{Stage, WatchReading, WatchTimers, served},
    rise::when_failures_rise,
    scene::{Decision, Scene},
    went_back::after_going_back,
    withdrawal::during_withdrawal,
};
use crate::{
    monitoring::failure_rise::has_risen,
    rollout::{migration, warm::is_recalled},
};

/// A probation ends when the release has served this many requests of users from many addresses.
const PROBATION_REQUESTS: u64 = 200;
/// The same if they come from a few. A monitor that asks every ten seconds needs over two days.
const PROBATION_REQUESTS_OF_FEW: u64 = 20_000;
/// The shortest probation. It is all the watch that a release without a warm predecessor gets.
const PROBATION_MIN: Millis = Millis::from_secs(120);

/// The time and the requests without a rise after which a deployment counts as fine.
const CALM_SECONDS: u64 = 20;
const CALM_REQUESTS: u64 = 30;

/// How long a deploy waits to see whether failures come back with the release before it.
const AWAITED_SECONDS_MAX: u64 = 45;

/// The next step of the watch over the release of `rollout`, at the wall-clock time `now`.
pub fn next_watch_step<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    rollout: &RolloutHead,
    reading: &WatchReading,
    timers: &mut WatchTimers,
    now: Timestamp,
) -> Result<Option<RolloutAction>, TablesError> {
    let Some(watch) = deployment.open_watch() else { return Ok(None) };
    let migration = migration::of(tables, rollout)?;
    let scene = Scene { tables, deployment, rollout, watch, migration, reading, now };

    let has_failures = reading.last(TIMELINE_SECONDS).own().errors > 0;
    if has_failures && scene.case().other_cause()?.is_some() {
        timers.disturbed_at = Some(reading.monotonic);
    }
    let stage = Stage {
        steps: watch.steps,
        has_gone_back: matches!(watch.phase, WatchPhase::WentBack { .. }),
        is_migrating: scene.is_migrating(),
        is_disturbed: timers.is_disturbed(reading),
        is_settled: is_settled(&scene)?,
    };
    timers.follow(rollout.id, stage, reading);

    let step = match watch.phase {
        WatchPhase::Watching | WatchPhase::Returned(_) => {
            while_serving(&scene, stage.is_settled, timers)?
        }
        WatchPhase::Withdrawn(withdrawal) => match when_down(&scene, timers)? {
            Some(step) => Some(step),
            None => during_withdrawal(&scene, withdrawal, stage.is_settled, timers)?,
        },
        WatchPhase::WentBack { tested } => {
            after_going_back(&scene, tested, stage.is_settled, timers)?
        }
        WatchPhase::Over => recovery(&scene, timers),
    };
    Ok(step.map(|step| RolloutAction::Watch { rollout: rollout.id, after: watch.steps, step }))
}

/// Whether the instances that should have the users are in place. Until then, requests that find no
/// instance say nothing about a release.
fn is_settled<T: ReadTables>(scene: &Scene<'_, T>) -> Result<bool, TablesError> {
    let Scene { tables, deployment, rollout, watch, .. } = *scene;
    Ok(match watch.phase {
        WatchPhase::Withdrawn(Withdrawal { depth: Depth::Instances, .. }) => {
            is_recalled(tables, deployment)?
        }
        WatchPhase::WentBack { .. } => deployment.running_rollout().is_none(),
        _ => {
            rollout.settings.unsplit.is_none()
                || rollout.state.is_end()
                || rollout.gate != Gate::Convergence
        }
    })
}

fn while_serving<T: ReadTables>(
    scene: &Scene<'_, T>,
    is_settled: bool,
    timers: &mut WatchTimers,
) -> Decision {
    let total = FailureRate::from(timers.stage.total(scene.reading).own());
    timers.was_fine |= scene.migration.is_some()
        && !scene.is_migrating()
        && scene.watch.finding.as_ref().is_none_or(|it| !it.kind.is_explanation() || it.is_over)
        && scene.watch.phase == WatchPhase::Watching
        && timers.stage.seconds(scene.reading) >= CALM_SECONDS
        && total.requests >= CALM_REQUESTS
        && !has_risen(total, scene.watch.usual);

    if let Some(step) = when_down(scene, timers)? {
        return Ok(Some(step));
    }
    if let Some(step) = when_failures_rise(scene, is_settled, timers)? {
        return Ok(Some(step));
    }
    Ok(recovery(scene, timers).or_else(|| end_of_probation(scene, timers)))
}

/// Notices that the failures of a finding are over.
fn recovery<T: ReadTables>(scene: &Scene<'_, T>, timers: &WatchTimers) -> Option<WatchStep> {
    let Scene { watch, reading, .. } = *scene;
    watch.lasting_finding()?;
    let minute = timers.stage.last(reading, TIMELINE_SECONDS);
    let total = timers.stage.total(reading);

    let is_awaited =
        matches!(watch.phase, WatchPhase::Returned(_)) && scene.deployment.next.is_some();
    if is_awaited && timers.stage.seconds(reading) >= AWAITED_SECONDS_MAX {
        return Some(WatchStep::Recover);
    }

    // Failures that come from the release's users come back with them. What its instances do to
    // something shared, such as a leak of connections, has to build up again.
    let (seconds_min, requests) = match watch.phase {
        WatchPhase::Returned(Withdrawal { depth: Depth::Users, .. }) => (60, total.new),
        WatchPhase::Returned(_) => (600, total.new),
        _ => (CALM_SECONDS, total.own()),
    };
    let is_calm = minute.own().requests > 0
        && !has_risen(minute.own().into(), watch.usual)
        && !has_risen(minute.callees.into(), watch.usual_of_callees);
    let has_lasted = timers.stage.seconds(reading) >= seconds_min && served(requests) >= 10;
    (is_calm && has_lasted && !scene.is_migrating()).then_some(WatchStep::Recover)
}

fn end_of_probation<T: ReadTables>(
    scene: &Scene<'_, T>,
    timers: &WatchTimers,
) -> Option<WatchStep> {
    let Scene { watch, reading, rollout, now, .. } = *scene;
    if now >= watch.probation_until? {
        return Some(WatchStep::Finish);
    }

    let has_served = timers.served_to_many >= PROBATION_REQUESTS
        || served(timers.whole.total(reading).new) >= PROBATION_REQUESTS_OF_FEW;
    let is_fine = watch.lasting_finding().is_none()
        && !has_risen(reading.last(TIMELINE_SECONDS).own().into(), watch.usual);
    let has_lasted = now.since(rollout.ended_at?) >= PROBATION_MIN;
    (has_served && is_fine && has_lasted).then_some(WatchStep::Finish)
}
