//! A site with agents that look at their disks, and an operator who does what the remedies say.
//! It serves examples of exact sequences of remedies. The simulation asserts invariant 22.

use std::{collections::BTreeSet, time::Duration};

use roaring::RoaringBitmap;
use swell_pipeline_file::PipelineFile;
use swell_records::{
    cluster::Cluster,
    command::Action,
    fleet::{
        FleetAction, Target, connected,
        observation::{Progress, Report, TargetFailure},
    },
    health::HealthState,
    placement::MovedData,
    rejection::Rejection,
    remedy::{Remedy, Step},
    restore::{Inventory, RestoreAction},
    rollout::{BlockReason, Deployment, OpenRollout, Purpose, WaitReason},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, key},
    task::{Decision, TaskExit, TaskState},
};
use swell_values::{
    ids::{DeploymentId, ReleaseId, RolloutId, ServiceName, TargetName},
    principal::Role,
    testing::name,
    units::Millis,
};

use crate::{
    control_plane::detachment::attachable,
    monitoring::{
        health::DeploymentHealth,
        remedy::{action, for_deployment},
    },
    rollout::decide::{Conditions, next},
    testing::{World, info},
    workload::assignment::desired,
};

const STEPS_MAX: usize = 8;

pub(super) struct Site {
    pub world: World,
    pub file: PipelineFile,
    /// The data directories that have files, by target.
    pub disks: BTreeSet<(u32, DeploymentId)>,
    /// Whether the operator has copies of all data, and can bring back every machine.
    pub has_spares: bool,
    /// The releases whose instances crash.
    pub broken: BTreeSet<ReleaseId>,
    /// Whether a migration ends without a known result.
    pub loses_migrations: bool,
    commits: u8,
}

impl Site {
    /// Targets on which nothing is deployed yet.
    pub fn new(targets: u32, file: &str) -> Self {
        let (world, file) = World::with_fleet(targets, file);
        Self {
            world,
            file,
            disks: BTreeSet::new(),
            has_spares: true,
            broken: BTreeSet::new(),
            loses_migrations: false,
            commits: 0,
        }
    }

    /// Targets that run `shop@1`.
    pub fn running(targets: u32, file: &str) -> Self {
        let mut site = Self::new(targets, file);
        site.deploy();
        assert!(site.is_healthy());
        site
    }

    pub fn push(&mut self) -> ReleaseId {
        self.commits += 1;
        self.world.release(self.commits, &self.file)
    }

    /// Requests a deploy of a new release, which does not get past its start.
    pub fn request(&mut self) -> RolloutId {
        let release = self.push();
        self.world.start(&release, Purpose::Deploy).unwrap()
    }

    pub fn deploy(&mut self) -> RolloutId {
        let rollout = self.request();
        self.settle();
        rollout
    }

    pub fn lose(&mut self, target: u32) {
        let others = connected(&self.world.tables).unwrap() - RoaringBitmap::from([target]);
        self.world.connect(1, &others);
        self.world.ok(FleetAction::DeclareLost { targets: [target].into() });
        self.settle();
    }

    /// Restores the servers. The targets run nothing, and say whether they ever had data.
    pub fn restore_with_empty_targets(&mut self, targets: &RoaringBitmap, never_had_data: bool) {
        self.world.ok(RestoreAction::Begin);
        self.world.ok(RestoreAction::ForgetReports);
        for target in targets {
            let inventory = Inventory { never_had_data, ..Inventory::default() };
            self.world.ok(RestoreAction::SurveyTarget { target, inventory });
        }
        self.world.connect(1, targets);
    }

    /// The remedies of `shop`, or else those of one of its accessories.
    pub fn remedies(&self) -> Vec<Remedy> {
        let of = |deployment| for_deployment(&self.world.tables, &deployment).unwrap();
        self.deployments().into_iter().map(of).find(|found| !found.is_empty()).unwrap_or_default()
    }

    /// Takes the first possible remedy until there is none, and returns the names of those taken.
    #[track_caller]
    pub fn follow_remedies(&mut self) -> Vec<String> {
        let mut taken = Vec::new();
        self.settle();
        while !self.remedies().is_empty() {
            let remedies = self.remedies();
            assert!(taken.len() < STEPS_MAX, "{taken:?} lead in a circle, to {remedies:?}");
            let done = remedies.iter().find(|remedy| self.take(remedy));
            taken.push(label(done.unwrap_or_else(|| panic!("none is possible: {remedies:?}"))));
            self.settle();
        }
        assert!(self.is_healthy(), "after {taken:?}, nothing is advised");
        taken
    }

    /// Returns whether the operator could do it. A command must not be refused.
    fn take(&mut self, remedy: &Remedy) -> bool {
        match remedy {
            Remedy::MoveData { data: MovedData::Copied, .. }
            | Remedy::Step(Step::StartAgent(_))
                if !self.has_spares =>
            {
                return false;
            }
            Remedy::MoveData { data: MovedData::Copied, deployment, to, .. } => {
                self.disks.insert((number_of(to.as_ref().unwrap()), deployment.clone()));
            }
            Remedy::Step(step) => return self.take_step(step),
            Remedy::ResolveTask { task, decision: None } => {
                let decision = Some(Decision::Succeeded);
                return self.take(&Remedy::ResolveTask { task: *task, decision });
            }
            _ => {}
        }
        let Some(action) = action(&self.world.tables, remedy, None).unwrap() else { return false };
        self.propose(action).unwrap_or_else(|refusal| panic!("{remedy:?} is refused: {refusal}"));
        true
    }

    pub fn propose(&mut self, action: Action) -> Result<(), Rejection> {
        self.world.by(Role::Admin, "root", action).map(drop)
    }

    fn take_step(&mut self, step: &Step) -> bool {
        match step {
            Step::StartAgent(target) => self.connect(number_of(target)),
            Step::AddTarget(_) => {
                let number = Cluster::load(&self.world.tables).unwrap().next_target;
                self.world.ok(FleetAction::Join { info: info(number) });
                self.connect(number);
            }
            Step::PushFix | Step::PushNewest => drop(self.request()),
            _ => return false,
        }
        true
    }

    fn connect(&mut self, target: u32) {
        let inventory = Inventory { never_had_data: true, ..Inventory::default() };
        self.world.ok(RestoreAction::SurveyTarget { target, inventory });
        let targets = connected(&self.world.tables).unwrap() | RoaringBitmap::from([target]);
        self.world.connect(1, &targets);
    }

    fn deployments(&self) -> Vec<Deployment> {
        self.world.tables.scan(&Scan::all(), SCAN_RECORDS_MAX).unwrap()
    }

    fn is_healthy(&self) -> bool {
        let connected = connected(&self.world.tables).unwrap();
        self.deployments().iter().all(|deployment| {
            let health = DeploymentHealth::of(&self.world.tables, deployment, &connected).unwrap();
            health.state() == HealthState::Healthy
                && deployment.open_rollouts().next().is_none()
                && deployment.quarantine_of_stable().is_none()
                && !deployment.is_detached()
        })
    }

    /// Lets the leader and the agents work until only a person could go on.
    pub fn settle(&mut self) {
        for _ in 0..40 {
            for id in OpenRollout::all(&self.world.tables).unwrap() {
                self.advance(id);
            }
            for deployment in attachable(&self.world.tables, Duration::MAX).unwrap() {
                self.world.ok(RestoreAction::Attach { deployment });
            }
            for action in self.world.due_actions() {
                self.world.ok(action);
            }
            for target in connected(&self.world.tables).unwrap() {
                self.report(target);
            }
        }
    }

    fn advance(&mut self, id: RolloutId) {
        self.world.guard(id);
        let rollout = self.world.rollout(id);
        let mut seen = Conditions::from_state(&self.world.tables, &rollout, Millis(0)).unwrap();
        seen.elapsed = rollout.step_duration();
        let decided = next(&self.world.tables, &rollout, &seen).unwrap();
        match (decided.action, decided.waits_for) {
            (Some(action), _) => drop(self.world.ok(action)),
            (_, Some(WaitReason::Blocked(BlockReason::Planning))) => self.world.begin(id),
            (_, Some(WaitReason::Task { state: TaskState::Queued, target: Some(_), .. })) => {
                let exit =
                    if self.loses_migrations { TaskExit::Vanished } else { TaskExit::Status(0) };
                self.world.finish_run(exit);
            }
            _ => {}
        }
    }

    fn report(&mut self, target: u32) {
        let Some(record) = self.world.tables.get::<Target>(&key(target)).unwrap() else { return };
        let state = desired(&self.world.tables, &record, self.world.index).unwrap();
        for id in self.deployments().iter().map(Deployment::id) {
            let Some(wanted) = state.deployments.get(&id) else {
                self.world.report_on(&id, target, None, Progress::Stopped, false);
                continue;
            };

            let mut failure = None;
            for (service, settings) in wanted.services.iter().filter(|(_, one)| one.count > 0) {
                let disk = (target, id.clone());
                let must_exist =
                    settings.data.as_ref().is_some_and(|data| !data.existing.is_empty());
                if must_exist && !self.disks.contains(&disk) {
                    failure = Some(failure_of(None, Some(service.clone())));
                } else if self.broken.contains(&wanted.release) {
                    failure = Some(failure_of(Some(service.clone()), None));
                } else if !settings.settings.data.is_empty() {
                    self.disks.insert(disk);
                }
            }
            if failure.is_none() {
                self.world.report_on(&id, target, Some(&wanted.release), Progress::Healthy, true);
                continue;
            }

            let report = Report {
                pipeline: id.pipeline.clone(),
                environment: id.environment.clone(),
                release: Some(wanted.release.clone()),
                assigned_by: state.assigned_by.get(&id).copied(),
                progress: Progress::Failed,
                serving: false,
                instances: Vec::new(),
                failure,
                switch: None,
            };
            self.world.ok(self.world.reports(vec![(target, report)]));
        }
    }
}

fn failure_of(service: Option<ServiceName>, missing_data: Option<ServiceName>) -> TargetFailure {
    TargetFailure {
        service,
        missing_data,
        reason: "it does not start".into(),
        hint: String::new(),
        exit: None,
        probe: None,
        output: String::new(),
        output_blob: None,
    }
}

pub(super) fn shop() -> DeploymentId {
    name("shop/production")
}

fn number_of(target: &TargetName) -> u32 {
    target.as_str().trim_start_matches("web-").parse().unwrap()
}

/// The name of a remedy's variant, and what it does to data.
fn label(remedy: &Remedy) -> String {
    let text = match remedy {
        Remedy::MoveData { data, .. } => return format!("Move{data:?}"),
        Remedy::Step(step) => format!("{step:?}"),
        remedy => format!("{remedy:?}"),
    };
    assert!(!text.contains("allows_empty_data: true"), "{text}");
    text.chars().take_while(char::is_ascii_alphabetic).collect()
}
