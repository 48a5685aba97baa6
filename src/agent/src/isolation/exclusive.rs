//! Keeps two environments of a pipeline from sharing a named user or a fixed port. Both read the
//! same file and have the same grants, so the policy cannot keep them apart.
//!
//! Processes of one user can read each other's secrets. A fixed port stays reserved while its
//! instance is down, because the other environment would get that instance's clients.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::{Mutex, MutexGuard};

use crate::{
    config::refusal::{Blame, Refusal},
    state::{attempt_key::AttemptKey, journal::Instance},
};
use swell_pipeline_file::Service;
use swell_values::ids::{DeploymentId, ServiceName};
use swell_wire::desired::DesiredRelease;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    User(String),
    Port(u16),
}

/// The attempt of a task, or None for the services of a deployment.
type Holder = Option<AttemptKey>;

type Reservations = BTreeMap<(DeploymentId, Holder), BTreeSet<Resource>>;

/// The named users and fixed ports that are in use on this target.
#[derive(Debug, Default)]
pub(crate) struct Exclusive(Mutex<Reservations>);

impl Exclusive {
    /// Replaces what `holder` has by what its `instances` use and its `desired` services need.
    /// Returns the services that need something of another environment.
    pub fn hold(
        &self,
        id: &DeploymentId,
        holder: Holder,
        instances: &[Instance],
        desired: Option<&DesiredRelease>,
    ) -> BTreeMap<ServiceName, Refusal> {
        let mut reserved = self.lock();
        let mut own: BTreeSet<Resource> =
            instances.iter().flat_map(|instance| resources(&instance.settings.settings)).collect();

        let mut refused = BTreeMap::new();
        for (name, service) in desired.iter().flat_map(|release| &release.services) {
            let needed = resources(&service.settings);
            match needed.iter().find_map(|resource| conflict(&reserved, id, resource)) {
                Some(refusal) => drop(refused.insert(name.clone(), refusal)),
                None => own.extend(needed),
            }
        }

        reserved.insert((id.clone(), holder), own);
        reserved.retain(|_, resources| !resources.is_empty());
        refused
    }

    /// Frees what the attempt of a task had.
    pub fn release(&self, attempt: AttemptKey) {
        self.lock().retain(|(_, holder), _| *holder != Some(attempt));
    }

    fn lock(&self) -> MutexGuard<'_, Reservations> {
        self.0.lock()
    }
}

fn resources(service: &Service) -> Vec<Resource> {
    let fixed = service.fixed_ports().map(|(_, number)| number);
    let ports = fixed.chain(service.publish.iter().map(|port| port.outer)).map(Resource::Port);
    ports.chain(service.user.clone().map(Resource::User)).collect()
}

fn conflict(reserved: &Reservations, id: &DeploymentId, resource: &Resource) -> Option<Refusal> {
    let ((other, _), _) = reserved
        .iter()
        .find(|((other, _), resources)| other.is_sibling_of(id) && resources.contains(resource))?;
    let refusal = |what: String, instead: &str| Refusal {
        blame: Blame::Release,
        reason: format!("{other} has {what} on this target, and environments cannot share it"),
        hint: format!("{instead} in swell.toml, or run the environments on different targets"),
    };
    Some(match resource {
        Resource::User(name) => refusal(format!("the user `{name}`"), "remove `user`"),
        Resource::Port(port) => refusal(format!("the fixed port {port}"), "write \"auto\""),
    })
}
