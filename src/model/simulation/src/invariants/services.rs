//! Invariant 17, and the rules for accessories, migrations and database files that state shows.

use swell_records::{
    command::{Action, Command},
    fleet::{
        EnvironmentAction,
        observation::{InstanceState, InstanceWarning},
    },
    gate::Gate,
    health::HealthState,
    release::{Release, release_key},
    rollout::{Deployment, Purpose, RolloutAction},
    tables::key,
    task::{TaskRun, TaskState},
};
use swell_values::ids::{DeploymentId, RolloutId, ServiceName, TaskId};

use super::{Check, Checks};
use crate::{history::History, state};

impl Checks {
    pub(super) fn services(&mut self, history: &History, command: &Command) -> Check {
        self.note_accessory_command(&command.action);
        for deployment in history.world.tables.records::<Deployment>() {
            self.health_is_true(history, deployment)?;
            self.accessory_is_left_alone(deployment)?;
        }
        if let Action::Rollout(RolloutAction::Start { rollout, .. }) = command.action {
            accessories_come_first(history, rollout)?;
        }
        migrations_come_first(history)
    }

    /// Invariant 17: a healthy deployment has a serving instance of each service.
    fn health_is_true(&self, history: &History, deployment: &Deployment) -> Check {
        let tables = &history.world.tables;
        let Some(stable) = &deployment.stable else { return Ok(()) };
        if deployment.placement.is_empty() {
            return Ok(());
        }

        let reachable = history.members(&deployment.environment) & state::connected_targets(tables);
        let serves = |service: &ServiceName| {
            let reports = reachable.iter().filter_map(|target| self.said(&deployment.id(), target));
            let mut instances = reports.flat_map(|report| &report.instances);
            instances.any(|one| one.service == *service && one.state == InstanceState::Serving)
        };
        let stable: &Release = tables.find(&release_key(stable)).unwrap();
        match stable.file.service.keys().find(|service| !serves(service)) {
            Some(service) if state::health(tables, deployment) == HealthState::Healthy => {
                Err(format!("17: {} is healthy, although no {service} serves", deployment.id()))
            }
            _ => Ok(()),
        }
    }

    /// Notes a person's command for an accessory, which may change its release.
    fn note_accessory_command(&mut self, action: &Action) {
        let commanded = match action {
            Action::Rollout(RolloutAction::ApplyAccessory(request)) => state::accessory_of(request),
            Action::Rollout(RolloutAction::Create { environment, release, .. }) => {
                DeploymentId::new(&release.pipeline, environment)
            }
            Action::Environment(EnvironmentAction::Undeploy { name, pipeline, .. }) => {
                DeploymentId::new(pipeline, name)
            }
            _ => return,
        };
        self.accessories.remove(&commanded);
    }

    /// Without a person's command, an accessory that runs keeps its release, and gets no rollout.
    fn accessory_is_left_alone(&mut self, deployment: &Deployment) -> Check {
        if !deployment.pipeline.is_accessory() {
            return Ok(());
        }
        let is_at_rest = deployment.open_rollouts().next().is_none();
        let id = deployment.id();
        match (self.accessories.get(&id), &deployment.stable) {
            (Some(settled), stable) if stable.as_ref() != Some(settled) || !is_at_rest => {
                return Err(format!("accessories: {id} leaves {settled} without a command"));
            }
            (None, Some(stable)) if is_at_rest => drop(self.accessories.insert(id, stable.clone())),
            _ => {}
        }
        Ok(())
    }

    /// A command is refused for the sake of a database file only if a target has reported one, and
    /// nobody has accepted its loss.
    pub(super) fn data_at_risk_has_a_cause(&self, command: &Command) -> Check {
        let mut warnings = self.said.values().flat_map(|(_, report)| report.warnings());
        let has_file = warnings.any(|(_, it)| matches!(it, InstanceWarning::DisposableDatabase(_)));
        if has_file && !matches!(command.action, Action::AllowDataLoss(_)) {
            return Ok(());
        }
        Err(format!("files: {:?} was refused without a cause", command.action))
    }
}

/// A deploy starts only after the accessories that its release defines.
fn accessories_come_first(history: &History, id: RolloutId) -> Check {
    let rollout = history.rollout(id);
    if rollout.purpose != Purpose::Deploy || rollout.started_at.is_none() {
        return Ok(());
    }
    let release: &Release = history.world.tables.find(&release_key(&rollout.release)).unwrap();
    for name in release.file.accessory.keys() {
        let pipeline = rollout.pipeline.with_accessory(name).unwrap();
        let accessory = state::deployment(&history.world.tables, &rollout.environment, &pipeline);
        if !accessory.is_some_and(|it| it.stable.is_some() || it.is_detached()) {
            return Err(format!("accessories: {id} started before {pipeline}"));
        }
    }
    Ok(())
}

/// Invariant 13: no target changes before the migration has succeeded, and a deployment never runs
/// two migrations at once.
fn migrations_come_first(history: &History) -> Check {
    let tables = &history.world.tables;
    let mut started = state::open_runs(tables);
    started.retain(|run| run.is_migration() && run.state != TaskState::Queued);
    let place = |run: &TaskRun| (run.environment.clone(), run.release.pipeline.clone());
    for (number, run) in started.iter().enumerate() {
        if let Some(other) = started[..number].iter().find(|other| place(other) == place(run)) {
            return Err(format!("13: the migrations {} and {} may both run", other.id, run.id));
        }
    }

    for rollout in state::open_heads(tables) {
        let is_pending = |(gate, id): &(Gate, TaskId)| {
            let run = tables.find::<TaskRun>(&key(id.0));
            *gate == Gate::Before && run.is_some_and(|run| run.state != TaskState::Succeeded)
        };
        if rollout.counts.changed > 0 && rollout.tasks.iter().any(is_pending) {
            return Err(format!("13: {} changed a target before its migration", rollout.id));
        }
    }
    Ok(())
}
