//! The last phase of a history: once the faults stop, every build and rollout must end.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{EnvironmentAction, FleetAction},
    rollout::{Deployment, RolloutAction, RolloutState, WaitReason},
};
use swell_values::ids::ReleaseId;

use super::{History, Step};
use crate::{agent::Behavior, state};

impl History {
    /// Stops the faults, and checks that every build and rollout ends and every target runs its
    /// assigned release.
    pub(super) fn settle(&mut self) -> Step {
        self.faults = false;
        self.is_settling = true;
        self.in_flight.clear();
        for server in &mut self.servers {
            server.wall_offset = 0;
            server.come_back();
        }
        for environment in self.environments.clone() {
            self.person(EnvironmentAction::Unfreeze { name: environment })?;
        }

        self.remove_windows()?;
        self.end_alarms()?;
        self.everyone_connects()?;
        for index in self.cordoned() {
            let target = state::targets(&self.world.tables)
                .into_iter()
                .find(|target| target.index == index)
                .unwrap();
            self.person(FleetAction::Uncordon { name: target.info.name.clone() })?;
        }

        for round in 0..400 {
            self.everyone_connects()?;
            for _ in 0..3 {
                self.fleet()?;
                self.route_all()?;
                self.end_rechecks()?;
                self.leader_step()?;
            }

            let builds: Vec<_> =
                state::open_builds(&self.world.tables).into_iter().cloned().collect();
            for build in builds {
                self.build(build)?;
            }

            self.time()?;
            self.world.now.0 += 10_000;
            let open = self.open_rollouts();
            let may_follow = |there: &Deployment| {
                !there.stragglers.is_empty() && there.quarantine_of_stable().is_none()
            };
            let has_stragglers = state::deployments(&self.world.tables).iter().any(may_follow);
            if open.is_empty()
                && state::open_builds(&self.world.tables).is_empty()
                && !has_stragglers
                && state::deployments(&self.world.tables)
                    .iter()
                    .all(|it| it.open_restart().is_none() && !it.is_rotation_due())
            {
                break;
            }

            // People abort the rollouts that wait for a person's decision.
            if round % 20 == 19 {
                for rollout in &open {
                    let waits = self.waits.get(&rollout.id);
                    if rollout.paused.is_some()
                        || waits.is_some_and(|it| {
                            it.needs_person() || matches!(it, WaitReason::Blocked(_))
                        })
                    {
                        self.person(RolloutAction::Abort {
                            rollout: rollout.id,
                            why: Some("it waits for me".into()),
                        })?;
                    }
                }
            }
        }

        let open = self.open_rollouts();
        if let Some(rollout) = open.first() {
            let waits = self.waits.get(&rollout.id);
            return Err(format!(
                "liveness: {} is still {}: it waits for {waits:?}",
                rollout.id, rollout.state
            ));
        }

        if let Some(build) = state::open_builds(&self.world.tables).first() {
            return Err(format!("liveness: {} is still {}", build.id, build.state));
        }
        for _ in 0..self.environments.len() {
            self.stop_warm_releases()?;
        }
        for _ in 0..40 {
            self.calm_round()?;
        }
        self.reports_are_known()?;
        self.converged()
    }

    /// Gives the agents, the gateways and the leader one turn each, and lets five seconds pass.
    pub(super) fn calm_round(&mut self) -> Step {
        self.fleet()?;
        self.route_all()?;
        self.leader_step()?;
        self.world.now.0 += 5000;
        Ok(())
    }

    fn everyone_connects(&mut self) -> Step {
        for agent in 0..self.agents.len() {
            self.agents[agent].is_off = false;
            self.agents[agent].is_cut_off = false;
            if self.agents[agent].session.is_none() {
                self.connect(agent, agent % 3)?;
            }
            if self.agents[agent].role == "none" {
                let role = self.first_role(self.agents[agent].number);
                if role != "none" {
                    self.agents[agent].role = role;
                    self.connect(agent, agent % 3)?;
                }
            }
        }
        self.say_presence()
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
            if deployment.warm_until().is_some() || deployment.recheck().is_some() {
                return Err(format!("liveness: {place} keeps its old release warm for ever"));
            }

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
                if assigned != *wanted && deployment.is_in_use() && !deployment.is_detached() {
                    return Err(format!(
                        "liveness: web-{} is assigned {assigned:?} of {place}, not {wanted:?}",
                        agent.number
                    ));
                }

                let is_bad = assigned
                    .as_ref()
                    .is_some_and(|release| matches!(self.behavior(release), Behavior::Bad(_)));
                if workload.is_some_and(|workload| !workload.has_converged())
                    && !is_bad
                    && workload.is_some_and(|it| it.refused.is_none())
                    && !deployment.is_detached()
                {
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
