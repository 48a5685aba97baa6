//! The signal of new errors. An error counts if it comes with a large share of a route's requests,
//! or of a worker's work, and keeps coming. Its form does not matter.

use std::collections::BTreeSet;

use swell_analysis::Route;
use swell_records::rollout::processes::ProcessSymptom;
use swell_values::{ids::ServiceName, units::Millis};
use swell_wire::processes::PrintedError;

use super::{
    errors::{of_service, only_new},
    readings::Bake,
    tally::{Span, Tally, last_thirds, length_of},
};

/// The fewest errors that show a rate, and the fewest of them in the last third of their time.
const ERRORS_MIN: f64 = 8.0;
const LATE_ERRORS_MIN: f64 = 2.0;

/// The share of a worker's lines that is large. A job may print other lines before it fails.
const LINES_SHARE: f64 = 0.25;

/// A worker that prints little has no lines to compare with. Its errors must then come this often,
/// or amount to this share of the lines that its old release printed.
const ERROR_EVERY: Millis = Millis::from_secs(5);
const OLD_LINES_SHARE: f64 = 0.1;

/// The share of all requests that is large, whichever routes they are for.
const REQUESTS_SHARE: f64 = 0.125;

/// Errors for fewer requests must amount to this share of one route's, and follow them in time.
const ROUTE_SHARE: f64 = 0.5;
const CORRELATION_MIN: f64 = 0.5;
/// The standard errors by which that correlation must exceed zero. It is tested often.
const CORRELATION_SCORE: f64 = 4.0;
/// Number of spans that are enough to show such a correlation.
const CORRELATION_SPANS: usize = 40;

/// Errors that come more often are not taken for a timer's. With many requests, the irregular
/// arrival of the gateways' reports would make any error seem to follow the clock.
const TIMER_EVERY_MIN: Millis = Millis(400);

/// One client is assumed to cause this many errors with each request, since its requests may be
/// reported later than the errors.
const ERRORS_PER_REQUEST: f64 = 1.25;

/// An outage is unlikely to begin this soon after the new process, so the release is suspected.
const WITH_THE_START: Millis = Millis::from_secs(3);

/// A worker that printed this many lines before its first error did its work at first.
const GOOD_LINES_MIN: u64 = 8;

/// An error is being printed if it was within this time. Two errors that began within it began
/// together.
const LATELY: Millis = Millis::from_secs(15);

/// Finds new errors that come at a high rate.
pub(super) fn frequent_errors(bake: &Bake<'_>, service: &ServiceName) -> Option<ProcessSymptom> {
    let suspects = Suspects::of(bake, service)?;
    let spans = suspects.spans();
    let has_lasted = length_of(spans) >= bake.lasting() && !bake.awaits_requests;
    if !has_lasted || !suspects.is_frequent(ERRORS_MIN) {
        return None;
    }

    let count = suspects.errors.iter().map(|error| error.count).fold(0, u64::saturating_add);
    Some(if suspects.may_be_outage(bake, service) {
        ProcessSymptom::ConnectionErrors { count }
    } else {
        ProcessSymptom::Errors { count }
    })
}

/// Whether a new error is being printed, and its rate is not known yet.
pub(super) fn is_rate_unknown(bake: &Bake<'_>, service: &ServiceName) -> bool {
    let Some(suspects) = Suspects::of(bake, service) else { return false };
    let spans = suspects.spans();
    let is_printed = suspects.errors.iter().any(|error| error.last_ago < LATELY);
    if length_of(spans) < bake.lasting() {
        return is_printed;
    }
    if suspects.is_frequent(ERRORS_MIN) {
        return false;
    }
    let may_follow_route = spans.len() < CORRELATION_SPANS && !suspects.routes().is_empty();
    suspects.is_frequent(LATE_ERRORS_MIN) || is_printed && may_follow_route
}

/// The new errors of a service that could pause its rollout.
struct Suspects<'a> {
    /// One for each target and kind.
    errors: Vec<&'a PrintedError>,
    origins: BTreeSet<u64>,
    tally: &'a Tally,
    has_requests: bool,
}

impl<'a> Suspects<'a> {
    fn of(bake: &Bake<'a>, service: &'a ServiceName) -> Option<Self> {
        let tally = bake.tally(service)?;
        let mut errors = only_new(bake.sample, &bake.latest.reports, service)?;
        // Some libraries log a deprecation as an error, each time that they are called.
        errors.retain(|error| !error.example.message.to_lowercase().contains("depreca"));

        let mut origins = BTreeSet::from_iter(errors.iter().map(|error| error.kind.origin));
        let has_requests =
            tally.spans.iter().any(|span| span.requests.new.max(span.requests.old) > 0);
        if has_requests {
            // One request may print several errors, and must not count as several requests.
            let counts = Span::sum(&tally.spans).errors;
            origins =
                origins.into_iter().max_by_key(|origin| counts.get(origin)).into_iter().collect();
            errors.retain(|error| origins.contains(&error.kind.origin));
        }
        (!errors.is_empty()).then_some(Self { errors, origins, tally, has_requests })
    }

    /// The spans from the first error on.
    fn spans(&self) -> &'a [Span] {
        let spans = &self.tally.spans;
        &spans[spans.iter().position(|span| self.count(span) > 0.0).unwrap_or(spans.len())..]
    }

    fn count(&self, span: &Span) -> f64 {
        self.origins.iter().filter_map(|origin| span.errors.get(origin)).map(|n| *n as f64).sum()
    }

    /// The errors without those of failed requests, which the judge of traffic weighs.
    fn quiet_count(&self, span: &Span) -> f64 {
        self.count(span) - span.requests.failed as f64
    }

    /// Whether there were at least `least` errors at a high rate, which has not fallen since.
    fn is_frequent(&self, least: f64) -> bool {
        let all = Span::sum(self.spans());
        let late = Span::sum(last_thirds(self.spans(), 1));
        if self.quiet_count(&all) < least || self.quiet_count(&late) < LATE_ERRORS_MIN {
            return false;
        }
        if !self.has_requests {
            return self.is_much_of_work(&all) && self.is_much_of_work(&late);
        }

        let of_others = self.quiet_count(&all) - ERRORS_PER_REQUEST * of_one_client(&all);
        if of_others < least.max(self.quiet_count(&all) / 3.0) {
            return false;
        }
        let is_large =
            |span: &Span| self.quiet_count(span) >= REQUESTS_SHARE * span.requests.new as f64;
        if is_large(&all) && is_large(&late) && !self.follows_clock() {
            return true;
        }
        self.routes().iter().any(|route| self.follows_route(route))
    }

    fn is_much_of_work(&self, span: &Span) -> bool {
        let errors = self.count(span);
        let old_lines = self.tally.usual_lines(span.new.time);
        let is_often = errors * ERROR_EVERY.0 as f64 >= span.new.time.0 as f64;
        let replaces_work = old_lines >= LATE_ERRORS_MIN && errors >= OLD_LINES_SHARE * old_lines;
        errors >= LINES_SHARE * span.new.lines as f64 && (is_often || replaces_work)
    }

    /// Whether time explains the errors better than requests do, as it does those of a timer or a
    /// probe. They would look like a large share of a canary's few requests.
    fn follows_clock(&self) -> bool {
        let spans = self.spans();
        let all = Span::sum(spans);
        if self.count(&all) * (TIMER_EVERY_MIN.0 as f64) > all.new.time.0 as f64 {
            return all.requests.new == 0;
        }
        let misfit = |cause: fn(&Span) -> u64| -> f64 {
            let rate = self.count(&all) / cause(&all).max(1) as f64;
            spans.iter().map(|span| (self.count(span) - rate * cause(span) as f64).powi(2)).sum()
        };
        // Requests at a steady rate fit as well as time does, but for rounding.
        let rounding = spans.len() as f64 / 4.0;
        let of_clock = misfit(|span| span.new.time.0) + rounding;
        all.requests.new == 0 || misfit(|span| span.requests.new) > of_clock
    }

    /// The routes of whose requests the errors would be a large share.
    fn routes(&self) -> Vec<Route> {
        let all = Span::sum(self.spans());
        let errors = self.quiet_count(&all);
        let fits = |requests: u64| {
            let share = errors / requests as f64;
            errors >= LATE_ERRORS_MIN && (ROUTE_SHARE..=1.0 / ROUTE_SHARE).contains(&share)
        };
        let routes = all.requests.routes.into_iter();
        routes.filter(|(_, requests)| fits(*requests)).map(|(route, _)| route).collect()
    }

    /// Whether the errors come when `route` is asked for. Output does not say which request it is
    /// about, and some route always has about as many requests as a rare error has occurrences.
    ///
    /// Everything rises with the traffic, so only the departures from each one's usual share of a
    /// span's requests are correlated.
    fn follows_route(&self, route: &Route) -> bool {
        let spans = self.spans();
        let all = Span::sum(spans);
        let departures = |count: &dyn Fn(&Span) -> f64| -> Vec<f64> {
            let share = count(&all) / all.requests.new.max(1) as f64;
            let of_span = |span: &Span| {
                let requests = span.requests.new as f64;
                (count(span) - share * requests) / (requests + 1.0).sqrt()
            };
            spans.iter().map(of_span).collect()
        };
        let errors = departures(&|span| self.count(span));
        let requests =
            departures(&|span| span.requests.routes.get(route).map_or(0.0, |n| *n as f64));

        let product = |one: &[f64], other: &[f64]| -> f64 {
            one.iter().zip(other).map(|(one, other)| one * other).sum()
        };
        let scale = (product(&errors, &errors) * product(&requests, &requests)).sqrt();
        let correlation = product(&errors, &requests) / scale.max(f64::EPSILON);
        // Fisher's transformation, capped so that a few spans cannot be enough.
        let score = correlation.min(0.9).atanh() * (spans.len().saturating_sub(3) as f64).sqrt();
        correlation >= CORRELATION_MIN && score >= CORRELATION_SCORE
    }

    /// Whether an outage of another system would explain the errors. While the old release runs, an
    /// outage shows in its output too, though perhaps in other words. Afterward, the sign of one is
    /// that the new release did its work at first.
    fn may_be_outage(&self, bake: &Bake<'_>, service: &ServiceName) -> bool {
        let processes = || of_service(&bake.latest.reports, service);
        let mut old = processes().filter(|one| one.is_old_running).peekable();
        if old.peek().is_some() {
            let mut old_errors = old.flat_map(|one| &one.latest_old_errors);
            return old_errors.any(|old| self.errors.iter().any(|new| began_together(old, new)));
        }

        let spans = self.spans();
        if spans.iter().take(3).any(Span::has_both) {
            return false;
        }
        let earlier = &self.tally.spans[..self.tally.spans.len() - spans.len()];
        let worked_at_first = Span::sum(earlier).new.lines >= GOOD_LINES_MIN;
        let Some(worst) = self.errors.iter().max_by_key(|error| error.count) else { return false };
        worked_at_first || worst.is_connection_error && worst.first_after > WITH_THE_START
    }
}

/// Whether the old release began to print `old` when the new one began to print `new`, and about
/// as often.
fn began_together(old: &PrintedError, new: &PrintedError) -> bool {
    let apart = old.first_ago.zip(new.first_ago).map(|(old, new)| Millis(old.0.abs_diff(new.0)));
    apart.is_some_and(|apart| apart < LATELY)
        && old.first_after > WITH_THE_START
        && old.count >= (new.count / 4).max(2)
}

/// The most requests of `span` that one stranger can have sent.
fn of_one_client(span: &Span) -> f64 {
    let clients = &span.requests.clients;
    let known = clients.iter().filter(|(client, _)| client.is_some());
    let busiest = known.map(|(_, requests)| *requests).max().unwrap_or(0);
    busiest as f64 + clients.get(&None).map_or(0.0, |requests| *requests as f64)
}
