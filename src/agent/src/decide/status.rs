//! Decides whether instances are proven healthy, and which state is reported for them. Pure.

use std::collections::BTreeSet;

use super::{
    capacity::STUCK_AFTER_FAILED_STEPS,
    stall::is_stalled_until,
    step::Fault,
    view::{Alarm, Desired, Process, UNHEALTHY_AFTER_FAILURES, View, starts_beside},
};
use crate::state::journal::{Instance, Role};
use swell_pipeline_file::Probe;
use swell_records::fleet::observation::{InstanceState, Progress};
use swell_values::ids::ServiceName;

/// How long an instance may fail its first probes before their error is reported. Most starts are
/// faster, and so cost no further report.
const SLOW_START_MS: u64 = 10_000;

/// The fault of a new instance; `None` where there is none.
pub(super) fn fault(view: &View<'_>, instance: &Instance, alarm: &mut Alarm) -> Option<Fault> {
    let health = &instance.settings.settings.health;
    match view.process(instance) {
        Process::Down { .. } => view.observed(instance).died.then_some(Fault::Died),
        Process::Up { stopping: true, .. } => None,
        Process::Up { passed: true, failures, .. } if failures >= UNHEALTHY_AFTER_FAILURES => {
            Some(Fault::StoppedAnswering)
        }
        Process::Up { passed: false, since, .. } => {
            alarm.is_due(start_deadline(view, instance, since)).then_some(Fault::NeverAnswered)
        }
        Process::Up { since, .. } if !instance.is_kept() && !is_ready(view, instance, alarm) => {
            // After `start_timeout`, allow time for `min_healthy` and for the probes that may fail.
            let grace = health.min_healthy.0
                + u64::from(UNHEALTHY_AFTER_FAILURES) * (health.interval.0 + health.timeout.0);
            let deadline = start_deadline(view, instance, since).saturating_add(grace);
            alarm.is_due(deadline).then_some(Fault::Unsteady)
        }
        Process::Up { .. } => None,
    }
}

/// When the first probe of a process that runs `since` then must have passed. The first start of a
/// deployment counts from its latest progress, because no user waits for its failure.
fn start_deadline(view: &View<'_>, instance: &Instance, since: u64) -> u64 {
    let health = &instance.settings.settings.health;
    let grace_ms = if view.journal.active.is_none() { health.first_start_grace().0 } else { 0 };
    let progress_ms = view.observed(instance).progressed_at.saturating_sub(since);
    since.saturating_add(health.start_timeout.0).saturating_add(progress_ms.min(grace_ms))
}

/// How long the probes of a new instance must pass. If its predecessor stays beside it, the
/// gateways judge it, and can send its users back at once.
fn min_healthy(view: &View<'_>, instance: &Instance) -> u64 {
    let service = &instance.settings.settings;
    let is_judged = view.desired.release().is_some_and(|release| {
        view.staying().any(|old| old.service == instance.service && old.is_kept_by(release))
    });
    if is_judged { service.min_healthy_if_judged().0 } else { service.health.min_healthy.0 }
}

/// Whether an instance is proven healthy. A current instance always is. A kept instance only needs
/// to pass a probe, unless it died recently.
pub(super) fn is_ready(view: &View<'_>, instance: &Instance, alarm: &mut Alarm) -> bool {
    if instance.role == Role::Current {
        return true;
    }
    match view.process(instance) {
        Process::Up { passing_since: Some(_), stopping: false, .. } if instance.is_kept() => {
            is_proven(view, instance, alarm)
        }
        Process::Up { passing_since: Some(since), stopping: false, .. } => {
            alarm.is_due(since.saturating_add(min_healthy(view, instance)))
        }
        _ => false,
    }
}

/// Whether a new instance serves once it is healthy, without waiting for the switch to its release.
///
/// The switch waits for every service, and the probe of one may call another, as that of a proxy
/// does. Usually the old instance answers such a call. If there is none, both would wait for ever.
pub(super) fn may_serve_early(view: &View<'_>, instance: &Instance) -> bool {
    let is_sibling =
        |it: &Instance| it.release == instance.release && it.service != instance.service;
    let active = view.journal.active.as_ref();
    instance.leaves_on_failure()
        && active.is_none_or(|active| !active.services.contains(&instance.service))
        && view.journal.instances.iter().any(is_sibling)
}

/// The state to report for an instance. `None` for a leaving instance whose process is gone.
pub(crate) fn instance_state(view: &View<'_>, instance: &Instance) -> Option<InstanceState> {
    let observed = view.observed(instance);
    let Process::Up { passing_since, failures, passed, stopping, .. } = observed.process else {
        return (instance.role != Role::Leaving).then_some(InstanceState::Unhealthy);
    };
    let health = &instance.settings.settings.health;

    // An instance that died and has no probe must first show that it stays up.
    let must_last = matches!(health.probe(), Probe::Alive) && observed.deaths > 0;
    let answers = passing_since
        .is_some_and(|since| !must_last || since.saturating_add(health.min_healthy.0) <= view.now);

    // A single failed probe does not change the state, unless no probe has ever passed.
    let answers = answers || (passed && !must_last && failures < UNHEALTHY_AFTER_FAILURES);
    Some(match instance.role {
        Role::Leaving => InstanceState::Draining,
        _ if stopping => InstanceState::Unhealthy,
        Role::New | Role::Joining if view.is_awaited && answers => InstanceState::Serving,
        Role::New
            if may_serve_early(view, instance)
                && is_ready(view, instance, &mut Alarm::new(view)) =>
        {
            InstanceState::Serving
        }
        // Traffic goes to the old instance until the switch. This does not apply to an in-place
        // instance, which has no old one, or to a kept instance, which may already have the
        // traffic.
        Role::New if starts_beside(&instance.settings) && !instance.is_kept() => {
            InstanceState::Starting
        }
        Role::Joining => InstanceState::Starting,
        Role::Warm if answers => InstanceState::Warm,
        _ if answers => InstanceState::Serving,
        _ if failures >= UNHEALTHY_AFTER_FAILURES && passed => InstanceState::Unhealthy,
        _ => InstanceState::Starting,
    })
}

/// Whether an instance that has answered before failed its last probe.
pub(crate) fn fails_probe(view: &View<'_>, instance: &Instance) -> bool {
    match view.process(instance) {
        Process::Up { passed, failures, .. } => (passed || instance.served) && failures > 0,
        Process::Down { .. } => false,
    }
}

/// Whether every service has a serving instance, of any release. Warm instances do not count.
pub(crate) fn is_serving(view: &View<'_>) -> bool {
    let serving: BTreeSet<&ServiceName> = (view.journal.instances.iter())
        .filter(|instance| instance_state(view, instance) == Some(InstanceState::Serving))
        .map(|instance| &instance.service)
        .collect();
    match (&view.journal.active, view.desired) {
        (_, Desired::Nothing) => false,
        (Some(active), _) => active.services.iter().all(|service| serving.contains(service)),
        (None, Desired::Release(release)) => {
            release.services.keys().all(|service| serving.contains(service))
        }
        (None, Desired::Unknown) => false,
    }
}

/// Whether a current instance serves, and has proven itself since it was last started.
fn is_healthy(view: &View<'_>, instance: &Instance, alarm: &mut Alarm) -> bool {
    let proven = is_proven(view, instance, alarm);
    instance_state(view, instance) == Some(InstanceState::Serving) && proven
}

/// Whether an instance that has served before has passed a probe since its last start. If that
/// start followed a death, the instance must also have stayed up for `min_healthy`.
fn is_proven(view: &View<'_>, instance: &Instance, alarm: &mut Alarm) -> bool {
    match view.process(instance) {
        Process::Up { since, passed: true, .. } => {
            view.observed(instance).deaths == 0
                || alarm
                    .is_due(since.saturating_add(instance.settings.settings.health.min_healthy.0))
        }
        _ => false,
    }
}

/// Whether a current instance is coming back after its process was killed or the machine rebooted.
/// Its missing answers are not yet held against its release.
fn is_resuming(view: &View<'_>, instance: &Instance, alarm: &mut Alarm) -> bool {
    let observed = view.observed(instance);
    let start_timeout = instance.settings.settings.health.start_timeout.0;
    !observed.died
        && match observed.process {
            // The agent cannot even begin the restart, as on a full disk.
            Process::Down { .. } => observed.failed_steps < STUCK_AFTER_FAILED_STEPS,
            Process::Up { passed: true, failures, .. } => failures < UNHEALTHY_AFTER_FAILURES,
            Process::Up { since, .. } => !alarm.is_due(since.saturating_add(start_timeout)),
        }
}

/// The deployment's progress toward the desired state, and the time at which it changes without any
/// other event.
pub(crate) fn progress(view: &View<'_>) -> (Progress, Option<u64>) {
    let Some(release) = view.desired.release() else {
        // The link to the active release is removed after the last instance.
        let gone = view.journal.instances.is_empty() && view.journal.active.is_none();
        return (if gone { Progress::Stopped } else { Progress::Stopping }, None);
    };
    let mut alarm = Alarm::new(view);

    // This only sets the alarm, for the times at which a slow start is reported, and at which a
    // stall no longer is.
    for instance in view.assigned() {
        is_stalled_until(view, instance, &mut alarm);
        is_slow_to_start(view, instance, &mut alarm);
    }

    // This too only sets the alarm: the state of a warm instance that died and has no probe changes
    // once it has stayed up long enough.
    for warm in view.staying().filter(|instance| instance.role == Role::Warm) {
        is_proven(view, warm, &mut alarm);
    }

    if view.is_switched_to(release) {
        let current = view.assigned().filter(|instance| instance.role == Role::Current);
        let unhealthy: Vec<&Instance> =
            current.filter(|instance| !is_healthy(view, instance, &mut alarm)).collect();
        let is_complete = view.is_complete(release);
        let progress = if unhealthy.is_empty() && is_complete {
            Progress::Healthy
        } else if (is_complete || !view.has_failed(release))
            && unhealthy.into_iter().all(|instance| is_resuming(view, instance, &mut alarm))
        {
            Progress::Starting
        } else {
            Progress::Unhealthy
        };
        return (progress, alarm.at);
    }

    let progress = match (view.has_failed(release), view.has_files(release) && !view.lacks_secrets)
    {
        (true, _) => Progress::Failed,
        (false, false) => Progress::Fetching,
        (false, true) => Progress::Starting,
    };
    (progress, alarm.at)
}

/// An instance that has been failing its first probes for a while.
pub(crate) fn slow_starter<'a>(view: &View<'a>) -> Option<&'a Instance> {
    view.assigned().find(|instance| is_slow_to_start(view, instance, &mut Alarm::new(view)))
}

fn is_slow_to_start(view: &View<'_>, instance: &Instance, alarm: &mut Alarm) -> bool {
    match view.process(instance) {
        Process::Up { passed: false, stopping: false, since, .. } => {
            alarm.is_due(since.saturating_add(SLOW_START_MS))
        }
        _ => false,
    }
}

/// The ids of the instances that healing restarts: they have served, and now run without answering.
pub(crate) fn hung_instances(view: &View<'_>) -> Vec<u64> {
    let is_hung = |instance: &&Instance| {
        let may_heal = instance.served && instance.settings.settings.health.restart_after.0 > 0;
        let fault = fault(view, instance, &mut Alarm::new(view));
        may_heal && matches!(fault, Some(Fault::StoppedAnswering | Fault::NeverAnswered))
    };
    view.staying().filter(is_hung).map(|instance| instance.id).collect()
}
