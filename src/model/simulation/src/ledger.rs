//! What has really happened on the machines, for the invariants that state cannot show. Unlike
//! state, the ledger does not go back when the cluster is restored.

use std::collections::{BTreeMap, BTreeSet};

use swell_records::{
    change::Change,
    command::Action,
    event::DataKey,
    event::EventKind,
    placement::{DataMove, MovedData, PlacementAction},
    release::{Release, release_key},
    restore::{Consent, MigrationChoice, Restore},
    rollout::{Deployment, RolloutAction},
    tables::{MemoryTables, key},
    task::TaskHistory,
    task::{Decision, TaskAction, TaskRun, TaskState},
};
use swell_rules::context::Applied;
use swell_values::ids::{BuildId, DeploymentId, EnvironmentName, PipelineName, ReleaseId, TaskId};
use swell_values::testing::name;

use crate::{agent::Agent, state};

type Check = Result<(), String>;

/// The machines that hold the data of one deployment, by the numbers of their agents.
#[derive(Debug, Default)]
pub struct Homes {
    /// The machines on which the service has run, or to which a person has moved it.
    pub present: BTreeSet<u32>,
    /// The machines from which a person has moved it, each with the log index of the move.
    pub former: BTreeMap<u32, u64>,
    /// Number of further homes that are no fault of the rules, as when a person has accepted a
    /// start without the data.
    excused: usize,
}

/// How often the migration of one build has started in an environment.
#[derive(Default)]
struct Starts {
    started: usize,
    /// The runs that are known to have failed. Deploying again after that asks for another run.
    failed: BTreeSet<TaskId>,
    /// Number of times that a person has asked for another run.
    retries: usize,
}

#[derive(Default)]
pub struct Ledger {
    pub homes: BTreeMap<DeploymentId, Homes>,
    migrations: BTreeMap<(DeploymentId, BuildId), Starts>,
}

impl Ledger {
    /// Notes what people have allowed with an applied command. For a move, also does their part on
    /// the disk of the new target.
    pub fn applied(
        &mut self,
        tables: &MemoryTables,
        agents: &mut [Agent],
        action: &Action,
        applied: &Applied,
    ) {
        match action {
            Action::Placement(PlacementAction::Move(request)) => {
                self.moved(tables, agents, request, applied);
            }
            Action::Data(action) => self.transferred(tables, agents, action.deployment(), applied),
            Action::Task(TaskAction::Resolve { id, decision: Decision::Retry, .. }) => {
                let run: &TaskRun = tables.find(&key(id.0)).unwrap();
                self.starts(tables, &run.environment, &run.release).retries += 1;
            }
            Action::Rollout(RolloutAction::Create { environment, release, options, .. }) => {
                let consent = options.consent.unwrap_or_default();
                self.consented(DeploymentId::new(&release.pipeline, environment), consent);
                if consent.migration == Some(MigrationChoice::Run) {
                    self.starts(tables, environment, release).retries += 1;
                }
            }
            Action::Rollout(RolloutAction::ApplyAccessory(request)) => {
                self.consented(state::accessory_of(request), request.consent);
            }
            _ => {}
        }

        for change in &applied.changes {
            if let Change::TaskRun(run) = change
                && run.is_migration()
                && run.state == TaskState::Failed
            {
                self.starts(tables, &run.environment, &run.release).failed.insert(run.id);
            }
        }
    }

    /// Notes the new home if a transfer has put its copy in charge. A restore may undo migrations.
    fn transferred(
        &mut self,
        tables: &MemoryTables,
        agents: &mut [Agent],
        id: &DeploymentId,
        applied: &Applied,
    ) {
        let mut events = applied.events.iter();
        let Some(moved) = events.find(|it| it.kind == EventKind::EnvironmentDataMoved) else {
            return;
        };
        let request = DataMove {
            deployment: id.clone(),
            service: name(&moved.data[&DataKey::Service]),
            from: None,
            to: name(moved.to.as_ref().unwrap()),
            data: MovedData::Copied,
            why: None,
        };
        self.moved(tables, agents, &request, applied);

        let owner = id.owner();
        let history = TaskHistory::load(tables, &owner.pipeline, &owner.environment).unwrap();
        for undone in history.migrations.iter().filter(|migration| migration.is_undone) {
            self.migrations.entry((owner.clone(), undone.build)).or_default().retries += 1;
        }
    }

    fn consented(&mut self, deployment: DeploymentId, consent: Consent) {
        if consent.allows_empty_data {
            self.homes.entry(deployment).or_default().excused += 1;
        }
    }

    fn moved(
        &mut self,
        tables: &MemoryTables,
        agents: &mut [Agent],
        request: &DataMove,
        applied: &Applied,
    ) {
        let index = applied.outcome.index;
        let mut moves =
            applied.events.iter().filter(|it| it.kind == EventKind::EnvironmentDataMoved);
        let stays = moves.all(|event| event.from == event.to);
        let deployment = Deployment::load(tables, &request.deployment).unwrap();
        let data = &deployment.placement.data[&request.service];
        let homes = self.homes.entry(request.deployment.clone()).or_default();
        // Of several homes, those beyond the present count stay bound, and keep their data.
        let bound = if homes.present.len() > 1 { data.targets() } else { data.owners() };
        for agent in agents {
            let runs = agent.instances_of(&request.deployment).iter().any(|one| one.has_data);
            if agent.name == request.to {
                // Nobody empties the directory of an instance that has not stopped.
                let directory = agent.disk.entry(request.deployment.clone()).or_default();
                directory.has_rows = request.data == MovedData::Copied || runs && stays;
                homes.present.insert(agent.number);
                homes.former.remove(&agent.number);
                continue;
            }

            // A machine that is cut off may not even have started the instance that it was given.
            let is_bound = agent.target.is_some_and(|target| bound.contains(target));
            let desired = agent.desired.as_ref().and_then(|it| it.release_of(&request.deployment));
            let is_assigned = desired.is_some_and(|it| it.services.contains_key(&request.service));

            // Until a deploy has started, a copy of which a restored cluster did not know is no old
            // one. It is a conflict, which a person has to settle.
            let is_left = agent.target.is_some_and(|target| data.vacated.contains(target));
            let keeps =
                agent.target.is_some_and(|it| deployment.keeps(it) && data.on(it).is_some());
            let is_started = deployment.stable.is_some() || deployment.rollout.is_some();
            let is_settled = Restore::load(tables).unwrap().is_none() || is_started && !keeps;
            if runs && (stays || !is_left && !is_settled) {
                continue;
            }
            if !is_bound && (homes.present.remove(&agent.number) || is_assigned) {
                homes.former.entry(agent.number).or_insert(index);
            }
        }
    }

    /// Invariant 16: data appears on a further machine only because somebody asked for more
    /// instances, moved one there, or accepted an empty start. `wanted` is the most instances that
    /// anybody may have asked for.
    pub fn data_opened(&mut self, agent: &Agent, id: &DeploymentId, wanted: usize) -> Check {
        let homes = self.homes.entry(id.clone()).or_default();
        let follows = agent.desired.as_ref().map_or(0, |desired| desired.state_version.index);
        if homes.former.get(&agent.number).is_some_and(|moved| follows < *moved) {
            // The machine cannot know of the move yet.
            return Ok(());
        }

        // A target may restart what it kept from before a restore, unless that is an old copy.
        let is_kept = agent.desired.as_ref().is_some_and(|it| !it.deployments.contains_key(id));
        let is_old = homes.former.remove(&agent.number).is_some();
        if homes.present.insert(agent.number) && is_kept && !is_old {
            homes.excused += 1;
        }
        let with_data = agent.instances_of(id).iter().filter(|instance| instance.has_data);
        if with_data.count() > 1 || homes.present.len() > wanted.saturating_add(homes.excused) {
            return Err(format!("16: {id} starts on {}, and has {homes:?}", agent.name));
        }
        Ok(())
    }

    /// Invariant 13: a task runs only after it is committed as started, and a migration runs again
    /// only if a person or its file allows that.
    pub fn task_launched(&mut self, tables: &MemoryTables, run: &TaskRun) -> Check {
        if run.state == TaskState::Queued {
            return Err(format!("13: {} runs without being committed as started", run.id));
        }
        if !run.is_migration() {
            return Ok(());
        }

        let starts = self.starts(tables, &run.environment, &run.release);
        starts.started += 1;
        if starts.started > 1 + starts.failed.len() + starts.retries && !run.settings.idempotent {
            return Err(format!("13: the migration of {} ran twice", run.release));
        }
        Ok(())
    }

    fn starts(
        &mut self,
        tables: &MemoryTables,
        environment: &EnvironmentName,
        release: &ReleaseId,
    ) -> &mut Starts {
        let build = tables.find::<Release>(&release_key(release)).map_or(BuildId(0), |it| it.build);
        self.migrations
            .entry((DeploymentId::new(&release.pipeline, environment), build))
            .or_default()
    }

    /// Forgets what a cluster that is restored to `tables` cannot find out. That is the migrations
    /// of builds and first deploys that came after the backup, and data on other machines than
    /// those on which the backup knows it to exist.
    pub fn restored(&mut self, tables: &MemoryTables, agents: &[Agent]) {
        let next_build = state::cluster(tables).next_build;
        let load = |id: &DeploymentId| Deployment::load(tables, id).unwrap();
        self.migrations.retain(|(id, build), _| build.0 < next_build && load(id).is_in_use());

        for (id, homes) in &mut self.homes {
            let placement = load(id).placement;
            let is_known = |agent: &Agent| {
                let Some(target) = state::target_number(tables, &agent.name) else { return false };
                let mut bindings = placement.data.values().filter_map(|data| data.on(target));
                bindings.any(|binding| !binding.existing.is_empty())
            };
            // Each old copy, and each that is still assigned, becomes a home again when its
            // instance restarts.
            let runs = |agent: &&Agent| {
                let desired = agent.desired.as_ref().and_then(|it| it.release_of(id));
                let mut services = desired.into_iter().flat_map(|it| it.services.values());
                services.any(|service| !service.settings.data.is_empty())
            };
            homes.excused +=
                agents.iter().filter(runs).count().saturating_sub(1) + homes.former.len();
            homes.present.retain(|number| is_known(&agents[*number as usize]));
            homes.former.clear();
        }
    }

    /// Forgets the moves of a removed pipeline, as the cluster does.
    pub fn forget_moves(&mut self, pipeline: &PipelineName) {
        for (_, homes) in self.homes.iter_mut().filter(|(id, _)| id.pipeline.owner() == *pipeline) {
            homes.excused += std::mem::take(&mut homes.former).len();
        }
    }

    /// Follows the rename of a pipeline.
    pub fn rename_homes(&mut self, renamed: impl Fn(&DeploymentId) -> DeploymentId) {
        let homes = std::mem::take(&mut self.homes);
        self.homes = homes.into_iter().map(|(id, homes)| (renamed(&id), homes)).collect();
    }
}
