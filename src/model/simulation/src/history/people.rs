//! People who deploy, interfere and change the fleet.

use swell_records::{
    build::BuildAction,
    fleet::{EnvironmentAction, FleetAction},
    release::{ArtifactAction, Release, release_key},
    rollout::{Deployment, Purpose, RolloutAction},
};
use swell_rules::artifact::release::retention::expired_artifacts;
use swell_values::{
    ids::{BuildId, EnvironmentName, PipelineName, ReleaseId, TargetName},
    testing::name,
};

use super::{
    History, Step,
    setup::{AGENTS_MAX, ROLES, described},
};
use crate::{agent::Agent, state};

impl History {
    /// Draws a pipeline and an environment, usually one that is usual for the pipeline.
    pub(super) fn draw_place(&mut self) -> (EnvironmentName, PipelineName) {
        if self.random.chance(35)
            && let Some(open) = self.random.pick(&self.open_rollouts())
        {
            return (open.environment.clone(), open.pipeline.owner());
        }

        let pipeline = self.random.pick(&self.pipelines).unwrap().clone();
        let usual = match (self.environments.len(), pipeline.as_str()) {
            (3, "mail") => name("edge"),
            _ if self.random.chance(70) => name("production"),
            _ => name("staging"),
        };
        let environment = if self.random.chance(if self.are_apart { 50 } else { 70 }) {
            usual
        } else {
            self.random.pick(&self.environments).unwrap().clone()
        };
        (environment, pipeline)
    }

    pub(super) fn draw_target(&mut self) -> TargetName {
        Self::target_name(self.random.below(self.agents.len()) as u32)
    }

    /// Draws a deployment that is in use. It may be an accessory.
    pub(super) fn draw_deployment(&mut self) -> Option<Deployment> {
        let in_use = Vec::from_iter(state::deployments_in_use(&self.world.tables));
        self.random.pick(&in_use).map(|deployment| Deployment::clone(deployment))
    }

    pub(super) fn draw_release(&mut self, pipeline: &PipelineName) -> Option<ReleaseId> {
        let known = self.releases.get(pipeline)?;
        if self.random.chance(60) {
            known.last().cloned()
        } else {
            self.random.pick(known).cloned()
        }
    }

    pub(super) fn people(&mut self) -> Step {
        if self.react_to_traffic()? {
            return Ok(());
        }
        let open = self.open_rollouts();
        let rollout = self.random.pick(&open).map(|rollout| rollout.id);
        let why = "because".to_owned();
        let (environment, pipeline) = self.draw_place();
        let release = self.draw_release(&pipeline);
        let target = self.draw_target();

        match (self.random.below(46), rollout, release) {
            (0..=11, _, Some(release)) => self.start(environment, release, Purpose::Deploy),
            (12..=15, _, release) => self.roll_back(environment, pipeline, release),
            (16, Some(rollout), _) => {
                self.note("rollout aborted");
                self.person(RolloutAction::Abort { rollout, why: Some(why) }).map(drop)
            }
            (17..=18, Some(rollout), _) => {
                self.note("rollout paused");
                self.person(RolloutAction::Pause { rollout, why: Some(why) }).map(drop)
            }
            (19..=22, Some(rollout), _) => self.person(RolloutAction::Resume { rollout }).map(drop),
            (23..=25, Some(rollout), _) => {
                self.note("rollout promoted");
                let force = self.random.chance(75);
                if !force && rollout.0.is_multiple_of(2) {
                    let action = RolloutAction::SkipBakes { rollout, force, why: Some(why) };
                    return self.person(action).map(drop);
                }
                self.person(RolloutAction::Promote { rollout, force, why: Some(why) }).map(drop)
            }
            (26, ..) => {
                self.note("environment frozen");
                self.person(EnvironmentAction::Freeze { name: environment, why }).map(drop)
            }
            (27..=29, ..) => {
                self.person(EnvironmentAction::Unfreeze { name: environment }).map(drop)
            }
            (30..=32, ..) => self.clear_quarantine(environment, &pipeline),
            (33, ..) => {
                self.note("target cordoned");
                self.person(FleetAction::Cordon { name: target, why }).map(drop)
            }
            (34..=36, ..) => self.person(FleetAction::Uncordon { name: target }).map(drop),
            (37, ..) => self.add_target(),
            (38, _, release) => self.delete_artifacts(release),
            (39, ..) => {
                let build = BuildId(1 + self.random.below(20) as u64);
                self.person(BuildAction::Retry { build }).map(drop)
            }
            (40..=41, ..) => self.relabel(),
            (42..=43, ..) => self.remove_target(),
            (44..=45, ..) => self.change(environment, pipeline, target),
            _ => Ok(()),
        }
    }

    pub(super) fn start(
        &mut self,
        environment: EnvironmentName,
        release: ReleaseId,
        purpose: Purpose,
    ) -> Step {
        let consent = self.draw_consent();
        let start = state::start_with(environment, release, purpose, consent);
        self.attempt("rollout asked for", start)?;
        self.begin_planned()
    }

    /// Requests a rollback to the stable release, to the previous release, or to a random release.
    fn roll_back(
        &mut self,
        environment: EnvironmentName,
        pipeline: PipelineName,
        release: Option<ReleaseId>,
    ) -> Step {
        let deployment = state::deployment(&self.world.tables, &environment, &pipeline);
        let is_at_work = deployment.as_ref().is_some_and(|deployment| deployment.rollout.is_some());
        let stable = deployment.as_ref().and_then(|deployment| deployment.stable.clone());
        let former = deployment.and_then(|deployment| deployment.former(stable.as_ref()).cloned());
        let goal = if is_at_work && self.random.chance(50) { stable } else { former };
        let chosen = if goal.is_some() && self.random.chance(90) { goal } else { release };
        match chosen {
            Some(release) => {
                self.note("rollback asked for");
                if self.random.chance(10) {
                    self.cut_off_environment(&environment)?;
                }
                self.start(environment, release, Purpose::Rollback)
            }
            None => Ok(()),
        }
    }

    fn clear_quarantine(&mut self, environment: EnvironmentName, pipeline: &PipelineName) -> Step {
        let deployment = state::deployment(&self.world.tables, &environment, pipeline);
        let quarantined = deployment.map(|deployment| deployment.quarantined).unwrap_or_default();
        let Some(kept) = self.random.pick(&quarantined).cloned() else { return Ok(()) };
        self.note("quarantine cleared");
        self.person(EnvironmentAction::ClearQuarantine { name: environment, release: kept.release })
            .map(drop)
    }

    fn add_target(&mut self) -> Step {
        if self.agents.len() >= AGENTS_MAX {
            return Ok(());
        }
        let number = self.agents.len() as u32;
        let role = self.first_role(number);
        self.agents.push(Agent::new(number, role));
        let server = self.random.below(self.servers.len());
        if self.servers[server].is_up {
            self.connect(number as usize, server)?;
        }
        self.say_presence()
    }

    /// Deletes expired artifacts, and tries to delete one that may be needed.
    fn delete_artifacts(&mut self, release: Option<ReleaseId>) -> Step {
        let digests = expired_artifacts(&self.world.tables, self.world.now, 3).unwrap();
        self.lead(ArtifactAction::Delete { digests })?;
        let Some(release) = release else { return Ok(()) };
        let Some(release) = self.world.tables.find::<Release>(&release_key(&release)) else {
            return Ok(());
        };
        let digests = vec![release.artifact];
        self.person(ArtifactAction::Delete { digests }).map(drop)
    }

    fn relabel(&mut self) -> Step {
        for _ in 0..if self.are_apart { 3 } else { 1 } {
            self.relabel_one()?;
        }
        Ok(())
    }

    fn relabel_one(&mut self) -> Step {
        let agent = self.random.below(self.agents.len());
        let role = *self.random.pick(&ROLES).unwrap();
        if self.agents[agent].session.is_none() {
            return Ok(());
        }
        self.note("target relabeled");
        let info = described(self.agents[agent].number, role);
        if self.server_says(FleetAction::Join { info })?.is_some() {
            self.agents[agent].role = role;
        }
        Ok(())
    }

    /// Removes a target, preferably a lost one, or lets a removed one join again.
    fn remove_target(&mut self) -> Step {
        if let Some(removed) = self.agents.iter().find(|it| self.checks.is_barred(&it.name)) {
            let name = removed.name.clone();
            return self.attempt("removed target admitted", FleetAction::Admit { name });
        }

        let lost = state::lost_targets(&self.world.tables);
        let is_lost = |agent: &&Agent| agent.target.is_some_and(|target| lost.contains(target));
        let agent = match self.agents.iter().find(is_lost) {
            Some(lost) => lost.number as usize,
            None => self.random.below(self.agents.len()),
        };
        if self.random.chance(50) {
            self.person(FleetAction::Cordon {
                name: Self::target_name(agent as u32),
                why: "it goes".into(),
            })?;
            self.end_session(agent);
            self.say_presence()?;
        }

        if self.person(FleetAction::Remove { name: Self::target_name(agent as u32) })?.is_some()
            && state::target_number(&self.world.tables, &Self::target_name(agent as u32)).is_none()
        {
            self.note("target removed");
        }
        if state::target_number(&self.world.tables, &Self::target_name(agent as u32)).is_none() {
            self.end_session(agent);
        }
        Ok(())
    }
}
