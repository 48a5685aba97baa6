//! Going forward: changes targets wave by wave, and applies the verdicts of gates.

use roaring::RoaringBitmap;

use crate::{
    apply::context::Context,
    check::{Check, is_enforced},
    event::{DataKey, EventKind, Subject},
    fleet::{ObservedSets, lost_of, members, port_leases},
    ids::RolloutId,
    rejection::{RefusedStep, Rejection, RuleError},
    rollout::{
        EndReason, Evidence, FailureCause, Gate, PauseReason, Purpose, RollbackReason, Rollout, RolloutState, Verdict,
        VerdictRecord, WaveTally,
        apply::event_reason::EventReason,
        apply::{
            backward,
            steps::{end, illegal, move_to, open, open_batch, open_head, pause, save, save_head},
        },
        availability,
    },
    tables::Tables,
    units::Millis,
};

/// Assigns targets of the present wave the release.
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
    let unleased = port_leases::lease_uncordoned(context.tables, targets, &release)?;
    if !unleased.cordoned.is_empty() {
        return Err(illegal(&rollout, RefusedStep::ChangeCordoned));
    }
    port_leases::refuse(context.tables, &unleased.without_ports, &release)?;
    let none_lost = RoaringBitmap::new();
    let returned = availability::returned(context.tables, &rollout, &members)?;
    let stopping = targets - &(availability::at_risk(&rollout, &members, &none_lost) | &returned);
    let serving = ObservedSets::of(context.tables, &rollout.pipeline, targets)?.serving;
    // Targets that the preempted rollout had touched do not serve because of that one.
    rollout.sets.down_before |= &(targets - &serving) - &rollout.touched();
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
        // The deadline is one of batches: it starts anew with each.
        rollout.elapsed = Millis(0);
    }
    let event = context.event(Subject::Rollout(id), EventKind::RolloutTargetsAssigned);
    event.data(DataKey::Wave, rollout.wave + 1).data(DataKey::Targets, targets.len()).data(DataKey::LeftOut, left_out.len());
    if rollout.state == RolloutState::Deploying && !rollout.settings.canary && !first_batch {
        move_to(context, &mut rollout, RolloutState::RollingOut, None)?;
    }
    save(context, rollout)
}

/// Records the time for which the present gate has been watched, from which a new leader continues.
pub(crate) fn record_elapsed<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    (wave, gate, targets): (u32, Gate, u64),
    elapsed: Millis,
) -> Result<Subject, RuleError> {
    let mut rollout = open_head(context, id, RefusedStep::Watch)?;
    if (rollout.wave, rollout.gate, rollout.targets_assigned()) != (wave, gate, targets) || elapsed < rollout.elapsed {
        return Err(illegal(&rollout, RefusedStep::WatchAnother));
    }
    rollout.elapsed = elapsed;
    save_head(context, rollout)
}

/// Records the verdict of a gate and takes the step that follows from it.
pub(crate) fn record_verdict<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    wave: u32,
    gate: Gate,
    verdict: Verdict,
    evidence: &Evidence,
) -> Result<Subject, RuleError> {
    let rollout = open(context, id, RefusedStep::Judge)?;
    judge(context, rollout, (wave, gate), verdict, evidence.clone())
}

fn judge<T: Tables>(
    context: &mut Context<'_, T>,
    mut rollout: Rollout,
    (wave, gate): (u32, Gate),
    verdict: Verdict,
    evidence: Evidence,
) -> Result<Subject, RuleError> {
    let id = rollout.id;
    if !rollout.state.is_forward() || (rollout.wave, rollout.gate) != (wave, gate) {
        return Err(illegal(&rollout, RefusedStep::JudgeAnotherGate));
    }
    if rollout.paused.is_some() && verdict == Verdict::Pass {
        return Err(illegal(&rollout, RefusedStep::PassPaused));
    }
    if verdict != Verdict::Fail && is_enforced(Check::Verdict) {
        let members = members(context.tables, &rollout.environment)?;
        check_passable(&rollout, &members, &lost_of(context.tables, &members)?, verdict)?;
    }
    let event = context.event(Subject::Rollout(id), EventKind::RolloutGateJudged);
    event.data(DataKey::Wave, wave + 1).data(DataKey::Gate, gate.name()).data(DataKey::Verdict, verdict.name());
    evidence.describe(event);
    let (by, at) = (context.principal.clone(), context.at);
    rollout.verdicts.push(VerdictRecord { wave, gate, verdict, evidence: evidence.clone(), by, at });
    match verdict {
        Verdict::Pass | Verdict::Overridden => pass(context, rollout),
        // There is no earlier release to go back to: its targets stay assigned the release until a person decides.
        Verdict::Fail if rollout.purpose == Purpose::Rollback => {
            end(context, rollout, RolloutState::Failed, Some(EndReason::Verdict { wave, gate, evidence }))
        }
        Verdict::Fail if rollout.settings.irreversible => {
            pause(context, &mut rollout, PauseReason::Irreversible(evidence));
            save(context, rollout)
        }
        Verdict::Fail => backward::begin(context, rollout, RollbackReason::Verdict { wave, gate, evidence }),
    }
}

/// Refuses a passing verdict whose condition does not hold when it is applied, since targets may have failed after it was reached.
/// Deliberately computed again, and more strictly than in `decide`: to pass convergence, every target that is not healthy counts as failed,
/// whatever the deadline.
fn check_passable(rollout: &Rollout, members: &RoaringBitmap, lost: &RoaringBitmap, verdict: Verdict) -> Result<(), RuleError> {
    let mut tally = WaveTally::new(rollout, members);
    // Targets that the wave leaves unchanged would all change at once when the rollout ends. Not even a person may pass it then.
    if has_targets_to_change(rollout, &tally) {
        return Err(illegal(rollout, RefusedStep::PassUnchanged));
    }
    if verdict == Verdict::Overridden {
        return Ok(());
    }
    if rollout.purpose == Purpose::Deploy && !tally.judged.is_empty() && tally.judged.is_disjoint(&tally.healthy) {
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

/// Passes the present gate at a person's request. Without `force` that only saves waiting: the targets must be healthy.
///
/// Where failures paused an irreversible release in the middle of a wave, `force` accepts them and resumes the wave instead.
pub(crate) fn promote<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    force: bool,
    why: Option<String>,
) -> Result<Subject, RuleError> {
    let mut rollout = open(context, id, RefusedStep::Promote)?;
    if !rollout.state.is_forward() {
        return Err(illegal(&rollout, RefusedStep::Promote));
    }
    let members = members(context.tables, &rollout.environment)?;
    if force && why.is_some() {
        // Every later gate would fail by the same failures otherwise.
        rollout.sets.accepted |= &rollout.sets.failed;
        let tally = WaveTally::new(&rollout, &members);
        if let Some(PauseReason::Irreversible(Evidence::TooManyFailures { cause, .. })) =
            rollout.paused.as_ref().map(|pause| &pause.reason)
            && has_targets_to_change(&rollout, &tally)
        {
            if matches!(cause, Some(FailureCause::Deadline(_))) {
                rollout.sets.accepted |= &tally.changed - &tally.healthy;
            }
            rollout.paused = None;
            let event = context.event(Subject::Rollout(id), EventKind::RolloutResumed);
            event.data(DataKey::Targets, rollout.sets.accepted.len()).why_given(why.as_ref());
            return save(context, rollout);
        }
    } else if check_passable(&rollout, &members, &lost_of(context.tables, &members)?, Verdict::Pass).is_err() {
        // No advice to force what not even force passes.
        check_passable(&rollout, &members, &RoaringBitmap::new(), Verdict::Overridden)?;
        let tally = WaveTally::new(&rollout, &members);
        let (healthy, changed) = (tally.changed.intersection_len(&tally.healthy), tally.changed.len());
        return Err(Rejection::NeedsForce { rollout: id, healthy, changed }.into());
    }
    rollout.paused = None;
    let (wave, gate) = (rollout.wave, rollout.gate);
    let by = context.principal.clone();
    judge(context, rollout, (wave, gate), Verdict::Overridden, Evidence::Promoted { by, why })
}

/// Goes on after a passed gate: to the bake, the next wave or the end.
fn pass<T: Tables>(context: &mut Context<'_, T>, mut rollout: Rollout) -> Result<Subject, RuleError> {
    rollout.elapsed = Millis(0);
    let last = rollout.is_last_wave();
    let bakes = rollout.settings.bakes(rollout.wave as usize, rollout.plan.waves.len());
    if rollout.gate == Gate::Convergence && bakes {
        rollout.gate = Gate::Bake;
        if rollout.settings.canary && rollout.wave == 0 {
            move_to(context, &mut rollout, RolloutState::CanaryCheck, None)?;
        }
        return save(context, rollout);
    }
    if last {
        return end(context, rollout, RolloutState::Deployed, None);
    }
    rollout.gate = Gate::Convergence;
    rollout.wave += 1;
    rollout.sets.late.clear();
    if rollout.state != RolloutState::RollingOut {
        move_to(context, &mut rollout, RolloutState::RollingOut, None)?;
    }
    context
        .event(Subject::Rollout(rollout.id), EventKind::RolloutWaveStarted)
        .data(DataKey::Wave, rollout.wave + 1)
        .data(DataKey::Waves, rollout.plan.waves.len());
    save(context, rollout)
}
