//! The names that a deployment's services and tasks can call: its accessories, its own
//! services, and those of other pipelines that allow it. No name leaves its environment.

pub(crate) mod callable;
mod callees;
mod direct;
mod gateways;
mod participant;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use swell_pipeline_file::Caller;
use swell_records::domain::CallableService;
use swell_values::ids::PipelineName;
use swell_wire::names::{DeploymentNames, Destination};

pub use self::{
    callable::{exposures, is_retired},
    callees::callees,
    direct::DirectNames,
    gateways::Gateways,
    participant::Participant,
};

/// Why a pipeline that is listed in `callers` gets no name for the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallObstacle {
    /// The team has no such pipeline in this environment.
    NotDeployed,
    HostNetwork,
}

/// Checks an entry in the `callers` of `callee`. `found` is the deployment with that entry's name.
///
/// # Errors
/// When that deployment cannot call.
pub fn check_caller(
    callee: &Participant,
    caller: &Caller,
    found: Option<&Participant>,
) -> Result<(), CallObstacle> {
    let team = caller.team.as_ref().or(callee.team.as_ref());
    let found = found.ok_or(CallObstacle::NotDeployed)?;
    if team.is_none() || found.team.as_ref() != team {
        return Err(CallObstacle::NotDeployed);
    }
    if found.is_private || found.is_detached { Ok(()) } else { Err(CallObstacle::HostNetwork) }
}

/// The names of each application, given the deployments and callable services of one environment.
pub fn in_environment(
    participants: &BTreeMap<PipelineName, Participant>,
    services: &[CallableService],
    gateways: &Gateways,
) -> BTreeMap<PipelineName, DeploymentNames> {
    let mut names: BTreeMap<PipelineName, DeploymentNames> = BTreeMap::new();
    let mut add = |pipeline: &PipelineName, name: String, destination: &Destination| {
        let known = names.entry(pipeline.clone()).or_default().entry(name).or_default();
        known.ports.extend(destination.ports.clone());
    };

    for callable in services.iter().filter(|one| !is_retired(one)) {
        let owner = &callable.service.pipeline;
        let Some(callee) = participants.get(owner) else { continue };
        let destination = gateways.destination(callable);
        add(owner, callable.service.service.to_string(), &destination);

        // With a dot, the host could be read as that of another pipeline's service.
        if callable.service.service.as_str().contains('.') {
            continue;
        }
        add(owner, callable.service.internal_host(), &destination);
        for caller in &callable.exposure.callers {
            if check_caller(callee, caller, participants.get(&caller.pipeline)).is_ok() {
                add(&caller.pipeline, callable.service.internal_host(), &destination);
            }
        }
    }

    for (pipeline, participant) in participants {
        for (name, destination) in &participant.direct.destinations {
            add(pipeline, name.to_string(), destination);
        }
        if let Some(name) = pipeline.accessory()
            && let Some(destination) = &participant.accessory
        {
            add(&pipeline.owner(), name.to_string(), destination);
        }
    }
    names
}
