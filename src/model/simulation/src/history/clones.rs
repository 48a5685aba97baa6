//! Rehearsals, tests of backups and opened data. Agents find all sorts of things in their clones,
//! restart in the middle, report late, or never report.

use swell_records::{
    clone::{
        CloneAction, ClonePurpose, CloneReport, DataClone, Findings, Lock, MigrationTrial,
        Obstacle, OpenRequest, ProcessFailure, ReleaseTrial,
    },
    data::{Moment, Volume},
    rollout::{DeployOptions, Deployment, Purpose, RolloutAction, RolloutState, Unsplit},
    task::{Effect, TaskExit, TaskRun, Trigger},
};
use swell_rules::workload::data::clones::orders_for;
use swell_values::{check::Check, principal::Principal, units::Millis};

use super::{History, Step};
use crate::{plant::Plant, state};

/// A migration of two seconds, after which both releases work.
fn harmless() -> Findings {
    let migration = MigrationTrial { took: Millis(2000), effect: Effect::Changed, failure: None };
    let works = ReleaseTrial { start: Some(Millis(3000)), ..ReleaseTrial::default() };
    Findings { migration: Some(migration), old: works.clone(), new: works, ..Findings::default() }
}

/// What becomes of rehearsals once the faults have stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Harmless,
    BreaksOld,
    BreaksNew,
    Hangs,
}

impl History {
    /// Lets a connected agent take a step for each of its clones.
    pub(super) fn run_clones(&mut self, agent: usize) -> Step {
        for clone in Vec::from_iter(self.world.tables.records::<DataClone>().cloned()) {
            let is_own = clone.worker().is_some() && clone.worker() == self.agents[agent].target;
            if is_own && self.agents[agent].session.is_some() {
                self.work_on_clone(agent, &clone)?;
            }
        }
        Ok(())
    }

    fn work_on_clone(&mut self, agent: usize, clone: &DataClone) -> Step {
        if self.fate == Fate::Hangs || self.faults && self.random.chance(10) {
            self.note("clone hung");
            self.hung_clones.insert(clone.key.clone());
        }
        if self.hung_clones.contains(&clone.key) {
            return Ok(());
        }
        let Some(report) = self.draw_report(clone) else { return Ok(()) };
        let report = Box::new(report);
        let action =
            CloneAction::Report { clone: clone.key.clone(), report, requests_per_minute: 60 };
        self.agent_reports(agent, action)
    }

    /// None for a clone that only waits, for a build or for a person's command.
    fn draw_report(&mut self, clone: &DataClone) -> Option<CloneReport> {
        let is_troubled = self.faults && self.random.chance(15);
        if is_troubled || orders_for(&self.world.tables, clone).is_err() {
            return Some(CloneReport::Stopped(Obstacle::NoMemory(clone.target.name.clone())));
        }
        match clone.purpose {
            ClonePurpose::Rehearsal(None) | ClonePurpose::Inspection(_) => None,
            ClonePurpose::Rehearsal(Some(_)) => Some(CloneReport::Rehearsed(self.draw_findings())),
            ClonePurpose::BackupTest if self.faults && self.random.chance(30) => {
                let deployment = clone.volumes[0].volume.deployment.clone();
                Some(CloneReport::Broken { deployment, why: "exit 1".to_owned() })
            }
            ClonePurpose::BackupTest => Some(CloneReport::Healthy(Millis(41_000))),
        }
    }

    fn draw_findings(&mut self) -> Box<Findings> {
        let mut findings = Box::new(harmless());
        findings.old.failed = u32::from(self.fate == Fate::BreaksOld);
        findings.new.failed = u32::from(self.fate == Fate::BreaksNew);
        if !self.faults {
            return findings;
        }
        match self.random.below(10) {
            0..=4 => findings.old.failed = 1,
            5 => findings.new.failed = 1,
            6 => findings.lock = Some(Lock { time: Millis::from_secs(60), table: None }),
            7 => {
                let exit = Some(TaskExit::Status(1));
                let failure = ProcessFailure { exit, output: String::new() };
                findings.migration.as_mut().unwrap().failure = Some(failure);
            }
            _ => {}
        }
        findings
    }

    /// Lets a person open the data of `volume`.
    pub(super) fn open_data(&mut self, volume: &Volume) -> Step {
        let request = OpenRequest {
            volume: volume.volume_key(),
            moment: Moment::Newest,
            command: vec!["look".to_owned()],
            timeout: None,
            input: None,
        };
        self.attempt("data opened", CloneAction::Open(request))
    }

    /// Deploys a migration, and gives it time to reach its rehearsal or its switch.
    pub(super) fn deploy_migration(&mut self) -> Step {
        let mut deployments = state::deployments(&self.world.tables);
        deployments.retain(|it| self.is_rehearsed(it));
        let Some(deployment) = self.random.pick(&deployments) else { return Ok(()) };
        let Some(release) = self.push_quietly(&deployment.pipeline)? else { return Ok(()) };
        let options = DeployOptions {
            only_rehearses: self.random.chance(10),
            skips_rehearsal: self.random.chance(10),
            ..DeployOptions::default()
        };
        self.person(RolloutAction::Create {
            environment: deployment.environment.clone(),
            release,
            purpose: Purpose::Deploy,
            why: Some("a migration".to_owned()),
            if_plan: None,
            force: false,
            options,
        })?;

        self.rehearse_at_once(deployment)?;
        (0..self.random.below(20)).try_for_each(|_| self.calm_round())
    }

    /// Lets a rogue actor begin the rehearsal of a deploy, whatever that waits for.
    fn rehearse_at_once(&mut self, deployment: &Deployment) -> Step {
        let next = Deployment::load(&self.world.tables, &deployment.id()).unwrap().next;
        let Some(rollout) = next else { return Ok(()) };
        let mut command = self.command(RolloutAction::Rehearse { rollout });
        command.principal = Principal::system("rogue");
        self.propose(command).map(drop)
    }

    fn is_rehearsed(&self, deployment: &Deployment) -> bool {
        let pipeline = &deployment.pipeline;
        self.pipelines.contains(pipeline)
            && deployment.stable.is_some()
            && (self.has_data(pipeline) || self.has_accessory(pipeline))
    }

    /// Deploys a troublesome migration to a `healthy` deployment. A switch that begins must
    /// succeed.
    pub(super) fn rehearse_without_faults(&mut self, mut healthy: Vec<Deployment>) -> Step {
        healthy.retain(|it| self.is_rehearsed(it));
        let Some(deployment) = self.random.pick(&healthy) else { return Ok(()) };
        let Some(release) = self.push_quietly(&deployment.pipeline)? else { return Ok(()) };
        let fates = [Fate::BreaksOld, Fate::BreaksOld, Fate::BreaksNew, Fate::Hangs];
        self.fate = *self.random.pick(&fates).unwrap();
        if self.plant == Some(Plant::Removed(Check::RehearsalAfterApproval)) {
            self.require_approval(deployment.environment.clone())?;
        }
        self.person(state::start(
            deployment.environment.clone(),
            release.clone(),
            Purpose::Deploy,
        ))?;
        self.rehearse_at_once(deployment)?;
        self.come_to_rest()?;
        self.outwait_clones()?;

        let heads = state::rollout_heads(&self.world.tables);
        let switches = heads.filter(|it| it.settings.unsplit == Some(Unsplit::Switch));
        let end = switches.filter(|it| it.release == release).map(|it| it.state).last();
        match end {
            Some(RolloutState::Deployed) => self.note("switch completed"),
            Some(state) => return Err(format!("26: a switch without faults is {state}")),
            None => {}
        }
        self.fate = Fate::Harmless;
        self.follow_remedies()
    }

    /// Invariant 26: without faults, nothing of the application runs during a switch's migration.
    pub(super) fn nothing_meets_migration(&self, run: &TaskRun) -> Step {
        let Trigger::Rollout { rollout, .. } = run.trigger else { return Ok(()) };
        let rollout = self.rollout(rollout);
        let is_switch = rollout.settings.unsplit == Some(Unsplit::Switch);
        if self.fate != Fate::BreaksOld || !is_switch || !run.is_migration() {
            return Ok(());
        }
        let members = self.members(&rollout.environment);
        for agent in
            self.agents.iter().filter(|it| it.target.is_some_and(|it| members.contains(it)))
        {
            if let Some(instance) = agent.instances_of(&rollout.deployment_id()).first() {
                return Err(format!(
                    "26: {instance:?} runs during the migration of {}",
                    rollout.id
                ));
            }
        }
        Ok(())
    }

    /// Invariant 25: two days after the last fault, no clone from the time of the faults is left.
    pub(super) fn outwait_clones(&mut self) -> Step {
        let is_hung = |history: &Self| {
            let mut clones = history.world.tables.records::<DataClone>();
            clones.any(|clone| history.hung_clones.contains(&clone.key))
        };
        if is_hung(self) {
            self.fate = Fate::Harmless;
            self.world.now.0 += 2 * 86_400_000;
            (0..3).try_for_each(|_| self.calm_round())?;
        }
        if is_hung(self) { Err("25: a clone outlives its time".to_owned()) } else { Ok(()) }
    }
}
