//! The two Prometheus gates: a value stays within bounds, or is no worse than the old release's.

use swell_analysis::kayenta::{self, Comparison, Direction};
use swell_pipeline_file::{Compare, Gate, GateCheck};
use swell_records::rollout::{Evidence, QueryError, QueryResult, Verdict};
use swell_values::units::Millis;

use super::reading::{Reading, RunningGate};
use crate::rollout::checks::conclusion::Conclusion;

/// The number of consecutive values that decide a Prometheus gate. Values out of bounds fail the
/// gate. Values within bounds pass it at the end of the bake.
const IN_A_ROW: u32 = 3;

/// The last answer to the query of a Prometheus gate.
#[derive(Debug, Clone, PartialEq)]
pub struct QueryReading {
    last: Result<f64, QueryError>,
    violations: u32,
    within_bounds: u32,
}

impl Default for QueryReading {
    fn default() -> Self {
        Self { last: Err(QueryError::NoData), violations: 0, within_bounds: 0 }
    }
}

impl QueryReading {
    /// Records the next answer to the query of `gate`.
    pub fn record(&mut self, gate: &Gate, answer: Result<f64, QueryError>) {
        if let Ok(value) = answer {
            (self.violations, self.within_bounds) = if gate.allows(value) {
                (0, self.within_bounds + 1)
            } else {
                (self.violations + 1, 0)
            };
        }
        self.last = answer;
    }
}

impl Reading for QueryReading {
    fn conclude(&self, gate: &RunningGate<'_>) -> Option<Conclusion> {
        let GateCheck::Bound { below, above } = gate.settings.check() else { return None };
        let value = match &self.last {
            Ok(value) => number(*value),
            Err(error) => return unanswered(gate, error),
        };

        let is_settled = gate.is_over() && self.within_bounds >= IN_A_ROW;
        let verdict = match self.violations {
            0 if is_settled || gate.is_late() => Verdict::Pass,
            count if count >= IN_A_ROW || gate.is_late() => gate.failure(),
            _ => return None,
        };
        Some((verdict, evidence(gate, QueryResult::Value { value, below, above })))
    }
}

/// The values of the new release and of the old one, at [`comparison_times`].
pub type SeriesReading = Result<(Vec<f64>, Vec<f64>), QueryError>;

impl Reading for SeriesReading {
    fn conclude(&self, gate: &RunningGate<'_>) -> Option<Conclusion> {
        let GateCheck::Comparison(compare) = gate.settings.check() else { return None };
        let (new, old) = match self {
            Ok(series) => series,
            Err(error) => return unanswered(gate, error),
        };

        let direction = match compare {
            Compare::NotHigher => Direction::Increase,
            Compare::NotLower => Direction::Decrease,
        };
        let verdict = match kayenta::compare(new, old, direction) {
            Comparison::NoData => return unanswered(gate, &QueryError::NoData),
            Comparison::Pass => Verdict::Pass,
            Comparison::Worse => gate.failure(),
        };

        let mean = |values: &[f64]| number(values.iter().sum::<f64>() / values.len() as f64);
        let result = QueryResult::Compared {
            compare,
            is_worse: verdict != Verdict::Pass,
            new_mean: mean(new),
            old_mean: mean(old),
            points: new.len() as u32,
        };
        Some((verdict, evidence(gate, result)))
    }
}

/// Time between two queries of a gate with a bound, in a step of this `duration`.
pub fn query_interval(duration: Millis) -> Millis {
    Millis(duration.0 / 10).clamp(Millis::from_secs(1), Millis::from_secs(15))
}

/// How long before the end of `bake` each value of a comparison is read. The windows of the values
/// fill the bake and do not overlap.
pub fn comparison_times(gate: &Gate, bake: Millis) -> Vec<Millis> {
    let window = gate.window(bake);
    (0..bake.0 / window.0).map(|place| Millis(place * window.0)).collect()
}

fn unanswered(gate: &RunningGate<'_>, error: &QueryError) -> Option<Conclusion> {
    let is_final = gate.is_late() || *error == QueryError::NotConfigured;
    is_final
        .then(|| (Verdict::Inconclusive, evidence(gate, QueryResult::Unanswered(error.clone()))))
}

fn evidence(gate: &RunningGate<'_>, result: QueryResult) -> Evidence {
    let query = gate.settings.query(&gate.rollout.release, &gate.rollout.environment);
    Evidence::Query { query, result }
}

/// Formats a value with six significant digits. State stores text because it holds no
/// floating-point numbers.
fn number(value: f64) -> String {
    let rounded: f64 = format!("{value:.5e}").parse().unwrap_or(value);
    if rounded == 0.0 || (1e-6..1e15).contains(&rounded.abs()) {
        rounded.to_string()
    } else {
        format!("{rounded:e}")
    }
}
