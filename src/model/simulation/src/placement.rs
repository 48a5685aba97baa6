//! Invariants 16 and 17: placement under faults. Releases have random `select`, `instances` and
//! `data`. People drain, relabel, scale, move, roll back and undeploy, while targets fail and the
//! leader's commands arrive late. The checks read only what the simulated machines really did.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use swell_pipeline_file::{PipelineFile, Service};
use swell_records::{
    command::Action,
    fleet::{
        EnvironmentAction, FleetAction, connected,
        observation::{InstanceObserved, InstanceState, Progress, Report},
    },
    health::HealthState,
    placement::{DataMove, MovedData, PlacementAction},
    release::{Release, release_key},
    rollout::{Deployment, Purpose, RolloutAction},
};
use swell_rules::{
    health::DeploymentHealth,
    rollout::decide::{Conditions, next},
    testing::{FILE, World, info},
};
use swell_values::{
    check::{Check, Removal},
    ids::{ReleaseId, ServiceName},
    testing::name,
    units::Millis,
};

use crate::random::Random;

const TARGETS: u32 = 5;
const STEPS: usize = 250;
const HISTORIES: u64 = 24;

/// `db` always has data, and the others never.
const SERVICES: [&str; 3] = ["db", "jobs", "web"];

type Step = Result<(), String>;

struct History {
    world: World,
    random: Random,
    /// The instances that really run on each machine.
    machines: BTreeMap<u32, Vec<InstanceObserved>>,
    /// The machines that hold data of `db`: because it ran there, or because a person moved it.
    homes: BTreeSet<u32>,
    /// The most instances of `db` that a person or a file has asked for.
    homes_max: usize,
    /// Whether this history ever asks for more than one instance of `db`.
    grows: bool,
    /// Commands of the leader that are still on their way.
    late: Vec<Action>,
    commits: u8,
    happened: BTreeSet<&'static str>,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut history = Self {
            world: World::with_fleet(TARGETS, FILE).0,
            random: Random(seed),
            machines: BTreeMap::new(),
            homes: BTreeSet::new(),
            homes_max: 1,
            grows: seed.is_multiple_of(3),
            late: Vec::new(),
            commits: 0,
            happened: BTreeSet::new(),
        };

        for target in 0..TARGETS {
            history.world.ok(relabel(target, ["a", "b"][target as usize % 2], false));
        }
        history
    }

    fn run(&mut self) -> Step {
        self.deploy();
        self.settle()?;
        for _ in 0..STEPS {
            let target = self.random.below(TARGETS as usize) as u32;
            match self.random.below(100) {
                0..45 => self.work(target, true)?,
                45..70 => self.lead(true),
                70..76 => self.toggle_connection(target),
                76..78 => self.drain_safely(target)?,
                _ => self.person(target),
            }
            self.check_health()?;
        }
        self.repair()
    }

    fn deployment(&self) -> Deployment {
        Deployment::load(&self.world.tables, &name("shop/production")).unwrap()
    }

    fn connected(&self) -> RoaringBitmap {
        connected(&self.world.tables).unwrap()
    }

    fn attempt(&mut self, what: &'static str, action: impl Into<Action>) -> bool {
        let is_applied = self.world.try_apply(action).is_ok();
        self.happened.extend(is_applied.then_some(what));
        is_applied
    }

    fn count(&mut self, service: &str) -> usize {
        if service != "db" {
            return 1 + self.random.below(2) * self.random.below(8);
        }
        let count = if self.grows { 1 + self.random.below(3) } else { 1 };
        self.homes_max = self.homes_max.max(count);
        count
    }

    fn section(&mut self, service: &str) -> String {
        let mut text = format!("[service.{service}]\ncommand = ['run']\n");
        if service == "db" {
            text += "data = ['rows']\n";
        }
        if self.random.chance(35) {
            text += &format!("select.role = '{}'\n", self.random.pick(&["a", "b"]).unwrap());
        }
        if self.random.chance(65) || service == "db" && !self.grows && self.homes.is_empty() {
            text += &format!("instances = {}\n", self.count(service));
        } else if service == "db" && self.grows {
            self.homes_max = TARGETS as usize;
        }
        text
    }

    fn deploy(&mut self) {
        let services = SERVICES.map(|service| self.section(service)).concat();
        let text = format!("package.run = 'make'\n{services}[deploy.production]\nbake = '0s'");
        self.commits += 1;
        let release = self.world.release(self.commits, &PipelineFile::parse(&text).unwrap());
        self.start("deploy", &release, Purpose::Deploy);
    }

    fn start(&mut self, what: &'static str, release: &ReleaseId, purpose: Purpose) {
        let is_started = self.world.start(release, purpose).is_ok();
        self.happened.extend(is_started.then_some(what));
    }

    fn person(&mut self, target: u32) {
        let deployment = self.deployment();
        let allow_outage = self.random.chance(50);
        match self.random.below(14) {
            0..2 => self.deploy(),
            2 => {
                if let Some(former) = deployment.former(deployment.stable.as_ref()) {
                    self.start("rollback", former, Purpose::Rollback);
                }
            }
            3..5 => _ = self.attempt("drain", drain(target, allow_outage)),
            5..8 => _ = self.attempt("uncordon", FleetAction::Uncordon { name: info(target).name }),
            8 => {
                let role = self.random.pick(&["a", "b", "c"]).unwrap();
                self.attempt("relabel", relabel(target, role, allow_outage));
            }
            9..11 => {
                let service = self.random.pick(&SERVICES).unwrap();
                let instances = [(name(service), self.count(service) as u32)].into();
                let deployment = deployment.id();
                self.attempt("scale", PlacementAction::Scale { deployment, instances, why: None });
            }
            11..13 => self.move_data(target),
            _ => self.stop(deployment),
        }
    }

    fn stop(&mut self, deployment: Deployment) {
        let Deployment { environment: name, pipeline, rollout, .. } = deployment;
        match rollout {
            Some(rollout) => self.attempt("abort", RolloutAction::Abort { rollout, why: None }),
            None => {
                self.attempt("undeploy", EnvironmentAction::Undeploy { name, pipeline, why: None })
            }
        };
    }

    fn move_data(&mut self, to: u32) {
        let homes = Vec::from_iter(self.homes.clone());
        let Some(&from) = self.random.pick(&homes) else { return };
        let request = DataMove {
            deployment: name("shop/production"),
            service: name("db"),
            from: Some(info(from).name),
            to: info(to).name,
            data: MovedData::Copied,
            why: None,
        };

        if self.attempt("move", PlacementAction::Move(request)) {
            self.homes.remove(&from);
            self.homes.insert(to);
        }
    }

    fn toggle_connection(&mut self, target: u32) {
        let mut connected = self.connected();
        if !connected.insert(target) && self.random.chance(50) {
            connected.remove(target);
        }
        self.world.connect(1, &connected);
        if self.random.chance(60) {
            self.attempt("loss", FleetAction::DeclareLost { targets: [target].into() });
        }
    }

    fn lead(&mut self, has_faults: bool) {
        self.late.extend(self.world.due_actions());
        if has_faults && self.random.chance(30) {
            return;
        }
        for action in std::mem::take(&mut self.late) {
            self.attempt("placement", action);
        }

        for id in self.deployment().open_rollouts() {
            self.world.begin(id);
            let rollout = self.world.rollout(id);
            let seen = Conditions::from_state(&self.world.tables, &rollout, Millis(0)).unwrap();
            if let Some(action) = next(&self.world.tables, &rollout, &seen).unwrap().action {
                self.attempt("step", action);
            }
        }
    }

    /// Lets an agent take one step: instances that are no longer desired stop, new ones start, and
    /// those that were starting serve.
    fn work(&mut self, target: u32, has_faults: bool) -> Step {
        if !self.connected().contains(target) {
            return Ok(());
        }
        let mut before = self.machines.remove(&target).unwrap_or_default();
        let mut instances = self.world.desired_instances(target);
        for instance in &mut instances {
            let is_same = |old: &InstanceObserved| {
                old.service == instance.service && old.release == instance.release
            };
            match before.iter().position(is_same).map(|place| before.remove(place)) {
                None => instance.state = InstanceState::Starting,
                Some(_) if has_faults && self.random.chance(2) => {
                    instance.state = InstanceState::Unhealthy
                }
                Some(_) => {}
            }
        }

        self.check_data(target, &instances)?;
        self.report(target, &instances);
        self.machines.insert(target, instances);
        Ok(())
    }

    fn report(&mut self, target: u32, instances: &[InstanceObserved]) {
        let release = self.world.assigned(target);
        let has = |state| instances.iter().any(|instance| instance.state == state);
        let progress = match release {
            None => Progress::Stopped,
            Some(_) if has(InstanceState::Unhealthy) => Progress::Unhealthy,
            Some(_) if has(InstanceState::Starting) => Progress::Starting,
            Some(_) => Progress::Healthy,
        };

        let report = Report {
            pipeline: name("shop"),
            environment: name("production"),
            release,
            assigned_by: self.world.assigned_by(target),
            progress,
            serving: progress == Progress::Healthy,
            instances: instances.to_vec(),
            failure: None,
        };
        let action = self.world.reports(vec![(target, report)]);
        self.world.ok(action);
    }

    /// Invariant 16: data appears on a further machine only because somebody asked for more
    /// instances, or moved one there.
    fn check_data(&mut self, target: u32, instances: &[InstanceObserved]) -> Step {
        let count = instances.iter().filter(|instance| instance.has_data).count();
        self.homes.extend((count > 0).then_some(target));
        if count > 1 || self.homes.len() > self.homes_max {
            return Err(format!("16: db starts on {target}, and has data on {:?}", self.homes));
        }
        Ok(())
    }

    /// Invariant 17: a healthy deployment has a serving instance of each service.
    fn check_health(&mut self) -> Step {
        if self.health() != HealthState::Healthy {
            return Ok(());
        }
        self.happened.insert("healthy");
        match SERVICES.into_iter().find(|service| self.serving(service) == 0) {
            Some(service) => Err(format!("17: healthy, although no {service} serves")),
            None => Ok(()),
        }
    }

    fn health(&self) -> HealthState {
        let health =
            DeploymentHealth::of(&self.world.tables, &self.deployment(), &self.connected());
        health.unwrap().state()
    }

    /// The instances of `service` that serve on members, which are the only ones that get traffic.
    fn serving(&self, service: &str) -> usize {
        let members = self.world.members() & self.connected();
        let on_members = members.iter().filter_map(|target| self.machines.get(&target)).flatten();
        let serving = on_members.filter(|instance| instance.state == InstanceState::Serving);
        serving.filter(|instance| instance.service.as_str() == service).count()
    }

    /// Drains a target of a calm fleet. No counted service may have fewer instances meanwhile.
    fn drain_safely(&mut self, target: u32) -> Step {
        self.settle()?;
        let deployment = self.deployment();
        let is_calm = self.health() == HealthState::Healthy
            && deployment.rollout.is_none()
            && deployment.retained.is_empty();
        let needed = self.stable_services().into_iter().map(|(service, settings)| {
            let least = settings.instances.map_or(1, |_| self.serving(service.as_str()));
            (service, least)
        });
        let needed: Vec<_> = needed.collect();
        if !is_calm || !self.attempt("safe drain", drain(target, false)) {
            return Ok(());
        }

        for turn in 0..4 * TARGETS {
            self.work(turn % TARGETS, false)?;
            self.lead(false);
            for (service, least) in &needed {
                if self.serving(service.as_str()) < *least {
                    return Err(format!("drain: {service} fell below {least} instances"));
                }
            }
        }
        Ok(())
    }

    fn stable_services(&self) -> BTreeMap<ServiceName, Service> {
        let stable = self.deployment().stable;
        stable
            .map(|id| self.world.get::<Release>(release_key(&id)).file.service)
            .unwrap_or_default()
    }

    fn settle(&mut self) -> Step {
        for _ in 0..60 {
            let before = (self.machines.clone(), self.world.index + self.connected().len());
            self.lead(false);
            (0..TARGETS).try_for_each(|target| self.work(target, false))?;
            if before == (self.machines.clone(), self.world.index) {
                break;
            }
        }
        Ok(())
    }

    /// Brings all targets back. The placement must then come to rest.
    fn repair(&mut self) -> Step {
        self.world.connect(1, &(0..TARGETS).collect());
        for target in 0..TARGETS {
            self.world.ok(FleetAction::Uncordon { name: info(target).name });
        }
        self.settle()?;

        let placement = self.deployment().placement;
        if self.world.due_actions().is_empty() && placement.handing_over().is_empty() {
            return Ok(());
        }
        Err(format!("end: the placement does not come to rest: {placement:?}"))
    }
}

fn drain(target: u32, allow_outage: bool) -> FleetAction {
    FleetAction::Drain { name: info(target).name, why: None, allow_outage }
}

fn relabel(target: u32, role: &str, allow_outage: bool) -> FleetAction {
    let labels = [("role".to_owned(), Some(role.to_owned()))].into();
    FleetAction::Relabel { name: info(target).name, labels, allow_outage }
}

#[test]
fn data_stays_and_health_is_true_in_every_history() {
    let mut happened = BTreeSet::new();
    for seed in 0..crate::number("SEEDS").unwrap_or(HISTORIES) {
        let mut history = History::new(seed);
        assert_eq!(history.run(), Ok(()), "seed {seed}");
        happened.append(&mut history.happened);
    }
    assert_eq!(happened.len(), 14, "only these happened: {happened:?}");
}

#[test]
fn each_disabled_rule_of_placement_is_noticed() {
    let plants =
        [(Check::DataStays, "16:"), (Check::ServicesCount, "17:"), (Check::Handover, "drain:")];
    for (check, notice) in plants {
        let _removal = Removal::of(Some(check));
        let mut failures = (0..HISTORIES).filter_map(|seed| History::new(seed).run().err());
        assert!(failures.any(|why| why.starts_with(notice)), "{check:?} is not noticed");
    }
}
