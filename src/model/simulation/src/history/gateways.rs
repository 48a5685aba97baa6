//! Gateways that get routes late, lose their servers and find others. Agents stop instances only
//! after all gateways have applied routes without them.

use swell_records::fleet::TARGET_GRACE;
use swell_values::units::Millis;
use swell_wire::routing::{
    table::{InstanceState, RouteTable},
    update::{RouteUpdate, UpdateError},
};

use super::{History, Step};
use crate::{
    agent::PortState,
    gateway::{Gateway, difference},
    plant::Plant,
};

/// Time for which agents wait for a gateway that lost its server, since it still routes by its last
/// table.
const GATEWAY_GRACE: Millis = TARGET_GRACE;

impl History {
    pub(super) fn gateways(&mut self) -> Step {
        for gateway in 0..self.gateways.len() {
            match self.random.below(if self.faults { 10 } else { 6 }) {
                0..=2 => self.send_routes(gateway)?,
                3..=6 => self.take_routes(gateway)?,
                7 => {
                    self.note("gateway lost its server");
                    let now = self.world.now;
                    self.gateways[gateway].lose_server(now);
                }
                8 => self.note("gateway lags"),
                _ => self.find_server(gateway),
            }
            self.forget_gateway(gateway);
        }
        self.tell_routed();
        self.check_routes()
    }

    /// Connects a gateway that has no server.
    pub(super) fn find_server(&mut self, gateway: usize) {
        let server = self.random.below(self.servers.len());
        if self.gateways[gateway].server.is_none() && self.servers[server].is_up {
            self.gateways[gateway].server = Some(server);
            self.gateways[gateway].away_since = None;
        }
    }

    /// Sends the gateway an update from its server, unless an update is already in flight.
    pub(super) fn send_routes(&mut self, place: usize) -> Step {
        let Some(server) = self.gateways[place].server.filter(|server| self.servers[*server].is_up)
        else {
            self.find_server(place);
            return Ok(());
        };
        if self.gateways[place].needs_survey {
            return self.survey_gateway(place);
        }
        if self.gateways[place].update.is_some() {
            return Ok(());
        }

        let view = &self.servers[server].view;
        let table = view.routes();
        let index = view.index;
        if index == self.world.index && index != self.routes_checked {
            self.checks.route_table(self, table)?;
            self.routes_spare_old_copies(table)?;
            self.routes_checked = index;
        }

        let is_first = self.gateways[place].applied_routes.is_none();
        let gateway = &mut self.gateways[place];
        if table.state_version < gateway.table.state_version {
            return Ok(());
        }

        let is_known = table.state_version == gateway.table.state_version
            && table.hash() == gateway.table.hash();
        if is_known && !is_first && !gateway.is_forgotten {
            return Ok(());
        }

        // An update without changes still raises the state version, so that the gateway refuses
        // older routes from a lagging server.
        let whole = is_first
            || self.random.chance(20)
            || table.state_version == gateway.table.state_version;
        let update =
            if whole { RouteUpdate::snapshot(table) } else { difference(&gateway.table, table) };
        gateway.update = Some((update, index));
        if self.plant == Some(Plant::EagerGateway) {
            gateway.applied_routes = Some(index);
        }
        Ok(())
    }

    /// Delivers the update that is in flight.
    pub(super) fn take_routes(&mut self, place: usize) -> Step {
        if self.gateways[place].server.is_none_or(|server| !self.servers[server].is_up) {
            return Ok(());
        }
        if self.plant == Some(Plant::EagerGateway) && self.faults && self.random.chance(80) {
            // It has acknowledged the update, and is in no hurry.
            return Ok(());
        }
        if self.random.chance(30)
            && let Some(stale) = self.gateways[place].stale_update.take()
        {
            // An update from the previous session must either be refused or produce the table that
            // it announced.
            let before = self.gateways[place].table.clone();
            match before.updated(stale.clone()) {
                Ok(table)
                    if table.hash() != stale.hash || table.state_version < before.state_version =>
                {
                    return Err(format!(
                        "12: gateway {place} took an update of {:?} as another table",
                        stale.to
                    ));
                }
                Ok(_) | Err(UpdateError::Gap { .. }) => {}
                Err(UpdateError::Outdated { .. }) => self.note("older routes refused"),
                Err(error) => return Err(format!("12: gateway {place}: {error}")),
            }
        }

        let newest_routed = self.newest_routed;
        self.gateways[place]
            .take(newest_routed)
            .map_err(|error| format!("12: gateway {place}: {error}"))
    }

    /// Stops waiting for a gateway that has been disconnected for too long, unless all servers are
    /// down.
    fn forget_gateway(&mut self, place: usize) {
        let now = self.world.now;
        let has_servers = self.servers.iter().any(|server| server.is_up);
        let gateway = &mut self.gateways[place];
        let is_gone = gateway.away_since.is_some_and(|since| now.since(since) > GATEWAY_GRACE);
        if has_servers && is_gone && !gateway.is_forgotten {
            gateway.is_forgotten = true;
            self.note("gateway away for too long");
        }
    }

    /// Sends `Routed` to each agent whose messages are reflected in the routes of all gateways that
    /// agents wait for.
    pub(super) fn tell_routed(&mut self) {
        let servers: Vec<u64> =
            (0..self.servers.len()).map(|server| self.applied_routes(server)).collect();
        for routing in std::mem::take(&mut self.routings) {
            let session = self.agents[routing.agent]
                .session
                .filter(|session| session.number == routing.session);
            let Some(server) = session.map(|session| session.server) else { continue };
            if routing.index > servers[server] {
                self.routings.push(routing);
            } else if self.servers[server].is_up {
                self.newest_routed = self.newest_routed.max(routing.index);
                self.agents[routing.agent].routed(routing.sequence);
            }
        }
    }

    /// The log index up to which all gateways that agents wait for have applied routes, as far as
    /// `server` knows.
    fn applied_routes(&self, server: usize) -> u64 {
        let is_known = |gateway: &&Gateway| {
            self.plant != Some(Plant::OwnGatewaysOnly) || gateway.server == Some(server)
        };
        let counted = self.gateways.iter().filter(|gateway| !gateway.is_forgotten).filter(is_known);
        counted.map(|gateway| gateway.applied_routes.unwrap_or(0)).min().unwrap_or(u64::MAX)
    }

    /// Invariant 12: no instance was stopped while a gateway still routes to it.
    pub(super) fn check_routes(&self) -> Step {
        for (place, gateway) in
            self.gateways.iter().enumerate().filter(|(_, gateway)| !gateway.is_forgotten)
        {
            self.check_table(place, &gateway.table)?;
        }
        Ok(())
    }

    fn check_table(&self, place: usize, table: &RouteTable) -> Step {
        for (key, route) in table.services() {
            for instance in route
                .releases
                .values()
                .flatten()
                .filter(|instance| instance.state == InstanceState::Serving)
            {
                let agent = self.agents.iter().find(|agent| agent.name == instance.target);
                let port = agent.and_then(|agent| agent.ports.get(&instance.address.port()));
                if port == Some(&PortState::Stopped) {
                    let instance = (&instance.target, instance.address);
                    let state_version = table.state_version;
                    let applied_routes = self.gateways[place].applied_routes;
                    return Err(format!(
                        "12: gateway {place} routes {key} to {instance:?}, which was stopped: by {state_version}, obeying {applied_routes:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}
