//! Applies the commands that move a rollout forward: changing targets wave by wave, and recording
//! the verdicts of gates.

use roaring::RoaringBitmap;
use swell_records::{
    event::{DataKey, EventKind},
    fleet::{ObservedSets, connected, lost_of, members},
    gate::Gate,
    protection::{ProtectionRejection, Statement},
    rejection::{RefusedStep, Rejection, RuleError},
    rollout::{
        EndReason, Evidence, PauseReason, Purpose, RollbackReason, Rollout, RolloutState, Split,
        Verdict, VerdictRecord, WaveTally,
    },
    tables::{Tables, key},
    task::{TaskRejection, TaskRun, TaskState},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::RolloutId,
    subject::Subject,
    units::Millis,
};

use super::{
    backward,
    event_reason::EventReason,
    findings,
    interrupt::{interrupt, recall_workers},
    steps::{
        end, illegal, move_to, named_event, open, open_batch, open_head, pause, save, save_head,
    },
    traffic,
};
use crate::{
    authorization::policy::approvals_missing,
    context::Context,
    rollout::{
        canary, regions::unhealthy_region, repeat::may_repeat, switch,
        way_back::is_worse_than_staying,
    },
    workload::{availability, port_leases, task},
};

/// Assigns the release to targets of the current wave.
pub(crate) fn assign_targets<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    targets: &RoaringBitmap,
    left_out: &RoaringBitmap,
) -> Result<Subject, RuleError> {
    let batch = targets | left_out;
    let (mut rollout, members) = open_batch(context, id, &batch, RefusedStep::AssignTargets)?;
    let is_forward = rollout.state.is_forward() || !is_enforced(Check::Forward);
    if !is_forward || rollout.gate != Gate::Convergence || rollout.paused.is_some() {
        return Err(illegal(&rollout, RefusedStep::AssignTargets));
    }

    let wave = rollout.wave_targets(&members);
    let is_of_wave = batch.is_subset(&wave) || !is_enforced(Check::Membership);
    if !is_of_wave || !targets.is_disjoint(&rollout.sets.changed) {
        return Err(illegal(&rollout, RefusedStep::ChangeOtherTargets));
    }

    let deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    if deployment.rollback.is_some() {
        return Err(illegal(&rollout, RefusedStep::ChangeBeforeRollback));
    }

    let release = context.release(&rollout.release)?;
    let unleased =
        port_leases::lease_uncordoned(context.tables, targets, &rollout.environment, &release)?;
    if !unleased.cordoned.is_empty() {
        return Err(illegal(&rollout, RefusedStep::ChangeCordoned));
    }

    port_leases::refuse(context.tables, &unleased.without_ports, &release)?;
    let none_lost = RoaringBitmap::new();
    let returned = availability::returned(context.tables, &rollout, &members)?;
    let stopping = targets - &(availability::at_risk(&rollout, &members, &none_lost) | &returned);
    let serving = ObservedSets::of(context.tables, &rollout.deployment_id(), targets)?.serving;

    // Targets that the preempted rollout touched are down because of that rollout, so they do not
    // count as down before. Neither do those that a switch has stopped.
    if !switch::is_switch(&rollout) {
        rollout.sets.down_before |= &(targets - &serving) - &rollout.touched();
    }
    rollout.sets.down_before -= &serving;

    let first_batch = !rollout.has_tried_release();
    let planned = rollout.plan.waves.get(rollout.wave as usize);
    rollout.sets.late |= planned.map_or_else(|| targets.clone(), |wave| targets - &wave.targets);
    rollout.sets.changed |= targets;
    rollout.sets.left_out |= left_out;
    rollout.sets.left_out -= &rollout.sets.changed;

    let at_risk = availability::at_risk(&rollout, &members, &none_lost) | returned;
    if is_enforced(Check::Availability)
        && let Some(bound) = availability::violation(&rollout, &at_risk, &(stopping & serving))
    {
        return Err(Rejection::TooManyUnavailable { subject: Subject::Rollout(id), bound }.into());
    }
    if !targets.is_empty() {
        // The deadline applies to one batch, so it restarts with each batch.
        rollout.elapsed = Millis(0);
    }

    let event = context.event(Subject::Rollout(id), EventKind::RolloutTargetsAssigned);
    event
        .data(DataKey::Wave, rollout.wave + 1)
        .data(DataKey::Targets, targets.len())
        .data(DataKey::LeftOut, left_out.len());
    if rollout.state == RolloutState::Deploying && !rollout.settings.canary && !first_batch {
        move_to(context, &mut rollout, RolloutState::RollingOut, None)?;
    }
    save(context, rollout)
}

/// Lets the old release of a switch start again, while the rollout waits for its migration.
pub(super) fn end_hold<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
) -> Result<Subject, RuleError> {
    let rollout = open_head(context, id, RefusedStep::Judge)?;
    let mut deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    if rollout.gate != Gate::Before || !switch::end(&mut deployment, &rollout) {
        return Err(illegal(&rollout, RefusedStep::JudgeAnotherGate));
    }
    context.put_deployment(&mut deployment)?;
    named_event(context, &rollout, EventKind::RolloutHoldEnded);
    save_head(context, rollout)
}

/// Repeats the first wave with another target, but without its migration.
pub(super) fn replace_canary<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
) -> Result<Subject, RuleError> {
    let mut rollout = open(context, id, RefusedStep::AssignTargets)?;
    if !rollout.state.is_forward() || rollout.paused.is_some() || rollout.gate.is_preparation() {
        return Err(illegal(&rollout, RefusedStep::AssignTargets));
    }
    let members = members(context.tables, &rollout.environment)?;
    let Some(target) = canary::replacement(context.tables, &rollout, &members)? else {
        return Err(illegal(&rollout, RefusedStep::ChangeOtherTargets));
    };

    canary::move_to_first_wave(&mut rollout.plan, target);
    rollout.clearance.repeats = None;
    rollout.clearance.interruptions += 1;
    let steps = rollout.plan.waves.iter().flat_map(|wave| &wave.steps);
    rollout.step = steps.take_while(|step| step.gate != Gate::Convergence).count() as u32;
    begin_wave(context, rollout)
}

/// Records how long the current gate has been watched, so that a new leader can continue from
/// there.
pub(crate) fn record_elapsed<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    wave: u32,
    step: u32,
    clock_starts: u64,
    elapsed: Millis,
) -> Result<Subject, RuleError> {
    let mut rollout = open_head(context, id, RefusedStep::Watch)?;
    if (rollout.wave, rollout.step, rollout.clock_starts()) != (wave, step, clock_starts)
        || elapsed < rollout.elapsed
    {
        return Err(illegal(&rollout, RefusedStep::WatchAnother));
    }
    rollout.elapsed = elapsed;
    save_head(context, rollout)
}

/// A gate, and its place in the plan of a rollout.
pub(crate) struct GatePosition {
    pub wave: u32,
    pub step: u32,
    pub gate: Gate,
}

impl GatePosition {
    /// The main gate of the step that `rollout` is in.
    fn current(rollout: &Rollout) -> Self {
        Self { wave: rollout.wave, step: rollout.step, gate: rollout.gate }
    }
}

/// Records the verdict of a gate and takes the step that follows from it.
pub(crate) fn record_verdict<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    position: GatePosition,
    verdict: Verdict,
    evidence: &Evidence,
) -> Result<Subject, RuleError> {
    let rollout = open(context, id, RefusedStep::Judge)?;
    judge(context, rollout, position, verdict, evidence.clone())
}

fn judge<T: Tables>(
    context: &mut Context<'_, T>,
    mut rollout: Rollout,
    GatePosition { wave, step, gate }: GatePosition,
    verdict: Verdict,
    evidence: Evidence,
) -> Result<Subject, RuleError> {
    let id = rollout.id;
    let leads = gate == rollout.gate;
    // A failing analysis is always accepted, because a fuse can blow between two bakes.
    let is_open = leads
        || rollout.pending.contains(&gate)
        || (gate, verdict) == (Gate::Analysis, Verdict::Fail);
    if !rollout.state.is_forward() || (rollout.wave, rollout.step) != (wave, step) || !is_open {
        return Err(illegal(&rollout, RefusedStep::JudgeAnotherGate));
    }
    if rollout.paused.is_some() && verdict != Verdict::Fail {
        return Err(illegal(&rollout, RefusedStep::PassPaused));
    }

    if leads
        && matches!(verdict, Verdict::Pass | Verdict::Overridden)
        && is_enforced(Check::Verdict)
    {
        if verdict == Verdict::Pass && !rollout.pending.is_empty() {
            return Err(illegal(&rollout, RefusedStep::PassUnchecked));
        }
        let members = members(context.tables, &rollout.environment)?;
        check_passable(&rollout, &members, &lost_of(context.tables, &members)?, verdict)?;
    }

    if verdict == Verdict::Pass && switch::stage_of(gate).is_some() {
        let members = members(context.tables, &rollout.environment)?;
        let reachable = &members - lost_of(context.tables, &members)?;
        if !switch::missing(context.tables, &rollout, &reachable)?.is_empty() {
            return Err(illegal(&rollout, RefusedStep::PassUnchecked));
        }
    }

    if let Some((_, run)) =
        rollout.tasks.iter().find(|(of, _)| *of == gate && verdict == Verdict::Pass)
        && context
            .tables
            .get::<TaskRun>(&key(run.0))?
            .is_none_or(|run| run.state != TaskState::Succeeded)
    {
        return Err(illegal(&rollout, RefusedStep::PassUnchecked));
    }

    let event = context.event(Subject::Rollout(id), EventKind::RolloutGateJudged);
    event
        .data(DataKey::Wave, wave + 1)
        .data(DataKey::Gate, gate.name())
        .data(DataKey::Verdict, verdict.name());
    evidence.describe(event);

    let by = match &evidence {
        Evidence::Promoted { by, .. } => by.clone(),
        _ => context.principal.clone(),
    };
    let at = context.at;
    rollout.verdicts.push(VerdictRecord {
        wave,
        step,
        gate,
        verdict,
        evidence: evidence.clone(),
        by,
        at,
    });

    if let Evidence::Traffic(traffic) = &evidence
        && verdict != Verdict::Fail
    {
        findings::warn_of_routes(context, &mut rollout.head, traffic);
    }
    act_on_verdict(context, rollout, gate, verdict, evidence)
}

/// Continues, pauses or rolls back, after the verdict on a gate of the current step.
fn act_on_verdict<T: Tables>(
    context: &mut Context<'_, T>,
    mut rollout: Rollout,
    gate: Gate,
    verdict: Verdict,
    evidence: Evidence,
) -> Result<Subject, RuleError> {
    let wave = rollout.wave;
    let leads = gate == rollout.gate;
    if matches!(verdict, Verdict::Fail | Verdict::Suspect)
        && is_worse_than_staying(context.tables, &rollout, &evidence)?
    {
        rollout.paused = None;
        pause(context, &mut rollout, PauseReason::NoWayBack(evidence));
        return save(context, rollout);
    }

    match verdict {
        Verdict::Pass | Verdict::Overridden if leads => pass(context, rollout),
        Verdict::Pass | Verdict::Overridden => {
            rollout.pending.retain(|pending| *pending != gate);
            save(context, rollout)
        }
        Verdict::Inconclusive if matches!(evidence, Evidence::Disturbed(_)) => {
            repeat_step(context, rollout, evidence)
        }
        Verdict::Inconclusive => {
            pause(context, &mut rollout, PauseReason::Inconclusive(evidence));
            save(context, rollout)
        }
        Verdict::Suspect if !rollout.settings.irreversible => {
            pause(context, &mut rollout, PauseReason::Suspect(evidence));
            traffic::shift(context, &rollout)?;
            recall_workers(context, &rollout)?;
            save(context, rollout)
        }
        // A failed rollback has no earlier release to go back to. Its targets keep the assigned
        // release until a person decides.
        Verdict::Fail if rollout.purpose == Purpose::Rollback => end(
            context,
            rollout,
            RolloutState::Failed,
            Some(EndReason::Verdict { wave, gate, evidence }),
        ),
        Verdict::Fail | Verdict::Suspect
            if rollout.settings.irreversible && !rollout.gate.is_preparation() =>
        {
            // This reason replaces the reason of an earlier pause, so that the checks stop.
            rollout.paused = None;
            pause(context, &mut rollout, PauseReason::Irreversible(evidence));
            save(context, rollout)
        }
        Verdict::Fail | Verdict::Suspect => {
            backward::begin(context, rollout, RollbackReason::Verdict { wave, gate, evidence })
        }
    }
}

/// Begins a disturbed step again, or pauses the rollout if that has not helped.
fn repeat_step<T: Tables>(
    context: &mut Context<'_, T>,
    mut rollout: Rollout,
    evidence: Evidence,
) -> Result<Subject, RuleError> {
    if !may_repeat(&rollout) {
        // The release may be what disturbs its neighbor, so it loses its users if it can.
        if !rollout.settings.irreversible {
            let gate = rollout.gate;
            return act_on_verdict(context, rollout, gate, Verdict::Suspect, evidence);
        }
        pause(context, &mut rollout, PauseReason::Inconclusive(evidence));
        return save(context, rollout);
    }

    *rollout.clearance.repeats.get_or_insert(0) += 1;
    evidence.describe(named_event(context, &rollout, EventKind::RolloutStepRepeated));
    if matches!(rollout.gate, Gate::Before | Gate::After) {
        // The step's task may change data, so it keeps running.
        rollout.elapsed = Millis(0);
        rollout.clearance.interruptions += 1;
        return save(context, rollout);
    }
    restart_step(context, rollout)
}

/// Begins the current step again. Targets that were given back to the old release must first be
/// healthy on the new one.
fn restart_step<T: Tables>(
    context: &mut Context<'_, T>,
    mut rollout: Rollout,
) -> Result<Subject, RuleError> {
    let mut deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    let is_recalled = *deployment.in_place_of(&rollout.release) != rollout.release;
    // A bake gets its share of users when it begins, for the targets that are healthy then.
    let unhealthy = &(&rollout.sets.changed - &rollout.sets.healthy) - &rollout.sets.accepted;
    let must_recover =
        rollout.gate == Gate::Bake && rollout.settings.unsplit.is_none() && !unhealthy.is_empty();
    if !is_recalled && !must_recover && !rollout.is_interrupted() {
        return begin_step_again(context, rollout);
    }

    if is_recalled && deployment.withdrawal().is_none() {
        deployment.recall = None;
        context.put_deployment(&mut deployment)?;
    }
    interrupt(context, &mut rollout)?;
    save(context, rollout)
}

/// Rejects a passing verdict that no longer holds when it is applied, because targets may have
/// failed since the leader reached it.
///
/// This deliberately repeats the computation of `decide`, and is stricter. For the convergence
/// gate, every target that is not healthy counts as failed, even before the deadline.
fn check_passable(
    rollout: &Rollout,
    members: &RoaringBitmap,
    lost: &RoaringBitmap,
    verdict: Verdict,
) -> Result<(), RuleError> {
    let mut tally = WaveTally::new(rollout, members);
    // Targets that the wave leaves unchanged would all change at once when the rollout ends.
    // Therefore not even a person may pass such a wave.
    if has_targets_to_change(rollout, &tally) {
        return Err(illegal(rollout, RefusedStep::PassUnchanged));
    }
    // A person may accept that no target is healthy, but not that none was even changed.
    let is_accepted = verdict == Verdict::Overridden && !rollout.sets.changed.is_disjoint(members);
    if tally.would_end_unreached(rollout) && !is_accepted {
        return Err(illegal(rollout, RefusedStep::PassUnreached));
    }
    if verdict == Verdict::Overridden {
        return Ok(());
    }
    if rollout.purpose == Purpose::Deploy
        && !tally.judged.is_empty()
        && tally.judged.is_disjoint(&tally.healthy)
    {
        return Err(illegal(rollout, RefusedStep::PassUnhealthy));
    }

    if rollout.gate == Gate::Convergence {
        let mut unhealthy = &tally.changed - &tally.healthy;
        if rollout.purpose == Purpose::Rollback {
            // A rollback does not wait for lost targets: they converge when they connect again.
            unhealthy -= lost;
        }
        tally = tally.with_overdue(rollout, unhealthy);
    }

    if tally.has_too_many_failures() {
        return Err(illegal(rollout, RefusedStep::PassFailing));
    }
    Ok(())
}

fn has_targets_to_change(rollout: &Rollout, tally: &WaveTally) -> bool {
    rollout.gate == Gate::Convergence && !tally.unchanged().is_subset(&rollout.sets.left_out)
}

/// Passes the current step and its checks at a person's request. Without `force`, this only skips
/// the wait, and the targets must be healthy.
///
/// If failures paused an irreversible release in the middle of a wave, `force` accepts the failures
/// and resumes the wave instead. If the rollout is waiting to enter an unhealthy region, `force`
/// enters the region. An interrupted bake is passed once its targets are healthy again.
pub(crate) fn promote<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    force: bool,
    why: Option<String>,
) -> Result<Subject, RuleError> {
    let mut rollout = open(context, id, RefusedStep::Promote)?;
    check_promotable(context, &rollout)?;
    let deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    let is_recalled = *deployment.in_place_of(&rollout.release) != rollout.release;
    if is_recalled || rollout.is_interrupted() && !force {
        named_event(context, &rollout, EventKind::RolloutResumed).why_given(why.as_ref());
        let by = context.principal.clone();
        rollout.clearance.promoted = Some(Statement { by, why, at: context.at });
        rollout.paused = None;
        return restart_step(context, rollout);
    }

    let members = members(context.tables, &rollout.environment)?;
    if rollout.settings.checks_regions
        && let Some((region, _)) =
            unhealthy_region(context.tables, &rollout, &members, &connected(context.tables)?)?
    {
        if !force || why.is_none() {
            return Err(Rejection::NeedsForce {
                rollout: id,
                healthy: rollout.counts.healthy,
                changed: rollout.counts.changed,
            }
            .into());
        }
        rollout.clearance.forced_wave = Some(rollout.wave);
        named_event(context, &rollout, EventKind::RolloutResumed)
            .data(DataKey::Region, region)
            .why_given(why.as_ref());
        return save(context, rollout);
    }

    if force && why.is_some() {
        // Accept the failures, or they would fail every later gate too.
        rollout.sets.accepted |= &rollout.sets.failed;
        let tally = WaveTally::new(&rollout, &members);
        let is_stopped_by_targets = matches!(
            rollout.paused.as_ref().map(|pause| &pause.reason),
            Some(PauseReason::Irreversible(
                Evidence::TooManyFailures { .. } | Evidence::NoneHealthy { .. }
            ))
        );
        if is_stopped_by_targets {
            // The decision covers the targets that are still starting, so that their deadline does
            // not ask the same question again.
            rollout.sets.accepted |= &tally.changed - &tally.healthy;
        }
        if is_stopped_by_targets && has_targets_to_change(&rollout, &tally) {
            rollout.paused = None;
            let event = named_event(context, &rollout, EventKind::RolloutResumed);
            event.data(DataKey::Targets, rollout.sets.accepted.len()).why_given(why.as_ref());
            return save(context, rollout);
        }
    } else if rollout.gate == Gate::After
        || check_passable(&rollout, &members, &lost_of(context.tables, &members)?, Verdict::Pass)
            .is_err()
    {
        // Do not advise the person to use force if force would be rejected too.
        check_passable(&rollout, &members, &RoaringBitmap::new(), Verdict::Overridden)?;
        let tally = WaveTally::new(&rollout, &members);
        let healthy = tally.changed.intersection_len(&tally.healthy);
        let changed = tally.changed.len();
        return Err(Rejection::NeedsForce { rollout: id, healthy, changed }.into());
    }

    rollout.paused = None;
    let position = GatePosition::current(&rollout);
    let by = context.principal.clone();
    judge(context, rollout, position, Verdict::Overridden, Evidence::Promoted { by, why })
}

/// Rejects a promotion that force would not allow either.
fn check_promotable<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &Rollout,
) -> Result<(), RuleError> {
    if rollout.state == RolloutState::Blocked
        && approvals_missing(&context.environment(&rollout.environment)?.policy.protection, rollout)
            > 0
    {
        return Err(ProtectionRejection::NotApproved(rollout.id).into());
    }

    if !rollout.state.is_forward() {
        return Err(illegal(rollout, RefusedStep::Promote));
    }
    if rollout.gate.is_preparation() {
        return Err(TaskRejection::MigrationPending(rollout.id).into());
    }

    Ok(())
}

/// Ends a pause. After a suspect or inconclusive verdict, or a failed task, the step is repeated,
/// with its traffic.
pub(crate) fn resume<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
) -> Result<Subject, RuleError> {
    let mut head = open_head(context, id, RefusedStep::Resume)?;
    let Some(pause) = head.paused.take() else {
        return Err(illegal(&head, RefusedStep::ResumeUnpaused));
    };
    named_event(context, &head, EventKind::RolloutResumed);
    if !matches!(
        pause.reason,
        PauseReason::Suspect(_)
            | PauseReason::Inconclusive(_)
            | PauseReason::NoWayBack(_)
            | PauseReason::Irreversible(Evidence::Task { .. })
    ) {
        return save_head(context, head);
    }

    let mut rollout = context.rollout(id)?;
    rollout.paused = None;
    rollout.clearance.repeats = None;
    restart_step(context, rollout)
}

/// Continues after a step has passed: begins the next step or the next wave, or ends the rollout.
fn pass<T: Tables>(
    context: &mut Context<'_, T>,
    mut rollout: Rollout,
) -> Result<Subject, RuleError> {
    if rollout.is_interrupted() {
        return begin_step_again(context, rollout);
    }
    rollout.clearance.repeats = None;
    if !rollout.is_last_step() {
        rollout.step += 1;
        if rollout.settings.canary
            && rollout.state == RolloutState::Deploying
            && rollout.gate != Gate::Before
        {
            move_to(context, &mut rollout, RolloutState::CanaryCheck, None)?;
        }
        return begin_step(context, rollout);
    }

    if rollout.is_last_wave() {
        rollout.elapsed = Millis(0);
        return end(context, rollout, RolloutState::Deployed, None);
    }

    rollout.wave += 1;
    rollout.step = 0;
    rollout.sets.late.clear();
    if rollout.state != RolloutState::RollingOut {
        move_to(context, &mut rollout, RolloutState::RollingOut, None)?;
    }

    begin_wave(context, rollout)
}

fn begin_wave<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: Rollout,
) -> Result<Subject, RuleError> {
    context
        .event(Subject::Rollout(rollout.id), EventKind::RolloutWaveStarted)
        .data(DataKey::Wave, rollout.wave + 1)
        .data(DataKey::Waves, rollout.plan.waves.len());
    begin_step(context, rollout)
}

/// Begins the step that `rollout` is already in. No time from before counts toward it.
fn begin_step_again<T: Tables>(
    context: &mut Context<'_, T>,
    mut rollout: Rollout,
) -> Result<Subject, RuleError> {
    rollout.clearance.interruptions += 1;
    begin_step(context, rollout)
}

/// Opens the gates of the current step, and gives the release that step's share of the traffic.
fn begin_step<T: Tables>(
    context: &mut Context<'_, T>,
    mut rollout: Rollout,
) -> Result<Subject, RuleError> {
    let step = rollout.present_step().cloned();
    (rollout.gate, rollout.pending) =
        step.map_or((Gate::Convergence, Vec::new()), |step| (step.gate, step.checks));
    rollout.elapsed = Millis(0);
    rollout.sets.interrupted.clear();
    rollout.clearance.shortened_bake = None;
    let promoted = rollout.clearance.promoted.take();
    if rollout.gate == Gate::Bake
        && let Some(skipped) = promoted.or(rollout.clearance.bakes_skipped.clone())
    {
        return skip_bake(context, rollout, skipped);
    }

    switch::begin_stage(context, &rollout)?;
    task::lifecycle::begin_step(context, &mut rollout)?;
    if rollout.settings.unsplit.is_none() {
        traffic::shift(context, &rollout)?;
    }
    save(context, rollout)
}

/// Passes the bake that has just begun, in the name of the person who skipped it.
fn skip_bake<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: Rollout,
    Statement { by, why, .. }: Statement,
) -> Result<Subject, RuleError> {
    let position = GatePosition::current(&rollout);
    judge(context, rollout, position, Verdict::Overridden, Evidence::Promoted { by, why })
}

/// Begins the next round of analysis, because the reports of round `after` are full. Also returns
/// the traffic to a rollout if a rollback took it away and then did not start.
pub(super) fn next_round<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    after: u32,
) -> Result<Subject, RuleError> {
    let rollout = open_head(context, id, RefusedStep::Judge)?;
    let mut deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    let is_present = |split: &&mut Split| {
        split.rollout == id && split.rounds == after && rollout.state.is_forward()
    };
    let Some(split) = deployment.split.as_mut().filter(is_present) else {
        return Err(illegal(&rollout, RefusedStep::JudgeAnotherGate));
    };
    if split.trial().is_some() {
        split.rounds += 1;
        context.put_deployment(&mut deployment)?;
    } else {
        if rollout.paused.is_none() && deployment.recall.take().is_some() {
            context.put_deployment(&mut deployment)?;
        }
        let rollout = context.rollout(id)?;
        traffic::shift(context, &rollout)?;
    }
    Ok(Subject::Rollout(id))
}
