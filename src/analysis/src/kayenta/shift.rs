//! How far one series lies above another: the Hodges-Lehmann estimate, with the confidence interval
//! of the Mann-Whitney test.
//!
//! All three values are order statistics of the pairwise differences, so they are exact and need no
//! root finder.

use std::{cmp::Ordering, f64::consts::SQRT_2};

use crate::statistics::share_of_greater_pairs;

/// The experiment minus the control.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Shift {
    pub(super) low: f64,
    pub(super) estimate: f64,
    pub(super) high: f64,
}

impl Shift {
    /// Both series must be sorted, finite and not empty. Uses the normal approximation, corrected
    /// for ties and continuity.
    pub(super) fn between(experiment: &[f64], control: &[f64], confidence: f64) -> Self {
        let pairs = experiment.len() as u64 * control.len() as u64;
        let tied = ties(experiment) + ties(control);
        let outside = pairs as f64 / 2.0 - chance_pairs(experiment, control, tied, confidence);
        let rank = (libm::ceil(outside) as u64).clamp(1, pairs);
        let difference = |rank| difference_of_rank(experiment, control, rank);
        Self {
            low: difference(rank),
            estimate: difference(pairs.div_ceil(2)).midpoint(difference(pairs / 2 + 1)),
            high: difference(pairs + 1 - rank),
        }
    }
}

/// Whether the experiment ranks clearly above or below the control. This is the Mann-Whitney test,
/// corrected for the ties of both series together. `control` must be sorted.
pub(super) fn rank_order(experiment: &[f64], control: &[f64], confidence: f64) -> Ordering {
    let mut both = [experiment, control].concat();
    both.sort_unstable_by(f64::total_cmp);

    let pairs = experiment.len() as f64 * control.len() as f64;
    let excess = (share_of_greater_pairs(experiment, control) - 0.5) * pairs;
    if excess.abs() > chance_pairs(experiment, control, ties(&both), confidence) {
        excess.total_cmp(&0.0)
    } else {
        Ordering::Equal
    }
}

/// By how many pairs the experiment's wins may differ from half of all pairs by chance.
fn chance_pairs(experiment: &[f64], control: &[f64], ties: f64, confidence: f64) -> f64 {
    let pairs = experiment.len() as f64 * control.len() as f64;
    let points = (experiment.len() + control.len()) as f64;
    let deviation = libm::sqrt(pairs / 12.0 * (points + 1.0 - ties / (points * (points - 1.0))));
    0.5 + normal_quantile(0.5 + confidence / 2.0) * deviation
}

/// The sum of t³ − t over all runs of t equal points.
fn ties(sorted: &[f64]) -> f64 {
    sorted.chunk_by(|a, b| a == b).map(|run| run.len() as f64).map(|t| t * t * t - t).sum()
}

/// The pairwise difference with this rank, counted from 1. The differences are never stored, since
/// there may be many millions.
fn difference_of_rank(experiment: &[f64], control: &[f64], rank: u64) -> f64 {
    least_where(|limit| {
        let at_most =
            |new: &f64| (control.len() - control.partition_point(|old| new - old > limit)) as u64;
        experiment.iter().map(at_most).sum::<u64>() >= rank
    })
}

fn normal_quantile(share: f64) -> f64 {
    least_where(|z| libm::erfc(-z / SQRT_2) / 2.0 >= share)
}

/// The smallest number for which `holds` is true. `holds` must stay true for all greater numbers.
/// The search bisects the bit patterns, so it takes 64 steps.
fn least_where(holds: impl Fn(f64) -> bool) -> f64 {
    let number = |index: i64| f64::from_bits(index.unsigned_abs()).copysign(index as f64);
    let mut high = f64::INFINITY.to_bits() as i64;
    let mut low = -high;
    while low + 1 < high {
        let middle = low.midpoint(high);
        *(if holds(number(middle)) { &mut high } else { &mut low }) = middle;
    }
    number(high)
}
