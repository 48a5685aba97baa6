//! Takes back a release that fails its probes, which needs no requests.

use roaring::RoaringBitmap;
use swell_analysis::TIMELINE_SECONDS;
use swell_records::{
    failing_requests::FailureRate,
    fleet::{
        ObservedSets, connected_of, members,
        observation::{Observation, TargetFailure, observation_key},
    },
    release::{Release, release_key},
    rollout::{
        Evidence, FailureCause, PauseReason, TargetSample, reason::bounded, watch::WatchStep,
    },
    tables::{ReadTables, TablesError},
};
use swell_values::units::{Millis, Timestamp};

use super::{
    reading::WatchTimers,
    scene::{Decision, Scene},
};
use crate::{
    monitoring::failure_rise::is_elevated,
    rollout::warm::is_warm_enough,
    workload::{outage::crashing, reported::Reported},
};

/// A release that stays down for this long without any load is not merely overloaded.
const DOWN_MAX: Millis = Millis::from_secs(15);
/// The same if its probes time out, since they may wait in a queue. Users lose nothing meanwhile,
/// and healing usually empties the queue by a restart.
const TIMING_OUT_MAX: Millis = Millis::from_secs(60);
/// A fault this soon after the switch began with it.
const JUST_SWITCHED: Millis = Millis::from_secs(60);
/// How long before its end the warm time is extended.
const EXTEND_BEFORE: Millis = Millis::from_secs(45);

/// A release that fails its probes has lost its users to the warm one, so no requests can be
/// compared. It is bad if it stays down while the old release is fine. Without a warm release, it
/// is taken back during its probation, unless something else explains it.
pub(super) fn when_down<T: ReadTables>(scene: &Scene<'_, T>, timers: &mut WatchTimers) -> Decision {
    let Scene { tables, deployment, watch, reading, now, .. } = *scene;
    let down = down_targets(scene)?;
    if down.is_empty() || scene.rollout.settings.irreversible {
        timers.down.elapsed(false, reading.monotonic);
        return Ok(None);
    }

    let is_replaced = is_warm_enough(tables, deployment)?;
    let is_to_blame = if is_replaced {
        let old = FailureRate::from(reading.old.last(TIMELINE_SECONDS));
        !is_elevated(old, watch.usual) && scene.case().to_old_release()?.is_none()
    } else {
        deployment.split.is_none()
            && watch.probation_until.is_some()
            && scene.case().to_going_back()?.is_none()
    };
    let down_for = timers.down.elapsed(is_to_blame, reading.monotonic);

    if down_for >= DOWN_MAX
        && let Some(failure) = first_failure(scene, &down)?
    {
        let may_have_queue = failure.is_timeout() && !hangs_by_itself(scene, down_for);
        if !may_have_queue || down_for >= TIMING_OUT_MAX {
            return Ok(Some(WatchStep::RollBack(Evidence::NoneHealthy {
                failed: TargetSample::of(tables, &down)?,
                cause: Some(FailureCause::Reported(bounded(&failure.reason))),
            })));
        }
    }
    let ends_soon = deployment.warm_until().is_some_and(|at| at.since(now) < EXTEND_BEFORE);
    Ok((is_replaced && ends_soon).then_some(WatchStep::KeepWarm))
}

/// Whether the release went down right after a blue-green switch, or again after a restart.
fn hangs_by_itself<T>(scene: &Scene<'_, T>, down_for: Millis) -> bool {
    let Some(switched_at) = scene.watch.switched_at else { return false };
    let down_at = Timestamp(scene.now.0.saturating_sub(down_for.0));
    let is_at_switch = !scene.rollout.state.is_end() && down_at.since(switched_at) < JUST_SWITCHED;

    let healed_at = scene.deployment.healing.as_ref().map(|healing| healing.at);
    is_at_switch || healed_at.is_some_and(|at| (switched_at..down_at).contains(&at))
}

/// The targets of a service that the new release serves nowhere. While a rollout is paused by
/// timeouts, those on which it still fails. Otherwise a rollout's own gates judge its targets.
fn down_targets<T: ReadTables>(scene: &Scene<'_, T>) -> Result<RoaringBitmap, TablesError> {
    let Scene { tables, deployment, rollout, watch, .. } = *scene;
    let pause = rollout.paused.as_ref().map(|pause| &pause.reason);
    let has_timed_out =
        matches!(pause, Some(PauseReason::Suspect(Evidence::TimedOutUnderLoad { .. })));
    if !rollout.state.is_end() && !has_timed_out {
        return Ok(RoaringBitmap::new());
    }

    let id = deployment.id();
    let members = members(tables, &id.environment)?;
    let mut observed = ObservedSets::of(tables, &id, &members)?;
    let changed = observed.releases.remove(&Some(watch.new.clone())).unwrap_or_default();
    if changed.is_subset(&observed.settled) {
        return Ok(RoaringBitmap::new());
    }
    let reported = Reported::of(tables, &id, &changed)?;
    let Some(release) = tables.get::<Release>(&release_key(&watch.new))? else {
        return Ok(RoaringBitmap::new());
    };

    // An instance in a crash loop only seems to serve between its crashes.
    let crashing = crashing(tables, deployment, &(&changed - &observed.settled))?;
    let mut down = RoaringBitmap::new();
    for (name, _) in release.file.service.iter().filter(|(_, service)| service.speaks_http()) {
        let service = reported.service(name);
        let serving = service.serving.targets() - &crashing;
        if has_timed_out || serving.is_empty() {
            down |= service.present.targets() - serving;
        }
    }
    connected_of(tables, &down)
}

/// None while the release is only starting, as after a withdrawal, or its machine stalls.
fn first_failure<T: ReadTables>(
    scene: &Scene<'_, T>,
    down: &RoaringBitmap,
) -> Result<Option<TargetFailure>, TablesError> {
    let key = observation_key(&scene.deployment.id(), down.min().unwrap_or_default());
    let report = scene.tables.get::<Observation>(&key)?.map(|seen| seen.report);
    let failing = report.filter(|report| report.progress.is_failing() && !report.is_stalled());
    Ok(failing.and_then(|report| report.failure))
}
