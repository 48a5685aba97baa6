//! The signal for failed requests on one route, which the errors of other routes would hide.

use std::f64::consts::LN_2;

use crate::{
    carried::Pooled,
    concern::{Concern, Count, Severity, Symptom},
    limits::REQUESTS_MIN,
    plain,
    report::routes::{ROUTES_MAX, RouteReport},
    sequential,
    signal::{Case, Notes, Signal},
    statistics::Rate,
};

/// A route looks broken if its share of failures has risen by this much.
const RISE_MIN: f64 = 0.25;

/// Standard deviations by which that rise must exceed chance. It is high, as there are many routes.
const DEVIATIONS_MIN: f64 = 4.0;

/// Without a control group, a route must fail this many requests, and this share of them.
const UNCOMPARED_ERRORS_MIN: u64 = 10;
const UNCOMPARED_SHARE_MIN: f64 = 0.9;

pub(crate) struct RouteFailures;

impl Signal for RouteFailures {
    fn budget(&self) -> f64 {
        0.25
    }

    fn examine(&self, case: &Case<'_>, notes: &mut Notes) -> Vec<Concern> {
        let report = &case.report;
        let earlier = &case.context.carried.routes;
        let mut carried = earlier.clone();
        let mut concerns = Vec::new();

        // A scanner's errors hide nothing among the regular users.
        if is_proven(case, &report.regulars, notes) {
            concerns.push(concern(Severity::RollBack, &report.regulars));
        }

        for (name, route) in report.routes() {
            let new = Count::failed(&route.new);
            let lasting = plain::lasting_route_errors(report, route, case.rules.shares);
            let before = carried.remove(name.as_str()).unwrap_or_default();
            let pooled = before.with(new, lasting, Count::failed(&route.old));
            if pooled.new.requests < REQUESTS_MIN && carried.len() < ROUTES_MAX {
                carried.insert(name.to_string(), pooled);
            }

            if is_proven(case, route, notes) {
                concerns.push(concern(Severity::RollBack, route).on(name));
            } else if new.share() >= RISE_MIN && looks_broken(case, pooled) {
                let concern = concern(Severity::PauseAtEnd, route).on(name);
                concerns.push(Concern { new: pooled.new, old: pooled.old, ..concern });
            }
        }

        notes.carried.routes = carried;
        concerns.sort_by_key(|concern| concern.route.is_none());
        concerns
    }
}

fn concern(severity: Severity, route: &RouteReport) -> Concern {
    Concern::new(Symptom::Errors, severity, Count::failed(&route.new), Count::failed(&route.old))
        .with_examples(&route.failures)
}

fn is_proven(case: &Case<'_>, route: &RouteReport, notes: &mut Notes) -> bool {
    let Case { report, rules, .. } = case;
    if !rules.shares.has_control() {
        return has_stopped_working(case, route);
    }
    if !rules.has_sequential_tests() || route.new.errors == 0 {
        return false;
    }

    // Half of the larger of two e-values is an e-value too.
    let evidence =
        sequential::errors(report, &route.marks, rules).max(fails_most_users(case, route));
    notes.proves(evidence - LN_2, report.routes().count() + 1)
}

/// Evidence that the route fails most of its users. It also counts the users who were served, and
/// so needs half as many failures as a bet on the failures alone.
fn fails_most_users(Case { report, rules, .. }: &Case<'_>, route: &RouteReport) -> f64 {
    if Count::failed(&route.new).share() < 0.5 {
        return f64::NEG_INFINITY;
    }

    // Whatever speaks for the new release counts by request, and whatever against it by user.
    let failed = u64::from(sequential::lasting_users(report, &route.marks, rules.shares));
    let served = route.new.requests.saturating_sub(route.new.errors);
    let new = Rate::new(failed, failed.saturating_add(served));
    let served_by_old = route.control_users.iter().count() as u64;
    let old = Rate::new(route.old.errors, route.old.errors.saturating_add(served_by_old));

    if new.share() > rules.limits.error_share_max(old.share()) {
        new.evidence_above(old, 0.0)
    } else {
        f64::NEG_INFINITY
    }
}

/// Whether nearly all requests fail on a route that the old release served before the switch, and
/// the old release's errors are too few to have included such failures.
fn has_stopped_working(case: &Case<'_>, route: &RouteReport) -> bool {
    let all = Count::failed(&case.report.new);
    let usual = Count::failed(&case.old).share() * all.requests as f64;
    let lasting = route.new.errors.min(plain::lasting_errors(&case.report, case.rules.shares));

    lasting >= UNCOMPARED_ERRORS_MIN
        && Count::failed(&route.new).share() >= UNCOMPARED_SHARE_MIN
        && all.affected as f64 - usual > lasting as f64 / 2.0
}

fn looks_broken(case: &Case<'_>, pooled: Pooled) -> bool {
    let new = pooled.new_rate();
    let old = pooled.old_rate();
    let limit = case.rules.limits.error_share_max(old.share()).max(old.share() + RISE_MIN);

    (pooled.new.is_total() || new.events >= plain::EVENTS_MIN)
        && new.share() > limit
        && new.deviations_above(old, 0.0) >= DEVIATIONS_MIN
}
