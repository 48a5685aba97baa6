//! Invariant 19: once data has a new home, no request or call from another machine reaches the old
//! copy, and a machine that learns of the move stops the old copy and its users.
//!
//! An instance finds its database by the names that its agent had when the instance started. Like a
//! real pool of connections, it stays with that copy for as long as the copy runs.

use swell_values::ids::DeploymentId;
use swell_wire::routing::table::{InstanceState, RouteTable};

use super::{History, Step};
use crate::agent::{Agent, Instance};

/// A copy of data that still runs, although a person has given the data a new home.
struct OldCopy<'h> {
    deployment: &'h DeploymentId,
    /// The number of the agent that runs it.
    agent: u32,
    /// The log index of the move.
    moved: u64,
}

impl OldCopy<'_> {
    /// Whether `instance`, of the deployment `id` on `agent`, is the old copy or writes to it.
    fn is_used_by(&self, agent: &Agent, id: &DeploymentId, instance: &Instance) -> bool {
        let is_copy = id == self.deployment && agent.number == self.agent && instance.has_data;
        let is_user = self.deployment.pipeline.is_accessory() && *id == self.deployment.owner();
        instance.is_up() && instance.started_by < self.moved && (is_copy || is_user)
    }
}

impl History {
    fn old_copies(&self) -> Vec<OldCopy<'_>> {
        let mut copies = Vec::new();
        for (deployment, homes) in &self.ledger.homes {
            for (&agent, &moved) in &homes.former {
                let mut instances = self.agents[agent as usize].instances_of(deployment).iter();
                if instances.any(|one| one.has_data && one.is_up() && one.started_by < moved) {
                    copies.push(OldCopy { deployment, agent, moved });
                }
            }
        }
        copies
    }

    /// The current routes lead to no old copy, and to no instance that writes to one.
    pub(super) fn routes_spare_old_copies(&self, table: &RouteTable) -> Step {
        for copy in self.old_copies() {
            for (service, route) in table.services() {
                let id = DeploymentId::new(&service.pipeline, &service.environment);
                let routed = route.releases.values().flatten();
                for routed in routed.filter(|one| one.state == InstanceState::Serving) {
                    let agent = self.agents.iter().find(|it| it.name == routed.target);
                    let Some(agent) = agent else { continue };
                    let mut instances = agent.instances_of(&id).iter();
                    let instance = instances.find(|one| one.listens_on(routed.address.port()));
                    if instance.is_some_and(|one| copy.is_used_by(agent, &id, one)) {
                        let data = copy.deployment;
                        return Err(format!("19: {service} on {} uses the old {data}", agent.name));
                    }
                }
            }
        }
        Ok(())
    }

    /// An agent that follows a desired state from after the move keeps nothing that uses the old
    /// copy.
    pub(super) fn agent_gives_up_old_copies(&mut self, place: usize) -> Step {
        let agent = &self.agents[place];
        let follows = agent.desired.as_ref().map_or(0, |desired| desired.state_version.index);
        let mut copies = self.old_copies();
        copies.retain(|copy| follows >= copy.moved);
        for copy in &copies {
            let mut staying = agent.instances().filter(|(_, one)| !one.is_being_replaced());
            if let Some((id, one)) = staying.find(|(id, one)| copy.is_used_by(agent, id, one)) {
                let data = copy.deployment;
                return Err(format!("19: {id} on {} keeps {one:?} on the old {data}", agent.name));
            }
        }

        if copies.iter().any(|copy| copy.agent == agent.number) {
            self.note("target with an old copy returned");
        }
        Ok(())
    }
}
