//! The convergence rules. From the desired, recorded and observed state they derive the next step
//! and the deployment's progress. Pure: no clock, no I/O.
//!
//! The rules return one step at a time, and the caller asks again after taking it. Rules that come
//! earlier in the code have priority.
//!
//! A release starts as a whole. The services that start beside their old instances come first. Once
//! all of them are proven healthy, the services that start in place follow. When every service is
//! proven, a single switch makes the new instances current, and the others leave. If a new instance
//! fails before the switch, the new instances that started beside leave, and the current ones stay.
//!
//! The switch keeps old instances warm if the release asks for them to run beside it. When their
//! release is desired again, they count as its new instances, with three differences: they are
//! already proven, they take traffic at once, and they stay when a sibling fails.
//!
//! Once the target has switched, services and counts change one instance at a time, without a
//! switch that one of them could hold up.
//!
//! - `view`: the inputs of a decision
//! - `step`: the possible decisions
//! - `departure`: how instances leave
//! - `scale`: changes of services and counts within a release
//! - `capacity`: the ports of a new instance, and the instances that must be gone first
//! - `warm`: the rules for instances that run beside their successors
//! - `stall`: whether the machine is the reason why probes time out
//! - `status`: whether instances are proven, and which state is reported for them

mod capacity;
mod departure;
mod scale;
mod stall;
mod status;
mod step;
mod view;
mod warm;

use std::collections::BTreeSet;

pub use self::view::UNHEALTHY_AFTER_FAILURES;
pub(crate) use self::{
    capacity::STUCK_AFTER_FAILED_STEPS,
    departure::{departure_in, departure_of, is_confirmed, leaving_with, unconfirmed},
    stall::is_stalled,
    status::{fails_probe, hung_instances, instance_state, is_serving, progress, slow_starter},
    step::{Fault, Next, Step},
    view::{Desired, Observed, Process, View},
};
use self::{
    capacity::{blocked, free_ports, give_way, is_in_the_way},
    departure::{departures, must_run, returns},
    scale::{scale, surplus},
    stall::is_stalled_until,
    status::{fault, is_ready},
    view::{Alarm, starts_beside},
    warm::kept_instances,
};
use crate::{
    config::options::{Timing, backoff_ms},
    state::journal::{Instance, Role},
};
use swell_values::{digest::Digest, ids::ServiceName};
use swell_wire::desired::{DesiredRelease, DesiredService};

/// Decides what to do next.
pub(crate) fn next(view: &View<'_>) -> Next {
    let mut alarm = Alarm::new(view);
    let step = departures(view, &mut alarm)
        .or_else(|| match view.desired {
            Desired::Unknown => None,
            Desired::Nothing => {
                let is_over = view.journal.instances.is_empty()
                    && (view.journal.active.is_some() || view.journal.attempt.is_some());
                view.staying()
                    .next()
                    .map(|instance| Step::Leave(instance.id))
                    .or(is_over.then_some(Step::Retire))
            }
            Desired::Release(release) => converge(view, release, &mut alarm),
        })
        .or_else(|| restarts(view, &mut alarm))
        .or_else(|| removals(view));
    step.map_or(Next::Wait(alarm.at), Next::Do)
}

/// Whether `step` may use the ballast's space on a full disk. That is allowed when the target
/// returns to a release that has served here, or stops the deployment. It is not allowed for a new
/// release or a restart, which may be the cause of the full disk.
pub(crate) fn may_use_ballast(view: &View<'_>, step: &Step) -> bool {
    let has_served = |release: &DesiredRelease| view.journal.activated.contains(&release.artifact);
    !matches!(step, Step::Restart(_)) && view.desired.release().is_none_or(has_served)
}

fn converge(view: &View<'_>, release: &DesiredRelease, alarm: &mut Alarm) -> Option<Step> {
    let is_desired = |instance: &Instance| {
        instance.is_of(release) && release.services.contains_key(&instance.service)
    };

    // The agent takes one step and asks again, so the order of these rules is their priority. They
    // first put the instances that exist in order, and only then start new ones. The ports of a
    // service have room for only two sets of instances, and an instance that is already healthy
    // serves sooner than any that we could start.
    //
    // So an instance that is leaving, and is desired again, is taken back first. That is what makes
    // an abort quick while the old instances are still draining. The warm instances follow, for the
    // same reason.
    if let Some(instance) = view.leaving().find(|instance| returns(view, instance)) {
        let step = if view.is_switched_to(release) { Step::Admit } else { Step::Return };
        return Some(step(instance.id));
    }
    if let Some(step) = kept_instances(view, release, alarm).or_else(|| surplus(view, release)) {
        return Some(step);
    }
    // New instances of a release that is no longer desired leave. Those that started in place stay
    // until their successor replaces them.
    let stale = |instance: &&Instance| {
        let is_idle = instance.role == Role::Joining
            || (instance.role == Role::New && starts_beside(&instance.settings));
        is_idle && !is_desired(instance)
    };
    if let Some(instance) = view.staying().find(stale) {
        return Some(Step::Leave(instance.id));
    }

    // A fault of a new instance must be recorded before anything else is started or switched. The
    // servers learn from it that the release fails here, and its backoff keeps the rules below from
    // trying again at once. Each run of an instance is reported only once, or this rule would match
    // forever and starve the others.
    for instance in view.staying().filter(|instance| {
        matches!(instance.role, Role::New | Role::Joining) && is_desired(instance)
    }) {
        // A stalled instance stays. The deadline of its rollout bounds the wait.
        if let Some(fault) = fault(view, instance, alarm)
            && !is_stalled_until(view, instance, alarm)
        {
            let attempt = view.journal.attempt.as_ref();
            let is_reported = attempt.is_some_and(|one| one.reported_runs.contains(&instance.run));
            if !is_reported {
                return Some(Step::Fail { id: instance.id, fault });
            }
            // The failure is already reported, and the instance stays because it started in place
            // or was taken back. Stop it, so that it is restarted.
            if let Process::Up { stopping: false, .. } = view.process(instance) {
                return Some(Step::Stop(instance.id));
            }
        }
    }
    // Fetch secrets even if the instances exist, because a restart needs them.
    if view.lacks_secrets && !view.is_refused() && !view.fetching && alarm.is_due(view.hold_until) {
        return Some(Step::Fetch);
    }
    if view.is_switched_to(release) {
        return scale(view, release, alarm);
    }

    // A service without a predecessor interrupts nothing, and the others may need it to become
    // healthy, as a web service needs its database.
    let active = view.journal.active.as_ref();
    let is_first = |name: &ServiceName| active.is_none_or(|active| !active.services.contains(name));
    replace(view, release, alarm).or_else(|| start_in_place(view, release, is_first))
}

/// Starts `release` as a whole, and switches to it.
fn replace(view: &View<'_>, release: &DesiredRelease, alarm: &mut Alarm) -> Option<Step> {
    // A release replaces its predecessor in three stages: the services that can run beside their
    // old instances start, then those that start in place, and then the target switches. A start in
    // place interrupts the service, so it comes as late as possible. A release that cannot be
    // fetched, is refused, or fails beside the old one then costs no downtime.
    //
    // The code asks for the stages from the last to the first, because it runs again after each
    // step, and must find the furthest one that is possible.
    let is_desired = |instance: &Instance| instance.is_of(release);
    let mut ready = |service: &ServiceName| {
        let instances = view.instances_of(release, service);
        !view.is_short(release, service)
            && instances.into_iter().all(|instance| is_ready(view, instance, alarm))
    };
    let ready: BTreeSet<&ServiceName> =
        release.services.keys().filter(|service| ready(service)).collect();
    let is_complete = !release.services.is_empty() || view.has_files(release);

    if ready.len() == release.services.len() && is_complete {
        // Wait for the secrets: they may show that an instance which was taken back is outdated.
        if view.lacks_secrets
            && !view.is_refused()
            && view.staying().any(|instance| instance.is_kept() && is_desired(instance))
        {
            return None;
        }
        return Some(Step::Switch);
    }

    let missing = || release.services.iter().filter(|(service, _)| view.is_short(release, service));
    let beside_is_ready = release
        .services
        .iter()
        .all(|(service, settings)| !starts_beside(settings) || ready.contains(service));

    // This start comes before the check of the backoff, because the old instance is already gone,
    // and nothing serves until the new one runs.
    //
    // When an in-place instance fails, the instances that started beside leave, although they were
    // already proven. They are then no longer ready, which must not hold up the other in-place
    // services whose old instances are gone.
    let has_failed_in_place = view.has_failed(release)
        && view.staying().any(|instance| {
            instance.role == Role::New && is_desired(instance) && !starts_beside(&instance.settings)
        });
    if (beside_is_ready || has_failed_in_place)
        && let Some(start) = start_in_place(view, release, |_| true)
    {
        return Some(start);
    }
    if (missing().next().is_none() && is_complete) || !alarm.is_due(view.hold_until) {
        return None;
    }

    // What follows begins new work. The policy is checked before anything is fetched, and files and
    // secrets are fetched before anything is stopped to make room. In any other order, a target
    // could stop a working instance for a successor that cannot start.
    if view.is_refused() {
        return Some(Step::Refuse);
    }
    if view.lacks_secrets || !view.has_files(release) {
        return if view.fetching { None } else { Some(Step::Fetch) };
    }

    let beside = missing()
        .filter(|(_, settings)| starts_beside(settings))
        .find_map(|(service, settings)| start_beside(view, release, service, settings));
    if beside.is_some() || !beside_is_ready {
        return beside;
    }
    missing()
        .filter(|(_, settings)| !starts_beside(settings))
        .find_map(|(service, settings)| make_room(view, release, service, settings))
}

/// The next step toward a new instance of `service` that runs beside the old ones.
fn start_beside(
    view: &View<'_>,
    release: &DesiredRelease,
    service: &ServiceName,
    settings: &DesiredService,
) -> Option<Step> {
    if let Some(old) = view.staying().find(|instance| is_in_the_way(instance, release, service)) {
        return Some(Step::Leave(old.id));
    }

    let must_wait = view.leaving().any(|instance| is_in_the_way(instance, release, service));
    match free_ports(view, release, service, settings) {
        Ok(Some(ports)) if !must_wait => Some(Step::Start { service: service.clone(), ports }),
        // The ports are held by leaving instances or by a warm one.
        Ok(ports) => {
            if ports.is_none()
                && let Some(leave) = give_way(view, release, service)
            {
                return Some(leave);
            }
            blocked(view, service, |instance| {
                instance.service == *service || is_in_the_way(instance, release, service)
            })
        }
        Err(port) => Some(Step::NoPort { service: service.clone(), port }),
    }
}

/// The next step that clears the way for `service` to start in place.
fn make_room(
    view: &View<'_>,
    release: &DesiredRelease,
    service: &ServiceName,
    settings: &DesiredService,
) -> Option<Step> {
    if let Some(old) = view.staying().find(|instance| is_in_the_way(instance, release, service)) {
        return Some(Step::Leave(old.id));
    }
    if let Some(blocked) =
        blocked(view, service, |instance| is_in_the_way(instance, release, service))
    {
        return Some(blocked);
    }
    let port = free_ports(view, release, service, settings).err()?;
    Some(Step::NoPort { service: service.clone(), port })
}

/// Starts an in-place service that has no instance in its way. The backoff after a failure does not
/// delay this, because nothing serves in the meantime. It happens only once: a failed instance
/// stays in the journal, and `restarts` paces its restarts.
fn start_in_place(
    view: &View<'_>,
    release: &DesiredRelease,
    is_due: impl Fn(&ServiceName) -> bool,
) -> Option<Step> {
    if view.is_refused() || view.lacks_secrets || !view.has_files(release) {
        return None;
    }
    release.services.iter().find_map(|(service, settings)| {
        if starts_beside(settings)
            || !is_due(service)
            || !view.is_short(release, service)
            || view
                .journal
                .instances
                .iter()
                .any(|instance| is_in_the_way(instance, release, service))
        {
            return None;
        }
        let ports = free_ports(view, release, service, settings).ok().flatten()?;
        Some(Step::Start { service: service.clone(), ports })
    })
}

/// Restarts an instance that should be running but is down.
fn restarts(view: &View<'_>, alarm: &mut Alarm) -> Option<Step> {
    let due = |instance: &&Instance| {
        let observed = view.observed(instance);
        match observed.process {
            Process::Down { restart_at, .. } => alarm.is_due(restart_at.max(observed.retry_at)),
            Process::Up { .. } => false,
        }
    };
    let unconfirmed =
        view.leaving().filter(|instance| must_run(view, instance) && !returns(view, instance));
    view.staying().chain(unconfirmed).find(due).map(|instance| Step::Restart(instance.id))
}

/// Removes a release that is not desired, has no instances, and was not recently active.
fn removals(view: &View<'_>) -> Option<Step> {
    if matches!(view.desired, Desired::Unknown) || view.fetching {
        return None;
    }
    let desired = view.desired.release().map(|release| release.artifact);
    let is_needed = |digest: &&Digest| {
        view.journal.activated.contains(digest)
            || [desired, view.upcoming].contains(&Some(**digest))
            || view.journal.instances.iter().any(|instance| instance.artifact == **digest)
    };
    view.on_disk.iter().find(|digest| !is_needed(digest)).map(|digest| Step::Remove(*digest))
}

/// Consecutive kills that are not blamed on the instance. Further kills count as its own fault,
/// because a program can get itself killed, for example by its watchdog.
const KILLS_EXCUSED: u32 = 3;

/// Whether an unexpected exit counts against the process's release. `was_killed` is true if someone
/// else killed the process or its shim. `deaths` counts the consecutive exits before the process
/// was stable, including this one.
pub(crate) fn is_own_fault(was_killed: bool, deaths: u32) -> bool {
    !was_killed || deaths > KILLS_EXCUSED
}

/// Returns the new count of consecutive deaths and the earliest restart time, after the exit of a
/// process that lived for `lived_ms`.
pub(crate) fn after_end(deaths: u32, lived_ms: u64, now: u64, timing: &Timing) -> (u32, u64) {
    let deaths = if lived_ms >= timing.stable_after.0 { 1 } else { deaths.saturating_add(1) };
    (deaths, now.saturating_add(backoff_ms(deaths, timing.restart_first, timing.restart_most)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
