//! Limits on the data that agents and gateways can make a server store. The limit on a frame's size
//! is not enough, because its parts are copied and the number of frames is unlimited.

use std::collections::BTreeSet;

use swell_projections::observations::Observations;
use swell_records::fleet::observation::Report;
use swell_system::crash;
use swell_values::ids::DeploymentId;
use swell_wire::protocol::{self, PROTOCOL_VERSION, Refusal};

/// Maximum length in bytes of a string in a hello that the token does not determine. An agent's id
/// is copied into each of its reports.
const TEXT_BYTES_MAX: usize = 256;

/// Once a target has reports on this many deployments, new reports are accepted only for
/// deployments that it should run.
pub(crate) const REPORTED_DEPLOYMENTS_MAX: usize = 256;

/// The most ports of an instance: twice what a pipeline file allows.
const PORTS_MAX: usize = 64;

/// Checks the protocol version in the hello of an agent, runner or gateway.
///
/// # Errors
/// This server's own version, if it does not accept the machine's.
pub(crate) fn check_version(machine: u16) -> Result<(), u16> {
    // This setting lets a test make the program act as a later version.
    let server = PROTOCOL_VERSION
        + u16::try_from(crash::setting("session::further_versions")).unwrap_or_default();
    if protocol::is_accepted(machine, server) { Ok(()) } else { Err(server) }
}

/// Refuses a string in a hello that is too long to store.
pub(crate) fn check_text(what: &str, text: &str) -> Result<(), Refusal> {
    if text.len() <= TEXT_BYTES_MAX {
        return Ok(());
    }
    Err(Refusal::Rejected {
        code: "invalid".to_owned(),
        reason: format!("its {what} has more than {TEXT_BYTES_MAX} bytes"),
    })
}

/// Drops the reports with which `target` could grow state without limit. `assigned` returns the
/// deployments that the target should run.
pub(crate) fn bound_reports(
    reports: &mut Vec<Report>,
    target: u32,
    known: &Observations,
    assigned: impl FnOnce() -> BTreeSet<DeploymentId>,
) {
    reports
        .retain(|report| report.instances.iter().all(|instance| instance.ports.len() <= PORTS_MAX));
    let mut capacity = 0..REPORTED_DEPLOYMENTS_MAX.saturating_sub(known.count(target));
    if reports.len() > capacity.len() {
        let assigned = assigned();
        reports.retain(|report| {
            let deployment = &report.deployment_id();
            assigned.contains(deployment)
                || known.has(target, deployment)
                || capacity.next().is_some()
        });
    }
}
