//! The plain rule, which compares requests instead of users. It works even with few users, but it
//! is meant to be applied only once, at the end of a bake.

use crate::{
    limits::{Limits, REQUESTS_MIN, Rules},
    report::routes::RouteReport,
    report::{Report, Second},
    sequential::{Marks, marks_of, users_in_bursts},
    split::{Shares, Side},
    statistics::{Rate, bursts, occasions},
    totals::Totals,
};

/// Minimum number of failed or slow requests for the rule to fire.
pub(crate) const EVENTS_MIN: f64 = 5.0;

/// Standard deviations by which a difference must exceed chance.
const DEVIATIONS_MIN: f64 = 3.0;

/// Whether the new release's error rate is above the limit, even after discounting short bursts and
/// one unlucky user.
pub(crate) fn has_more_errors(report: &Report, old: &Totals, rules: &Rules) -> bool {
    let old = Rate::of_old(old);
    let holds = |excused: u64| {
        let new = Rate::new(report.new.errors.saturating_sub(excused), report.new.requests);
        exceeds_limit(new, old, rules.limits)
    };

    // Test without the discounts first. Computing them takes far longer, and a good release rarely
    // needs them.
    holds(0)
        && holds(in_bursts(report, |second| second.errors).saturating_add(of_unlucky_user(
            report,
            &report.marks,
            rules.shares,
        )))
}

/// Whether the rate of errors `new` is above the limit, and not by chance.
pub(crate) fn exceeds_limit(new: Rate, old: Rate, limits: Limits) -> bool {
    new.events >= EVENTS_MIN
        && new.share() > limits.error_share_max(old.share())
        && new.excess_over(old, 1.0) >= DEVIATIONS_MIN
}

/// The new release's errors that neither a burst nor one unlucky user explains. Each burst counts
/// as one error, so that rare requests still add up.
pub(crate) fn lasting_errors(report: &Report, shares: Shares) -> u64 {
    let seconds = report.each_second(|second| second.errors).filter(|(_, errors)| *errors > 0);
    let outside_bursts =
        report.new.errors.saturating_sub(in_bursts(report, |second| second.errors));
    let errors = outside_bursts.max(occasions(seconds.map(|(second, _)| second)));
    errors.min(report.new.errors).saturating_sub(of_unlucky_user(report, &report.marks, shares))
}

/// Like [`lasting_errors`], for one route.
pub(crate) fn lasting_route_errors(report: &Report, route: &RouteReport, shares: Shares) -> u64 {
    let in_bursts = users_in_bursts(&route.marks, shares, Side::New);
    let outside_bursts = route.new.errors.saturating_sub(in_bursts.into());
    let seconds = marks_of(&route.marks, shares, Side::New).map(|mark| mark.first);
    let errors = outside_bursts.max(occasions(seconds));
    errors.saturating_sub(of_unlucky_user(report, &route.marks, shares))
}

/// Whether the new release's median or 99th percentile is above the limit, even after discounting
/// short stalls, and the slow requests before the Unix second `warm_at`.
pub(crate) fn is_slower(report: &Report, old: &Totals, limits: Limits, warm_at: u32) -> bool {
    let new = &report.new.latencies;
    let old = &old.latencies;
    if new.count().min(old.count()) < REQUESTS_MIN {
        return false;
    }

    let holds = |quantile: f64, stalled: u64| {
        let Some(slow_us) = old.quantile(quantile).map(|old_us| limits.slow_us(old_us)) else {
            return false;
        };
        let new = Rate::new(new.count_above(slow_us).saturating_sub(stalled), new.count());
        let old = Rate::new(old.count_above(slow_us), old.count());
        new.events >= EVENTS_MIN
            && new.excess_over_share(1.0 - quantile) >= DEVIATIONS_MIN
            && new.excess_over(old, 1.0) >= DEVIATIONS_MIN
    };

    let cold = report.each_second(|second| second.slow).filter(|(at, _)| *at < warm_at);
    let cold = cold.map(|(_, slow)| slow).fold(0, u64::saturating_add);
    [0.5, 0.99].into_iter().any(|quantile| {
        holds(quantile, cold)
            && holds(quantile, cold.saturating_add(in_bursts(report, |second| second.slow)))
    })
}

/// The number of events in the whole bake that are due to bursts. For a long bake, this is
/// extrapolated from the seconds that the report still has.
fn in_bursts(report: &Report, count: fn(Second) -> u64) -> u64 {
    let covered: f64 = report.seconds.values().map(|second| second.requests as f64).sum();
    (bursts(report.each_second(count)) as f64 * (report.new.requests as f64 / covered.max(1.0)))
        as u64
}

/// How many more errors the new arm's worst user has than its second worst.
///
/// A busy client that fails with every release has to land in one arm or the other. Its errors are
/// discounted only up to the number that the baseline's error rate predicts.
fn of_unlucky_user<const MAX: usize>(report: &Report, marks: &Marks<MAX>, shares: Shares) -> u64 {
    if !shares.has_control() {
        return 0;
    }
    let mut worst = 0;
    let mut next = 0;
    for failures in marks_of(marks, shares, Side::New) {
        (worst, next) = (failures.count.max(worst), failures.count.min(worst).max(next));
    }

    let requests: f64 =
        [&report.new, &report.paired, &report.rest].iter().map(|arm| arm.requests as f64).sum();
    let usual_errors =
        requests * Rate::new(report.baseline.errors, report.baseline.requests).share();
    u64::from(worst - next).min(usual_errors as u64)
}
