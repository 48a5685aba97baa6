//! A history is one simulated run of a small cluster of servers, agents, gateways, runners and
//! people. The leader may be deposed at any step. One seed determines everything that happens.

mod builds;
mod changes;
mod clocks;
mod clones;
mod data;
mod exercises;
mod faults;
mod files;
mod fleet;
mod gateways;
mod images;
mod leader;
mod old_copies;
mod operator;
mod people;
mod placement;
mod processes;
mod protection;
mod renames;
mod restore;
mod settings;
mod settle;
mod setup;
mod sites;
mod tasks;
mod traffic;
mod watch;

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use swell_records::{
    change::Change,
    clone::CloneKey,
    command::{Action, Command},
    event::EventKind,
    rollout::{Rollout, WaitReason},
};
use swell_rules::{context::Applied, rollout::StageClock, testing::World, workload::reconcile};
use swell_values::{
    check::Removal,
    ids::{EnvironmentName, Epoch, GatewayId, PipelineName, ReleaseId, RolloutId, TargetName},
    principal::{Principal, Role},
    testing::name,
    units::Timestamp,
};

use self::{images::Images, restore::Backup};
use crate::{
    agent::{Agent, Behavior},
    asleep::Asleep,
    commands::kind_of,
    features::{Feature, Features},
    gateway::Gateway,
    invariants::Checks,
    ledger::Ledger,
    plant::{self, Plant},
    random::Random,
    server::Server,
    snapshot::Snapshot,
    state,
    trace::Trace,
};

/// Number of further commands that a history applies for each of its first eight features.
const COMMANDS_OF_FEATURE: usize = 30;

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
    pub features: Features,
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
    pub ledger: Ledger,
    pub plant: Option<Plant>,
    pub applied: usize,
    /// The kinds of the applied commands.
    pub kinds: BTreeSet<String>,
    pub rejected: BTreeMap<&'static str, usize>,
    /// Counts of `coverage::HAPPENINGS`.
    pub happened: BTreeMap<&'static str, usize>,
    pub trace: Trace,
    /// Wait reason of each open rollout.
    pub waits: BTreeMap<RolloutId, WaitReason>,
    /// Commands of deposed leaders that arrive late.
    in_flight: Vec<Command>,
    clocks: BTreeMap<RolloutId, StageClock>,
    asleep: Asleep,
    reconciler: reconcile::Clocks,
    gone_since: BTreeMap<u32, Timestamp>,
    /// The time at which the leader took office.
    leads_since: Timestamp,
    images: Images,
    backup: Option<Backup>,
    /// The generation that the last restore began. 0 before the first.
    generation: u64,
    /// Number of applied commands that brought a build, a rollout or a machine further.
    progress: usize,
    /// Whether the faults have stopped for good.
    is_settling: bool,
    /// The releases that were made after the faults stopped. They all work.
    fixes: BTreeSet<ReleaseId>,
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
    /// Whether a service with data may have more than one instance.
    data_grows: bool,
    migrations_are_idempotent: bool,
    /// Whether every job of an agent fails, although the faults have stopped.
    snapshots_fail: bool,
    fate: clones::Fate,
    /// The clones whose agents never report.
    hung_clones: BTreeSet<CloneKey>,
}

impl History {
    /// Applies at least `least` commands with faults, and then continues without faults until
    /// everything has ended.
    pub fn run(&mut self, least: usize) -> Step {
        let _removal = Removal::of(match self.plant {
            Some(Plant::Removed(check)) => Some(check),
            _ => None,
        });
        self.begin()?;

        let mut steps = 0;
        let calm = self.applied;
        let least = least + COMMANDS_OF_FEATURE * self.features.count().min(8);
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
        self.outwait_clones()?;
        self.exercise()?;
        self.check_all()
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.has(feature)
    }

    fn step(&mut self) -> Step {
        let share = 3 + self.features.count().min(8) as u64;
        if self.random.chance(share)
            && let Some(feature) = self.features.pick(&mut self.random)
        {
            return self.use_feature(feature);
        }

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

    fn use_feature(&mut self, feature: Feature) -> Step {
        match feature {
            Feature::Placement => self.change_placement(),
            Feature::Data | Feature::Accessory if self.random.chance(50) => self.manage_data(),
            Feature::Data => self.move_data(),
            Feature::Accessory => self.change_accessory(),
            Feature::Migrations if self.random.chance(50) => self.deploy_migration(),
            Feature::Migrations => self.resolve_task(),
            Feature::Jobs => self.request_task(),
            Feature::Secrets => self.change_secret(),
            Feature::Protection => self.change_protection(),
            Feature::Restarts => self.restart_or_reconfigure(),
            // Instances hang by themselves, and need time to be healed.
            Feature::Hangs => self.time(),
            Feature::StrayFiles => self.write_stray_file(),
            Feature::Images => self.change_images(),
            Feature::Restore => self.back_up_or_restore(),
            Feature::Sites => self.change_site(),
            Feature::Renames => self.rename_or_remove(),
            // Large releases are slow to simulate, so only an exercise at the end has them.
            Feature::LargeReleases => Ok(()),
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
        // A consent to the loss of database files changes nothing that the invariants are about.
        let mut plain = None;
        if let Action::AllowDataLoss(action) = &command.action {
            self.kinds.insert(kind_of(&command.action));
            plain = Some(Command { action: Action::clone(action), ..command.clone() });
        }

        let mut checks = std::mem::take(&mut self.checks);
        let checked = match &outcome {
            Ok(applied) => {
                let command = plain.as_ref().unwrap_or(&command);
                self.remember(command, applied);
                checks.after(self, command, applied)
            }
            Err(rejection) => {
                *self.rejected.entry(rejection.code()).or_default() += 1;
                checks.rejected(self, &command, rejection)
            }
        };
        self.checks = checks;
        self.trace.push(self.world.index, command, &outcome);
        checked?;
        Ok(outcome.ok())
    }

    /// Notes what an applied command means for the machines and for the rest of the history.
    fn remember(&mut self, command: &Command, applied: &Applied) {
        self.applied += 1;
        self.progress +=
            usize::from(!settle::only_marks_time(&self.world.tables, command, applied));
        self.kinds.insert(kind_of(&command.action));
        self.asleep.wake(&self.world.tables, &applied.changes);
        self.note_traffic(command, applied);
        self.note_watch(command);
        self.note_findings(command);
        if applied.outcome.replayed {
            return;
        }
        self.ledger.applied(&self.world.tables, &mut self.agents, &command.action, applied);
        if applied.events.iter().any(|event| event.kind == EventKind::DataTransferDone) {
            self.note("data transfer done");
        }
        for change in &applied.changes {
            if let Change::Release(release) = change
                && self.is_settling
            {
                self.fixes.insert(release.id.clone());
            }
        }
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

    /// Proposes a person's command, and counts `happening` if it is applied. Where instances write
    /// database files, the person sometimes accepts their loss.
    fn attempt(&mut self, happening: &'static str, action: impl Into<Action>) -> Step {
        let has_consent = self.has(Feature::StrayFiles) && self.random.chance(50);
        let before = self.applied;
        self.person(Action::with_data_loss(action.into(), has_consent))?;
        if self.applied > before {
            self.note(happening);
        }
        Ok(())
    }

    /// Proposes a command in the name of an agent.
    fn agent_says(
        &mut self,
        agent: usize,
        action: impl Into<Action>,
    ) -> Result<Option<Applied>, String> {
        let mut command = self.command(action);
        command.principal = Principal::new(Role::Agent, self.agents[agent].name.as_str());
        self.propose(command)
    }

    /// Sends an agent's report on its work, unless the agent restarts first. It may arrive late.
    fn agent_reports(&mut self, agent: usize, action: impl Into<Action>) -> Step {
        if self.faults && self.random.chance(10) {
            self.note("agent restarted");
            self.agents[agent].restart();
        } else if self.faults && self.random.chance(10) {
            let mut late = self.command(action);
            late.principal = Principal::new(Role::Agent, self.agents[agent].name.as_str());
            self.in_flight.push(late);
        } else {
            self.agent_says(agent, action)?;
        }
        Ok(())
    }

    /// The time by the leader's wall clock.
    fn wall_time(&self) -> Timestamp {
        self.servers[self.leader].wall(self.world.now)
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

    /// Whether the command comes from a deposed leader.
    pub fn is_stale(&self, command: &Command) -> bool {
        command.epoch.is_some_and(|epoch| epoch.0 != self.epoch)
    }

    pub fn target_name(number: u32) -> TargetName {
        name(&format!("web-{number}"))
    }

    fn gateway_id(place: usize) -> GatewayId {
        GatewayId(format!("gateway-{place}"))
    }
}

/// How the instances of `release` behave. Releases other than `fixes` have their fate in their
/// number. An accessory rarely fails, since its application could otherwise never start.
fn behavior(fixes: &BTreeSet<ReleaseId>, release: &ReleaseId) -> Behavior {
    if fixes.contains(release) {
        return Behavior::Good;
    }
    match (release.number + release.pipeline.as_str().len() as u64) * 7 % 11 {
        0 => Behavior::Bad(1),
        _ if release.pipeline.is_accessory() => Behavior::Good,
        3 => Behavior::Bad(1),
        5 => Behavior::Bad(3),
        8 => Behavior::Slow,
        _ => Behavior::Good,
    }
}
