//! Whether instances have proven themselves, and what is reported of them. Pure.

use std::collections::BTreeSet;

use super::{
    step::Fault,
    view::{Alarm, Desired, Process, UNHEALTHY_AFTER_FAILURES, View, starts_beside},
};
use crate::journal::{Instance, Role};
use swell_model::{
    fleet::observation::{InstanceState, Progress},
    ids::ServiceName,
    pipeline_file::Probe,
};

/// The fault of a new instance; `None` where there is none.
pub(super) fn fault(view: &View<'_>, instance: &Instance, alarm: &mut Alarm) -> Option<Fault> {
    let health = &instance.settings.settings.health;
    match view.process(instance) {
        Process::Down { .. } => view.observed(instance).died.then_some(Fault::Died),
        Process::Up { stopping: true, .. } => None,
        Process::Up { passed: true, failures, .. } if failures >= UNHEALTHY_AFTER_FAILURES => {
            Some(Fault::StoppedAnswering)
        }
        Process::Up { passed: false, since, .. } => alarm
            .is_due(since.saturating_add(health.start_timeout.0))
            .then_some(Fault::NeverAnswered),
        Process::Up { since, .. } if !instance.is_kept() && !is_ready(view, instance, alarm) => {
            // After the last moment for the first answer: `min_healthy`, and as many probes more as
            // may fail.
            let grace = health.min_healthy.0
                + u64::from(UNHEALTHY_AFTER_FAILURES) * (health.interval.0 + health.timeout.0);
            alarm
                .is_due(since.saturating_add(health.start_timeout.0).saturating_add(grace))
                .then_some(Fault::Unsteady)
        }
        Process::Up { .. } => None,
    }
}

/// Whether an instance has proven itself. One that is current has; one that was kept need only
/// answer, unless it has just died.
pub(super) fn is_ready(view: &View<'_>, instance: &Instance, alarm: &mut Alarm) -> bool {
    if instance.role == Role::Current {
        return true;
    }
    match view.process(instance) {
        Process::Up { passing_since: Some(_), stopping: false, .. } if instance.is_kept() => {
            is_proven(view, instance, alarm)
        }
        Process::Up { passing_since: Some(since), stopping: false, .. } => {
            alarm.is_due(since.saturating_add(instance.settings.settings.health.min_healthy.0))
        }
        _ => false,
    }
}

/// What is reported of an instance; `None` of one that left.
pub(in super::super) fn instance_state(
    view: &View<'_>,
    instance: &Instance,
) -> Option<InstanceState> {
    let observed = view.observed(instance);
    let Process::Up { passing_since, failures, passed, stopping, .. } = observed.process else {
        return (instance.role != Role::Leaving).then_some(InstanceState::Unhealthy);
    };
    let health = &instance.settings.settings.health;
    // One that died and is not probed must first show that it stays up.
    let must_last = matches!(health.probe(), Probe::Alive) && observed.deaths > 0;
    let answers = passing_since
        .is_some_and(|since| !must_last || since.saturating_add(health.min_healthy.0) <= view.now);
    // One probe that fails is not yet news, unless it never answered.
    let answers = answers || (passed && !must_last && failures < UNHEALTHY_AFTER_FAILURES);
    Some(match instance.role {
        Role::Leaving => InstanceState::Draining,
        _ if stopping => InstanceState::Unhealthy,
        // Until the switch traffic goes to the old one. In place there is no other, and one that
        // was kept may have the traffic already.
        Role::New if starts_beside(&instance.settings) && !instance.is_kept() => {
            InstanceState::Starting
        }
        Role::Warm if answers => InstanceState::Warm,
        _ if answers => InstanceState::Serving,
        _ if failures >= UNHEALTHY_AFTER_FAILURES && passed => InstanceState::Unhealthy,
        _ => InstanceState::Starting,
    })
}

/// Whether an instance of each service answers, whichever its release. Warm instances do not count.
pub(in super::super) fn is_serving(view: &View<'_>) -> bool {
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

/// Whether an instance that has served before has answered since it was last started, and has
/// lasted if it died before that.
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

/// Whether a current instance is on its way back after its process was killed, or the machine was
/// restarted: that it does not answer yet tells nothing of its release.
fn is_resuming(view: &View<'_>, instance: &Instance, alarm: &mut Alarm) -> bool {
    let observed = view.observed(instance);
    let start_timeout = instance.settings.settings.health.start_timeout.0;
    !observed.died
        && match observed.process {
            Process::Down { .. } => true,
            Process::Up { passed: true, failures, .. } => failures < UNHEALTHY_AFTER_FAILURES,
            Process::Up { since, .. } => !alarm.is_due(since.saturating_add(start_timeout)),
        }
}

/// How far the pipeline has come with what is desired, and when that changes by time alone.
pub(in super::super) fn progress(view: &View<'_>) -> (Progress, Option<u64>) {
    let Some(release) = view.desired.release() else {
        // With the last instance the link goes.
        let gone = view.journal.instances.is_empty() && view.journal.active.is_none();
        return (if gone { Progress::Stopped } else { Progress::Stopping }, None);
    };
    let mut alarm = Alarm::new(view);
    // For the alarm alone: without a probe, the state of one that died changes when it has lasted.
    for warm in view.staying().filter(|instance| instance.role == Role::Warm) {
        is_proven(view, warm, &mut alarm);
    }
    let is_switched = view.journal.active.as_ref().is_some_and(|active| active.is_of(release))
        && view
            .assigned()
            .all(|instance| instance.role == Role::Current && instance.is_of(release))
        && release
            .services
            .keys()
            .all(|service| view.assigned().any(|instance| instance.service == *service));
    if is_switched {
        let unhealthy: Vec<&Instance> =
            view.assigned().filter(|instance| !is_healthy(view, instance, &mut alarm)).collect();
        let progress = if unhealthy.is_empty() {
            Progress::Healthy
        } else if unhealthy.into_iter().all(|instance| is_resuming(view, instance, &mut alarm)) {
            Progress::Starting
        } else {
            Progress::Unhealthy
        };
        return (progress, alarm.at);
    }
    let failed = view
        .journal
        .attempt
        .as_ref()
        .is_some_and(|attempt| attempt.failed && attempt.is_of(release));
    let progress = match (failed, view.has_files(release) && !view.lacks_secrets) {
        (true, _) => Progress::Failed,
        (false, false) => Progress::Fetching,
        (false, true) => Progress::Starting,
    };
    (progress, alarm.at)
}
