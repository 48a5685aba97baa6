//! Compares two series of a metric by the rule of Spinnaker's Kayenta.
//!
//! The rule assumes that the points are independent and that it is evaluated only once. Points from
//! overlapping windows make it fail good releases.

mod effect;
mod shift;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use self::effect::Measure;
use self::{
    effect::mean,
    shift::{Shift, rank_order},
};

/// Minimum number of points on each side for [`compare`] to return [`Comparison::Worse`].
pub const POINTS_MIN: usize = 5;

/// Minimum ratio of the means that [`compare`] counts as a change.
const EFFECT_MIN: f64 = 1.2;

/// The direction in which a change of the metric is bad.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Direction {
    Increase,
    Decrease,
    Either,
}

/// The result of [`compare`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Comparison {
    Pass,
    Worse,
    /// One side has fewer than [`POINTS_MIN`] points that are finite numbers.
    NoData,
}

/// Whether the experiment differs from the control in the bad direction, with 98 % confidence and
/// by a factor of at least 1.2.
pub fn compare(experiment: &[f64], control: &[f64], direction: Direction) -> Comparison {
    let [experiment, control] = [experiment, control].map(|series| cleaned(series, false));
    if experiment.len().min(control.len()) < POINTS_MIN {
        return Comparison::NoData;
    }

    let effect = Effects { decrease: 1.0 / EFFECT_MIN, increase: EFFECT_MIN };
    // If a mean is negative, the ratio does not show the direction of the change. The ranks alone
    // decide in that case.
    let has_ratio = mean(&experiment) >= 0.0 && mean(&control) >= 0.0;
    let allowed = if has_ratio {
        effect
    } else {
        Effects { decrease: f64::INFINITY, increase: f64::NEG_INFINITY }
    };
    match classify(&experiment, &control, &Config { direction, allowed, ..Config::default() }).class
    {
        Class::Pass => Comparison::Pass,
        Class::High | Class::Low => Comparison::Worse,
        Class::NoData | Class::RequiredDataMissing => Comparison::NoData,
    }
}

/// The test that decides whether two series differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    MannWhitney,
    /// Any difference of the means counts.
    MeanInequality,
}

/// The minimum effect sizes at which a change counts.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Effects {
    pub decrease: f64,
    pub increase: f64,
}

/// Kayenta's settings for one metric. The defaults are those of its production judge.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Config {
    pub algorithm: Algorithm,
    pub direction: Direction,
    /// Whether a missing point counts as 0 instead of being left out.
    pub replaces_missing: bool,
    pub is_critical: bool,
    pub must_have_data: bool,
    /// The confidence interval must stay clear of zero by this share of the estimated shift.
    pub tolerance: f64,
    pub confidence: f64,
    pub measure: Measure,
    /// Smaller effects pass.
    pub allowed: Effects,
    /// Smaller effects are not critical.
    pub critical: Effects,
}

impl Default for Config {
    fn default() -> Self {
        let any = Effects { decrease: 1.0, increase: 1.0 };
        Self {
            algorithm: Algorithm::MannWhitney,
            direction: Direction::Either,
            replaces_missing: false,
            is_critical: false,
            must_have_data: false,
            tolerance: 0.25,
            confidence: 0.98,
            measure: Measure::MeanRatio,
            allowed: any,
            critical: any,
        }
    }
}

/// How the experiment compares with the control.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    Pass,
    High,
    Low,
    NoData,
    /// The metric requires data but has none, and it is not critical.
    RequiredDataMissing,
}

/// The explanation that is shown with a class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    MissingData,
    /// Both series have the same points, which often means that both queries select the same
    /// instances.
    IdenticalData,
    Shifted,
}

/// The result of [`classify`].
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Classification {
    pub class: Class,
    /// `None` for an ordinary pass.
    pub reason: Option<Reason>,
    /// Whether this metric alone should fail the release.
    pub is_critical: bool,
    /// The ratio of the means. It is NaN if a mean is 0, and 1 if there was nothing to compare.
    pub deviation: f64,
}

/// Classifies one metric as Kayenta does. A point that is not a finite number counts as missing.
pub fn classify(experiment: &[f64], control: &[f64], config: &Config) -> Classification {
    let [experiment, control] =
        [experiment, control].map(|series| cleaned(series, config.replaces_missing));
    let untested = |class, is_critical| {
        let reason = (class != Class::Pass).then_some(Reason::MissingData);
        Classification { class, reason, is_critical, deviation: 1.0 }
    };
    if experiment.is_empty() || control.is_empty() {
        return match config {
            Config { replaces_missing: true, .. } => untested(Class::Pass, false),
            Config { must_have_data: true, is_critical: false, .. } => {
                untested(Class::RequiredDataMissing, false)
            }
            Config { is_critical, .. } => untested(Class::NoData, *is_critical),
        };
    }

    if experiment == control {
        return Classification {
            reason: Some(Reason::IdenticalData),
            ..untested(Class::Pass, false)
        };
    }
    if experiment.iter().chain(&control).all(|value| *value == control[0]) {
        return untested(Class::Pass, false);
    }

    let (is_higher, is_lower, effect) = match config.algorithm {
        Algorithm::MannWhitney => {
            let shift = Shift::between(&experiment, &control, config.confidence);
            let clearance = config.tolerance * shift.estimate.abs();
            // If most points are equal, as in a count of errors, the interval ends at exactly zero
            // however clearly the other points differ. The ranks decide in that case.
            let ranks = rank_order(&experiment, &control, config.confidence);
            (
                shift.low > clearance || (shift.low == 0.0 && ranks.is_gt()),
                shift.high < -clearance || (shift.high == 0.0 && ranks.is_lt()),
                config.measure.of(&experiment, &control),
            )
        }
        Algorithm::MeanInequality => {
            (mean(&experiment) > mean(&control), mean(&experiment) < mean(&control), f64::NAN)
        }
    };

    // An effect that cannot be measured, such as errors where there were none, counts as large.
    let rises_to = |effects: Effects| effect.is_nan() || effect >= effects.increase;
    let falls_to = |effects: Effects| effect.is_nan() || effect <= effects.decrease;
    let (class, is_large) =
        if is_higher && config.direction != Direction::Decrease && rises_to(config.allowed) {
            (Class::High, rises_to(config.critical))
        } else if is_lower && config.direction != Direction::Increase && falls_to(config.allowed) {
            (Class::Low, falls_to(config.critical))
        } else {
            (Class::Pass, false)
        };

    Classification {
        class,
        reason: (class != Class::Pass).then_some(Reason::Shifted),
        is_critical: config.is_critical && is_large,
        deviation: Measure::MeanRatio.of(&experiment, &control),
    }
}

/// The finite points, sorted.
fn cleaned(series: &[f64], replaces_missing: bool) -> Vec<f64> {
    let point = |value: &f64| {
        if value.is_finite() { Some(*value) } else { replaces_missing.then_some(0.0) }
    };
    let mut points: Vec<f64> = series.iter().filter_map(point).collect();
    points.sort_unstable_by(f64::total_cmp);
    points
}
