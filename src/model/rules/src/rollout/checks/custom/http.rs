//! The HTTP gate: enough of the leader's own requests to the new instances succeed.

use swell_pipeline_file::GateCheck;
use swell_records::rollout::{Evidence, Verdict, reason::bounded};
use swell_values::units::{BasisPoints, Millis};

use super::reading::{Reading, RunningGate};
use crate::rollout::checks::conclusion::{Conclusion, OVERTIME};

/// Requests that an HTTP gate sends each second, to all instances together.
pub const HTTP_REQUESTS_PER_SECOND: u64 = 10;

/// The fewest requests with which an HTTP gate passes.
const HTTP_REQUESTS_MIN: u64 = 20;

/// The number of requests that an HTTP gate needs: half of those sent in a step, or in the overtime
/// if that is shorter. The number is this low because a new leader counts from zero.
fn http_requests_needed(duration: Millis) -> u64 {
    (duration.min(OVERTIME).0 * HTTP_REQUESTS_PER_SECOND / 2000).max(HTTP_REQUESTS_MIN)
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

impl Reading for HttpReading {
    fn conclude(&self, gate: &RunningGate<'_>) -> Option<Conclusion> {
        let GateCheck::Http { path, success } = gate.settings.check() else { return None };
        let Self { requests, failed, last_failure } = self.clone();
        let duration = gate.rollout.step_duration();

        let needed =
            if gate.is_late() { HTTP_REQUESTS_MIN } else { http_requests_needed(duration) };
        let is_complete = gate.is_over() && requests >= needed;
        let planned = (duration.0 * HTTP_REQUESTS_PER_SECOND / 1000).max(HTTP_REQUESTS_MIN);
        let expected = if is_complete { requests } else { planned.max(requests) };

        let all = u64::from(BasisPoints::ALL.0);
        let verdict = if failed * all > expected * (all - u64::from(success.0)) {
            gate.failure()
        } else if is_complete {
            Verdict::Pass
        } else if gate.is_late() {
            Verdict::Inconclusive
        } else {
            return None;
        };

        let path = path.to_owned();
        Some((verdict, Evidence::Http { path, requests, failed, success, last_failure }))
    }
}
