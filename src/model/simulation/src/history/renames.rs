//! People who rename and remove pipelines, environments and targets, and the leader's cleanups.

use swell_records::{
    command::ClusterAction,
    fleet::{EnvironmentAction, FleetAction, PolicyLimits},
    lifecycle::Cleanup,
    pipeline::{Pipeline, PipelineAction, PipelineEdit},
    release::Release,
    tables::key,
};
use swell_values::{
    ids::{DeploymentId, PipelineName},
    testing::name,
};

use super::{History, Step};
use crate::state;

impl History {
    pub(super) fn rename_or_remove(&mut self) -> Step {
        let place = self.random.below(self.pipelines.len());
        match self.random.below(10) {
            0..=3 => self.rename_pipeline(place),
            4 if self.pipelines.len() > 1 => self.remove_pipeline(place),
            5 => {
                let name = self.pipelines[place].clone();
                let supersede = Some(self.random.chance(50));
                let edit = PipelineEdit { supersede, ..PipelineEdit::default() };
                self.person(PipelineAction::Edit { name, edit }).map(drop)
            }
            6..=7 => self.try_out_environment(),
            _ => self.rename_target(),
        }
    }

    /// Renames a pipeline as the manual says: undeploys it, renames it, and moves its data.
    fn rename_pipeline(&mut self, place: usize) -> Step {
        let from = self.pipelines[place].clone();
        let stem = from.as_str().split('-').next().unwrap();
        let to: PipelineName = name(&format!("{stem}-{}", self.world.index));
        self.undeploy_everywhere(&from)?;
        self.person(PipelineAction::Rename { name: from.clone(), to: to.clone() })?;
        if self.has_pipeline(&from) {
            return Ok(());
        }

        self.note("pipeline renamed");
        let releases = self.world.tables.records::<Release>().map(|release| &release.id);
        let copied = releases.filter(|release| release.pipeline == to).cloned().collect();
        self.releases.remove(&from);
        self.releases.insert(to.clone(), copied);
        self.pipelines[place] = to.clone();

        let renamed = |id: &DeploymentId| match id.pipeline.accessory() {
            _ if id.pipeline.owner() != from => id.clone(),
            Some(accessory) => {
                DeploymentId::new(&to.with_accessory(&accessory).unwrap(), &id.environment)
            }
            None => DeploymentId::new(&to, &id.environment),
        };
        for agent in &mut self.agents {
            // Nobody moves a directory from under an instance that has not stopped yet.
            for (id, rows) in std::mem::take(&mut agent.disk) {
                if !agent.instances_of(&id).is_empty() {
                    agent.disk.insert(id.clone(), rows.clone());
                }
                agent.disk.insert(renamed(&id), rows);
            }
        }
        self.ledger.rename_homes(renamed);
        Ok(())
    }

    fn remove_pipeline(&mut self, place: usize) -> Step {
        let name = self.pipelines[place].clone();
        self.undeploy_everywhere(&name)?;
        self.person(PipelineAction::Remove { name: name.clone() })?;
        if !self.has_pipeline(&name) {
            self.note("pipeline removed");
            self.pipelines.remove(place);
            self.releases.remove(&name);
            self.ledger.forget_moves(&name);
        }
        Ok(())
    }

    fn has_pipeline(&self, name: &PipelineName) -> bool {
        self.world.tables.find::<Pipeline>(&key(name.as_str())).is_some()
    }

    fn undeploy_everywhere(&mut self, owner: &PipelineName) -> Step {
        for deployment in state::deployments(&self.world.tables) {
            if deployment.pipeline.owner() == *owner && deployment.is_in_use() {
                let DeploymentId { environment: name, pipeline } = deployment.id();
                let undeploy = EnvironmentAction::Undeploy { name, pipeline, why: None };
                self.attempt("pipeline undeployed", undeploy)?;
            }
        }
        Ok(())
    }

    /// Creates an environment that shares targets with others, renames it and removes it.
    fn try_out_environment(&mut self) -> Step {
        let selector = [("tier".to_owned(), "plain".to_owned())].into();
        let policy = PolicyLimits::default();
        self.person(EnvironmentAction::Create { name: name("trial"), selector, policy })?;
        self.person(EnvironmentAction::Rename { name: name("trial"), to: name("retired") })?;
        self.clean_up()?;
        let why = Some("it is unused".to_owned());
        self.person(EnvironmentAction::Remove { name: name("retired"), why }).map(drop)
    }

    /// Renames a target and undoes that, so that its agent keeps its name.
    fn rename_target(&mut self) -> Step {
        let target = self.draw_target();
        self.person(FleetAction::Rename { name: target.clone(), to: name("spare") })?;
        self.person(FleetAction::Rename { name: name("spare"), to: target }).map(drop)
    }

    /// Lets the leader take a step of each cleanup.
    pub(super) fn clean_up(&mut self) -> Step {
        let cleanups = Vec::from_iter(self.world.tables.records::<Cleanup>().cloned());
        for Cleanup { subject, .. } in cleanups {
            self.lead(ClusterAction::CleanUp { subject })?;
        }
        Ok(())
    }
}
