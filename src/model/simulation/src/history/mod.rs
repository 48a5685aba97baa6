//! A history is one simulated run of a small cluster of servers, agents, gateways, runners and
//! people. The leader may be deposed at any step. One seed determines everything that happens.

mod builds;
mod changes;
mod clocks;
mod faults;
mod fleet;
mod gateways;
mod leader;
mod people;
mod processes;
mod settle;
mod setup;
mod traffic;
mod watch;

use std::{
    collections::{BTreeMap, VecDeque},
    rc::Rc,
};

use swell_records::{
    command::{Action, Command},
    rollout::{Rollout, WaitReason},
};
use swell_rules::{context::Applied, reconcile::Clocks, rollout::StageClock, testing::World};
use swell_values::{
    check::Removal,
    ids::{EnvironmentName, Epoch, PipelineName, ReleaseId, RolloutId, TargetName},
    principal::Principal,
    testing::name,
    units::Timestamp,
};

use crate::{
    agent::{Agent, Behavior},
    asleep::Asleep,
    gateway::Gateway,
    invariants::Checks,
    plant::{self, Plant},
    random::Random,
    server::Server,
    snapshot::Snapshot,
    state,
};

/// Number of recent commands that are printed after a failure, unless the environment variable
/// `TRACE` is set.
const TRACE: usize = 30;
const TRACE_CHARS: usize = 500;

pub type Step = Result<(), String>;

/// An acknowledged message of an agent that waits until the gateways' routes reflect it.
struct Routing {
    index: u64,
    agent: usize,
    session: u64,
    sequence: u64,
}

pub struct History {
    pub world: World,
    pub random: Random,
    pub agents: Vec<Agent>,
    pub servers: Vec<Server>,
    pub gateways: Vec<Gateway>,
    /// Position of the leader in `servers`.
    pub leader: usize,
    pub epoch: u64,
    pub environments: Vec<EnvironmentName>,
    pub pipelines: Vec<PipelineName>,
    pub releases: BTreeMap<PipelineName, Vec<ReleaseId>>,
    pub checks: Checks,
    pub plant: Option<Plant>,
    pub applied: usize,
    pub rejected: BTreeMap<&'static str, usize>,
    /// Counts of `coverage::HAPPENINGS`.
    pub happened: BTreeMap<&'static str, usize>,
    trace: VecDeque<(&'static str, u64, Command)>,
    /// Number of commands that `trace` keeps.
    pub trace_max: usize,
    /// Wait reason of each open rollout.
    pub waits: BTreeMap<RolloutId, WaitReason>,
    /// Commands of deposed leaders that arrive late.
    in_flight: Vec<Command>,
    clocks: BTreeMap<RolloutId, StageClock>,
    asleep: Asleep,
    step_clocks: Clocks,
    gone_since: BTreeMap<u32, Timestamp>,
    routings: Vec<Routing>,
    /// The log index of the newest `Routed` that was sent to agents.
    newest_routed: u64,
    /// The last copy of state.
    snapshot: Rc<Snapshot>,
    /// The log index whose routes were checked last.
    routes_checked: u64,
    sessions: u64,
    faults: bool,
    next_commit: u8,
    /// Chance that a runner loses an attempt in a step, in percent.
    losses: u64,
    /// Whether no target belongs to two environments at first.
    are_apart: bool,
    /// Share of agents that stay disconnected, in percent.
    absence: u64,
    /// Whether faults begin only during or after the rollout of a second release.
    begins_deployed: bool,
    /// Whether faults begin just after the rollout of a second release, while it is watched.
    begins_watched: bool,
}

impl History {
    /// Applies at least `least` commands with faults, and then continues without faults until
    /// everything has ended.
    pub fn run(&mut self, least: usize) -> Step {
        let _removal = Removal::of(match self.plant {
            Some(Plant::Removed(check)) => Some(check),
            _ => None,
        });
        if self.begins_deployed || self.begins_watched {
            self.begin_with_two_releases()?;
        }

        let mut steps = 0;
        let calm = self.applied;
        // A disabled check is noticed only when a rogue actor proposes a command that the check
        // would reject.
        let rogues = if matches!(self.plant, Some(Plant::Removed(_))) { 20 } else { 0 };
        while self.applied < calm + least {
            steps += 1;
            if rogues > 0 && self.random.chance(rogues) {
                self.rogue()?;
            }
            if steps > least * 30 {
                return Err(format!(
                    "only {} commands were applied in {steps} steps",
                    self.applied
                ));
            }
            self.step()?;
        }
        self.settle()?;
        self.check_all()
    }

    fn step(&mut self) -> Step {
        match self.random.below(100) {
            0..=25 => self.leader_step(),
            26..=51 => self.fleet(),
            52..=58 => self.time(),
            59..=71 => self.builds(),
            72..=84 => self.people(),
            85..=86 => self.rogue(),
            87..=88 => self.presence(),
            89..=95 => self.gateways(),
            96..=97 => self.faults(),
            _ => self.leadership(),
        }
    }

    /// Counts something that happened. `what` is one of `coverage::HAPPENINGS`.
    pub fn note(&mut self, what: &'static str) {
        *self.happened.entry(what).or_default() += 1;
    }

    pub fn rollout(&self, id: RolloutId) -> Rollout {
        state::rollout(&self.world.tables, id)
    }

    pub fn open_rollouts(&self) -> Vec<Rollout> {
        state::open_rollouts(&self.world.tables)
    }

    pub fn members(&self, environment: &EnvironmentName) -> roaring::RoaringBitmap {
        state::members(&self.world.tables, environment)
    }

    pub fn cordoned(&self) -> roaring::RoaringBitmap {
        let targets = state::targets(&self.world.tables);
        targets
            .into_iter()
            .filter(|target| target.cordoned.is_some())
            .map(|target| target.index)
            .collect()
    }

    /// Applies a command, with the planted bug if there is one, and checks the invariants.
    fn propose(&mut self, command: Command) -> Result<Option<Applied>, String> {
        let outcome = match self.plant {
            Some(plant) => plant::apply(self, plant, command.clone()),
            None => self.world.execute(&command),
        };
        let mut checks = std::mem::take(&mut self.checks);
        let checked = match &outcome {
            Ok(applied) => {
                self.applied += 1;
                self.asleep.wake(&self.world.tables, &applied.changes);
                self.note_traffic(&command, applied);
                self.note_watch(&command);
                self.note_findings(&command);
                checks.after(self, &command, applied)
            }
            Err(rejection) => {
                *self.rejected.entry(rejection.code()).or_default() += 1;
                checks.rejected(self, &command, rejection)
            }
        };

        self.checks = checks;
        if self.trace.len() == self.trace_max {
            self.trace.pop_front();
        }

        self.trace.push_back((
            if outcome.is_ok() { "applied" } else { "rejected" },
            self.world.index,
            command,
        ));
        checked?;
        Ok(outcome.ok())
    }

    /// The last commands with their outcomes, one on each line. Long lines are truncated, unless
    /// more commands than usual were requested.
    pub fn last_commands(&self) -> String {
        let line = |(what, index, command): &(&str, u64, Command)| {
            let text = format!("{what} at {index}, by {}: {:?}", command.principal, command.action);
            text.chars()
                .take(if self.trace_max > TRACE { usize::MAX } else { TRACE_CHARS })
                .chain(['\n'])
                .collect::<String>()
        };
        self.trace.iter().map(line).collect()
    }

    fn check_all(&mut self) -> Step {
        let mut checks = std::mem::take(&mut self.checks);
        let checked = checks.everything(self);
        self.checks = checks;
        checked
    }

    /// Builds a command that is stamped with the leader's clocks.
    fn command(&mut self, action: impl Into<Action>) -> Command {
        let mut command = self.world.command(action);
        let leader = &self.servers[self.leader];
        command.at = leader.wall(self.world.now);
        command.monotonic = leader.monotonic(self.world.now);
        if self.plant == Some(Plant::WallClockAsMonotonic) {
            command.monotonic.elapsed.0 = command.at.0;
        }
        command
    }

    fn person(&mut self, action: impl Into<Action>) -> Result<Option<Applied>, String> {
        let mut command = self.command(action);
        if self.random.chance(10) {
            command.idempotency_key = Some(format!("k{}", self.world.index));
            let first = self.propose(command.clone())?;
            if let Some(first) = first {
                self.note("command retried");
                let again = self.propose(command)?.ok_or("a retried command was rejected")?;
                if !again.outcome.replayed
                    || again.outcome.subject != first.outcome.subject
                    || !again.events.is_empty()
                {
                    return Err("a retried command was carried out twice".into());
                }
            }
            return Ok(None);
        }
        self.propose(command)
    }

    /// Proposes a command of the leader. Some arrive only after the leader was deposed.
    fn lead(&mut self, action: impl Into<Action>) -> Step {
        let mut command = self.command(action);
        command.principal = Principal::system("leader");
        command.epoch = Some(Epoch(self.epoch));
        if self.faults && self.random.chance(4) {
            self.note("command delayed");
            self.in_flight.push(command);
            return Ok(());
        }
        self.propose(command).map(drop)
    }

    /// Proposes a command that any server may propose.
    fn server_says(&mut self, action: impl Into<Action>) -> Result<Option<Applied>, String> {
        let mut command = self.command(action);
        command.principal = Principal::system("server");
        self.propose(command)
    }

    pub fn behavior(release: &ReleaseId) -> Behavior {
        match (release.number + release.pipeline.as_str().len() as u64) * 7 % 11 {
            0 | 3 => Behavior::Bad(1),
            5 => Behavior::Bad(3),
            8 => Behavior::Slow,
            _ => Behavior::Good,
        }
    }

    /// Whether the command comes from a deposed leader.
    pub fn is_stale(&self, command: &Command) -> bool {
        command.epoch.is_some_and(|epoch| epoch.0 != self.epoch)
    }

    pub fn target_name(number: u32) -> TargetName {
        name(&format!("web-{number}"))
    }
}
