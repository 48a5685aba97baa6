//! The leader's steps on open rollouts, rogue actors that propose unsafe steps, and changes of the
//! leader.

use roaring::RoaringBitmap;
use swell_records::{
    command::{Action, ClusterAction},
    fleet::{Environment, EnvironmentAction},
    gate::Gate,
    rollout::{BlockReason, Deployment, Rollout, RolloutAction, RolloutState, Verdict, WaitReason},
    tables::key,
};
use swell_rules::{
    rollout::decide::{Conditions, Next, next, promotion_step},
    testing::evidence,
    workload::reconcile,
};
use swell_values::{ids::Epoch, principal::Principal};

use super::{History, Step};
use crate::{plant::Plant, state};

impl History {
    /// The next step of a rollout, as the leader decides it.
    fn decide(&mut self, rollout: &Rollout) -> Result<Next, String> {
        let elapsed = self.elapsed(rollout);
        let seen = Conditions::from_state(&self.world.tables, rollout, elapsed).unwrap();
        let next = next(&self.world.tables, rollout, &seen).unwrap();
        if self.plant.is_none() && !self.has_window(rollout) {
            self.asleep.decided(&self.world.tables, rollout, &seen, &next)?;
        }
        Ok(state::with_plan(&self.world.tables, rollout, next))
    }

    /// Whether the environment of `rollout` has a freeze window. A window begins and ends with time
    /// alone, a moment before the leader records that and wakes the rollout.
    fn has_window(&self, rollout: &Rollout) -> bool {
        let environment = self.world.tables.find::<Environment>(&key(rollout.environment.as_str()));
        environment.is_some_and(|environment| !environment.policy.freeze_windows.is_empty())
    }

    /// Begins the rollouts that wait only for their plans. With faults, the leader is sometimes
    /// late.
    pub(super) fn begin_planned(&mut self) -> Step {
        if self.faults && self.random.chance(20) {
            return Ok(());
        }
        for rollout in self.open_rollouts() {
            if let Some(action) = self.decide(&rollout)?.action.filter(state::begins) {
                self.lead(action)?;
            }
        }
        Ok(())
    }

    pub(super) fn leader_step(&mut self) -> Step {
        self.run_checks()?;
        self.run_watches()?;
        self.report_findings()?;
        self.waits.clear();
        for open in self.open_rollouts() {
            // The step of one rollout may have changed another.
            let rollout = self.rollout(open.id);
            if rollout.state.is_end() {
                continue;
            }
            let mut next = self.decide(&rollout)?;
            if self.plant == Some(Plant::Stuck) && rollout.gate == Gate::Bake {
                next.action = None;
                next.waits_for = Some(WaitReason::NextStep);
            }
            let Some(waits_for) = next.waits_for else {
                return Err(format!("{} is {} and waits for nothing", rollout.id, rollout.state));
            };
            if matches!(waits_for, WaitReason::Blocked(BlockReason::Promotion(_))) {
                let step = promotion_step(&self.world.tables, &rollout, self.wall_time()).unwrap();
                step.into_iter().try_for_each(|action| self.lead(action))?;
            }
            self.waits.insert(rollout.id, waits_for);
            if let Some(action) = next.action {
                if matches!(action, RolloutAction::RevertTargets { .. })
                    && rollout.settings.in_place
                {
                    self.note("rollback in place");
                }
                self.lead_decided(&rollout, action)?;
            }
        }
        self.lead_tasks()?;
        self.advance_windows()?;
        self.attach()?;
        self.clean_up()?;
        self.reconcile()
    }

    /// Proposes a step that the leader decided on for `rollout`. Unless the rollout has changed
    /// since, `apply` must accept the step, because a real leader would otherwise propose it
    /// forever.
    pub(super) fn lead_decided(&mut self, rollout: &Rollout, action: RolloutAction) -> Step {
        let is_current =
            Rollout::load(&self.world.tables, rollout.id).unwrap().as_ref() == Some(rollout);
        let rejected = self.rejected.clone();
        self.lead(action)?;
        let is_foreseeable = self.plant.is_none() && !self.has_window(rollout);
        if is_current && is_foreseeable && self.rejected != rejected {
            let rejection = self.trace.last_rejection().unwrap();
            return Err(format!("the step decided for {} was rejected: {rejection}", rollout.id));
        }
        Ok(())
    }

    /// Lets the reconciler restart, move, heal and catch up.
    fn reconcile(&mut self) -> Step {
        let monotonic = self.world.now.since(self.leads_since);
        let now = reconcile::Now { monotonic, wall: self.wall_time() };
        for action in
            reconcile::next(&self.world.tables, &mut self.reconciler, now).unwrap().actions
        {
            match &action {
                Action::Environment(EnvironmentAction::CatchUp { .. }) => {
                    self.note("stragglers caught up");
                }
                Action::Environment(EnvironmentAction::Heal { .. }) => self.note("instance healed"),
                _ => {}
            }
            self.lead(action)?;
        }
        Ok(())
    }

    /// Proposes steps that no sane actor would. The rules must refuse the unsafe ones.
    pub(super) fn rogue(&mut self) -> Step {
        let with_stragglers = state::deployments(&self.world.tables)
            .into_iter()
            .find(|there| !there.stragglers.is_empty());
        if let Some(Deployment { environment: name, pipeline, stragglers: targets, .. }) =
            with_stragglers
        {
            let given_up = RoaringBitmap::new();
            self.lead(EnvironmentAction::CatchUp { name, pipeline, targets, given_up })?;
        }

        let open = self.open_rollouts();
        // In-place rollbacks are rare and the easiest to break, so rogue steps prefer them.
        let mut in_place =
            open.iter().filter(|rollout| rollout.settings.in_place && rollout.stable.is_some());
        let fragile = in_place.clone().find(|rollout| rollout.state == RolloutState::RollingBack);
        let fragile = match fragile.or(in_place.next()) {
            Some(fragile) if self.random.chance(80) => Some(fragile),
            _ => None,
        };
        let Some(rollout) = fragile.or(self.random.pick(&open)).cloned() else { return Ok(()) };
        self.note("rogue actor");

        let id = rollout.id;
        let members = self.members(&rollout.environment);
        let unchanged = &members - &rollout.sets.changed - self.cordoned();
        let wave = rollout.wave_targets(&members);
        let action = match (self.random.below(6), rollout.state.is_forward()) {
            (0 | 4, true) => RolloutAction::AssignTargets {
                rollout: id,
                targets: &unchanged & &wave,
                left_out: RoaringBitmap::new(),
            },
            (1, true) => rollout.verdict_of(rollout.gate, Verdict::Pass, evidence(Verdict::Pass)),
            (2, true) => {
                let one = unchanged.iter().take(1).collect();
                RolloutAction::AssignTargets {
                    rollout: id,
                    targets: one,
                    left_out: RoaringBitmap::new(),
                }
            }
            (3, true) if rollout.settings.in_place && rollout.sets.healthy.len() > 2 => {
                RolloutAction::Abort { rollout: id, why: Some("it is in the way".into()) }
            }
            (2, false) => {
                RolloutAction::FinishRollback { rollout: id, unreachable: RoaringBitmap::new() }
            }
            // Declaring all touched targets unreachable works even before the deadline has passed.
            (3, false) => {
                RolloutAction::FinishRollback { rollout: id, unreachable: rollout.touched() }
            }
            (4, false) => RolloutAction::AssignTargets {
                rollout: id,
                targets: &unchanged & &wave,
                left_out: RoaringBitmap::new(),
            },
            (_, false) => RolloutAction::RevertTargets {
                rollout: id,
                targets: rollout.touched() - &rollout.sets.reverted,
            },
            _ => return Ok(()),
        };

        let mut command = self.command(action);
        command.principal = Principal::system("rogue");
        self.propose(command).map(drop)
    }

    pub(super) fn leadership(&mut self) -> Step {
        if self.random.chance(35) {
            self.change_leader()?;
        }
        for command in std::mem::take(&mut self.in_flight) {
            if self.is_stale(&command) {
                self.note("command of a deposed leader");
            }
            self.propose(command)?;
        }
        Ok(())
    }

    /// Makes one of the running servers the leader.
    pub(super) fn change_leader(&mut self) -> Step {
        let up: Vec<usize> =
            (0..self.servers.len()).filter(|server| self.servers[*server].is_up).collect();
        let Some(leader) = self.random.pick(&up).copied() else { return Ok(()) };
        self.note("leader changed");
        self.leader = leader;
        self.epoch += 1;
        self.clocks.clear();
        self.asleep.clear(&self.world.tables);
        self.reconciler = Default::default();
        self.gone_since.clear();
        self.leads_since = self.world.now;

        let epoch = Epoch(self.epoch);
        let server = self.servers[leader].id;
        let command = self.command(ClusterAction::BeginEpoch { epoch, server });
        self.propose(command).map(drop)
    }
}
