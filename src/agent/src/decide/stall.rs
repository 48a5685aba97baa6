//! Compares an instance whose probes time out with the instances of other releases beside it. If
//! they fall silent together, the machine stalls, and no release is to blame. Pure.

use super::view::{Alarm, Process, Silence, UNHEALTHY_AFTER_FAILURES, View};
use crate::state::journal::Instance;

/// Whether a stall of the machine explains why `instance` does not answer.
pub(crate) fn is_stalled(view: &View<'_>, instance: &Instance) -> bool {
    is_stalled_until(view, instance, &mut Alarm::new(view))
}

/// Like [`is_stalled`], and sets `alarm` to the time at which the stall no longer explains it.
pub(super) fn is_stalled_until(view: &View<'_>, instance: &Instance, alarm: &mut Alarm) -> bool {
    let observed = view.observed(instance);
    let Process::Up { stopping, .. } = observed.process else { return false };
    if observed.silence != Silence::Ongoing {
        return false;
    }

    // Neighbors do not recover at the same moment, because each has its own queue of requests and
    // its own rhythm of probes. If healing restarts both, one of them exits first.
    let service = &instance.settings.settings;
    let probe_ms = service.health.interval.0 + service.health.timeout.0;
    let stop_ms = if stopping { service.stop.timeout.0 } else { 0 };
    let grace_ms = u64::from(UNHEALTHY_AFTER_FAILURES) * probe_ms + stop_ms;

    let is_neighbor =
        |other: &&Instance| other.service == instance.service && other.release != instance.release;
    view.staying().filter(is_neighbor).any(|neighbor| match view.observed(neighbor).silence {
        Silence::Never => false,
        Silence::Ongoing => true,
        Silence::Ended(at) => !alarm.is_due(at.saturating_add(grace_ms)),
    })
}
