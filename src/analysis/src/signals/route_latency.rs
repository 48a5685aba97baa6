//! The signal for one route that has become far slower. It only pauses, because the route may do
//! more work on purpose, or be so rare that its cache is still cold.

use crate::{
    concern::{Concern, Count, Severity, Symptom},
    limits::Limits,
    report::routes::RouteReport,
    report::{Report, Typical},
    signal::{Case, Notes, Signal},
    statistics::Rate,
};

/// Each process of a service may be slow at its first request for a route, so a few are allowed.
const SLOW_USERS_MIN: f64 = 8.0;

/// The share of the route's requests that must be slow.
const SLOW_SHARE_MIN: f64 = 0.75;

/// Seconds after the warm-up until a stall can no longer account for that share.
const SECONDS_MIN: u32 = 30;

pub(super) struct RouteLatency;

impl Signal for RouteLatency {
    fn budget(&self) -> f64 {
        0.04
    }

    fn examine(&self, case: &Case<'_>, notes: &mut Notes) -> Vec<Concern> {
        let Case { report, rules, .. } = case;
        let mut concerns = Vec::new();
        if !rules.has_sequential_tests() || case.warm_up.may_be_cold() {
            return concerns;
        }

        for (name, route) in report.routes() {
            let Some(slow_us) = threshold_us(route, rules.limits) else { continue };
            let new = Count::slow(&route.new, slow_us);
            if new.share() < SLOW_SHARE_MIN {
                continue;
            }

            let old = Count::slow(&route.old, slow_us);
            let concern = Concern::new(Symptom::Latency, Severity::Pause, new, old).on(name);
            if case.accepted(Symptom::Latency).any(|accepted| accepted.covers(&concern)) {
                continue;
            }

            let users = slow_users(route.new_users.values(), slow_us);
            let control = slow_users(route.control_users.values(), slow_us);
            if notes.proves(users.evidence_above(control, 0.0), report.routes().count())
                && users.events >= SLOW_USERS_MIN
                && timed_seconds(report) >= SECONDS_MIN
            {
                concerns.push(concern);
            }
        }
        concerns
    }
}

/// Twice the limit for the median, and beyond the limit for most of the old release's requests.
pub(super) fn threshold_us(route: &RouteReport, limits: Limits) -> Option<f64> {
    let median = limits.slow_us(route.old.latencies.quantile(0.5)?);
    let most = limits.slow_us(route.old.latencies.quantile(0.8)?);
    Some(most.max(2.0 * median))
}

fn slow_users(users: impl Iterator<Item = Typical>, slow_us: f64) -> Rate {
    Rate::of_shares(users.map(|user| f64::from(user.latency_us() > slow_us)))
}

/// Seconds from the first timed request to the last.
fn timed_seconds(report: &Report) -> u32 {
    let counts = report.each_second(|second| second.new.count.max(second.control.count));
    let mut seconds = counts.filter(|(_, count)| *count > 0).map(|(second, _)| second);
    let latest = seconds.next().unwrap_or_default();
    latest - seconds.last().unwrap_or(latest)
}
