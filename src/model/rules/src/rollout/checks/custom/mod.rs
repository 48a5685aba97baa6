//! The gates of the pipeline file that the leader measures. Each kind has a reading, which decides
//! its own verdict. This module sends no requests.

mod http;
mod prometheus;
mod reading;

use swell_pipeline_file::Gate;
use swell_records::rollout::RolloutHead;
use swell_values::units::Millis;

use self::reading::{Reading, RunningGate};
pub use self::{
    http::{HTTP_REQUESTS_PER_SECOND, HttpReading},
    prometheus::{QueryReading, SeriesReading, comparison_times, query_interval},
};
use super::conclusion::Conclusion;

/// What the leader has measured for one gate of the pipeline file.
#[derive(Debug, Clone, PartialEq)]
pub enum GateReading {
    Http(HttpReading),
    /// The reading of a Prometheus gate with a bound.
    Query(QueryReading),
    /// The reading of a Prometheus gate with `compare`.
    Series(SeriesReading),
}

/// The verdict of the gate with these `settings`, if it is due.
pub(super) fn conclude(
    rollout: &RolloutHead,
    settings: &Gate,
    elapsed: Millis,
    reading: &GateReading,
) -> Option<Conclusion> {
    let reading: &dyn Reading = match reading {
        GateReading::Http(reading) => reading,
        GateReading::Query(reading) => reading,
        GateReading::Series(reading) => reading,
    };
    reading.conclude(&RunningGate { rollout, settings, elapsed })
}
