//! Accessories under faults. Releases add, change and drop a database. People deploy, abort, roll
//! back, undeploy, drain and apply, while targets fail and the leader's commands arrive late.

use std::collections::BTreeSet;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    command::Action,
    fleet::{EnvironmentAction, FleetAction, connected, observation::Progress},
    release::{Release, release_key},
    rollout::{Deployment, OpenRollout, Purpose, RolloutAction},
    tables::key,
};
use swell_rules::{
    assignment::desired,
    rollout::decide::{Conditions, next},
    testing::{FILE, World, info},
};
use swell_values::{
    check::{Check, Removal},
    ids::{DeploymentId, ReleaseId, RolloutId},
    testing::name,
    units::Millis,
};

use crate::random::Random;

const TARGETS: u32 = 3;
const STEPS: usize = 400;
const HISTORIES: u64 = 8;

struct History {
    world: World,
    random: Random,
    /// Commands of the leader that are still on their way.
    late: Vec<Action>,
    commits: u8,
    /// The targets that were ever assigned the database.
    homes: BTreeSet<u32>,
    /// The release of the database, since the last command that a person gave it has ended.
    settled: Option<ReleaseId>,
    /// The application's last rollout that has started.
    started: Option<RolloutId>,
    changes_applied: u32,
}

impl History {
    /// Returns the number of changes that people applied.
    fn run(seed: u64) -> Result<u32, &'static str> {
        let mut history = Self {
            world: World::with_fleet(TARGETS, FILE).0,
            random: Random(seed),
            late: Vec::new(),
            commits: 0,
            homes: BTreeSet::new(),
            settled: None,
            started: None,
            changes_applied: 0,
        };

        for _ in 0..STEPS {
            let target = history.random.below(TARGETS as usize) as u32;
            match history.random.below(100) {
                0..40 => history.work(target),
                40..85 => history.lead(),
                85..89 => history.disturb(target),
                _ => history.person(),
            }
            history.check_order()?;
            history.check_left_alone()?;
        }
        Ok(history.changes_applied)
    }

    fn application(&self) -> Deployment {
        Deployment::load(&self.world.tables, &name("shop/production")).unwrap()
    }

    fn attempt(&mut self, action: impl Into<Action>) -> bool {
        self.world.try_apply(action).is_ok()
    }

    fn work(&mut self, target: u32) {
        let progress = if self.random.chance(4) { Progress::Failed } else { Progress::Healthy };
        if connected(&self.world.tables).unwrap().contains(target) {
            self.world.report_all(target, progress);
        }
    }

    fn lead(&mut self) {
        self.late.extend(self.world.due_actions());
        for id in OpenRollout::all(&self.world.tables).unwrap() {
            self.world.begin(id);
            let rollout = self.world.rollout(id);
            let seen = Conditions::from_state(&self.world.tables, &rollout, Millis(0)).unwrap();
            let step = next(&self.world.tables, &rollout, &seen).unwrap().action;
            self.late.extend(step.map(Action::from));
        }

        if self.random.chance(70) {
            for action in std::mem::take(&mut self.late) {
                self.attempt(action);
            }
        }
    }

    /// Ends the last disturbance, and may lose or drain `target`.
    fn disturb(&mut self, target: u32) {
        self.world.connect(1, &(0..TARGETS).collect());
        for other in 0..TARGETS {
            self.attempt(FleetAction::Uncordon { name: info(other).name });
        }

        if self.random.chance(25) {
            self.world.connect(1, &(0..TARGETS).filter(|other| *other != target).collect());
            self.attempt(FleetAction::DeclareLost { targets: [target].into() });
        } else if self.random.chance(25) {
            let name = info(target).name;
            self.attempt(FleetAction::Drain { name, why: None, allow_outage: true });
        }
    }

    fn person(&mut self) {
        let application = self.application();
        match self.random.below(10) {
            0..4 => self.deploy(),
            4 => {
                if let Some(former) = application.former(application.stable.as_ref()) {
                    self.world.start(former, Purpose::Rollback).ok();
                }
            }
            5 | 6 => _ = self.stop(application),
            7 => {
                if self.stop(self.world.accessory("db")) {
                    self.settled = None;
                }
            }
            _ => {
                if self.attempt(World::applying("db", |_| ())) {
                    self.changes_applied += u32::from(self.settled.take().is_some());
                }
            }
        }
    }

    fn deploy(&mut self) {
        let mut text = "service.web.command = ['web']\ndeploy.production.bake = '0s'\n".to_owned();
        if self.random.chance(80) {
            let version = self.random.below(3);
            text += &format!("accessory.db = {{ command = ['v{version}'], data = ['rows'] }}");
        }

        self.commits += 1;
        let release = self.world.release(self.commits, &PipelineFile::parse(&text).unwrap());
        self.world.start(&release, Purpose::Deploy).ok();
    }

    /// Aborts the open rollout of `deployment`, or else undeploys it.
    fn stop(&mut self, deployment: Deployment) -> bool {
        if let Some(rollout) = deployment.open_rollouts().next() {
            return self.attempt(RolloutAction::Abort { rollout, why: None });
        }
        let Deployment { environment: name, pipeline, .. } = deployment;
        self.attempt(EnvironmentAction::Undeploy { name, pipeline, why: None })
    }

    /// A deploy starts only after the database that it defines.
    fn check_order(&mut self) -> Result<(), &'static str> {
        let Some(id) = self.application().rollout else { return Ok(()) };
        if self.started.replace(id) == Some(id) {
            return Ok(());
        }

        let rollout = self.world.rollout(id);
        let release: Release = self.world.get(release_key(&rollout.release));
        let needs_it = rollout.purpose == Purpose::Deploy && !release.file.accessory.is_empty();
        if needs_it && self.world.accessory("db").stable.is_none() {
            return Err("a deploy started before its database");
        }
        Ok(())
    }

    /// Without a command, the database keeps its release and its target.
    fn check_left_alone(&mut self) -> Result<(), &'static str> {
        let id: DeploymentId = name("shop+db/production");
        for target in self.world.members() {
            let mut state = desired(&self.world.tables, &self.world.get(key(target)), 0).unwrap();
            let assigned = state.deployments.remove(&id);
            let runs = assigned.filter(|it| !it.services.is_empty()).map(|it| it.release);
            if runs.is_some() {
                self.homes.insert(target);
            }
            if self.settled.is_some() && runs.is_some() && runs != self.settled {
                return Err("the database was changed without a command");
            }
        }
        if self.homes.len() > 1 {
            return Err("the database started on a second target");
        }

        let database = self.world.accessory("db");
        if self.settled.is_some() && database.stable != self.settled {
            return Err("the database lost its release without a command");
        }
        if database.open_rollouts().next().is_none() && database.retained.is_empty() {
            self.settled = database.stable;
        }
        Ok(())
    }
}

#[test]
fn database_starts_first_and_is_left_alone_in_every_history() {
    let mut changes_applied = 0;
    for seed in 0..crate::number("SEEDS").unwrap_or(HISTORIES) {
        changes_applied += History::run(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
    assert!(changes_applied > 0);
}

#[test]
fn deploy_that_does_not_wait_for_its_database_is_noticed() {
    let _removal = Removal::of(Some(Check::AccessoriesFirst));
    let mut results = (0..HISTORIES).map(History::run);
    assert!(results.any(|result| result == Err("a deploy started before its database")));
}
