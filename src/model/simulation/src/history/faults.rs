//! Faults of machines and networks: servers that fall silent, agents that move, restart or are
//! replaced, and outages of all servers.

use swell_records::{
    cluster::Cluster,
    fleet::{FleetAction, TARGET_GRACE},
};
use swell_values::ids::EnvironmentName;

use super::{History, Step};

impl History {
    pub(super) fn presence(&mut self) -> Step {
        for agent in 0..self.agents.len() {
            let is_away = self.agents[agent].is_off;
            if self.random.chance(15) {
                self.agents[agent].is_off = !is_away && self.random.chance(self.absence);
                if self.agents[agent].is_off {
                    self.end_session(agent);
                }
            }
            if self.agents[agent].is_cut_off && self.random.chance(40) {
                self.agents[agent].is_cut_off = false;
            }
            let server = self.random.below(self.servers.len());
            let is_away = self.agents[agent].is_off || self.agents[agent].is_cut_off;
            if is_away || !self.servers[server].is_up {
                continue;
            }
            match self.agents[agent].session {
                None => self.connect(agent, server)?,
                Some(session) if session.server != server && self.random.chance(15) => {
                    self.note("agent moved to another server");
                    self.connect(agent, server)?;
                }
                Some(_) => {}
            }
        }

        // Moves another agent, preferably one with a message in flight.
        let agent = self.draw_agent();
        let server = self.random.below(self.servers.len());
        if self.agents[agent].session.is_some_and(|session| session.server != server)
            && self.servers[server].is_up
        {
            self.note("agent moved to another server");
            self.connect(agent, server)?;
        }
        self.say_presence()
    }

    /// Cuts a machine off from the servers, for so long that its target is lost. Its instances
    /// keep running.
    pub(super) fn cut_off(&mut self, agent: usize) -> Step {
        self.agents[agent].is_cut_off = true;
        let silent = self.agents[agent].target.into_iter().collect();
        self.lead(FleetAction::RecordSilence { targets: silent })?;
        self.end_session(agent);
        self.say_presence()?;
        self.end_silence()?;
        self.world.now.0 += TARGET_GRACE.0;
        let targets = self.agents[agent].target.into_iter().collect();
        self.lead(FleetAction::DeclareLost { targets })
    }

    /// Lets the leader record that no agent with a session is silent.
    pub(super) fn end_silence(&mut self) -> Step {
        if Cluster::load(&self.world.tables).unwrap().silent_targets.is_empty() {
            return Ok(());
        }
        self.lead(FleetAction::RecordSilence { targets: Default::default() })
    }

    /// Cuts off every target of an environment, as a broken switch does.
    pub(super) fn cut_off_environment(&mut self, environment: &EnvironmentName) -> Step {
        self.note("environment cut off");
        let members = self.members(environment);
        for agent in 0..self.agents.len() {
            if self.agents[agent].target.is_some_and(|target| members.contains(target)) {
                self.cut_off(agent)?;
            }
        }
        Ok(())
    }

    pub(super) fn faults(&mut self) -> Step {
        match self.random.below(10) {
            0..=3 => self.server_fault(),
            4 => self.outage(),
            5..=7 => {
                self.note("agent restarted");
                let agent = self.draw_agent();
                self.agents[agent].restart();
                Ok(())
            }
            8 => {
                self.note("machine replaced");
                let agent = self.random.below(self.agents.len());
                self.replace_machine(agent);
                Ok(())
            }
            _ => self.presence(),
        }
    }

    pub(super) fn replace_machine(&mut self, agent: usize) {
        self.agents[agent].replace();
        // A new agent of the same name is admitted only when no message of the old one can arrive
        // any more.
        for server in &mut self.servers {
            server.inbox.retain(|message| message.agent != agent);
        }
    }

    /// Silences a server, or brings it back. A server that only lost its network keeps the reports
    /// of its agents.
    fn server_fault(&mut self) -> Step {
        let with_messages =
            self.servers.iter().position(|server| server.is_up && !server.inbox.is_empty());
        let server = match with_messages {
            Some(server) if self.random.chance(40) => server,
            _ => self.random.below(self.servers.len()),
        };
        if !self.servers[server].is_up {
            self.note("server came back");
            self.servers[server].come_back();
            return self.say_presence();
        }
        let is_dead = self.random.chance(35);
        self.silence(server, is_dead)
    }

    /// Silences a server, unless it is the last one.
    pub(super) fn silence(&mut self, server: usize, is_dead: bool) -> Step {
        let now = self.world.now;
        if !self.servers[server].is_up
            || self.servers.iter().filter(|server| server.is_up).count() < 2
        {
            return Ok(());
        }

        self.note("server fell silent");
        self.servers[server].fall_silent(is_dead, now);
        for agent in 0..self.agents.len() {
            if self.agents[agent].session.is_some_and(|session| session.server == server) {
                self.end_session(agent);
            }
        }
        for gateway in self.gateways.iter_mut().filter(|gateway| gateway.server == Some(server)) {
            gateway.lose_server(now);
        }
        if self.leader == server { self.change_leader() } else { Ok(()) }
    }

    /// Stops every server for up to an hour. Agents keep working and restart. No instance may stop
    /// while gateways may still route to it.
    fn outage(&mut self) -> Step {
        self.note("all servers away");
        if self.agents.iter().any(|agent| agent.has_leaving()) {
            self.note("all servers away during a switch");
        }

        self.stop_all_servers();
        for _ in 0..3 + self.random.below(6) {
            self.world.now.0 += self.random.below(600_000) as u64;
            for agent in 0..self.agents.len() {
                if self.random.chance(10) {
                    self.agents[agent].restart();
                }
                self.work(agent)?;
            }
            self.check_routes()?;
        }

        self.start_all_servers()
    }

    pub(super) fn stop_all_servers(&mut self) {
        let now = self.world.now;
        for server in &mut self.servers {
            server.fall_silent(true, now);
        }
        for gateway in &mut self.gateways {
            gateway.lose_server(now);
        }
        for agent in 0..self.agents.len() {
            self.end_session(agent);
        }
        self.routings.clear();
        self.in_flight.clear();
    }

    pub(super) fn start_all_servers(&mut self) -> Step {
        // The outage does not count toward the time for which a gateway has been disconnected.
        let now = self.world.now;
        for gateway in &mut self.gateways {
            gateway.away_since = gateway.away_since.map(|_| now);
        }

        for server in &mut self.servers {
            server.come_back();
        }
        self.change_leader()?;
        for server in 0..self.servers.len() {
            self.refresh(server);
        }
        self.say_presence()
    }
}
