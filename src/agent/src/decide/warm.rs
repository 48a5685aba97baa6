//! Decides when instances of an earlier release that run beside their successors stay warm, return,
//! or leave. Pure.
//!
//! A service has room for two sets of instances, so kept ones and current ones leave no room for a
//! third. The instances that have the traffic stay.

use super::{
    status::{fault, instance_state},
    step::Step,
    view::{Alarm, Process, View},
};
use crate::state::journal::{Instance, Role};
use swell_records::fleet::observation::InstanceState;
use swell_wire::desired::DesiredRelease;

/// The next step of the instances that are [kept](Instance::is_kept).
pub(super) fn kept_instances(
    view: &View<'_>,
    release: &DesiredRelease,
    alarm: &mut Alarm,
) -> Option<Step> {
    view.staying().filter(|instance| instance.is_kept()).find_map(|instance| {
        if instance.is_of(release) && release.services.contains_key(&instance.service) {
            take_back(view, instance, alarm)
        } else if displaces_current(view, instance, release) {
            Some(Step::Reinstate(instance.id))
        } else if instance.is_kept_by(release) {
            (instance.role != Role::Warm).then_some(Step::KeepWarm(instance.id))
        } else {
            Some(Step::Leave(instance.id))
        }
    })
}

/// Takes a warm instance back. A hung instance is stopped first, so that a fault from its warm
/// period does not count as a failure of this attempt.
fn take_back(view: &View<'_>, instance: &Instance, alarm: &mut Alarm) -> Option<Step> {
    match view.process(instance) {
        _ if instance.role != Role::Warm => None,
        Process::Up { stopping: true, .. } => None,
        Process::Up { .. } if fault(view, instance, alarm).is_some() => {
            Some(Step::Stop(instance.id))
        }
        Process::Up { .. } | Process::Down { .. } => Some(Step::Return(instance.id)),
    }
}

/// Whether `kept`, and not the current instance of its service, should serve until `release` has an
/// instance of its own.
fn displaces_current(view: &View<'_>, kept: &Instance, release: &DesiredRelease) -> bool {
    let current = || {
        view.staying().filter(|other| other.role == Role::Current && other.service == kept.service)
    };
    let answers =
        matches!(instance_state(view, kept), Some(InstanceState::Serving | InstanceState::Warm));
    // The current release was abandoned in one of three ways: for the kept release, for a third
    // release that keeps it warm, or for a third release during a rollback to it.
    let has_traffic = kept.was_started_for(release)
        || kept.is_kept_by(release)
        || (kept.role == Role::New && !current().any(|other| other.is_kept_by(release)));
    answers && has_traffic && !current().any(|other| other.release == release.release)
}
