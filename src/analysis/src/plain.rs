//! The plain rule: compares requests instead of users. It also works with few users, but it is meant for one look at a bake's end.

use crate::{
    limits::{Limits, REQUESTS_MIN},
    report::Report,
    statistics::{Rate, burst},
    totals::Totals,
};

/// Failed or slow requests below which the rule never holds.
const EVENTS_MIN: f64 = 5.0;

/// The error rate must grow by at least this share of all requests.
const ERROR_GROWTH_MIN: f64 = 0.002;

/// Standard deviations by which a difference must exceed chance.
const DEVIATIONS_MIN: f64 = 3.0;

/// Whether the new release's error rate is above the limit, even without its worst burst.
pub(crate) fn has_more_errors(report: &Report, old: &Totals, limits: Limits) -> bool {
    let errors = report.new.errors.saturating_sub(burst(report.seconds.values().map(|second| second.errors)));
    let (new, old) = (Rate::new(errors, report.new.requests), Rate::new(old.errors, old.requests));
    new.events >= EVENTS_MIN
        && new.share() > (old.share() * limits.error_ratio()).max(old.share() + ERROR_GROWTH_MIN)
        && new.excess_over(old, 1.0) >= DEVIATIONS_MIN
}

/// Whether the new release's median or 99th percentile is above the limit.
pub(crate) fn is_slower(report: &Report, old: &Totals, limits: Limits) -> bool {
    let (new, old) = (&report.new.latencies, &old.latencies);
    if new.count().min(old.count()) < REQUESTS_MIN {
        return false;
    }
    [0.5, 0.99].into_iter().any(|quantile| {
        let Some(slow_us) = old.quantile(quantile).map(|old_us| limits.slow_us(old_us)) else { return false };
        let [new, old] = [new, old].map(|side| Rate::new(side.count_above(slow_us), side.count()));
        new.events >= EVENTS_MIN
            && new.excess_over_share(1.0 - quantile) >= DEVIATIONS_MIN
            && new.excess_over(old, 1.0) >= DEVIATIONS_MIN
    })
}
