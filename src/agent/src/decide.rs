//! The convergence rules. From the desired, recorded and observed state they derive the next step
//! and the pipeline's progress. Pure: no clock, no I/O.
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
//! - `view`: the inputs of a decision
//! - `step`: the possible decisions
//! - `departure`: how instances leave
//! - `warm`: the rules for instances that run beside their successors
//! - `status`: whether instances are proven, and which state is reported for them

mod departure;
mod status;
mod step;
mod view;
mod warm;

use std::collections::{BTreeMap, BTreeSet};

pub use self::view::UNHEALTHY_AFTER_FAILURES;
pub(super) use self::{
    departure::{departure_of, is_confirmed, unconfirmed},
    status::{instance_state, is_serving, progress},
    step::{Fault, Next, Step},
    view::{Desired, Observed, Process, View},
};
use self::{
    departure::{departures, must_run, returns},
    status::{fault, is_ready},
    view::{Alarm, starts_beside},
    warm::{give_way, kept_instances},
};
use super::{
    journal::{Instance, Role},
    options::{Timing, backoff_ms},
};
use swell_model::{
    digest::Digest,
    fleet::port_leases::free_port,
    ids::{PortName, ServiceName},
    rollout::assignment::{DesiredRelease, DesiredService},
};

/// Consecutive failures after which a step is reported as stuck. From then on, other services no
/// longer expect the step's instance to exit.
pub(super) const STUCK_AFTER_FAILED_STEPS: u32 = 3;

/// Decides what to do next.
pub(super) fn next(view: &View<'_>) -> Next {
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
/// returns to a release that has served here, or stops the pipeline. It is not allowed for a new
/// release or a restart, which may be the cause of the full disk.
pub(super) fn may_use_ballast(view: &View<'_>, step: &Step) -> bool {
    let has_served = |release: &DesiredRelease| view.journal.activated.contains(&release.artifact);
    !matches!(step, Step::Restart(_)) && view.desired.release().is_none_or(has_served)
}

fn converge(view: &View<'_>, release: &DesiredRelease, alarm: &mut Alarm) -> Option<Step> {
    let is_desired = |instance: &Instance| {
        instance.is_of(release) && release.services.contains_key(&instance.service)
    };
    if let Some(instance) = view.leaving().find(|instance| returns(view, instance)) {
        return Some(Step::Return(instance.id));
    }
    if let Some(step) = kept_instances(view, release, alarm) {
        return Some(step);
    }
    // New instances of a release that is no longer desired leave. Those that started in place stay
    // until their successor replaces them.
    let stale = |instance: &&Instance| {
        instance.role == Role::New && !is_desired(instance) && starts_beside(&instance.settings)
    };
    if let Some(instance) = view.staying().find(stale) {
        return Some(Step::Leave(instance.id));
    }
    for instance in
        view.staying().filter(|instance| instance.role == Role::New && is_desired(instance))
    {
        if let Some(fault) = fault(view, instance, alarm) {
            if view
                .journal
                .attempt
                .as_ref()
                .is_none_or(|attempt| !attempt.reported_runs.contains(&instance.run))
            {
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
    if view.lacks_secrets && !view.is_refused && !view.fetching && alarm.is_due(view.hold_until) {
        return Some(Step::Fetch);
    }
    let candidate = |service: &ServiceName| {
        view.staying().find(|instance| instance.service == *service && is_desired(instance))
    };
    let mut ready = |service: &ServiceName| {
        candidate(service).is_some_and(|instance| is_ready(view, instance, alarm))
    };
    let ready: BTreeSet<&ServiceName> =
        release.services.keys().filter(|service| ready(service)).collect();
    let is_complete = !release.services.is_empty() || view.has_files(release);
    if ready.len() == release.services.len() && is_complete {
        // Wait for the secrets: they may show that an instance which was taken back is outdated.
        if view.lacks_secrets
            && !view.is_refused
            && view.staying().any(|instance| instance.is_kept() && is_desired(instance))
        {
            return None;
        }
        let is_switched =
            view.assigned().all(|instance| instance.role == Role::Current && is_desired(instance));
        let is_recorded = view.journal.active.as_ref().is_some_and(|active| {
            active.is_of(release) && active.services.iter().eq(release.services.keys())
        });
        return (!is_switched || !is_recorded).then_some(Step::Switch);
    }
    let missing = || release.services.iter().filter(|(service, _)| candidate(service).is_none());
    let beside_is_ready = release
        .services
        .iter()
        .all(|(service, settings)| !starts_beside(settings) || ready.contains(service));
    // When an in-place instance fails, the instances that started beside leave, although they were
    // already proven.
    let has_failed_in_place = view
        .journal
        .attempt
        .as_ref()
        .is_some_and(|attempt| attempt.failed && attempt.is_of(release))
        && view.staying().any(|instance| {
            instance.role == Role::New && is_desired(instance) && !starts_beside(&instance.settings)
        });
    if (beside_is_ready || has_failed_in_place)
        && let Some(start) = start_in_place(view, release)
    {
        return Some(start);
    }
    if (missing().next().is_none() && is_complete) || !alarm.is_due(view.hold_until) {
        return None;
    }
    // Check the policy before anything is fetched, or stopped to make room.
    if view.is_refused {
        return Some(Step::Refuse);
    }
    if view.lacks_secrets || !view.has_files(release) {
        return (!view.fetching).then_some(Step::Fetch);
    }
    for (service, settings) in missing().filter(|(_, settings)| starts_beside(settings)) {
        if let Some(old) = view.staying().find(|instance| is_in_the_way(instance, release, service))
        {
            return Some(Step::Leave(old.id));
        }
        let must_wait = view.leaving().any(|instance| is_in_the_way(instance, release, service));
        match free_ports(view, service, settings) {
            Ok(Some(ports)) if !must_wait => {
                return Some(Step::Start { service: service.clone(), ports });
            }
            // The ports are held by leaving instances or by a warm one.
            Ok(ports) => {
                if let Some(leave) = give_way(view, service).filter(|_| ports.is_none()) {
                    return Some(leave);
                }
                let waits_for = |instance: &Instance| {
                    instance.service == *service || is_in_the_way(instance, release, service)
                };
                if let Some(blocked) = blocked(view, service, waits_for) {
                    return Some(blocked);
                }
            }
            Err(port) => return Some(Step::NoPort { service: service.clone(), port }),
        }
    }
    for (service, settings) in
        missing().filter(|(_, settings)| !starts_beside(settings) && beside_is_ready)
    {
        if let Some(old) = view.staying().find(|instance| is_in_the_way(instance, release, service))
        {
            return Some(Step::Leave(old.id));
        }
        if let Some(blocked) =
            blocked(view, service, |instance| is_in_the_way(instance, release, service))
        {
            return Some(blocked);
        }
        if let Err(port) = free_ports(view, service, settings) {
            return Some(Step::NoPort { service: service.clone(), port });
        }
    }
    None
}

/// Starts an in-place service that has no instance in its way. The backoff after a failure does not
/// delay this, because nothing serves in the meantime. It happens only once: a failed instance
/// stays in the journal, and `restarts` paces its restarts.
fn start_in_place(view: &View<'_>, release: &DesiredRelease) -> Option<Step> {
    if view.is_refused || view.lacks_secrets || !view.has_files(release) {
        return None;
    }
    release.services.iter().find_map(|(service, settings)| {
        if starts_beside(settings)
            || view
                .journal
                .instances
                .iter()
                .any(|instance| is_in_the_way(instance, release, service))
        {
            return None;
        }
        let ports = free_ports(view, service, settings).ok().flatten()?;
        Some(Step::Start { service: service.clone(), ports })
    })
}

/// Whether `instance` must be gone before `service` of `release` starts.
///
/// An in-place service waits for all its own instances, and for instances of other releases that
/// hold one of its fixed ports. A service that starts beside waits only for the second kind, and
/// only if that instance belongs to a different service that starts in place. Other instances may
/// share the port.
fn is_in_the_way(instance: &Instance, release: &DesiredRelease, service: &ServiceName) -> bool {
    let Some(settings) = release.services.get(service) else { return false };
    let has_fixed_port = settings
        .ports
        .values()
        .any(|numbers| instance.ports.values().any(|port| numbers[..] == [*port]));
    let (is_same_service, keeps_port) =
        (instance.service == *service, has_fixed_port && !instance.is_of(release));
    if starts_beside(settings) {
        keeps_port && !is_same_service && !starts_beside(&instance.settings)
    } else {
        keeps_port || is_same_service
    }
}

/// Reports the service as blocked if all leaving instances that it waits for are stuck. Returns
/// `None` otherwise, because the wait will be short.
fn blocked(
    view: &View<'_>,
    service: &ServiceName,
    waits_for: impl Fn(&Instance) -> bool,
) -> Option<Step> {
    let mut leaving = view.leaving().filter(|instance| waits_for(instance));
    let by = leaving.clone().next()?.id;
    let is_blocked =
        leaving.all(|instance| view.observed(instance).failed_steps >= STUCK_AFTER_FAILED_STEPS);
    is_blocked.then(|| Step::Blocked { service: service.clone(), by })
}

/// Picks a free number for each port of the service. Returns `None` while the service's instances
/// hold all numbers of some port. See [`free_port`].
///
/// # Errors
/// The name of a port that has no number at all on this target.
fn free_ports(
    view: &View<'_>,
    service: &ServiceName,
    settings: &DesiredService,
) -> Result<Option<BTreeMap<PortName, u16>>, PortName> {
    let mut taken = view.ports_elsewhere.clone();
    taken.extend(view.journal.instances.iter().flat_map(|instance| instance.ports.values()));
    let mut ports = BTreeMap::new();
    for (port, numbers) in &settings.ports {
        let instances =
            view.journal.instances.iter().filter(|instance| instance.service == *service);
        let own: BTreeSet<u16> =
            instances.filter_map(|instance| instance.ports.get(port)).copied().collect();
        let free = match numbers[..] {
            [] => return Err(port.clone()),
            // A fixed port. A service that starts beside its old instance shares the port with it.
            [number] => (starts_beside(settings) || !own.contains(&number)).then_some(number),
            _ => free_port(numbers, &own, &taken, view.port_range),
        };
        let Some(number) = free else { return Ok(None) };
        taken.insert(number);
        ports.insert(port.clone(), number);
    }
    Ok(Some(ports))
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
            || desired == Some(**digest)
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
pub(super) fn is_own_fault(was_killed: bool, deaths: u32) -> bool {
    !was_killed || deaths > KILLS_EXCUSED
}

/// Returns the new count of consecutive deaths and the earliest restart time, after the exit of a
/// process that lived for `lived_ms`.
pub(super) fn after_end(deaths: u32, lived_ms: u64, now: u64, timing: &Timing) -> (u32, u64) {
    let deaths = if lived_ms >= timing.stable_after.0 { 1 } else { deaths.saturating_add(1) };
    (deaths, now.saturating_add(backoff_ms(deaths, timing.restart_first, timing.restart_most)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
