//! An operator who knows nothing, and does what the first remedy says (invariant 22).
//!
//! The operator passes over a remedy only if a person could not follow it either: it is something
//! to read, its machine is gone for good, or there is no copy of the data that it asks for. Every
//! deployment must then be healthy within a few steps, without giving up data that still exists.

use std::collections::{BTreeMap, BTreeSet};

use swell_records::{
    command::Action,
    fleet::{Environment, FleetAction},
    health::HealthState,
    placement::{MovedData, PlacementAction},
    protection::{Protection, ProtectionAction},
    rejection::{Rejection, RuleError},
    remedy::{DataRemedy, Manage, Remedy, Repeat, Step as Outside},
    restore::Consent,
    rollout::{Deployment, RolloutAction},
    tables::key,
    task::Decision,
};
use swell_rules::{
    apply::dry_run,
    monitoring::remedy::{action, for_deployment},
    rollout::planning::check_plannable,
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, TargetName},
    principal::{Principal, Role},
    testing::name,
};

use super::{History, Step, settings::set_secret};
use crate::{agent::Agent, state};

/// The most remedies that one deployment may need. A history can pile up many troubles: a freeze,
/// a lost target, a failed migration and a restore each take a step or two.
const STEPS_MAX: usize = 16;

/// The most refusals in a row that one command may meet.
const REFUSALS_MAX: usize = 6;

/// Whether the operator could follow a remedy.
type Followed = Result<bool, String>;

impl History {
    /// Follows remedies until there are none. Every deployment must then be well.
    pub(super) fn follow_remedies(&mut self) -> Step {
        let mut followed: BTreeMap<DeploymentId, Vec<Remedy>> = BTreeMap::new();
        let mut current = None;
        loop {
            self.come_to_rest()?;
            // The operator stays with one deployment for as long as its advice is new. After that
            // it may be waiting for another, so they take turns.
            let priority = |(id, remedies): &(DeploymentId, Vec<Remedy>)| {
                let so_far = followed.get(id).map_or(&[][..], Vec::as_slice);
                let is_new = !remedies.iter().any(|remedy| so_far.contains(remedy));
                (!(is_new && current.as_ref() == Some(id)), so_far.len())
            };
            let Some((id, remedies)) = self.advice().into_iter().min_by_key(priority) else {
                break;
            };
            current = Some(id.clone());
            let so_far = followed.entry(id.clone()).or_default();
            if so_far.len() >= steps_allowed(so_far) {
                let last = &so_far[so_far.len() - 3..];
                return Err(format!("22: the remedies of {id} lead in a circle: {last:?}"));
            }
            match self.follow_first(&id, &remedies, None, 0)? {
                Some(remedy) => so_far.push(remedy),
                None => return Err(format!("22: no remedy of {id} can be followed: {remedies:?}")),
            }
            self.note("remedy followed");
        }

        let deployments = state::deployments(&self.world.tables);
        deployments.iter().try_for_each(|deployment| self.needs_no_remedy(deployment))
    }

    /// The deployments that have remedies.
    fn advice(&self) -> Vec<(DeploymentId, Vec<Remedy>)> {
        let tables = &self.world.tables;
        let advise = |one: &Deployment| (one.id(), for_deployment(tables, one).unwrap());
        tables.records().map(advise).filter(|(_, remedies)| !remedies.is_empty()).collect()
    }

    fn needs_no_remedy(&self, deployment: &Deployment) -> Step {
        let id = deployment.id();
        if let Some(open) = deployment.open_rollouts().next() {
            let state = self.rollout(open).state;
            let waits = self.waits.get(&open);
            return Err(format!("liveness: {open} is still {state}: it waits for {waits:?}"));
        }
        let health = state::health(&self.world.tables, deployment);
        if deployment.is_detached() || deployment.stable.is_some() && health != HealthState::Healthy
        {
            let Deployment { retained, placement, fence, .. } = deployment;
            let facts = format!("{retained:?} {fence:?} {:?}", placement.services);
            return Err(format!("22: {id} is {health:?}, and has no remedy: {facts}"));
        }
        Ok(())
    }

    /// Follows the first of `remedies` that is possible, and returns it. They are the remedies of
    /// `deployment`, or those of the command that was `refused` after so many `refusals`.
    fn follow_first(
        &mut self,
        deployment: &DeploymentId,
        remedies: &[Remedy],
        refused: Option<&Action>,
        refusals: usize,
    ) -> Result<Option<Remedy>, String> {
        self.trace.remark(format!("{deployment} has the remedies {remedies:?}"));
        for remedy in remedies {
            let is_followed = match remedy {
                Remedy::Step(step) => self.take_step(deployment, step, refusals)?,
                Remedy::Manage(task) if is_by_hand(task) => {
                    self.manage(deployment, task, refusals)?
                }
                Remedy::Repeat(Repeat::WithDefiningRelease) => {
                    self.push_fix(deployment, refusals)?
                }
                Remedy::Wait(_) => refused.is_some(),
                // Nobody takes another service down while there is another way.
                Remedy::Drain { .. } | Remedy::Label { .. }
                    if remedies.last() != Some(remedy) && self.would_be_refused(remedy) =>
                {
                    false
                }
                _ => self.give_command(deployment, remedy, refused, refusals)?,
            };
            if is_followed {
                return Ok(Some(remedy.clone()));
            }
        }
        Ok(None)
    }

    fn give_command(
        &mut self,
        deployment: &DeploymentId,
        remedy: &Remedy,
        refused: Option<&Action>,
        refusals: usize,
    ) -> Followed {
        if let Remedy::MoveData { deployment, to: None, .. } = remedy
            && self.spare_member(deployment).is_none()
        {
            self.add_member(&deployment.environment, BTreeMap::new())?;
        }
        let Some(remedy) = self.with_choices(remedy) else { return Ok(false) };
        let Some(action) = action(&self.world.tables, &remedy, refused).unwrap() else {
            return Ok(false);
        };
        match self.data_given_up_by(&action) {
            // That deployment has remedies of its own, and its turn will come.
            Some(other) if other.owner() != deployment.owner() => return Ok(true),
            Some(own) => {
                return Err(format!("22: a remedy starts {own} empty, although its data exists"));
            }
            None => {}
        }
        self.insist(deployment, action, refusals)?;
        Ok(true)
    }

    fn would_be_refused(&self, remedy: &Remedy) -> bool {
        let tables = &self.world.tables;
        let action = action(tables, remedy, None).unwrap();
        action.is_some_and(|it| dry_run(tables, it, Principal::system("test"), None).is_err())
    }

    /// Proposes `action`. If it is refused, the refusal must have a remedy that can be followed.
    fn insist(&mut self, deployment: &DeploymentId, action: Action, refusals: usize) -> Step {
        let Some(rejection) = self.submit(&action)? else { return Ok(()) };
        self.note("remedy refused with another");
        let remedies = rejection.remedies();
        let mut followed = None;
        if refusals < REFUSALS_MAX {
            followed = self.follow_first(deployment, &remedies, Some(&action), refusals + 1)?;
        }

        match followed {
            // The release had to pass through another environment first.
            Some(Remedy::Deploy { deployment: other, release, .. }) if other != *deployment => {
                self.come_to_rest()?;
                if Deployment::load(&self.world.tables, &other).unwrap().stable != release {
                    // That deployment has remedies of its own now.
                    return Ok(());
                }
                self.insist(deployment, action, refusals + 1)
            }
            Some(_) => Ok(()),
            None => {
                Err(format!("22: a remedy of {deployment} is refused: {rejection}; {remedies:?}"))
            }
        }
    }

    /// Sends a command through the API, which refuses a rollout that cannot be planned. Returns the
    /// refusal, if there is one.
    fn submit(&mut self, action: &Action) -> Result<Option<Rejection>, String> {
        if let Action::Rollout(RolloutAction::Create { environment, release, purpose, .. }) =
            action.plain()
            && let Err(RuleError::Rejected(rejection)) =
                check_plannable(&self.world.tables, environment, release, *purpose)
        {
            return Ok(Some(rejection));
        }

        let mut command = self.command(action.clone());
        command.principal = Principal::new(Role::Admin, "root");
        self.propose(command)?;
        Ok(self.trace.last_rejection().cloned())
    }

    /// Fills in what `remedy` leaves to the person. `None` if the person lacks what it takes.
    fn with_choices(&self, remedy: &Remedy) -> Option<Remedy> {
        let mut remedy = remedy.clone();
        match &mut remedy {
            Remedy::ResolveTask { decision, .. } => {
                decision.get_or_insert(Decision::Succeeded);
            }
            Remedy::MoveData { deployment, to, data, .. } => {
                let destination = self.agents.iter().find(|agent| Some(&agent.name) == to.as_ref());
                let is_there = destination.is_some_and(|agent| agent.has_rows(deployment));
                if *data == MovedData::Copied && !is_there && !self.has_copy(deployment) {
                    return None;
                }
                if to.is_none() {
                    *to = self.spare_member(deployment);
                }
            }
            Remedy::Data(DataRemedy::Restore { volume, to } | DataRemedy::Move { volume, to })
                if to.is_none() =>
            {
                *to = self.spare_member(&volume.key.deployment);
            }
            Remedy::Manage(Manage::UncordonSomeTarget) => {
                let mut targets = state::targets(&self.world.tables).into_iter();
                let cordoned = targets.find(|target| target.cordoned.is_some())?;
                return Some(Remedy::Uncordon(cordoned.info.name.clone()));
            }
            _ => {}
        }
        Some(remedy)
    }

    /// Whether the present data of `deployment` is on a disk that still exists.
    fn has_copy(&self, deployment: &DeploymentId) -> bool {
        let Some(homes) = self.ledger.homes.get(deployment) else { return false };
        let mut agents = homes.present.iter().map(|number| &self.agents[*number as usize]);
        agents.any(|agent| !agent.is_gone && agent.has_rows(deployment))
    }

    pub(super) fn spare_member(&self, deployment: &DeploymentId) -> Option<TargetName> {
        let mut members = self.members(&deployment.environment) - self.cordoned();
        for data in
            Deployment::load(&self.world.tables, deployment).unwrap().placement.data.values()
        {
            members -= data.owners();
        }
        let mut connected = self.agents.iter().filter(|agent| agent.session.is_some());
        let spare = connected.find(|agent| agent.target.is_some_and(|it| members.contains(it)));
        spare.map(|agent| agent.name.clone())
    }

    /// The deployment for which `action` accepts an empty database while the full one exists.
    fn data_given_up_by(&self, action: &Action) -> Option<DeploymentId> {
        let emptied = match action.plain() {
            Action::Placement(PlacementAction::Move(request))
                if request.data == MovedData::Empty =>
            {
                request.deployment.clone()
            }
            Action::Rollout(RolloutAction::ApplyAccessory(request))
                if request.consent.allows_empty_data =>
            {
                state::accessory_of(request)
            }
            Action::Rollout(RolloutAction::Create { environment, release, options, .. })
                if options.consent.is_some_and(|consent| consent.allows_empty_data) =>
            {
                DeploymentId::new(&release.pipeline, environment)
            }
            _ => return None,
        };

        // The consent also answers a cluster that has never seen the instance serve. It then starts
        // on the target that is bound, and gives nothing up if the data is there.
        let placement = Deployment::load(&self.world.tables, &emptied).unwrap().placement;
        let mut bindings = placement.data.values().flat_map(|data| &data.groups);
        let is_unconfirmed = bindings.any(|(binding, targets)| {
            let is_bound = |agent: &&Agent| agent.target.is_some_and(|it| targets.contains(it));
            let mut bound = self.agents.iter().filter(is_bound);
            binding.existing.is_empty() && bound.any(|agent| agent.has_rows(&emptied))
        });
        if is_unconfirmed && !matches!(action.plain(), Action::Placement(_)) {
            return None;
        }

        // With several instances, one may have lost its data while another has its own.
        let has_one_home = emptied.pipeline.is_accessory() || !self.data_grows;
        if has_one_home && self.has_copy(&emptied) { Some(emptied) } else { None }
    }

    fn take_step(
        &mut self,
        deployment: &DeploymentId,
        step: &Outside,
        refusals: usize,
    ) -> Followed {
        match step {
            Outside::StartAgent(name) | Outside::JoinAgain(name) => {
                self.bring_back(|agent| agent.name == *name)
            }
            Outside::ReconnectTargets(_) | Outside::ReconnectData(_) => self.bring_back(|_| true),
            Outside::AddTarget(environment) => self.add_member(environment, BTreeMap::new()),
            Outside::AddSelectedTarget { environment, select } => {
                self.add_member(environment, select.clone())
            }
            Outside::PushFix
            | Outside::PushNewest
            | Outside::PushChange
            | Outside::DeclareData
            | Outside::LimitQuery => self.push_fix(deployment, refusals),
            Outside::RepairTarget(name) => {
                let Some(agent) = self.agents.iter_mut().find(|agent| agent.name == *name) else {
                    return Ok(false);
                };
                // The advice for an accessory may be about an instance of its application.
                let mut has_healed = false;
                for workload in agent.workloads.values_mut() {
                    has_healed |= workload.heal();
                }
                Ok(!std::mem::replace(&mut agent.is_repaired, true) || has_healed)
            }
            Outside::SeparateTargets => self.end_protection().map(|()| true),
            Outside::AskForApproval(rollout) => {
                // A release whose pusher is unknown needs two.
                self.approve(*rollout, "bob")?;
                self.approve(*rollout, "cy").map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// Follows a remedy whose command needs input that only a person has.
    fn manage(&mut self, deployment: &DeploymentId, task: &Manage, refusals: usize) -> Followed {
        let action: Action = match task {
            Manage::RebuildCommit(_) => return self.push_fix(deployment, refusals),
            Manage::RemoveAbsentTarget => {
                let mut gone = self.agents.iter().filter(|agent| agent.is_gone);
                let known = |agent: &&Agent| {
                    state::target_number(&self.world.tables, &agent.name).is_some()
                };
                let Some(agent) = gone.find(known) else { return Ok(false) };
                FleetAction::Remove { name: agent.name.clone() }.into()
            }
            _ => set_secret(&self.pipelines).into(),
        };
        self.insist(deployment, action, refusals).map(|()| true)
    }

    /// Starts or reconnects the chosen machines, unless they are connected or gone for good.
    fn bring_back(&mut self, is_chosen: impl Fn(&Agent) -> bool) -> Followed {
        let mut has_returned = false;
        for place in 0..self.agents.len() {
            let agent = &self.agents[place];
            if is_chosen(agent) && agent.session.is_none() && !agent.is_gone {
                self.reconnect(place)?;
                has_returned |= self.agents[place].session.is_some();
            }
        }
        Ok(has_returned)
    }

    /// Joins a new machine with the labels that the environment and a service select.
    fn add_member(
        &mut self,
        environment: &EnvironmentName,
        mut labels: BTreeMap<String, String>,
    ) -> Followed {
        let Some(environment) = self.world.tables.find::<Environment>(&key(environment.as_str()))
        else {
            return Ok(false);
        };
        // Environments that select by tier then leave the machine to the one that it is for.
        labels.insert("tier".into(), "plain".into());
        labels.extend(environment.selector.clone());

        let place = self.agents.len();
        let mut agent = Agent::new(place as u32, "none");
        agent.labels = labels;
        self.agents.push(agent);
        self.reconnect(place)?;
        Ok(self.agents[place].session.is_some())
    }

    /// The selectors of a history can make a protected environment share every possible target with
    /// another. No machine can satisfy both, so the administrator ends the protection.
    fn end_protection(&mut self) -> Step {
        let protection = Protection::default();
        let why = Some("it cannot have targets".to_owned());
        let environment = name("production");
        self.person(ProtectionAction::Protect { environment, protection, why }).map(drop)
    }

    /// Builds a release that works, and deploys it.
    fn push_fix(&mut self, deployment: &DeploymentId, refusals: usize) -> Followed {
        let application = deployment.owner();
        if !self.pipelines.contains(&application.pipeline) {
            return Ok(false);
        }
        let release = self.push_quietly(&application.pipeline)?;
        let consent = Consent::default();
        let deploy = if deployment.pipeline.is_accessory() {
            Remedy::ApplyAccessory { accessory: deployment.clone(), release, force: true, consent }
        } else {
            Remedy::Deploy { deployment: application, release, consent }
        };
        self.give_command(deployment, &deploy, None, refusals)
    }

    /// Lets a machine reach the servers again. A person admits it if it was removed.
    pub(super) fn reconnect(&mut self, place: usize) -> Step {
        let agent = &mut self.agents[place];
        agent.is_off = false;
        agent.is_cut_off = false;
        let name = agent.name.clone();
        if self.checks.is_barred(&name) {
            self.attempt("removed target admitted", FleetAction::Admit { name })?;
        }
        self.connect(place, place % self.servers.len())?;
        if self.agents[place].session.is_none() {
            self.end_protection()?;
            self.connect(place, place % self.servers.len())?;
        }
        self.say_presence()
    }
}

/// Each instance that has lost its data adds its own move, deploy and approval. So does each
/// machine that needs a repair.
fn steps_allowed(followed: &[Remedy]) -> usize {
    let mut targets = BTreeSet::new();
    for remedy in followed {
        match remedy {
            Remedy::MoveData { to, .. }
            | Remedy::Data(DataRemedy::Restore { to, .. } | DataRemedy::Move { to, .. }) => {
                targets.extend(to)
            }
            Remedy::Step(Outside::RepairTarget(target)) => targets.extend([target]),
            _ => {}
        }
    }
    STEPS_MAX + 3 * targets.len()
}

fn is_by_hand(task: &Manage) -> bool {
    use Manage::{PermitSecret, RebuildCommit, RemoveAbsentTarget, SetSecret};
    matches!(task, RebuildCommit(_) | RemoveAbsentTarget | PermitSecret | SetSecret(_))
}
