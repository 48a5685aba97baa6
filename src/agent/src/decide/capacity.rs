//! Makes room for a new instance: chooses its ports, and finds the instances that must be gone
//! before it starts. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    step::Step,
    view::{View, count_of, starts_beside},
};
use crate::state::journal::{Instance, Role};
use swell_records::fleet::free_port;
use swell_values::ids::{PortName, ServiceName};
use swell_wire::desired::{DesiredRelease, DesiredService};

/// Consecutive failures after which a step is reported as stuck. From then on, other services no
/// longer expect the step's instance to exit.
pub(crate) const STUCK_AFTER_FAILED_STEPS: u32 = 3;

/// Whether `instance` must be gone before `service` of `release` starts. That is never so if both
/// start beside. Otherwise the service waits for:
///
/// - its own former instances, if it starts in place or they have its data
/// - other services' instances of other releases that hold one of its fixed ports
/// - instances that hand their data over to it, as when a service is renamed
pub(super) fn is_in_the_way(
    instance: &Instance,
    release: &DesiredRelease,
    service: &ServiceName,
) -> bool {
    let Some(settings) = release.services.get(service) else { return false };
    if starts_beside(settings) && starts_beside(&instance.settings) {
        return false;
    }

    let shares_data = |other: &DesiredService| other.settings.shares_data(&settings.settings);
    if instance.service == *service {
        let is_former = instance.role == Role::Leaving || !instance.is_of(release);
        return is_former && (!starts_beside(settings) || shares_data(&instance.settings));
    }

    let holds = |numbers: &Vec<u16>| instance.ports.values().any(|port| numbers[..] == [*port]);
    let hands_over = shares_data(&instance.settings)
        && !release.services.get(&instance.service).is_some_and(shares_data);
    !instance.is_of(release) && (settings.ports.values().any(holds) || hands_over)
}

/// Reports the service as blocked if all leaving instances that it waits for are stuck. Returns
/// `None` otherwise, because the wait will be short.
pub(super) fn blocked(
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

/// The instances of `service` that stay, but are not of `release`.
fn former<'a>(
    view: &View<'a>,
    release: &DesiredRelease,
    service: &ServiceName,
) -> Vec<&'a Instance> {
    view.staying().filter(|one| one.service == *service && !one.is_of(release)).collect()
}

/// The number of instances that `service` may have besides those of `release`: one whole set.
fn spare_capacity(view: &View<'_>, release: &DesiredRelease, service: &ServiceName) -> usize {
    let former = former(view, release, service);
    let warm = former.iter().filter(|instance| instance.role == Role::Warm).count();
    count_of(release, service).max(warm).max(former.len() - warm)
}

/// Makes a warm instance of a service leave, if the service lacks room even after its leaving
/// instances are gone.
pub(super) fn give_way(
    view: &View<'_>,
    release: &DesiredRelease,
    service: &ServiceName,
) -> Option<Step> {
    let former = former(view, release, service);
    let warm = former.iter().find(|instance| instance.role == Role::Warm)?;
    (former.len() > spare_capacity(view, release, service)).then_some(Step::Leave(warm.id))
}

/// Picks a free number for each port of the service. Returns `None` while the service has no room
/// for another instance. See [`free_port`].
///
/// # Errors
/// The name of a port for which this target has no number.
pub(super) fn free_ports(
    view: &View<'_>,
    release: &DesiredRelease,
    service: &ServiceName,
    settings: &DesiredService,
) -> Result<Option<BTreeMap<PortName, u16>>, PortName> {
    let capacity = count_of(release, service) + spare_capacity(view, release, service);
    let mut taken = view.ports_elsewhere.clone();
    taken.extend(view.journal.instances.iter().flat_map(|instance| instance.ports.values()));

    let mut ports = BTreeMap::new();
    for (port, numbers) in &settings.ports {
        let instances =
            view.journal.instances.iter().filter(|instance| instance.service == *service);
        let own: BTreeSet<u16> =
            instances.filter_map(|instance| instance.ports.get(port)).copied().collect();
        let number = match numbers[..] {
            [] => return Err(port.clone()),
            // A fixed port. A service that starts beside its old instance shares the port with it.
            [number] if starts_beside(settings) || !own.contains(&number) => number,
            [_] => return Ok(None),
            _ if own.len() >= capacity => return Ok(None),
            _ => free_port(numbers, &BTreeSet::new(), &taken, view.port_range)
                .filter(|number| !taken.contains(number))
                .ok_or_else(|| port.clone())?,
        };
        taken.insert(number);
        ports.insert(port.clone(), number);
    }
    Ok(Some(ports))
}
