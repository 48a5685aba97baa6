//! Agents that follow their assignments and report, and servers whose batches of reports are late,
//! repeated or out of order.

use std::rc::Rc;

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{
        FleetAction,
        observation::{Observation, ReportOrigin, TargetReports, observation_key},
    },
    restore::Restore,
    tables::{MemoryTables, ReadTables},
};
use swell_values::{encoded, ids::DeploymentId};
use swell_wire::{
    desired::DesiredTarget,
    frames::{Assembly, Delivery},
    protocol::{FRAME_BYTES_MAX, PROTOCOL_VERSION},
};

use super::{History, Routing, Step, behavior};
use crate::{
    agent::{Session, Troubles, Workload},
    features::Feature,
    plant::Plant,
    server::Message,
    snapshot::Snapshot,
    state,
};

impl History {
    pub(super) fn fleet(&mut self) -> Step {
        for server in 0..self.servers.len() {
            if self.servers[server].is_up && (!self.faults || self.random.chance(80)) {
                self.refresh(server);
            }
        }
        for agent in 0..self.agents.len() {
            if self.agents[agent].is_off || self.faults && self.random.chance(30) {
                continue;
            }
            self.follow(agent)?;
            self.work(agent)?;
            self.run_tasks(agent)?;
            self.run_jobs(agent)?;
            self.run_clones(agent)?;
            self.hand_over(agent);
        }

        for server in 0..self.servers.len() {
            if self.faults && !self.servers[server].inbox.is_empty() && self.random.chance(4) {
                self.silence(server, false)?;
            }
            if self.servers[server].is_up && (!self.faults || self.random.chance(65)) {
                self.flush(server)?;
            }
        }
        Ok(())
    }

    /// Lets the server catch up with the current state.
    pub(super) fn refresh(&mut self, server: usize) {
        if self.snapshot.index != self.world.index {
            self.snapshot = Rc::new(Snapshot::new(self.world.index, self.world.tables.clone()));
        }
        self.servers[server].view = Rc::clone(&self.snapshot);
    }

    /// Sends the agent its desired state, as its server knows it. The agent refuses a state that is
    /// older than the one it follows.
    fn follow(&mut self, agent: usize) -> Step {
        let Some(Session { server, .. }) = self.agents[agent].session else { return Ok(()) };
        let Some(target) = self.agents[agent].target else { return Ok(()) };
        let view = Rc::clone(&self.servers[server].view);
        let Some(desired) = view.desired(target) else { return Ok(()) };
        let restore = Restore::load(&view.tables).unwrap();
        if restore.is_some_and(|restore| !restore.surveyed.contains(target)) {
            return Ok(());
        }

        let followed = self.agents[agent].desired.clone();
        if followed.as_ref().is_some_and(|known| desired.state_version < known.state_version) {
            self.note("older desired state refused");
            return Ok(());
        }
        if !self.agents[agent].is_news(desired) {
            return Ok(());
        }
        if self.has(Feature::LargeReleases) {
            check_delivery(desired)?;
        }
        self.agents[agent].follow(Rc::clone(desired));
        self.agent_gives_up_old_copies(agent)
    }

    /// Lets the agent take one step, whether it is connected or not.
    pub(super) fn work(&mut self, place: usize) -> Step {
        if self.agents[place].serves_a_pipeline_twice() {
            self.note("target serves a pipeline in two environments");
        }
        if self.agents[place].workloads.values().any(Workload::takes_warm_back) {
            self.note("warm instance taken back");
        }

        let troubles = Troubles { faults: self.faults, hangs: self.has(Feature::Hangs) };
        let agent = &mut self.agents[place];
        if self.plant == Some(Plant::EarlyDrain) {
            agent.workloads.values_mut().for_each(Workload::confirm_all);
        }
        agent.work(|release| behavior(&self.fixes, release), troubles, &mut self.random);

        let mut opened = Vec::new();
        for (id, directory) in &mut agent.disk {
            if std::mem::take(&mut directory.was_opened) {
                opened.push(id.clone());
            }
        }
        for id in opened {
            let may_grow = self.data_grows && !id.pipeline.is_accessory();
            self.ledger.data_opened(agent, &id, if may_grow { usize::MAX } else { 1 })?;
        }
        Ok(())
    }

    /// Sends the agent's next message to its server.
    fn hand_over(&mut self, agent: usize) {
        let Some(Session { server, number }) = self.agents[agent].session else { return };
        let Some(target) = self.agents[agent].target else { return };
        let own = self.agents[agent].message();
        let added = self.agents[agent].complete_reports(&self.servers[server].view);
        for (origin, reports) in own.into_iter().chain(added) {
            let reports = TargetReports { target, origin, reports };
            self.servers[server].inbox.push(Message { agent, session: number, reports });
        }
    }

    /// Lets the server propose the reports of its agents.
    pub(super) fn flush(&mut self, server: usize) -> Step {
        let mut messages = std::mem::take(&mut self.servers[server].inbox);
        if messages.is_empty() {
            return Ok(());
        }
        if self.plant == Some(Plant::LateTruth) {
            for message in &mut messages {
                self.sessions += 1;
                message.reports.origin.incarnation = 1;
                message.reports.origin.sequence = self.sessions;
            }
        }

        for message in &messages {
            let agent = &self.agents[message.agent];
            let is_newest = agent.session.is_some_and(|session| session.number == message.session);
            let newest = ReportOrigin {
                agent: agent.id.clone(),
                incarnation: agent.incarnation,
                sequence: agent.sequence,
            };
            match &message.reports.origin {
                origin if origin.agent != newest.agent => {}
                origin if origin.incarnation < newest.incarnation => {
                    self.note("report of an incarnation before")
                }
                _ if is_newest => {}
                origin if origin.sequence < newest.sequence => {
                    self.note("report overtaken by a newer session")
                }
                _ => self.note("report of a replaced session"),
            }
        }

        let mut batch: Vec<TargetReports> =
            messages.iter().map(|message| message.reports.clone()).collect();
        if self.faults && self.random.chance(10) {
            self.note("batch out of order");
            batch.reverse();
        }

        let action = FleetAction::RecordReports { targets: batch };
        let applied = self.server_says(action.clone())?;
        if applied.is_none() {
            // A rejected batch ends the agents' sessions, after which the agents report everything
            // again.
            for message in messages.iter() {
                self.end_session(message.agent);
            }
            return Ok(());
        }

        let index = self.world.index;
        if self.faults && self.random.chance(10) {
            self.note("batch came twice");
            self.server_says(action)?;
        }

        for message in messages {
            let sequence = message.reports.origin.sequence;
            let agent = &mut self.agents[message.agent];
            if agent.session.is_some_and(|session| session.number == message.session) {
                agent.acknowledged(sequence);
            }
            self.routings.push(Routing {
                index,
                agent: message.agent,
                session: message.session,
                sequence,
            });
        }
        Ok(())
    }

    /// Draws an agent, preferably one with a message in flight.
    pub(super) fn draw_agent(&mut self) -> usize {
        let waiting: Vec<usize> = self
            .servers
            .iter()
            .flat_map(|server| &server.inbox)
            .map(|message| message.agent)
            .collect();
        let waiting =
            if self.random.chance(60) { self.random.pick(&waiting).copied() } else { None };
        waiting.unwrap_or_else(|| self.random.below(self.agents.len()))
    }

    pub(super) fn end_session(&mut self, agent: usize) {
        self.agents[agent].session = None;
    }

    /// Opens a session of the agent with a server, and lets its target join.
    pub(super) fn connect(&mut self, agent: usize, server: usize) -> Step {
        let mut info = super::setup::described(self.agents[agent].number, self.agents[agent].role);
        info.labels.extend(self.agents[agent].labels.clone());
        let target_name = info.name.clone();
        if self.server_says(FleetAction::Join { info })?.is_none() {
            return Ok(());
        }

        let known = state::target_number(&self.world.tables, &target_name);
        if self.agents[agent].target.is_some() && self.agents[agent].target != known {
            self.note("removed target joined anew");
        }

        self.agents[agent].target = known;
        self.survey_agent(agent)?;
        self.sessions += 1;
        self.agents[agent].session = Some(Session { server, number: self.sessions });
        let reports_known = self.reports_known(agent, server);
        self.agents[agent].welcomed(reports_known);
        Ok(())
    }

    /// Whether the server's reports for the target are exactly the agent's newest reports, for
    /// every deployment.
    fn reports_known(&self, agent: usize, server: usize) -> bool {
        let agent = &self.agents[agent];
        let mut deployments = state::possible_deployments(&self.world.tables);
        deployments.extend(agent.workloads.keys().cloned());
        deployments.iter().all(|deployment| {
            let known = agent.target.and_then(|target| {
                observation(&self.servers[server].view.tables, deployment, target)
            });
            known.map(|known| known.report)
                == agent.workloads.get(deployment).map(|workload| workload.report(deployment))
        })
    }

    /// Lets each server report which agents connected and disconnected.
    pub(super) fn say_presence(&mut self) -> Step {
        for server in 0..self.servers.len() {
            if !self.servers[server].is_up {
                continue;
            }
            let connected = self.connected_to(server);
            if connected == state::connected_to(&self.world.tables, self.servers[server].id) {
                continue;
            }
            let returned = &connected & &state::lost_targets(&self.world.tables);
            if !returned.is_empty() {
                self.note("lost target returned");
            }
            let action = state::presence(&self.world.tables, self.servers[server].id, connected);
            self.server_says(action)?;
        }
        Ok(())
    }

    /// The targets whose agents have a session with the server. Leaves out returning agents whose
    /// new reports are not yet in state.
    fn connected_to(&self, server: usize) -> RoaringBitmap {
        let of_server = self
            .agents
            .iter()
            .filter(|agent| agent.session.is_some_and(|session| session.server == server));
        of_server.filter(|agent| agent.has_returned()).filter_map(|agent| agent.target).collect()
    }

    /// Checks that state has the newest report of each agent.
    pub(super) fn reports_are_known(&self) -> Step {
        for agent in &self.agents {
            let Some(target) = agent.target else { continue };
            for (deployment, workload) in &agent.workloads {
                let known = observation(&self.world.tables, deployment, target);
                let is_known =
                    known.as_ref().is_some_and(|known| known.report == workload.report(deployment));
                let is_kept = state::keeps_reports(&self.world.tables, deployment);
                if is_kept && !is_known && !workload.is_unsaid {
                    let known = known.map(|known| known.report);
                    let what = workload.report(deployment);
                    return Err(format!(
                        "reports: web-{} said {what:?} last, and state knows {known:?}",
                        agent.number
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Invariant 20: whatever its deployments ask for, a desired state reaches its agent whole.
fn check_delivery(desired: &DesiredTarget) -> Step {
    let mut assembly = Assembly::new(None);
    let mut received = None;
    for frame in Delivery::whole(desired.clone()).frames(PROTOCOL_VERSION) {
        let bytes = encoded::length(&frame);
        if bytes > FRAME_BYTES_MAX {
            return Err(format!("20: a frame for {} has {bytes} bytes", desired.target));
        }
        received = assembly.add(frame).map_err(|error| format!("20: {error}"))?;
    }
    if received.as_ref() != Some(desired) {
        return Err(format!("20: {} received another desired state", desired.target));
    }
    Ok(())
}

fn observation(
    tables: &MemoryTables,
    deployment: &DeploymentId,
    target: u32,
) -> Option<Observation> {
    tables.get(&observation_key(deployment, target)).unwrap()
}
