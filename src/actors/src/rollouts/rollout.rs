//! The actor of one rollout. It asks `rules::rollout::decide` for the next step, proposes that
//! step, and measures how long the current gate has been watched. It sleeps until a change affects
//! the rollout, a deadline passes, or its checks must be read again.

mod checks;
mod gates;
mod processes;

use std::time::Duration;

use self::{
    checks::{Checks, READ_EVERY},
    processes::ProcessCheck,
};
use crate::{
    reconcile::leader_context::TargetPresence,
    reconcile::{
        leader_context::LeaderContext,
        reconciler::{ReconcileError, Reconciler, Requeue},
    },
    supervision::{awake_clock, supervise::blocking},
};
use swell_records::{
    rejection::Rejection,
    rollout::{BlockReason, Rollout, RolloutAction, RolloutHead, WaitReason},
    tables::{ReadTables, TablesError, key},
};
use swell_rules::rollout::{
    Stage, StageClock,
    checks::{early_end, is_checked},
    decide::{
        Conditions, Cooldown, awaits_members, next, next_due, promotion_step, start_or_reject,
    },
};
use swell_values::{digest::Digest, ids::RolloutId, units::Millis};
use swell_wire::interfaces::ProposeError;

/// Delay before planning is tried again, while the environment's targets are reconnecting or fleet
/// changes keep invalidating the plan.
const PLAN_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Maximum number of steps in one reconciliation, so that one rollout never starves the others.
const STEPS_MAX: usize = 8;

/// Reconciles one rollout.
pub(crate) struct RolloutReconciler {
    id: RolloutId,
    clock: StageClock,
    /// The cooldown after the last decision, if that decision was to wait.
    cooldown: Option<Cooldown>,
    /// None while there is nothing to check.
    checks: Option<Checks>,
    processes: ProcessCheck,
}

/// The next step, as derived from the current state.
#[derive(Debug, PartialEq)]
enum Step {
    Propose(RolloutAction),
    /// Plan this rollout, which is expensive.
    Plan(Box<RolloutHead>),
    /// Check whether this rollout's release has been healthy in another environment for long
    /// enough.
    Promotion(Box<RolloutHead>),
    Wait(Requeue),
}

impl RolloutReconciler {
    pub fn new(id: RolloutId) -> Self {
        Self {
            id,
            clock: StageClock::default(),
            cooldown: None,
            checks: None,
            processes: ProcessCheck::default(),
        }
    }

    /// Returns the action that follows from the checks of the current step. `now` is from a
    /// monotonic clock.
    async fn check(
        &mut self,
        context: &LeaderContext,
        now: Millis,
    ) -> Result<Option<RolloutAction>, TablesError> {
        let head: Option<RolloutHead> = context.node.view().get(&key(self.id.0))?;
        let kept = self.checks.take();
        let Some(head) = head.filter(is_checked) else { return Ok(None) };
        let elapsed = self.clock.elapsed(&head, now);
        let checks = match kept.filter(|checks| checks.stage == Stage::of(&head)) {
            Some(checks) => checks,
            None => Checks::start(context, &head, elapsed)?,
        };
        self.checks.insert(checks).next(context, &head, elapsed, now).await
    }

    /// Returns the action that follows from comparing the processes of both releases. If they raise
    /// no question, that may be the end of the bake.
    async fn check_processes(
        &mut self,
        context: &LeaderContext,
        now: Millis,
    ) -> Result<Option<RolloutAction>, TablesError> {
        let head: Option<RolloutHead> = context.node.view().get(&key(self.id.0))?;
        let Some(head) = head else { return Ok(None) };

        let elapsed = self.clock.elapsed(&head, now);
        let requests =
            self.checks.as_ref().map(|checks| checks.requests.clone()).unwrap_or_default();
        let action = self.processes.next(context, head.clone(), elapsed, requests).await?;
        if action.is_some() || self.processes.needs_time() {
            return Ok(action);
        }
        let traffic = self.checks.as_ref().and_then(|checks| checks.traffic.as_ref());
        early_end(&context.node.view(), &head, elapsed, traffic)
    }

    fn takes_readings(&self) -> bool {
        self.checks.is_some() || self.processes.is_active()
    }

    /// Like [`RolloutReconciler::step`], but skips the decision during a cooldown. The rollout's
    /// targets are read only if a decision is due.
    fn step_unless_cooling<T: ReadTables>(
        &mut self,
        tables: &T,
        presence: TargetPresence,
        now: Millis,
        led_for: Millis,
    ) -> Result<Step, TablesError> {
        let head: Option<RolloutHead> = tables.get(&key(self.id.0))?;
        let Some(head) = head.filter(|head| !head.state.is_end()) else {
            return Ok(Step::Wait(Requeue::Done));
        };
        if let Some(left) = self.cooldown.as_ref().and_then(|cooldown| cooldown.left(&head, now)) {
            return Ok(Step::Wait(Requeue::After(left.as_duration())));
        }

        let rollout = Rollout::with_head(tables, head)?;
        let step = self.step(tables, &rollout, presence, now, led_for)?;
        self.cooldown = match &step {
            Step::Wait(Requeue::After(wait)) => {
                Some(Cooldown::new(&rollout, now, Some(Millis(wait.as_millis() as u64))))
            }
            Step::Wait(_) => Some(Cooldown::new(&rollout, now, None)),
            _ => None,
        };
        Ok(step)
    }

    /// Decides the next step. `now` is from a monotonic clock, and `led_for` is how long this
    /// server has been the leader.
    fn step<T: ReadTables>(
        &mut self,
        tables: &T,
        rollout: &Rollout,
        presence: TargetPresence,
        now: Millis,
        led_for: Millis,
    ) -> Result<Step, TablesError> {
        let elapsed = self.clock.elapsed(rollout, now);
        let TargetPresence { connected, lost } = presence;
        let seen = Conditions::with_presence(tables, rollout, connected, lost, elapsed)?;
        let mut decision = next(tables, rollout, &seen)?;
        if let Some(action) = decision.action.take() {
            return Ok(Step::Propose(action));
        }
        if decision.waits_for == Some(WaitReason::Blocked(BlockReason::Planning)) {
            let must_wait = awaits_members(tables, rollout, &seen, led_for)?;
            return Ok(if must_wait {
                Step::Wait(Requeue::After(PLAN_AGAIN_AFTER))
            } else {
                Step::Plan(Box::new(rollout.head.clone()))
            });
        }

        if let Some(WaitReason::Blocked(
            BlockReason::Accessory { .. }
            | BlockReason::Snapshot { .. }
            | BlockReason::Rehearsal
            | BlockReason::RehearsalDoubts,
        )) = decision.waits_for
        {
            return Ok(Step::Wait(Requeue::After(PLAN_AGAIN_AFTER)));
        }
        if matches!(decision.waits_for, Some(WaitReason::Blocked(BlockReason::Promotion(_)))) {
            return Ok(Step::Promotion(Box::new(rollout.head.clone())));
        }

        let due = next_due(tables, rollout, &seen, &decision)?;
        if let Some(record) = self.clock.due_record(rollout, elapsed, due) {
            return Ok(Step::Propose(record));
        }
        let quiet = StageClock::quiet_for(rollout, elapsed, due);
        Ok(Step::Wait(quiet.map_or(Requeue::OnChange, |quiet| Requeue::After(quiet.as_duration()))))
    }
}

impl Reconciler for RolloutReconciler {
    const NAME: &'static str = "rollout";

    fn span(&self) -> tracing::Span {
        tracing::info_span!("reconcile", rollout = %self.id)
    }

    async fn reconcile(&mut self, context: &LeaderContext) -> Result<Requeue, ReconcileError> {
        for _ in 0..STEPS_MAX {
            let now = || Millis(awake_clock::now().as_millis() as u64);
            if let Some(action) = self.check(context, now()).await? {
                context.propose(Self::NAME, action).await?;
                continue;
            }

            if let Some(action) = self.check_processes(context, now()).await? {
                context.propose(Self::NAME, action).await?;
                continue;
            }

            let (presence, view) = context.presence_and_view();
            let led_for = context.absence_clock.watched_for();
            match self.step_unless_cooling(&view, presence, now(), led_for)? {
                Step::Propose(action) => {
                    context.propose(Self::NAME, action).await?;
                }
                Step::Plan(rollout) => {
                    let traffic = checks::recent_requests(context, &rollout).await?;
                    let mut secret = Digest::default();
                    getrandom::fill(&mut secret.0).map_err(ReconcileError::Random)?;
                    let Some(action) =
                        blocking(move || start_or_reject(&view, &rollout, secret)).await
                    else {
                        return Ok(Requeue::Done);
                    };
                    let mut action = action?;
                    if let RolloutAction::Start { recent, .. } = &mut action {
                        *recent = traffic;
                    }

                    match context.propose(Self::NAME, action).await {
                        Ok(_) => {}
                        // A constantly changing fleet makes plans outdated. That is not a failure,
                        // but pause before planning again.
                        Err(ProposeError::Rejected(Rejection::PlanOutdated(_))) => {
                            return Ok(Requeue::After(PLAN_AGAIN_AFTER));
                        }
                        Err(error) => return Err(error.into()),
                    }
                }
                Step::Promotion(rollout) => {
                    if let Some(action) = promotion_step(&view, &rollout, context.node.now())? {
                        context.propose(Self::NAME, action).await?;
                    }
                    return Ok(Requeue::After(PLAN_AGAIN_AFTER));
                }
                Step::Wait(Requeue::OnChange) if self.takes_readings() => {
                    return Ok(Requeue::After(READ_EVERY));
                }
                Step::Wait(Requeue::After(wait)) if self.takes_readings() => {
                    return Ok(Requeue::After(wait.min(READ_EVERY)));
                }
                Step::Wait(requeue) => return Ok(requeue),
            }
        }
        Ok(Requeue::After(Duration::ZERO))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use roaring::RoaringBitmap;
    use swell_records::{
        fleet::{FleetAction, connected, lost, observation::Progress},
        rollout::{Purpose, Verdict},
    };
    use swell_rules::testing::{CountedReads, FILE, World};

    /// Time that the tests let pass.
    const HOUR: Millis = Millis::from_secs(3600);

    /// Runs the reconciler through a simulated hour in which nothing else happens. Returns how many
    /// records it read and how many commands it proposed after its first wait.
    fn idle_hour(world: &mut World, id: RolloutId) -> (usize, usize) {
        let mut reconciler = RolloutReconciler::new(id);
        let mut now = Millis(0);
        let mut reads = 0;
        let mut proposals = 0;
        let mut has_waited = false;
        while now < HOUR {
            let tables = CountedReads::new(&world.tables);
            let rollout = Rollout::load(&tables, id).unwrap().unwrap();
            let presence = TargetPresence {
                connected: connected(&world.tables).unwrap(),
                lost: lost(&world.tables).unwrap(),
            };
            let step = reconciler.step(&tables, &rollout, presence, now, HOUR).unwrap();
            reads += if has_waited { tables.reads() } else { 0 };
            match step {
                Step::Propose(action) => {
                    proposals += usize::from(has_waited);
                    world.ok(action);
                }
                Step::Plan(_) | Step::Promotion(_) => panic!("it was planned"),
                Step::Wait(Requeue::After(delay)) => now.0 += delay.as_millis() as u64,
                Step::Wait(_) => break,
            }
            has_waited = true;
        }
        (reads, proposals)
    }

    /// Six targets that run a release, and a rollout to the next one.
    fn begun() -> (World, RolloutId) {
        let (mut world, file) = World::with_fleet(6, FILE);
        world.deployed(1, &file);
        let release = world.release(2, &file);
        let id = world.start(&release, Purpose::Deploy).unwrap();
        (world, id)
    }

    #[test]
    fn rollout_that_waits_for_a_person_or_another_reads_and_writes_nothing() {
        let (mut world, id) = begun();
        let release = world.rollout(id).release.clone();
        let next = world.start(&release, Purpose::Deploy).unwrap();
        assert_eq!(idle_hour(&mut world, next), (0, 0), "blocked");

        world.ok(RolloutAction::Pause { rollout: id, why: Some("lunch".into()) });
        assert_eq!(idle_hour(&mut world, id), (0, 0), "paused");
        world.ok(RolloutAction::Resume { rollout: id });
        let all = world.members();
        world.connect(1, &RoaringBitmap::new());
        world.ok(FleetAction::DeclareLost { targets: all });

        // The reconciler first leaves the canary out.
        let mut left_out = RolloutReconciler::new(id);
        let presence = TargetPresence { connected: RoaringBitmap::new(), lost: world.members() };
        let step =
            left_out.step(&world.tables, &world.rollout(id), presence, Millis(0), HOUR).unwrap();
        let Step::Propose(action) = step else { panic!("{step:?}") };
        world.ok(action);
        assert_eq!(idle_hour(&mut world, id), (0, 0), "nobody is connected");
    }

    #[test]
    fn progress_of_a_wave_is_not_each_time_a_reason_to_read_its_targets() {
        let (mut world, file) =
            World::with_fleet(6, &FILE.replace(r#"[1, "50%", "100%"]"#, r#"["100%"]"#));
        let release = world.release(1, &file);
        let id = world.start(&release, Purpose::Deploy).unwrap();
        world.change_wave(id);

        let mut reconciler = RolloutReconciler::new(id);
        let mut at = |world: &World, millis| {
            let tables = CountedReads::new(&world.tables);
            let presence =
                TargetPresence { connected: world.members(), lost: RoaringBitmap::new() };
            let step =
                reconciler.step_unless_cooling(&tables, presence, Millis(millis), HOUR).unwrap();
            (step, tables.reads())
        };

        assert!(matches!(at(&world, 0), (Step::Wait(_), reads) if reads > 1));
        world.report(0, Some(&release), Progress::Healthy, true);
        assert_eq!(at(&world, 5), (Step::Wait(Requeue::After(Duration::from_millis(15))), 1));
        assert!(matches!(at(&world, 20), (Step::Wait(_), reads) if reads > 1));

        world.report(1, Some(&release), Progress::Failed, false);
        let (step, _) = at(&world, 21);
        assert!(
            matches!(
                step,
                Step::Propose(RolloutAction::RecordVerdict { verdict: Verdict::Fail, .. })
            ),
            "{step:?}"
        );
    }

    #[test]
    fn baking_rollout_is_looked_at_when_its_time_is_due() {
        let (mut world, id) = begun();
        world.change_wave(id);
        let release = world.rollout(id).release.clone();
        world
            .wave_targets(id)
            .iter()
            .for_each(|target| world.report(target, Some(&release), Progress::Healthy, true));
        world.judge(id, Verdict::Pass).unwrap();

        let mut reconciler = RolloutReconciler::new(id);
        let mut at = |world: &World, secs| {
            let presence =
                TargetPresence { connected: world.members(), lost: RoaringBitmap::new() };
            reconciler
                .step(&world.tables, &world.rollout(id), presence, Millis::from_secs(secs), HOUR)
                .unwrap()
        };
        assert_eq!(at(&world, 0), Step::Wait(Requeue::After(Duration::from_secs(5))));

        let Step::Propose(record @ RolloutAction::RecordElapsed { .. }) = at(&world, 5) else {
            panic!("not recorded")
        };
        world.ok(record);
        assert_eq!(at(&world, 6), Step::Wait(Requeue::After(Duration::from_secs(4))));
        world.pass_checks(id).unwrap();
        assert!(matches!(at(&world, 10), Step::Propose(RolloutAction::RecordVerdict { .. })));
    }
}
