//! People who scale services, relabel and drain targets, move data and apply accessories.

use swell_records::{
    accessory::ApplyAccessory,
    command::Action,
    fleet::{EnvironmentAction, FleetAction},
    placement::{DataMove, MovedData, PlacementAction},
    rollout::{Deployment, RolloutAction},
};
use swell_values::{
    ids::{DeploymentId, ServiceName, TargetName},
    testing::name,
};

use super::{
    History, Step,
    files::{DISKS, is_shop},
};
use crate::state;

impl History {
    pub(super) fn change_placement(&mut self) -> Step {
        let target = self.draw_target();
        let allow_outage = self.random.chance(50);
        match self.random.below(8) {
            0..=1 => self.attempt("target drained", drain(target, allow_outage)),
            2..=3 => self.person(FleetAction::Uncordon { name: target }).map(drop),
            4 => {
                let disk = self.random.pick(&DISKS).unwrap().to_string();
                let labels = [("disk".to_owned(), Some(disk))].into();
                let relabel = FleetAction::Relabel { name: target, labels, allow_outage };
                self.attempt("target relabeled by a person", relabel)
            }
            _ => {
                let Some(deployment) = self.draw_deployment() else { return Ok(()) };
                let scale = self.draw_scale(deployment.id());
                self.attempt("service scaled", scale)
            }
        }
    }

    pub(super) fn draw_scale(&mut self, deployment: DeploymentId) -> Action {
        let instances = if self.has_data(&deployment.pipeline) && self.random.chance(30) {
            [(name("files"), self.draw_count_with_data())].into()
        } else {
            let service = if self.random.chance(60) { "web" } else { "jobs" };
            [(name(service), self.draw_count())].into()
        };
        PlacementAction::Scale { deployment, instances, why: None }.into()
    }

    /// Takes one step of moving data: stops the instance, gives its target up, or binds the data
    /// to another target.
    pub(super) fn move_data(&mut self) -> Step {
        let mut bound = state::deployments(&self.world.tables);
        bound.retain(|deployment| !deployment.placement.data.is_empty());
        let Some(deployment) = self.random.pick(&bound) else { return Ok(()) };
        let (service, data) = deployment.placement.data.first_key_value().unwrap();
        let owners = Vec::from_iter(data.owners());
        let owner = self.random.pick(&owners).copied();
        let Some(from) =
            self.agents.iter().position(|it| it.target.is_some() && it.target == owner)
        else {
            return self.bind_elsewhere(deployment, service, None);
        };

        let from_name = self.agents[from].name.clone();
        match self.random.below(10) {
            0..=2 => self.attempt("target drained", drain(from_name, true)),
            3..=5 => self.give_up_target(from, deployment, service),
            _ => self.bind_elsewhere(deployment, service, Some(from_name)),
        }
    }

    /// The story of a lost database: its target is cut off, and keeps running. A person removes it
    /// or drains it, and restores the data elsewhere.
    fn give_up_target(
        &mut self,
        agent: usize,
        deployment: &Deployment,
        service: &ServiceName,
    ) -> Step {
        let name = self.agents[agent].name.clone();
        self.cut_off(agent)?;
        if self.random.chance(60) {
            self.attempt("target removed", FleetAction::Remove { name })?;
            return self.bind_elsewhere(deployment, service, None);
        }
        self.attempt("target drained", drain(name.clone(), true))?;
        self.bind_elsewhere(deployment, service, Some(name))
    }

    fn bind_elsewhere(
        &mut self,
        deployment: &Deployment,
        service: &ServiceName,
        from: Option<TargetName>,
    ) -> Step {
        let members = self.members(&deployment.environment);
        let mut candidates = Vec::from_iter(&self.agents);
        candidates.retain(|agent| agent.target.is_some_and(|target| members.contains(target)));
        let Some(to) = self.random.pick(&candidates) else { return Ok(()) };

        let request = DataMove {
            deployment: deployment.id(),
            service: service.clone(),
            from,
            to: to.name.clone(),
            data: if self.random.chance(75) { MovedData::Copied } else { MovedData::Empty },
            why: None,
        };
        self.attempt("data moved", PlacementAction::Move(request))
    }

    /// Applies, undeploys or moves the application's database.
    pub(super) fn change_accessory(&mut self) -> Step {
        let mut owners = state::deployments(&self.world.tables);
        owners.retain(|it| is_shop(&it.pipeline) && !it.pipeline.is_accessory());
        let Some(owner) = self.random.pick(&owners) else { return Ok(()) };

        match self.random.below(10) {
            0 => {
                let pipeline = owner.pipeline.with_accessory(&name("db")).unwrap();
                let name = owner.environment.clone();
                let undeploy = EnvironmentAction::Undeploy { name, pipeline, why: None };
                self.attempt("accessory undeployed", undeploy)
            }
            1..=4 => self.move_data(),
            _ => {
                let release = self.draw_release(&owner.pipeline);
                let request = ApplyAccessory {
                    deployment: owner.id(),
                    accessory: name("db"),
                    release: if self.random.chance(30) { release } else { None },
                    force: self.random.chance(30),
                    consent: self.draw_consent().unwrap_or_default(),
                    why: None,
                };
                self.attempt("accessory applied", RolloutAction::ApplyAccessory(Box::new(request)))
            }
        }
    }
}

pub(super) fn drain(name: TargetName, allow_outage: bool) -> FleetAction {
    FleetAction::Drain { name, why: None, allow_outage }
}
