//! Decides the verdicts of HTTP and Prometheus gates, and when the leader sends their requests.
//! This module does not send the requests itself.

use swell_analysis::kayenta::{self, Comparison, Direction};
use swell_pipeline_file::{Compare, Gate, OnFailure};
use swell_records::rollout::{
    Evidence, QueryError, QueryResult, RolloutHead, Verdict, reason::bounded,
};
use swell_values::units::{BasisPoints, Millis};

use super::{OVERTIME, conclusion::Conclusion};

/// Requests that an HTTP gate sends each second, to all instances together.
pub const HTTP_REQUESTS_PER_SECOND: u64 = 10;

/// The fewest requests with which an HTTP gate passes.
const HTTP_REQUESTS_MIN: u64 = 20;

/// The number of requests that an HTTP gate needs: half of those sent in a step, or in the overtime
/// if that is shorter. The number is this low because a new leader counts from zero.
fn http_requests_needed(duration: Millis) -> u64 {
    (duration.min(OVERTIME).0 * HTTP_REQUESTS_PER_SECOND / 2000).max(HTTP_REQUESTS_MIN)
}

/// The number of consecutive values that decide a Prometheus gate. Values out of bounds fail the
/// gate. Values within bounds pass it at the end of the bake.
const IN_A_ROW: u32 = 3;

/// What the leader has measured for one gate of the pipeline file.
#[derive(Debug, Clone, PartialEq)]
pub enum GateReading {
    Http(HttpReading),
    /// The reading of a Prometheus gate with a bound.
    Query(QueryReading),
    /// The reading of a Prometheus gate with `compare`: the values of the new release and of the
    /// old one, at [`comparison_times`].
    Series(Result<(Vec<f64>, Vec<f64>), QueryError>),
}

/// The requests of an HTTP gate so far.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct HttpReading {
    requests: u64,
    failed: u64,
    last_failure: Option<String>,
}

impl HttpReading {
    /// Counts one request.
    pub fn record(&mut self, result: Result<(), String>) {
        self.requests += 1;
        if let Err(failure) = result {
            self.failed += 1;
            self.last_failure = Some(bounded(&failure));
        }
    }
}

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

/// The verdict of `gate`, if it is due. A gate that has no data at the end of its overtime pauses
/// the rollout.
pub(super) fn conclude(
    rollout: &RolloutHead,
    gate: &Gate,
    elapsed: Millis,
    reading: &GateReading,
) -> Option<Conclusion> {
    let duration = rollout.step_duration();
    let is_over = elapsed >= duration;
    let is_late = elapsed.0 >= duration.0 + OVERTIME.0;
    let failure =
        if gate.on_failure() == OnFailure::Pause { Verdict::Suspect } else { Verdict::Fail };
    let of_query = |verdict, result| {
        (
            verdict,
            Evidence::Query { query: gate.query(&rollout.release, &rollout.environment), result },
        )
    };

    let unanswered = |error: &QueryError| {
        let is_final = is_late || *error == QueryError::NotConfigured;
        is_final.then(|| of_query(Verdict::Inconclusive, QueryResult::Unanswered(error.clone())))
    };
    match reading {
        GateReading::Http(reading) => conclude_http(gate, reading, duration, elapsed, failure),
        GateReading::Query(QueryReading { last: Ok(value), violations, within_bounds }) => {
            let verdict = match *violations {
                0 if is_over && *within_bounds >= IN_A_ROW || is_late => Verdict::Pass,
                count if count >= IN_A_ROW || count > 0 && is_late => failure,
                _ => return None,
            };
            Some(of_query(
                verdict,
                QueryResult::Value { value: number(*value), below: gate.below, above: gate.above },
            ))
        }
        GateReading::Query(QueryReading { last: Err(error), .. })
        | GateReading::Series(Err(error)) => unanswered(error),
        GateReading::Series(Ok((new, old))) => {
            let compare = gate.compare?;
            let direction = if compare == Compare::NotHigher {
                Direction::Increase
            } else {
                Direction::Decrease
            };
            let verdict = match kayenta::compare(new, old, direction) {
                _ if new.len().min(old.len()) < kayenta::POINTS_MIN => {
                    return unanswered(&QueryError::NoData);
                }
                Comparison::NoData => return unanswered(&QueryError::NoData),
                Comparison::Pass => Verdict::Pass,
                Comparison::Worse => failure,
            };

            let mean = |values: &[f64]| number(values.iter().sum::<f64>() / values.len() as f64);
            let is_worse = verdict != Verdict::Pass;
            let points = new.len() as u32;
            Some(of_query(
                verdict,
                QueryResult::Compared {
                    compare,
                    is_worse,
                    new_mean: mean(new),
                    old_mean: mean(old),
                    points,
                },
            ))
        }
    }
}

/// Concludes an HTTP gate. `failure` is the verdict if too many requests have failed.
fn conclude_http(
    gate: &Gate,
    reading: &HttpReading,
    duration: Millis,
    elapsed: Millis,
    failure: Verdict,
) -> Option<Conclusion> {
    let HttpReading { requests, failed, last_failure } = reading;
    let is_over = elapsed >= duration;
    let is_late = elapsed.0 >= duration.0 + OVERTIME.0;

    let success = gate.success.unwrap_or(BasisPoints::ALL);
    let exceeds = |of: u64| {
        failed * u64::from(BasisPoints::ALL.0) > of * u64::from(BasisPoints::ALL.0 - success.0)
    };
    let expected =
        (duration.0 * HTTP_REQUESTS_PER_SECOND / 1000).max(HTTP_REQUESTS_MIN).max(*requests);
    let is_complete = is_over
        && *requests >= if is_late { HTTP_REQUESTS_MIN } else { http_requests_needed(duration) };
    let verdict = if exceeds(if is_complete { *requests } else { expected }) {
        failure
    } else if is_complete {
        Verdict::Pass
    } else if is_late {
        Verdict::Inconclusive
    } else {
        return None;
    };

    let path = gate.http.clone().unwrap_or_default();
    let last_failure = last_failure.clone();
    Some((
        verdict,
        Evidence::Http { path, requests: *requests, failed: *failed, success, last_failure },
    ))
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
