//! Finds the errors that began with a rollout, in either release.

use std::{cmp::Reverse, collections::BTreeSet};

use swell_values::{ids::ServiceName, units::Millis};
use swell_wire::processes::{
    ErrorKind, NEW_ERRORS_MAX, NewError, PrintedError, ProcessReports, ServiceProcesses,
};

use super::sample::Sample;

/// The errors that nobody printed before the rollout, which started `started_ago`. Stack traces and
/// frequent errors come first. None if the reports allow no comparison.
pub fn new_errors(
    sample: &Sample,
    reports: &ProcessReports,
    started_ago: Millis,
) -> Option<Vec<NewError>> {
    let known = known_before(reports, started_ago);
    let is_new = |error: &&PrintedError| !known.iter().any(|kind| kind.resembles(error.kind));
    let services = BTreeSet::from_iter(reports.values().flat_map(|report| report.services.keys()));

    let mut errors = Vec::new();
    let mut is_compared = false;
    for service in services {
        let has_both = has_both_releases(sample, reports, service);
        is_compared |= has_both;
        for processes in of_service(reports, service) {
            let of_new = processes.new_errors.iter().flatten().chain(&processes.shared_errors);
            for printed in of_new.filter(|error| has_both && is_new(error)) {
                let error = entry(&mut errors, service, printed);
                error.count = error.count.saturating_add(printed.count);
            }
            for printed in processes.latest_old_errors.iter().filter(is_new) {
                let error = entry(&mut errors, service, printed);
                error.old_count = error.old_count.saturating_add(printed.count);
            }
        }
    }

    errors.sort_by_key(|error| {
        Reverse((error.example.is_trace(), error.count.saturating_add(error.old_count)))
    });
    errors.truncate(NEW_ERRORS_MAX);
    (is_compared || !errors.is_empty()).then_some(errors)
}

/// The old release's errors, except those that it is known to have first printed in the rollout.
fn known_before(reports: &ProcessReports, started_ago: Millis) -> BTreeSet<ErrorKind> {
    let mut known = BTreeSet::new();
    for processes in reports.values().flat_map(|report| report.services.values()) {
        let is_recent = |kind: &ErrorKind| {
            let latest = processes.latest_old_errors.iter().find(|error| error.kind == *kind);
            latest.and_then(|error| error.first_ago).is_some_and(|ago| ago < started_ago)
        };
        known.extend(processes.old_errors.iter().flatten().filter(|kind| !is_recent(kind)));
    }
    known
}

/// The entry of `errors` for `printed`, which is added if it is missing.
fn entry<'e>(
    errors: &'e mut Vec<NewError>,
    service: &ServiceName,
    printed: &PrintedError,
) -> &'e mut NewError {
    let is_same = |one: &NewError| one.service == *service && one.kind.resembles(printed.kind);
    let place = errors.iter().position(is_same).unwrap_or(errors.len());
    if place == errors.len() {
        errors.push(NewError {
            service: service.clone(),
            kind: printed.kind,
            example: printed.example.clone(),
            count: 0,
            old_count: 0,
        });
    }
    &mut errors[place]
}

/// Whether the new release of `service` was observed, and also its old release if it has one.
fn has_both_releases(sample: &Sample, reports: &ProcessReports, service: &ServiceName) -> bool {
    let own = || of_service(reports, service);
    own().any(|one| one.new_errors.is_some())
        && (own().any(|one| one.old_errors.is_some()) || !sample.old_services.contains(service))
}

/// Each target's errors of `service` that no service of the old release has printed on any target.
/// None if one of the releases was not observed.
pub(super) fn only_new<'r>(
    sample: &Sample,
    reports: &'r ProcessReports,
    service: &'r ServiceName,
) -> Option<Vec<&'r PrintedError>> {
    if !has_both_releases(sample, reports, service) {
        return None;
    }

    let all = reports.values().flat_map(|report| report.services.values());
    let known: BTreeSet<&ErrorKind> =
        all.filter_map(|one| one.old_errors.as_ref()).flatten().collect();
    let printed = of_service(reports, service).filter_map(|one| one.new_errors.as_ref()).flatten();
    Some(printed.filter(|error| !known.iter().any(|kind| kind.resembles(error.kind))).collect())
}

/// Each target's processes of `service`.
pub(super) fn of_service<'r>(
    reports: &'r ProcessReports,
    service: &'r ServiceName,
) -> impl Iterator<Item = &'r ServiceProcesses> {
    reports.values().filter_map(move |report| report.services.get(service))
}
