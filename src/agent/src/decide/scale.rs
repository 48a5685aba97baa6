//! Follows changes of the services and counts within a release. Each instance comes or goes by
//! itself, so one that fails holds up no other. Pure.

use super::{
    capacity::{blocked, free_ports, is_in_the_way},
    status::{instance_state, is_ready},
    step::Step,
    view::{Alarm, View, count_of},
};
use crate::state::journal::{Instance, Role};
use swell_records::fleet::observation::InstanceState;
use swell_values::ids::ServiceName;
use swell_wire::desired::DesiredRelease;

/// Dismisses an instance of a service that has more than `release` asks for. Instances that do not
/// serve go first, and then the newest.
pub(super) fn surplus(view: &View<'_>, release: &DesiredRelease) -> Option<Step> {
    let is_surplus = |instance: &&Instance| {
        instance.is_of(release)
            && view.instances_of(release, &instance.service).len()
                > count_of(release, &instance.service)
    };
    let is_idle =
        |instance: &Instance| instance_state(view, instance) != Some(InstanceState::Serving);
    let first = view.staying().filter(is_surplus).max_by_key(|one| (is_idle(one), one.id))?;
    Some(Step::Dismiss(first.id))
}

/// The next step of a target that [has switched](View::is_switched_to) to `release`.
pub(super) fn scale(view: &View<'_>, release: &DesiredRelease, alarm: &mut Alarm) -> Option<Step> {
    let mut joining = view.staying().filter(|instance| instance.role == Role::Joining);
    if let Some(proven) = joining.find(|instance| is_ready(view, instance, alarm)) {
        return Some(Step::Admit(proven.id));
    }

    if view.is_complete(release) {
        // This switch changes no instance. It records the services, and ends a failure.
        let active = view.journal.active.as_ref()?;
        let has_recovered = view.has_failed(release) && !view.lacks_secrets;
        let is_recorded = active.services.iter().eq(release.services.keys());
        return (has_recovered || !is_recorded).then_some(Step::Switch);
    }

    // A step that records a failure begins a backoff, so those steps come last.
    let short = release.services.keys().filter(|service| view.is_short(release, service));
    let steps = short.filter_map(|service| add(view, release, service));
    let step = steps.min_by_key(|step| match step {
        Step::Add { .. } => 0,
        Step::Fetch => 1,
        _ => 2,
    })?;
    (matches!(step, Step::Add { .. }) || alarm.is_due(view.hold_until)).then_some(step)
}

/// The step that brings `service` closer to a further instance, or that says why none can start.
fn add(view: &View<'_>, release: &DesiredRelease, service: &ServiceName) -> Option<Step> {
    if view.refused.contains_key(service) {
        return Some(Step::Refuse);
    }

    // A service that runs here has its own files and secrets, whatever the others lack.
    let is_new = view.instances_of(release, service).is_empty();
    if is_new && (view.lacks_secrets || !view.has_files(release)) {
        return (!view.fetching).then_some(Step::Fetch);
    }

    let is_obstacle = |instance: &Instance| is_in_the_way(instance, release, service);
    if view.journal.instances.iter().any(is_obstacle) {
        return blocked(view, service, is_obstacle);
    }
    match free_ports(view, release, service, release.services.get(service)?) {
        Ok(Some(ports)) => Some(Step::Add { service: service.clone(), ports }),
        Ok(None) => blocked(view, service, |instance| instance.service == *service),
        Err(port) => Some(Step::NoPort { service: service.clone(), port }),
    }
}
