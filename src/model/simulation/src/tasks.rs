//! Invariant 13: migrations under faults. Agents, their processes and the leader may die at any
//! step, answers get lost, and commands arrive late. The simulation counts the processes that
//! really start, and compares that count with what people and the pipeline file allowed.

use std::collections::BTreeMap;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    fleet::FleetAction,
    release::{Release, release_key},
    rollout::{Purpose, RolloutAction},
    tables::key,
    task::{Decision, TaskAction, TaskExit, TaskRun, TaskState},
};
use swell_rules::{task::decide::due_step, testing::World};
use swell_values::{
    check::{Check, Removal},
    ids::{BuildId, ReleaseId, RolloutId, TaskId},
    principal::Role,
};
use swell_wire::task::messages::AssignedTask;

use crate::random::Random;

const TARGETS: u32 = 3;
type Attempt = (TaskId, u32);

#[derive(Default)]
struct Agent {
    /// In memory: the attempts that the agent saw queued. Each has its claim, and a flag for
    /// whether the request to start it has been answered.
    starting: BTreeMap<Attempt, (u64, bool)>,
    /// On disk: the shims, each with its exit once it has ended.
    shims: BTreeMap<Attempt, Option<TaskExit>>,
}

struct History {
    world: World,
    file: PipelineFile,
    random: Random,
    agents: Vec<Agent>,
    connected: Vec<u32>,
    /// Commands that a deposed leader or a slow network still delivers.
    late: Vec<(u32, TaskAction)>,
    releases: Vec<ReleaseId>,
    starts: BTreeMap<BuildId, Starts>,
    seen: BTreeMap<&'static str, u32>,
}

/// How often the migration of one build has started.
#[derive(Default)]
struct Starts {
    started: u32,
    /// The extra starts that a person or a known failure has allowed.
    allowed: u32,
}

impl History {
    fn run(seed: u64) -> Result<BTreeMap<&'static str, u32>, String> {
        let text = "service.app.command = ['app']\ndeploy.production.before = 'migrate'\n[task.migrate]\ncommand = ['m']\n";
        let (world, file) =
            World::with_fleet(TARGETS, &format!("{text}idempotent = {}", seed.is_multiple_of(4)));
        let agents = (0..TARGETS).map(|_| Agent::default()).collect();
        let connected = (0..TARGETS).collect();
        let (late, releases, starts, seen) = Default::default();
        let mut history = Self {
            world,
            file,
            random: Random(seed),
            agents,
            connected,
            late,
            releases,
            starts,
            seen,
        };

        for _ in 0..300 {
            history.step()?;
            history.check()?;
        }
        Ok(history.seen)
    }

    fn step(&mut self) -> Result<(), String> {
        let target = self.random.below(TARGETS as usize) as u32;
        let is_running = |exit: &&mut Option<TaskExit>| exit.is_none();
        let agent = &mut self.agents[target as usize];
        match self.random.below(100) {
            0..=44 if self.connected.contains(&target) => return self.work(target),
            45..=54 => {
                let exits = [
                    TaskExit::Status(0),
                    TaskExit::Status(0),
                    TaskExit::Status(1),
                    TaskExit::Signal(9),
                    TaskExit::Vanished,
                ];
                for exit in agent.shims.values_mut().filter(is_running) {
                    *exit = self.random.pick(&exits).cloned();
                }
            }
            55..=61 => agent.starting.clear(),
            // The machine comes back with an empty disk.
            62 => *agent = Agent::default(),
            63..=66 => {
                self.connected.retain(|other| *other != target);
                self.connected.extend(self.random.chance(70).then_some(target));
                self.world.connect(1, &self.connected.iter().copied().collect());
                self.world.try_apply(FleetAction::DeclareLost { targets: [target].into() }).ok();
            }
            67..=70 => {
                if let Some((target, action)) = self.late.pop() {
                    _ = self.send(target, action);
                }
            }
            71..=88 => self.lead(),
            89..=99 => self.people(),
            _ => {}
        }
        Ok(())
    }

    fn send(&mut self, target: u32, action: TaskAction) -> bool {
        self.world.by(Role::Agent, &format!("web-{target}"), action).is_ok()
    }

    /// One step of the worker for the target's oldest attempt, as `agent::tasks::attempt` takes it.
    fn work(&mut self, target: u32) -> Result<(), String> {
        let is_own = |run: &TaskRun| AssignedTask::of(run).is_some_and(|(of, _)| of == target);
        let Some(run) = self.world.runs().into_iter().find(is_own) else { return Ok(()) };
        let id = run.id;
        let attempt = run.attempt;
        let agent = &mut self.agents[target as usize];
        let end =
            |exit| TaskAction::End { id, attempt, exit, last_output: String::new(), output: None };
        match (
            agent.shims.get(&(id, attempt)).cloned(),
            agent.starting.get(&(id, attempt)).copied(),
        ) {
            (Some(None), _) => {}
            (Some(Some(exit)), _) => drop(self.send(target, end(exit))),
            (None, Some((_, true))) => return self.launch(target, &run),
            (None, Some((claim, false))) => {
                let start = TaskAction::Start { id, attempt, claim };
                if self.random.chance(15) {
                    self.late.insert(0, (target, start));
                } else if self.send(target, start) && self.random.chance(70) {
                    self.agents[target as usize].starting.insert((id, attempt), (claim, true));
                }
            }
            // The state that an agent read may be out of date by the time it acts.
            (None, None) if run.state == TaskState::Queued || self.random.chance(30) => {
                agent.starting.insert((id, attempt), (self.random.next(), false));
            }
            (None, None) => drop(self.send(target, end(TaskExit::Vanished))),
        }
        Ok(())
    }

    fn launch(&mut self, target: u32, run: &TaskRun) -> Result<(), String> {
        let agent = &mut self.agents[target as usize];
        agent.starting.clear();
        agent.shims.insert((run.id, run.attempt), None);
        *self.seen.entry("launched").or_default() += 1;

        let build = self.build_of(&run.release);
        let Starts { started, allowed } = self.starts.entry(build).or_default();
        *started += 1;
        if run.state == TaskState::Queued {
            Err(format!("13: {} runs without being committed as started", run.id))
        } else if *started > *allowed + 1 && !run.settings.idempotent {
            Err(format!("13: the migration of {build} ran twice"))
        } else {
            Ok(())
        }
    }

    fn build_of(&self, release: &ReleaseId) -> BuildId {
        self.world.get::<Release>(release_key(release)).build
    }

    fn open_rollout(&self) -> Option<RolloutId> {
        self.world
            .rollouts()
            .into_iter()
            .find(|rollout| !rollout.state.is_end())
            .map(|rollout| rollout.id)
    }

    /// Takes the leader's next step. A leader keeps nothing about tasks in memory, so each step
    /// could equally be that of a new leader.
    fn lead(&mut self) {
        for run in self.world.runs().into_iter().filter(TaskRun::is_open) {
            if due_step(&self.world.tables, &run, self.world.now).unwrap().is_some() {
                self.world.ok(TaskAction::Advance { id: run.id });
            }
        }
        if let Some(id) = self.open_rollout()
            && self.connected.len() == TARGETS as usize
        {
            let outcome = self.world.drive(id);
            *self.seen.entry(outcome).or_default() += 1;
        }
    }

    fn people(&mut self) {
        let unknown = self
            .world
            .runs()
            .into_iter()
            .find(|run| run.is_open() && run.state == TaskState::Unknown);
        if let Some(run) = unknown
            && self.random.chance(60)
        {
            let decision = *self
                .random
                .pick(&[Decision::Succeeded, Decision::Failed, Decision::Retry])
                .unwrap();
            let resolved = self.world.try_apply(TaskAction::Resolve {
                id: run.id,
                decision,
                why: "checked".into(),
            });
            self.starts.entry(self.build_of(&run.release)).or_default().allowed +=
                u32::from(resolved.is_ok() && decision == Decision::Retry);
        } else if let Some(rollout) = self.open_rollout() {
            if self.random.chance(15) {
                self.world.ok(RolloutAction::Abort { rollout, why: None });
            }
        } else {
            if self.releases.is_empty() || self.random.chance(50) {
                self.releases.push(self.world.release(self.releases.len() as u8 + 1, &self.file));
            }
            let release = self.releases.last().unwrap().clone();
            // Deploying a release again after its migration failed counts as permission for another
            // attempt.
            let has_failed = self
                .world
                .runs()
                .into_iter()
                .rfind(|run| run.release == release)
                .is_some_and(|run| run.state == TaskState::Failed);
            self.starts.entry(self.build_of(&release)).or_default().allowed +=
                u32::from(has_failed);
            self.world.start(&release, Purpose::Deploy).ok();
        }
    }

    fn check(&self) -> Result<(), String> {
        let Some(rollout) = self.open_rollout().map(|id| self.world.rollout(id)) else {
            return Ok(());
        };
        let is_pending = |(_, id): &(_, TaskId)| {
            self.world.get::<TaskRun>(key(id.0)).state != TaskState::Succeeded
        };
        if rollout.counts.changed > 0 && rollout.tasks.iter().any(is_pending) {
            return Err(format!(
                "13: {} changed a target before its migration succeeded",
                rollout.id
            ));
        }

        let open = self
            .world
            .runs()
            .into_iter()
            .filter(|run| run.is_open() && run.state != TaskState::Queued);
        if open.count() > 1 { Err("13: two migrations may be running".to_owned()) } else { Ok(()) }
    }
}

#[test]
fn migration_never_runs_twice_unless_a_person_or_its_file_allows_it() {
    let mut seen = BTreeMap::<_, u32>::new();
    for seed in 0..60 {
        let counts = History::run(seed).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        for (what, count) in counts {
            *seen.entry(what).or_default() += count;
        }
    }
    for what in ["launched", "deployed", "rolled-back", "task-unknown"] {
        assert!(seen.get(what).is_some_and(|count| *count >= 10), "{seen:?}");
    }
}

#[test]
fn each_removed_check_of_tasks_is_noticed() {
    for check in [Check::TaskStartsOnce, Check::TaskIdempotent] {
        let _removed = Removal::of(Some(check));
        assert!(
            (0..1000)
                .any(|seed| History::run(seed).is_err_and(|broken| broken.ends_with("ran twice"))),
            "{check:?}"
        );
    }
}
