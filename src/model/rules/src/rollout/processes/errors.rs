//! Finds the errors that only the new release prints, and the signal that follows from them.

use std::{cmp::Reverse, collections::BTreeSet};

use swell_records::rollout::processes::ProcessSymptom;
use swell_values::{ids::ServiceName, units::Millis};
use swell_wire::processes::{
    ErrorKind, NEW_ERRORS_MAX, NewError, PrintedError, ProcessReports, ServiceProcesses,
};

use super::{
    readings::{Bake, Requests},
    sample::Sample,
};

/// A stack trace must repeat this often on one target, over half of the bake within these limits.
/// Errors of the start, such as retries, are usually over by then.
const REPEATS_MIN: u64 = 3;
const STREAK_MIN: Millis = Millis::from_secs(2);
const STREAK_MAX: Millis = Millis::from_secs(30);

/// An outage is unlikely to begin this soon after the new process, so the release is suspected.
const WITH_THE_START: Millis = Millis::from_secs(3);

/// The errors that only the new release has printed, stack traces and frequent ones first. None if
/// the reports allow no comparison.
pub fn new_errors(sample: &Sample, reports: &ProcessReports) -> Option<Vec<NewError>> {
    let services = BTreeSet::from_iter(reports.values().flat_map(|report| report.services.keys()));
    let mut compared: Option<Vec<NewError>> = None;
    for service in services {
        let Some(printed) = only_new(sample, reports, service) else { continue };
        let errors = compared.get_or_insert_default();
        for PrintedError { kind, example, count, .. } in printed.into_iter().cloned() {
            match errors.iter_mut().find(|one| one.service == *service && one.kind.resembles(kind))
            {
                Some(known) => known.count = known.count.saturating_add(count),
                None => errors.push(NewError { service: service.clone(), kind, example, count }),
            }
        }
    }

    let mut errors = compared?;
    errors.sort_by_key(|error| Reverse((error.example.is_trace(), error.count)));
    errors.truncate(NEW_ERRORS_MAX);
    Some(errors)
}

/// Finds a stack trace that only the new release prints, and keeps printing. A service whose
/// requests are compared is left to that comparison, which knows whether users are harmed.
pub(super) fn repeated_trace(bake: &Bake<'_>, service: &ServiceName) -> Option<ProcessSymptom> {
    let elapsed = bake.latest.elapsed;
    let reports = &bake.latest.reports;
    let streak = Millis(bake.duration.0 / 2).clamp(STREAK_MIN, STREAK_MAX);
    if elapsed < streak
        || bake.awaits_requests
        || bake.latest.requests(service) != Requests::default()
    {
        return None;
    }

    let mut repeated = only_new(bake.sample, reports, service)?;
    repeated.retain(|error| {
        let is_current = error.last_ago.0 < elapsed.0 / 2;
        let is_lasting = error.streak_count >= REPEATS_MIN && error.streak >= streak;
        error.example.is_trace() && is_current && is_lasting
    });

    // While the old release runs, an outage shows in its output too.
    let is_old_running = of_service(reports, service).any(|processes| processes.is_old_running);
    let may_be_outage = |error: &PrintedError| {
        !is_old_running && error.is_connection_error && error.first_after > WITH_THE_START
    };
    let worst = repeated.iter().max_by_key(|error| (!may_be_outage(error), error.count))?;
    let alike = || repeated.iter().filter(|error| error.kind.resembles(worst.kind));
    let count = alike().map(|error| error.count).fold(0, u64::saturating_add);
    Some(if alike().any(|error| may_be_outage(error)) {
        ProcessSymptom::ConnectionErrors { count }
    } else {
        ProcessSymptom::Errors { count }
    })
}

/// Each target's errors of `service` that no service of the old release has printed on any target.
/// None if one of the releases was not observed.
fn only_new<'r>(
    sample: &Sample,
    reports: &'r ProcessReports,
    service: &'r ServiceName,
) -> Option<Vec<&'r PrintedError>> {
    let own = || of_service(reports, service);
    let lacks_old =
        sample.old_services.contains(service) && own().all(|one| one.old_errors.is_none());
    if lacks_old || own().all(|one| one.new_errors.is_none()) {
        return None;
    }

    let all = reports.values().flat_map(|report| report.services.values());
    let known: BTreeSet<&ErrorKind> =
        all.filter_map(|one| one.old_errors.as_ref()).flatten().collect();
    let printed = own().filter_map(|one| one.new_errors.as_ref()).flatten();
    Some(printed.filter(|error| !known.iter().any(|kind| kind.resembles(error.kind))).collect())
}

fn of_service<'r>(
    reports: &'r ProcessReports,
    service: &'r ServiceName,
) -> impl Iterator<Item = &'r ServiceProcesses> {
    reports.values().filter_map(move |report| report.services.get(service))
}
