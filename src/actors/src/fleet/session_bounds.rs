//! Bounds on what agents and gateways make a server keep. A frame is bounded, but not the copies of
//! its parts, nor the number of frames. Knows nothing of how sessions are served.

use std::collections::BTreeSet;

use swell_model::{
    fleet::observation::Report,
    ids::PipelineName,
    wire::{self, PROTOCOL_VERSION, Refusal},
};
use swell_projections::observations::Observations;
use swell_system::crash;

/// The longest text of a hello that no token fixes, in bytes. An agent's id is copied into each of
/// its reports.
const TEXT_BYTES_MAX: usize = 256;

/// A target with reports on so many pipelines adds only those that it should run.
pub(crate) const REPORTED_PIPELINES_MAX: usize = 256;

/// The most ports of an instance: twice what a pipeline file allows.
const PORTS_MAX: usize = 64;

/// Checks the protocol version in the hello of an agent, runner or gateway.
///
/// # Errors
/// This server's own version, if it does not accept the machine's.
pub(crate) fn check_version(machine: u16) -> Result<(), u16> {
    // A test lets this program stand in for a later release.
    let server = PROTOCOL_VERSION
        + u16::try_from(crash::setting("session::further_versions")).unwrap_or_default();
    if wire::is_accepted(machine, server) { Ok(()) } else { Err(server) }
}

/// Refuses a text of a hello that is too long to keep.
pub(crate) fn check_text(what: &str, text: &str) -> Result<(), Refusal> {
    if text.len() <= TEXT_BYTES_MAX {
        return Ok(());
    }
    Err(Refusal::Rejected {
        code: "invalid".to_owned(),
        reason: format!("its {what} has more than {TEXT_BYTES_MAX} bytes"),
    })
}

/// Drops the reports by which `target` could grow state without end. `assigned` gives the pipelines
/// that it should run.
pub(crate) fn bound_reports(
    reports: &mut Vec<Report>,
    target: u32,
    known: &Observations,
    assigned: impl FnOnce() -> BTreeSet<PipelineName>,
) {
    reports
        .retain(|report| report.instances.iter().all(|instance| instance.ports.len() <= PORTS_MAX));
    let mut capacity = 0..REPORTED_PIPELINES_MAX.saturating_sub(known.count(target));
    if reports.len() > capacity.len() {
        let assigned = assigned();
        reports.retain(|Report { pipeline, .. }| {
            assigned.contains(pipeline)
                || known.has(target, pipeline.as_str())
                || capacity.next().is_some()
        });
    }
}
