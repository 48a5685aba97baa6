//! Whether the gap in latency between the releases is shrinking. Caches and compilers warm up with
//! the requests that they serve, and a canary with few users may need minutes for those.

use std::f64::consts::LN_2;

use libm::sqrt;

use crate::{
    bounded::Merge,
    histogram::PER_DOUBLING,
    limits::Limits,
    report::{Report, Second, Typical},
};

/// Standard deviations by which the gap must have shrunk.
const DEVIATIONS_MIN: f64 = 2.5;

/// A gap that does not change has the benefit of the doubt for this many requests. Each standard
/// deviation by which it has shrunk adds [`REQUESTS_PER_DEVIATION`], and growth takes as many away.
const DOUBT_REQUESTS: f64 = 150.0;
const REQUESTS_PER_DEVIATION: f64 = 50.0;

/// A larger gap harms users too much for the benefit of the doubt.
const DOUBT_GAP_US_MAX: f64 = 500_000.0;

/// The trend is read from the latest two thirds of the requests, but from at least this many. A gap
/// that has stopped shrinking thus stops being excused.
const WINDOW_REQUESTS_MIN: u64 = 300;

/// With fewer seconds, the noise in their latencies cannot be estimated.
const SECONDS_MIN: usize = 4;

/// The least relative error of a typical latency, which comes from the width of its buckets.
const ERROR_MIN: f64 = 0.02;

/// How the gap changes during the running bake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trend {
    Shrinking,
    /// The new release has served too few requests to tell.
    Unclear,
    Steady,
    /// The gap was larger before this Unix second, and has been steady since.
    SteadySince(u32),
}

/// What a bake shows of the new release's warm-up.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WarmUp {
    pub(crate) trend: Trend,
    /// Whether the typical request was slower when the trend began.
    began_slow: bool,
}

impl WarmUp {
    pub(crate) fn of(report: &Report, limits: Limits) -> Self {
        let seconds = Vec::from_iter(report.seconds.iter().map(|(at, second)| (at.0, second)));
        let window = (requests(&seconds) / 3 * 2).max(WINDOW_REQUESTS_MIN);
        let (recent, before) = split_after(&seconds, window);
        let (later, earlier) = split_after(recent, requests(recent) / 2);

        let shrunk = shrinkage(earlier, later);
        let doubt_requests = DOUBT_REQUESTS + shrunk * REQUESTS_PER_DEVIATION;
        let has_doubt = (report.new.latencies.count() as f64) < doubt_requests
            && typical_us(later).is_some_and(|(new, old)| new - old < DOUBT_GAP_US_MAX);

        let trend = match recent.last() {
            _ if shrunk >= DEVIATIONS_MIN => Trend::Shrinking,
            _ if has_doubt => Trend::Unclear,
            Some((at, _)) if shrinkage(before, recent) >= DEVIATIONS_MIN => Trend::SteadySince(*at),
            _ => Trend::Steady,
        };
        let began_slow = typical_us(earlier).is_some_and(|(new, old)| new > limits.slow_us(old));
        Self { trend, began_slow }
    }

    /// Whether the whole release may still be cold, which explains why any part of it is slow.
    pub(crate) fn may_be_cold(self) -> bool {
        self.began_slow && matches!(self.trend, Trend::Shrinking | Trend::Unclear)
    }
}

/// Some seconds of a bake with their Unix times, newest first.
type Stretch = [(u32, Second)];

fn requests(stretch: &Stretch) -> u64 {
    sum(stretch, |second| second.new).count
}

fn sum(stretch: &Stretch, side: fn(&Second) -> Typical) -> Typical {
    let mut sum = Typical::default();
    stretch.iter().for_each(|(_, second)| sum.merge(side(second)));
    sum
}

/// The seconds that hold the new release's latest `count` requests, and the seconds before them.
fn split_after(stretch: &Stretch, count: u64) -> (&Stretch, &Stretch) {
    let mut seen = 0_u64;
    let last = stretch.iter().position(|(_, second)| {
        seen = seen.saturating_add(second.new.count);
        seen >= count
    });
    stretch.split_at(last.map_or(stretch.len(), |last| last + 1))
}

/// The typical latencies of the new release and of the control, which is 0 if there is none.
fn typical_us(stretch: &Stretch) -> Option<(f64, f64)> {
    let latency = |sum: Typical| (sum.count > 0).then(|| sum.latency_us());
    let control = latency(sum(stretch, |second| second.control));
    Some((latency(sum(stretch, |second| second.new))?, control.unwrap_or_default()))
}

/// By how many standard deviations the gap is smaller in `later`. It is 0 with too few seconds.
fn shrinkage(earlier: &Stretch, later: &Stretch) -> f64 {
    let fall = |side: fn(&Second) -> Typical| {
        let (before_us, before_variance) = estimate(earlier, side)?;
        let (after_us, after_variance) = estimate(later, side)?;
        Some((before_us - after_us, before_variance + after_variance))
    };
    let Some((new_us, new_variance)) = fall(|second| second.new) else { return 0.0 };
    let (control_us, control_variance) = fall(|second| second.control).unwrap_or_default();
    (new_us - control_us) / sqrt(new_variance + control_variance)
}

/// The typical latency of one side, and the variance of that estimate. The requests of one second
/// often come from one user or share one stall, so the variance is taken between seconds.
fn estimate(stretch: &Stretch, side: fn(&Second) -> Typical) -> Option<(f64, f64)> {
    let seconds = || stretch.iter().map(|(_, second)| side(second)).filter(|one| one.count > 0);
    let count = Some(seconds().count()).filter(|count| *count >= SECONDS_MIN)? as f64;
    let all = sum(stretch, side);
    let mean = all.bucket_sum as f64 / all.count as f64;

    let residuals = seconds().map(|one| one.bucket_sum as f64 - mean * one.count as f64);
    let squares = residuals.map(|residual| residual * residual).sum::<f64>();
    let error_buckets = sqrt(squares * count / (count - 1.0)) / all.count as f64;
    let error_us = all.latency_us() * (error_buckets * LN_2 / PER_DOUBLING).max(ERROR_MIN);
    Some((all.latency_us(), error_us * error_us))
}
