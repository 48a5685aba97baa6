//! Promises that hold only while nothing else goes wrong. After a history has converged, people
//! try them on the state that it has reached.

use std::collections::BTreeMap;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    command::Action,
    fleet::{EnvironmentAction, FleetAction},
    health::HealthState,
    release::{Release, release_key},
    rollout::{Deployment, Purpose},
};
use swell_values::{
    ids::{DeploymentId, PipelineName, ServiceName},
    testing::name,
};

use super::{History, Step, placement::drain, setup::create_pipeline};
use crate::{features::Feature, state};

/// Rounds of the leader and the agents after a command, which is enough to carry it out.
const ROUNDS: usize = 25;

impl History {
    pub(super) fn exercise(&mut self) -> Step {
        if self.has(Feature::StrayFiles) {
            self.threaten_stray_file()?;
        }
        if self.has(Feature::Placement) {
            self.drain_without_outage()?;
        }
        if self.has(Feature::Secrets) {
            self.come_back_from_a_bad_rollback()?;
        }
        if self.has(Feature::Secrets) && self.has(Feature::Accessory) {
            self.change_password()?;
            self.come_to_rest()?;
        }
        if self.has(Feature::Migrations) {
            self.rehearse_without_faults(self.healthy_deployments())?;
        }
        if self.has(Feature::Data) || self.has(Feature::Accessory) {
            self.move_to_free_target(&self.healthy_deployments())?;
            self.let_snapshots_age()?;
        }
        if self.has(Feature::Protection) && self.random.chance(30) {
            self.promote_from_staging()?;
        }
        if self.has(Feature::LargeReleases) && (self.plant.is_some() || self.random.chance(3)) {
            self.crowd_the_targets()?;
        }
        Ok(())
    }

    fn healthy_deployments(&self) -> Vec<Deployment> {
        let mut all = state::deployments(&self.world.tables);
        all.retain(|deployment| {
            state::health(&self.world.tables, deployment) == HealthState::Healthy
                && deployment.stable.is_some()
                && deployment.rollout.is_none()
                && deployment.retained.is_empty()
        });
        all
    }

    /// Drains a target without accepting an outage. No service may lose its last instance
    /// meanwhile, and no counted service may have fewer instances.
    fn drain_without_outage(&mut self) -> Step {
        let mut needed: BTreeMap<(DeploymentId, ServiceName), usize> = BTreeMap::new();
        for deployment in self.healthy_deployments() {
            let stable: Release = self.world.get(release_key(deployment.stable.as_ref().unwrap()));
            for (service, settings) in stable.file.service {
                let is_counted = settings.instances.is_some() && settings.data.is_empty();
                let least = if is_counted { self.serving(&deployment.id(), &service) } else { 1 };
                needed.insert((deployment.id(), service), least);
            }
        }

        let target = self.draw_target();
        let command = self.command(drain(target.clone(), false));
        if self.propose(command)?.is_none() {
            return Ok(());
        }
        self.note("target drained without an outage");
        for _ in 0..ROUNDS {
            self.calm_round()?;
            for ((deployment, service), least) in &needed {
                if self.serving(deployment, service) < *least {
                    return Err(format!("drain: {service} of {deployment} fell below {least}"));
                }
            }
        }
        self.person(FleetAction::Uncordon { name: target }).map(drop)
    }

    /// The instances of `service` that serve on members, which are the only ones that get traffic.
    fn serving(&self, deployment: &DeploymentId, service: &ServiceName) -> usize {
        let members = self.members(&deployment.environment);
        let is_member = |target: Option<u32>| target.is_some_and(|it| members.contains(it));
        let agents = self.agents.iter().filter(|agent| is_member(agent.target));
        let instances = agents.flat_map(|agent| agent.instances_of(deployment));
        instances.filter(|instance| instance.service == *service && instance.serves()).count()
    }

    /// Invariant 21: a rollback can be the change that breaks a deployment, as when it brings back
    /// an old password. One command must then lead back to the release that worked.
    fn come_back_from_a_bad_rollback(&mut self) -> Step {
        let mut healthy = self.healthy_deployments();
        healthy.retain(|it| !it.pipeline.is_accessory() && it.former(it.stable.as_ref()).is_some());
        let Some(before) = self.random.pick(&healthy) else { return Ok(()) };
        let environment = before.environment.clone();
        let worked = before.stable.clone().unwrap();
        let older = before.former(Some(&worked)).unwrap().clone();
        self.person(state::start(environment.clone(), older.clone(), Purpose::Rollback))?;
        self.come_to_rest()?;

        let after = Deployment::load(&self.world.tables, &before.id()).unwrap();
        if after.stable != Some(older) || after.open_rollouts().next().is_some() {
            return Ok(());
        }
        self.toggle_failing(after)?;
        let command = self.command(state::start(environment, worked.clone(), Purpose::Rollback));
        self.propose(command)?;
        match self.trace.last_rejection() {
            Some(rejection) if rejection.code() == "quarantined" => {
                return Err(format!("21: {worked} worked, and is refused: {rejection}"));
            }
            Some(_) => {}
            None => self.note("way back taken"),
        }
        self.end_alarms()?;
        self.come_to_rest()
    }

    /// Deploys releases that each fit into a frame and together do not, and tries one that is too
    /// large by itself. The agents' sessions check that every desired state arrives.
    fn crowd_the_targets(&mut self) -> Step {
        self.note("targets crowded");
        for (place, kibibytes) in [1500, 1500, 1500, 5000].into_iter().enumerate() {
            let pipeline: PipelineName = name(&format!("large-{place}"));
            self.person(create_pipeline(&pipeline, 1))?;
            self.releases.insert(pipeline.clone(), Vec::new());

            let text = "service.jobs.command = ['jobs']\ndeploy.production.strategy = 'rolling'";
            let mut file = PipelineFile::parse(text).unwrap();
            for service in file.service.values_mut() {
                let variables = (0..kibibytes / 20).map(|number| format!("LARGE_{number}"));
                service.env.extend(variables.map(|variable| (variable, "x".repeat(20 << 10))));
            }
            self.import(&pipeline, place as u8, "refs/heads/main", file)?;
            if let Some(release) = self.releases[&pipeline].last().cloned() {
                self.start(name("production"), release, Purpose::Deploy)?;
            }
        }
        (0..3).try_for_each(|_| self.calm_round())
    }

    /// Lets an instance write a database file outside its data.
    pub(super) fn write_stray_file(&mut self) -> Step {
        let agent = self.random.below(self.agents.len());
        let mut workloads = Vec::from_iter(self.agents[agent].workloads.values_mut());
        let place = self.random.below(workloads.len());
        if let Some(workload) = workloads.get_mut(place) {
            workload.write_stray_file();
        }
        Ok(())
    }

    fn stray_files(&self) -> usize {
        let instances = self.agents.iter().flat_map(|agent| agent.instances());
        instances.filter(|(_, instance)| instance.has_stray_file).count()
    }

    /// Gives a command that may discard a file which the cluster knows of. The file may go only
    /// with consent.
    fn threaten_stray_file(&mut self) -> Step {
        let healthy = self.healthy_deployments();
        let Some(deployment) = self.random.pick(&healthy).map(Deployment::id) else {
            return Ok(());
        };
        for agent in &mut self.agents {
            if let Some(workload) = agent.workloads.get_mut(&deployment)
                && self.random.chance(50)
            {
                workload.write_stray_file();
            }
        }
        self.calm_round()?;

        let had = self.stray_files();
        let action = self.draw_threat(deployment)?;
        let has_consent = self.random.chance(40);
        let command = self.command(Action::with_data_loss(action.clone(), has_consent));
        self.propose(command)?;
        self.come_to_rest()?;

        if self.stray_files() == had {
            return Ok(());
        }
        self.note("stray file discarded with consent");
        if has_consent { Ok(()) } else { Err(format!("files: {action:?} lost a file")) }
    }

    fn draw_threat(&mut self, deployment: DeploymentId) -> Result<Action, String> {
        let DeploymentId { pipeline, environment } = deployment.clone();
        let is_application = self.releases.contains_key(&pipeline);
        Ok(match self.random.below(4) {
            0 if is_application => match self.push_quietly(&pipeline)? {
                Some(release) => state::start(environment, release, Purpose::Deploy).into(),
                None => self.draw_scale(deployment),
            },
            1 => self.draw_scale(deployment),
            2 => EnvironmentAction::Undeploy { name: environment, pipeline, why: None }.into(),
            _ => drain(self.draw_target(), true).into(),
        })
    }
}
