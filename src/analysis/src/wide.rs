//! The wide rule, for a release that has all the traffic and so no control group. It compares the
//! release with the old release's last minutes.
//!
//! Load changes over time, and the rule is applied every second. Its limits are therefore twice as
//! wide as those of the plain rule.

use crate::{
    bounded::Merge,
    histogram::latency_of,
    limits::{Limits, REQUESTS_MIN},
    report::{Report, Second, Typical},
    statistics::{Rate, bursts},
};

/// Lengths in seconds of the trailing windows over which errors are counted. The short windows
/// detect a release that breaks late.
const WINDOWS: [usize; 3] = [15, 60, usize::MAX];

const ERRORS_MIN: f64 = 10.0;

/// Minimum absolute increase of the error rate, as a share of all requests.
const ERROR_GROWTH_MIN: f64 = 0.02;

/// Standard deviations by which the errors must exceed chance.
const DEVIATIONS_MIN: f64 = 4.5;

/// Seconds are pooled into stretches of at least this many requests.
const STRETCH_REQUESTS: u64 = 10;

/// How many of the latest `STRETCHES` stretches must be slow.
const SLOW_STRETCHES: usize = 10;
const STRETCHES: usize = 12;

/// Whether the error rate is far above the baseline's, even after discounting short bursts.
pub(crate) fn has_more_errors(report: &Report, limits: Limits) -> bool {
    let old = Rate::of_old(&report.baseline);
    WINDOWS.into_iter().any(|length| {
        let window = |count: fn(Second) -> u64| report.each_second(count).take(length);
        let sum = |count| window(count).map(|(_, count)| count).fold(0, u64::saturating_add);
        let requests = sum(|second| second.requests);
        let errors =
            sum(|second| second.errors).saturating_sub(bursts(window(|second| second.errors)));
        is_far_above(Rate::new(errors, requests), old, limits)
    })
}

pub(crate) fn is_far_above(new: Rate, old: Rate, limits: Limits) -> bool {
    let ratio = 2.0 * limits.error_ratio() - 1.0;
    new.requests.min(old.requests) >= REQUESTS_MIN as f64
        && new.events >= ERRORS_MIN
        && new.share() > (old.share() * ratio).max(old.share() + ERROR_GROWTH_MIN)
        && new.excess_over(old, limits.error_margin()) >= DEVIATIONS_MIN
}

/// Whether the typical request has been far slower than the baseline's for ten seconds or more.
pub(crate) fn is_slower(report: &Report, limits: Limits) -> bool {
    if report.baseline.latencies.count() < REQUESTS_MIN {
        return false;
    }
    let (mean, standard_error) = report.baseline.latencies.mean_bucket();
    let old_us = latency_of(mean + 2.0 * standard_error);
    let slow_us = 2.0 * limits.slow_us(old_us) - old_us;
    let mut pooled = Typical::default();
    let stretches = report.seconds.values().filter_map(|second| {
        pooled.merge(second.new);
        (pooled.count >= STRETCH_REQUESTS).then(|| std::mem::take(&mut pooled))
    });
    stretches.take(STRETCHES).filter(|stretch| stretch.latency_us() > slow_us).count()
        >= SLOW_STRETCHES
}
