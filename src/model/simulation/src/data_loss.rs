//! Database files outside a service's data. Instances write them at any time, while people deploy,
//! scale, drain and undeploy, with or without consent to a loss of data.

use std::collections::BTreeMap;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    command::Action,
    fleet::{
        EnvironmentAction, FleetAction,
        observation::{InstanceWarning, Observation, Progress, observation_key},
    },
    placement::PlacementAction,
    rollout::{OpenRollout, Purpose},
    tables::key,
};
use swell_rules::{
    assignment::desired,
    rollout::decide::{Conditions, next},
    testing::{World, info},
};
use swell_values::{
    ids::{DeploymentId, ReleaseId},
    testing::name,
    units::Millis,
};

use crate::{random::Random, state};

const TARGETS: u32 = 3;
const STEPS: usize = 60;
const HISTORIES: u64 = 8;
/// Rounds of the leader and the agents after each command, which is enough to carry it out.
const ROUNDS: usize = 12;

const FILE: &str = "service.web = { command = ['web'], instances = 2 }\n\
    deploy.production = { strategy = 'rolling' }\n";

struct History {
    world: World,
    random: Random,
    commits: u8,
    /// The targets whose instance has a database file, each with the release of that instance.
    files: BTreeMap<u32, ReleaseId>,
    /// The number of commands that were refused, and of those that lost a file with consent.
    refused: u32,
    consented: u32,
}

fn shop() -> DeploymentId {
    name("shop/production")
}

impl History {
    fn run(seed: u64) -> Result<Self, String> {
        let mut history = Self {
            world: World::with_fleet(TARGETS, FILE).0,
            random: Random(seed),
            commits: 0,
            files: BTreeMap::new(),
            refused: 0,
            consented: 0,
        };
        for _ in 0..STEPS {
            history.write_file();
            history.person()?;
        }
        Ok(history)
    }

    /// The release of which `target` should run an instance.
    fn runs(&self, target: u32) -> Option<ReleaseId> {
        let mut state = desired(&self.world.tables, &self.world.get(key(target)), 0).unwrap();
        let assigned = state.deployments.remove(&shop())?;
        (!assigned.services.is_empty()).then_some(assigned.release)
    }

    fn write_file(&mut self) {
        let target = self.random.below(TARGETS as usize) as u32;
        if self.random.chance(50)
            && let Some(release) = self.runs(target)
        {
            self.files.insert(target, release);
            self.report(target);
        }
    }

    /// Lets `target` report what it should run, and its file if it still has one.
    fn report(&mut self, target: u32) {
        if self.files.get(&target) != self.runs(target).as_ref() {
            self.files.remove(&target);
        }
        self.world.report_all(target, Progress::Healthy);

        if self.files.contains_key(&target) {
            let mut seen: Observation = self.world.get(observation_key(&shop(), target));
            for instance in &mut seen.report.instances {
                instance.warnings = vec![InstanceWarning::DisposableDatabase("rows.db".into())];
            }
            self.world.ok(self.world.reports(vec![(target, seen.report)]));
        }
    }

    fn person(&mut self) -> Result<(), String> {
        let action = self.draw_action();
        let has_consent = self.random.chance(40);
        let had = self.files.len();
        let result = self.world.try_apply(Action::with_data_loss(action.clone(), has_consent));
        let is_refused = result.is_err_and(|rejection| rejection.code() == "data_at_risk");
        if is_refused && (has_consent || had == 0) {
            return Err(format!("{action:?} was refused without a cause"));
        }
        self.refused += u32::from(is_refused);

        (0..ROUNDS).for_each(|_| self.work());
        if self.files.len() < had && !has_consent {
            return Err(format!("{action:?} lost a file without consent"));
        }
        self.consented += u32::from(self.files.len() < had);
        Ok(())
    }

    fn draw_action(&mut self) -> Action {
        let target = info(self.random.below(TARGETS as usize) as u32).name;
        let DeploymentId { pipeline, environment } = shop();
        match self.random.below(10) {
            0..3 => {
                self.commits += 1;
                let release = self.world.release(self.commits, &PipelineFile::parse(FILE).unwrap());
                state::start(environment, release, Purpose::Deploy).into()
            }
            3 | 4 => {
                let instances = [(name("web"), 1 + self.random.below(3) as u32)].into();
                PlacementAction::Scale { deployment: shop(), instances, why: None }.into()
            }
            5 => EnvironmentAction::Undeploy { name: environment, pipeline, why: None }.into(),
            6 => FleetAction::Drain { name: target, why: None, allow_outage: true }.into(),
            _ => FleetAction::Uncordon { name: target }.into(),
        }
    }

    /// One round of the leader and the agents.
    fn work(&mut self) {
        let mut actions = self.world.due_actions();
        for id in OpenRollout::all(&self.world.tables).unwrap() {
            self.world.begin(id);
            let rollout = self.world.rollout(id);
            let seen = Conditions::from_state(&self.world.tables, &rollout, Millis(0)).unwrap();
            actions.extend(
                next(&self.world.tables, &rollout, &seen).unwrap().action.map(Action::from),
            );
        }
        for action in actions {
            self.world.try_apply(action).ok();
        }
        (0..TARGETS).for_each(|target| self.report(target));
    }
}

#[test]
fn database_file_is_lost_only_with_consent_in_every_history() {
    let mut refused = 0;
    let mut consented = 0;
    for seed in 0..crate::number("SEEDS").unwrap_or(HISTORIES) {
        let history = History::run(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        refused += history.refused;
        consented += history.consented;
    }
    assert!(refused > 0 && consented > 0, "{refused} refusals, {consented} losses");
}
