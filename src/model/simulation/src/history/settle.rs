//! The last phase of a history: once the faults stop, an operator follows the remedies,
//! and everything must end.

use roaring::RoaringBitmap;
use swell_records::{
    change::Change,
    command::{Action, ClusterAction, Command},
    data::DataAction,
    fleet::{EnvironmentAction, FleetAction},
    rollout::{RolloutAction, RolloutState},
    tables::MemoryTables,
};
use swell_rules::context::Applied;
use swell_values::ids::ReleaseId;

use super::{History, Step};
use crate::{agent::Workload, state};

/// The milliseconds that pass after each further round in which nothing happened. They add up to
/// more than any deadline, so a cluster that stays idle through all of them waits for a person.
const IDLE_WAITS: [u64; 8] = [0, 0, 10_000, 30_000, 70_000, 200_000, 700_000, 4_000_000];

/// The most rounds that the cluster may need to come to rest.
const ROUNDS_MAX: usize = 1000;

/// Whether `command` may recur for ever in a cluster that is at rest.
pub(super) fn only_marks_time(tables: &MemoryTables, command: &Command, applied: &Applied) -> bool {
    // A cluster that has adopted a time in the future sees it pass only through commands. So its
    // leader keeps asking whether a snapshot is due, until the wall clock has caught up.
    if let Action::Data(DataAction::Advance { .. }) = command.action {
        let has_stepped = applied.changes.iter().any(|it| matches!(it, Change::Volume(_)));
        return !has_stepped && command.at < state::cluster(tables).clock.now;
    }
    matches!(
        command.action,
        Action::Cluster(ClusterAction::ConfirmTime)
            | Action::Rollout(RolloutAction::RecordElapsed { .. })
            | Action::Environment(EnvironmentAction::Heal { .. })
    )
}

impl History {
    /// Stops the faults. The operator then mends what is stuck, among machines that may still be
    /// away. After that everything returns, and each target must run its assigned release.
    pub(super) fn settle(&mut self) -> Step {
        self.faults = false;
        self.is_settling = true;
        self.in_flight.clear();
        for server in &mut self.servers {
            server.wall_offset = 0;
            server.come_back();
        }
        self.end_alarms()?;
        self.remove_windows()?;

        let are_losses_final = self.random.chance(30);
        for place in 0..self.agents.len() {
            let agent = &mut self.agents[place];
            let is_away = agent.is_off || agent.is_cut_off;
            agent.is_gone = is_away && are_losses_final;
            if !is_away && agent.session.is_none() {
                self.connect(place, place % self.servers.len())?;
            }
        }
        self.follow_remedies()?;

        self.undo_interference()?;
        self.follow_remedies()?;
        self.stop_warm_releases()?;
        self.come_to_rest()?;
        self.reports_are_known()?;
        self.converged()
    }

    /// Brings back or replaces every machine, and lifts all cordons and freezes.
    fn undo_interference(&mut self) -> Step {
        for environment in self.environments.clone() {
            self.person(EnvironmentAction::Unfreeze { name: environment })?;
        }
        for place in 0..self.agents.len() {
            if std::mem::take(&mut self.agents[place].is_gone) {
                self.replace_machine(place);
            }
            let role = self.first_role(place as u32);
            let agent = &mut self.agents[place];
            if agent.role == "none" && agent.labels.is_empty() && role != "none" {
                agent.role = role;
                agent.session = None;
            }
            if agent.session.is_none() {
                self.reconnect(place)?;
            }
        }

        let mut cordoned = Vec::from_iter(state::targets(&self.world.tables).into_iter().cloned());
        cordoned.retain(|target| target.cordoned.is_some());
        for target in cordoned {
            self.person(FleetAction::Uncordon { name: target.info.name })?;
        }
        Ok(())
    }

    /// Runs the cluster without faults, until only a person could bring it further.
    pub(super) fn come_to_rest(&mut self) -> Step {
        let mut idle_rounds = 0;
        for _ in 0..ROUNDS_MAX {
            let before = self.progress;
            self.calm_round()?;
            self.end_silence()?;
            self.end_withdrawals()?;
            let builds =
                Vec::from_iter(state::open_builds(&self.world.tables).into_iter().cloned());
            builds.into_iter().try_for_each(|build| self.build(build))?;
            self.lead_timers()?;

            if self.progress > before || self.agents.iter().any(|agent| agent.is_busy()) {
                idle_rounds = 0;
            } else if let Some(wait) = IDLE_WAITS.get(idle_rounds) {
                self.world.now.0 += wait;
                idle_rounds += 1;
            } else if let Some(build) = state::open_builds(&self.world.tables).first() {
                return Err(format!("liveness: {} is still {}", build.id, build.state));
            } else {
                return self.report_retries();
            }
        }
        let busy = self.agents.iter().filter(|agent| agent.is_busy());
        let busy = Vec::from_iter(busy.map(|agent| (&agent.name, agent.busy_workload())));
        Err(format!("liveness: the cluster does not come to rest, and these work on: {busy:?}"))
    }

    /// A real agent never stops trying a release that fails, and its reports move the cluster's
    /// clock. Without them, a restart would explain the failures for ever.
    fn report_retries(&mut self) -> Step {
        let workloads = self.agents.iter_mut().flat_map(|agent| agent.workloads.values_mut());
        workloads.filter(|workload| workload.progress.is_failing()).for_each(Workload::repeat);
        self.fleet()
    }

    /// Gives the agents, the gateways and the leader one turn each, and lets five seconds pass.
    pub(super) fn calm_round(&mut self) -> Step {
        self.fleet()?;
        self.say_presence()?;
        self.route_all()?;
        self.leader_step()?;
        self.world.now.0 += 5000;
        Ok(())
    }

    /// Brings the routes of every gateway up to date.
    pub(super) fn route_all(&mut self) -> Step {
        for server in 0..self.servers.len() {
            self.refresh(server);
        }
        for gateway in 0..self.gateways.len() {
            self.find_server(gateway);
            self.take_routes(gateway)?;
            self.send_routes(gateway)?;
            self.take_routes(gateway)?;
        }
        self.tell_routed();
        self.check_routes()
    }

    fn converged(&self) -> Step {
        for deployment in state::deployments(&self.world.tables) {
            let place = format!("{} in {}", deployment.pipeline, deployment.environment);
            let since_deployed =
                || deployment.history.iter().take_while(|past| past.end != RolloutState::Deployed);
            // After a failed rollback, targets keep their release until the next deploy.
            let gave_up = since_deployed().any(|past| past.end == RolloutState::Failed);
            if let Some(retained) = deployment.retained.first()
                && !gave_up
            {
                return Err(format!(
                    "liveness: nobody is cordoned, and {place} retains {retained:?}"
                ));
            }
            if deployment.warm_until().is_some() || deployment.withdrawal().is_some() {
                return Err(format!("liveness: {place} keeps its old release warm for ever"));
            }

            self.check_addresses(&deployment)?;

            let members = self.members(&deployment.environment);
            for agent in self
                .agents
                .iter()
                .filter(|agent| agent.target.is_some_and(|target| members.contains(target)))
            {
                let workload = agent.workloads.get(&deployment.id());
                let assigned = workload.and_then(|workload| workload.assigned().cloned());
                let is_retained = |(_, targets): &&(Option<ReleaseId>, RoaringBitmap)| {
                    agent.target.is_some_and(|target| targets.contains(target))
                };
                let retained =
                    deployment.retained.iter().find(is_retained).map(|(release, _)| release);
                let wanted = retained.unwrap_or(&deployment.stable);
                if assigned != *wanted && deployment.is_in_use() {
                    return Err(format!(
                        "liveness: web-{} is assigned {assigned:?} of {place}, not {wanted:?}",
                        agent.number
                    ));
                }

                if workload.is_some_and(|workload| !workload.has_converged()) {
                    return Err(format!(
                        "liveness: web-{} does not come to run {assigned:?}: {workload:?}",
                        agent.number
                    ));
                }
            }
        }
        Ok(())
    }
}
