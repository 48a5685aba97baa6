//! Measures the size of the difference between two series. It does not test whether the difference
//! is significant.

use crate::statistics::share_of_greater_pairs;

/// A measure of effect size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Measure {
    /// The experiment's mean divided by the control's. NaN if either is 0.
    MeanRatio,
    /// The chance that a point of the experiment is above a point of the control.
    CommonLanguage,
    /// The distance between the means, in pooled standard deviations.
    CohenD,
}

impl Measure {
    /// Computes the effect size. `control` must be sorted.
    pub(super) fn of(self, experiment: &[f64], control: &[f64]) -> f64 {
        let new = mean(experiment);
        let old = mean(control);
        match self {
            Self::MeanRatio if new == 0.0 || old == 0.0 => f64::NAN,
            Self::MeanRatio => new / old,
            Self::CommonLanguage => share_of_greater_pairs(experiment, control),
            Self::CohenD => {
                let squares = |series: &[f64], mean: f64| {
                    series.iter().map(|value| (value - mean) * (value - mean)).sum::<f64>()
                };
                let freedom = (experiment.len() + control.len()) as f64 - 2.0;
                (new - old).abs()
                    / libm::sqrt((squares(experiment, new) + squares(control, old)) / freedom)
            }
        }
    }
}

pub(super) fn mean(series: &[f64]) -> f64 {
    series.iter().sum::<f64>() / series.len() as f64
}
