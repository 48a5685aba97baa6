//! Asserts the invariants on state and events after every command. The table in the parent module
//! lists them. The assertions keep their own records of what was reported and changed, and never
//! call the rules that they check.
//!
//! Records that a command did not touch are checked every [`EVERYTHING_EVERY`] commands and at the
//! end of a history.

mod availability;
mod builds;
mod clones;
mod data;
mod fleet;
mod order;
mod outcomes;
mod releases;
mod rollouts;
mod services;
mod time;
mod traffic;
mod watch;

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use swell_analysis::Weight;
use swell_records::{
    command::{Action, Command},
    data::VolumeId,
    fleet::observation::{Report, ReportOrigin},
    rejection::Rejection,
    release::Release,
    restore::RestoreAction,
    rollout::RolloutAction,
};
use swell_rules::{context::Applied, testing::World};
use swell_values::{
    digest::Digest,
    ids::{BuildId, DeploymentId, EnvironmentName, ReleaseId, RolloutId, TargetName},
    subject::Subject,
    units::{Millis, Timestamp},
};
use swell_wire::desired::DesiredRelease;

use self::{
    availability::{Disturbance, Place},
    time::WallClock,
};
use crate::{history::History, state};

const EVERYTHING_EVERY: usize = 64;

/// Number of commands after which the desired state of targets is compared with the events about
/// it.
const DESIRED_EVERY: usize = 8;

type Check = Result<(), String>;

#[derive(Clone, Default)]
pub struct Checks {
    /// State of each build and rollout, according to their events.
    states: BTreeMap<Subject, String>,
    pub transitions: BTreeSet<(&'static str, String, String)>,
    head: Option<Digest>,
    commands: usize,
    /// The adopted and the true time of the first event.
    began: Option<(Timestamp, Timestamp)>,
    at: Timestamp,
    /// Number of times that the process which stamps commands has changed since the first event.
    /// `run` identifies the current process.
    runs: u64,
    run: u64,
    wall_clock: Option<WallClock>,
    /// The live attempt of each build.
    live: BTreeMap<BuildId, u32>,
    /// The newest report of each target on each deployment.
    said: BTreeMap<(DeploymentId, u32), (ReportOrigin, Report)>,
    /// Connected targets by server.
    present: BTreeMap<u64, RoaringBitmap>,
    lost: RoaringBitmap,
    disturbances: BTreeMap<Place, Disturbance>,
    /// Stragglers that were assigned the stable release while they served, and that have not been
    /// healthy since.
    caught_up: BTreeMap<Place, RoaringBitmap>,
    /// The last batch of a restart of each deployment.
    restart_batches: BTreeMap<DeploymentId, RoaringBitmap>,
    /// Targets that each rollout has reverted.
    reverted: BTreeMap<RolloutId, RoaringBitmap>,
    /// Targets that each rollout has changed.
    changed: BTreeMap<RolloutId, RoaringBitmap>,
    waves: BTreeMap<RolloutId, Vec<RoaringBitmap>>,
    /// The baking wave and step of each rollout, and the time since which it bakes.
    baking: BTreeMap<RolloutId, ((u32, u32), Timestamp)>,
    /// The time for which a bake had been watched when its release proved to be a fix.
    fixes: BTreeMap<RolloutId, ((u32, u32), Millis)>,
    /// The log index at which each running rollout's release was first recalled.
    recalls: BTreeMap<RolloutId, u64>,
    /// The traffic weights of each rollout's new release, at the gateways of each region.
    weights: BTreeMap<RolloutId, [Weight; 3]>,
    /// The release whose rollout split the traffic and was then rolled back. The entry stays until
    /// the next deploy.
    withdrawn: BTreeMap<Place, ReleaseId>,
    /// Number of times that the watch has moved the users of each rollout back.
    withdrawals: BTreeMap<RolloutId, u32>,
    aborted: BTreeSet<RolloutId>,
    /// The failed targets that a person accepted when they last forced a promotion.
    accepted: BTreeMap<RolloutId, RoaringBitmap>,
    /// Releases that were rolled back in an environment and not cleared since.
    bad: BTreeSet<(EnvironmentName, ReleaseId)>,
    releases: BTreeMap<ReleaseId, Release>,
    /// The release of each accessory that is at rest, until a person gives it a command.
    accessories: BTreeMap<DeploymentId, ReleaseId>,
    /// The number of each volume's newest good snapshot.
    newest_snapshots: BTreeMap<VolumeId, u64>,
    /// The targets that were removed, and not admitted since.
    barred: BTreeSet<TargetName>,
    /// Desired state of each target.
    desired: BTreeMap<u32, BTreeMap<DeploymentId, DesiredRelease>>,
    /// Targets whose desired state an event may have changed since the last comparison.
    affected: BTreeSet<u32>,
    /// The deployments that had a recall after the last command.
    recalled: BTreeSet<DeploymentId>,
    /// Targets that were fenced at the last comparison.
    fenced: RoaringBitmap,
    /// Rollouts that changed their state with this command, and the new state.
    moved: Vec<(RolloutId, String)>,
}

impl Checks {
    /// Initializes the records from the state in which the history starts.
    pub fn begin(&mut self, world: &World) {
        self.head = world
            .applied
            .iter()
            .rev()
            .find_map(|applied| applied.events.last())
            .map(|event| event.chain_hash());
        for presence in [1, 2, 3] {
            self.present.insert(presence, state::connected_to(&world.tables, presence));
        }
    }

    pub fn rejected(
        &mut self,
        history: &History,
        command: &Command,
        rejection: &Rejection,
    ) -> Check {
        let is_end = |id: RolloutId| history.rollout(id).state.is_end();
        match &command.action {
            Action::Rollout(RolloutAction::Abort { rollout, .. }) if !is_end(*rollout) => {
                Err(format!("9: the abort of {rollout} was refused: {rejection}"))
            }
            _ if history.is_stale(command)
                && !matches!(rejection, Rejection::StaleEpoch { .. }) =>
            {
                Err(format!("3: a stale command was refused for another reason: {rejection}"))
            }
            _ if rejection.code() == "data_at_risk" => self.data_at_risk_has_a_cause(command),
            _ => Ok(()),
        }
    }

    pub fn after(&mut self, history: &History, command: &Command, applied: &Applied) -> Check {
        if history.is_stale(command) {
            return Err("3: a command with an old epoch was carried out".into());
        }
        self.commands += 1;
        self.time(history, command, applied)?;
        self.events(applied)?;
        if command.action == Action::Restore(RestoreAction::Begin) {
            self.forget_fleet();
            return Ok(());
        }

        self.builds(history, command, applied)?;
        self.fleet(history, command)?;
        self.rollouts(history, command, applied)?;
        self.traffic(history, command)?;
        self.watch(history, command, applied)?;
        self.services(history, command)?;
        self.outcomes(history, command)?;
        self.order(history, command)?;
        self.clones(history, command)?;
        self.newest_snapshots(history, command)?;
        data::moves_lose_nothing(history, command, applied)?;
        if matches!(command.action, Action::Artifact(_)) {
            self.needed_artifacts(history)?;
        }

        self.note_affected(history, applied);
        if self.commands.is_multiple_of(DESIRED_EVERY) {
            self.desired(history)?;
        }
        if self.commands.is_multiple_of(EVERYTHING_EVERY) {
            self.everything(history)
        } else {
            Ok(())
        }
    }

    /// Forgets what a restore takes out of the state: reports, sessions, and all open work.
    fn forget_fleet(&mut self) {
        self.said.clear();
        self.present.clear();
        self.disturbances.clear();
        self.caught_up.clear();
        self.baking.clear();
        self.weights.clear();
        self.withdrawn.clear();
        self.accessories.clear();
        self.desired.clear();
    }

    /// Checks all records, including those that no command has touched.
    pub fn everything(&mut self, history: &History) -> Check {
        for rollout in state::rollout_heads(&history.world.tables) {
            self.same_state(Subject::Rollout(rollout.id), rollout.state.name())?;
        }
        self.all_builds(history)?;
        self.releases_are_unchanged(history)?;
        self.needed_artifacts(history)?;
        self.all_reports(history)?;
        fleet::sets_follow_records(history)?;
        self.desired(history)
    }

    /// Invariant 10: the state machine allows each transition, each transition has exactly one
    /// event, and the events form one unbroken chain.
    fn events(&mut self, applied: &Applied) -> Check {
        self.moved.clear();
        for event in &applied.events {
            if self.head.is_some_and(|head| head != event.previous) {
                return Err(format!("10: the chain is broken at {}", event.seq));
            }
            self.head = Some(event.chain_hash());
            if !event.kind.is_build_transition() && !event.kind.is_rollout_transition() {
                continue;
            }

            let no_states = || format!("10: {} says no states", event.seq);
            let from = event.from.as_ref().ok_or_else(no_states)?;
            let to = event.to.as_ref().ok_or_else(no_states)?;
            if event.principal.name.is_empty() {
                return Err(format!("10: {} does not say who", event.seq));
            }

            let known = self.states.get(&event.subject).cloned();
            let first = if event.kind.is_build_transition() { "" } else { "blocked" };
            if known.as_deref().unwrap_or(first) != from {
                return Err(format!(
                    "10: {} goes from {from} to {to}, but it was {known:?}",
                    event.subject
                ));
            }

            self.states.insert(event.subject.clone(), to.clone());
            if let Subject::Rollout(id) = event.subject {
                self.moved.push((id, to.clone()));
            }

            let half = if event.kind.is_build_transition() { "build" } else { "rollout" };
            let arrow = (half, from.clone(), to.clone());
            if !crate::coverage::is_arrow(&arrow) {
                return Err(format!(
                    "10: {} goes from {from} to {to}, which is no transition",
                    event.subject
                ));
            }
            self.transitions.insert(arrow);
        }
        Ok(())
    }

    fn same_state(&self, subject: Subject, state: &str) -> Check {
        let announced = self.states.get(&subject).map_or("blocked", String::as_str);
        if announced == state {
            Ok(())
        } else {
            Err(format!("10: {subject} is {state}, but its events say {announced}"))
        }
    }
}
