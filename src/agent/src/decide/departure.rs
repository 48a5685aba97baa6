//! How an instance leaves: its departure is confirmed, then it drains, stops and is forgotten.
//! Pure.
//!
//! An instance that gateways may still route to keeps running until a report of its departure is
//! confirmed. This holds however long the servers are unreachable, because gateways that have lost
//! their servers keep using their last routes.

use super::{
    status::may_serve_early,
    step::Step,
    view::{Alarm, Desired, Process, View, starts_beside},
};
use crate::state::{
    journal::{Departure, Instance},
    reports::Confirmed,
};

/// The confirmation that `instance` must wait for if it starts leaving while `desired` is assigned.
pub(crate) fn departure_of(instance: &Instance, desired: &Desired) -> Departure {
    // Gateways can route to any instance that has a port.
    let is_routable = !instance.ports.is_empty();
    // An in-place successor must not wait for gateways, because nothing serves here in the
    // meantime.
    let is_in_the_way = desired.release().is_some() && !starts_beside(&instance.settings);
    match (instance.served, is_routable && !is_in_the_way) {
        (false, _) => Departure::Immediate,
        (true, false) => Departure::Acknowledged,
        (true, true) => Departure::Routed,
    }
}

/// Like [`departure_of`], for an instance that may not have been switched to.
pub(crate) fn departure_in(view: &View<'_>, instance: &Instance, desired: &Desired) -> Departure {
    let served = instance.served || view.is_awaited || may_serve_early(view, instance);
    departure_of(&Instance { served, ..instance.clone() }, desired)
}

/// The instances that leave because `failed` has failed before the switch, each with its departure.
pub(crate) fn leaving_with(view: &View<'_>, failed: &Instance) -> Vec<(u64, Departure)> {
    let leaves = |it: &&Instance| it.release == failed.release && it.leaves_on_failure();
    let leaving = view.journal.instances.iter().filter(leaves);
    leaving.map(|it| (it.id, departure_in(view, it, view.desired))).collect()
}

/// Whether a leaving instance may drain. `version` is the first version of the deployment's report
/// that shows its departure.
pub(crate) fn is_confirmed(departure: Departure, version: u64, confirmed: Confirmed) -> bool {
    match departure {
        Departure::Immediate | Departure::Confirmed => true,
        Departure::Acknowledged => confirmed.acknowledged >= version,
        Departure::Routed => confirmed.routed >= version,
    }
}

/// The leaving instances that still wait for confirmation from servers or gateways.
pub(crate) fn unconfirmed<'a>(view: &View<'a>) -> impl Iterator<Item = &'a Instance> {
    let observed = view.observed;
    let is_confirmed = |id: &u64| observed.get(id).is_some_and(|observed| observed.confirmed);
    view.leaving()
        .filter(move |instance| awaits_confirmation(instance) && !is_confirmed(&instance.id))
}

fn awaits_confirmation(instance: &Instance) -> bool {
    matches!(instance.departure, Departure::Acknowledged | Departure::Routed)
}

/// Whether a leaving instance must keep running, because gateways may still send it requests that
/// no other instance would answer.
pub(super) fn must_run(view: &View<'_>, instance: &Instance) -> bool {
    instance.departure == Departure::Routed
        && *view.desired != Desired::Nothing
        && !view.observed(instance).confirmed
}

/// How often an accessory looks whether its application has stopped.
const APPLICATION_CHECKED_EVERY_MS: u64 = 250;

/// The longest drain while gateways hold requests. It ends earlier if nobody is connected.
const AWAITED_DRAIN_MS_MAX: u64 = 5000;

/// The next step for the leaving instances.
pub(super) fn departures(view: &View<'_>, alarm: &mut Alarm) -> Option<Step> {
    for instance in view.leaving().filter(|instance| !returns(view, instance)) {
        let observed = view.observed(instance);
        match observed.process {
            Process::Down { .. } if must_run(view, instance) => {}
            Process::Down { .. } if alarm.is_due(observed.retry_at) => {
                return Some(Step::Forget(instance.id));
            }
            // No gateway routes to it, and whatever it still did could be lost.
            Process::Up { stopping: false, .. } if view.is_fenced => {
                return Some(Step::Stop(instance.id));
            }
            Process::Up { stopping: false, .. } if awaits_confirmation(instance) => {
                if observed.confirmed {
                    return Some(Step::Drain(instance.id));
                }
            }
            // The application still finishes requests, for which it needs its database.
            Process::Up { stopping: false, .. } if view.awaits_application => {
                alarm.is_due(view.now + APPLICATION_CHECKED_EVERY_MS);
            }
            Process::Up { stopping: false, .. } => {
                let may_serve = instance.served && !observed.is_unused;
                let mut drain_ms =
                    if may_serve { instance.settings.settings.stop.drain.0 } else { 0 };
                if view.is_awaited {
                    drain_ms = drain_ms.min(AWAITED_DRAIN_MS_MAX);
                }
                if alarm.is_due(observed.draining_since.saturating_add(drain_ms)) {
                    return Some(Step::Stop(instance.id));
                }
                if view.is_awaited && alarm.is_due(observed.retry_at) {
                    return Some(Step::CheckConnections(instance.id));
                }
            }
            Process::Down { .. } | Process::Up { stopping: true, .. } => {}
        }
    }
    None
}

/// Whether a leaving instance should be taken back, because it is desired again and still healthy.
pub(super) fn returns(view: &View<'_>, instance: &Instance) -> bool {
    let Some(release) = view.desired.release() else { return false };
    let is_good = matches!(
        view.process(instance),
        Process::Up { stopping: false, passing_since: Some(_), .. }
    );
    is_good
        && instance.served
        && instance.is_of(release)
        && view.is_short(release, &instance.service)
}
