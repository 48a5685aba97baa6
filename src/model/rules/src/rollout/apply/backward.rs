//! Applies the commands that roll back: aborting a rollout, reverting its targets, and finishing
//! the rollback.

use roaring::RoaringBitmap;
use swell_records::{
    event::{DataKey, EventKind},
    fleet::{ObservedSets, lost_of, members},
    gate::Gate,
    rejection::{RefusedStep, Rejection, RuleError},
    rollout::{
        EndReason, Purpose, RollbackReason, Rollout, RolloutHead, RolloutState, StartReason,
    },
    tables::Tables,
};
use swell_values::{
    check::{Check, is_enforced},
    ids::{EnvironmentName, PipelineName, RolloutId},
    subject::Subject,
    units::Millis,
};

use super::{
    create::quarantine,
    hold, progress,
    steps::{
        clear_quarantine, end, illegal, lease_stable, move_to, named_event, open, open_batch,
        open_head, save, save_head,
    },
    traffic,
};
use crate::{
    context::Context,
    rollout::blame::targets_to_blame,
    workload::{availability, secret::pins, task},
};

/// Sets the hold at a person's request. An automatic rollout that has not begun is canceled.
pub(crate) fn request_hold<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
    pipeline: &PipelineName,
    why: Option<&String>,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(context.environment(environment)?.name);
    context.pipeline(pipeline)?;
    let mut deployment = context.deployment(environment, pipeline)?;
    hold::set(context, &mut deployment, why);
    context.put_deployment(&mut deployment)?;
    if let Some((next, Err(refusal))) = deployment.next.map(|next| (next, hold::check(&deployment)))
    {
        let next = context.rollout(next)?;
        if !matches!(next.start_reason, StartReason::Requested(_)) {
            end(
                context,
                next,
                RolloutState::Canceled,
                Some(EndReason::Rejected(Box::new(refusal))),
            )?;
        }
    }
    Ok(subject)
}

/// Aborts a rollout, and puts automatic deploys on hold. Allowed in every state until the rollout
/// has ended.
pub(crate) fn abort<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    why: Option<String>,
) -> Result<Subject, RuleError> {
    let subject = stop(context, id, why.clone())?;

    let RolloutHead { environment, pipeline, .. } = context.rollout_head(id)?;
    if !pipeline.is_accessory() && context.deployment(&environment, &pipeline)?.hold.is_none() {
        let why = why.unwrap_or_else(|| format!("{id} was aborted"));
        request_hold(context, &environment, &pipeline, Some(&why))?;
    }
    Ok(subject)
}

fn stop<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    why: Option<String>,
) -> Result<Subject, RuleError> {
    let mut rollout = open_head(context, id, RefusedStep::Abort)?;
    named_event(context, &rollout, EventKind::RolloutAbortRequested).why_given(why.as_ref());
    if rollout.state == RolloutState::RollingBack {
        return save_head(context, rollout);
    }

    let by = context.principal.clone();
    if rollout.has_tried_release() {
        // Only the head is needed here. The rollout's targets are read later, when they are
        // reverted.
        turn_back(context, &mut rollout, RollbackReason::Aborted { by, why }, false)?;
        return save_head(context, rollout);
    }

    let rollout = context.rollout(id)?;
    if !rollout.has_moved_targets() {
        return end(context, rollout, RolloutState::Canceled, Some(EndReason::Aborted { by, why }));
    }
    begin(context, rollout, RollbackReason::Aborted { by, why })
}

/// Starts rolling back, or ends the rollout at once if it has changed no target.
pub(crate) fn begin<T: Tables>(
    context: &mut Context<'_, T>,
    mut rollout: Rollout,
    reason: RollbackReason,
) -> Result<Subject, RuleError> {
    progress::keep_slow_starts(context.tables, &mut rollout, &reason)?;
    let is_excused = is_excused(context, &mut rollout, &reason)?;
    turn_back(context, &mut rollout, reason, is_excused)?;
    if !rollout.has_moved_targets() {
        return end(context, rollout, RolloutState::RolledBack, Some(EndReason::NothingChanged));
    }
    save(context, rollout)
}

/// Notes which changed targets are lost, and returns whether the machines explain the rollback.
fn is_excused<T: Tables>(
    context: &Context<'_, T>,
    rollout: &mut Rollout,
    reason: &RollbackReason,
) -> Result<bool, RuleError> {
    if !matches!(reason, RollbackReason::Verdict { .. }) {
        return Ok(false);
    }
    let lost = lost_of(context.tables, &rollout.sets.changed)?;
    rollout.sets.interrupted |= lost;
    Ok(!targets_to_blame(rollout, reason).is_empty())
}

/// Clears the quarantine that `rollout` set, if its machines turned out to be at fault. Gateways
/// notice a machine that lost power long before the servers do.
fn review_quarantine<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &mut Rollout,
) -> Result<(), RuleError> {
    let Some(reason) = rollout.rollback_reason.clone() else { return Ok(()) };
    if !is_excused(context, rollout, &reason)? {
        return Ok(());
    }
    let mut deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    clear_quarantine(context, &mut deployment, &rollout.release);
    context.put_deployment(&mut deployment)
}

/// Switches a rollout to rolling back. Takes the traffic away from its release, quarantines the
/// release if it is to blame, and ends any pause.
fn turn_back<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &mut RolloutHead,
    reason: RollbackReason,
    is_excused: bool,
) -> Result<(), RuleError> {
    rollout.paused = None;
    rollout.elapsed = Millis(0);
    rollout.gate = Gate::Convergence;
    rollout.pending.clear();
    task::lifecycle::end_step(context, rollout)?;
    move_to(context, rollout, RolloutState::RollingBack, Some(&reason))?;

    let mut deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    traffic::withdraw(context, &mut deployment, rollout);
    crate::rollout::switch::end(&mut deployment, rollout);
    // A release that was deployed here before is not to blame. That applies to the release of a
    // rollback, and to the stable release when it is deployed again, also after a restore. An
    // accessory needs no quarantine, because nothing changes a running one automatically.
    let restored = deployment.detached.as_ref().and_then(|detachment| detachment.stable.as_ref());
    if rollout.purpose == Purpose::Deploy
        && rollout.stable.as_ref().or(restored) != Some(&rollout.release)
        && rollout.has_tried_release()
        && !rollout.pipeline.is_accessory()
        && !is_excused
    {
        quarantine(context, &mut deployment, &rollout.release, rollout.id, reason.clone())?;
    }

    context.put_deployment(&mut deployment)?;
    if let Some(stable) = &rollout.stable {
        pins::announce_replacements(context, rollout, stable)?;
    }
    rollout.rollback_reason = Some(reason);
    Ok(())
}

/// Reverts `targets` to the stable release. The rollout must have touched all of them.
pub(crate) fn revert_targets<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    targets: &RoaringBitmap,
) -> Result<Subject, RuleError> {
    let (mut rollout, members) = open_batch(context, id, targets, RefusedStep::Revert)?;
    if rollout.state != RolloutState::RollingBack || !targets.is_subset(&rollout.touched()) {
        return Err(illegal(&rollout, RefusedStep::RevertOthers));
    }

    // Targets that missed the deadline no longer hold up the others. The deadline restarts for the
    // targets of this batch, which do count as unavailable.
    rollout.sets.given_up = rollout.given_up();
    rollout.elapsed = Millis(0);
    lease_stable(context, &rollout, targets)?;

    let lost = lost_of(context.tables, &members)?;
    let newly = targets - &rollout.sets.reverted;
    let serving = ObservedSets::of(context.tables, &rollout.deployment_id(), &newly)?.serving;
    let stopping = &serving - &availability::at_risk(&rollout, &members, &lost);

    // Targets that were down before but serve now stop because of this batch, so they count as
    // unavailable.
    rollout.sets.down_before -= serving;
    rollout.sets.reverted |= targets;

    let at_risk = availability::at_risk(&rollout, &members, &lost);
    if is_enforced(Check::RollbackAvailability)
        && let Some(bound) = availability::violation(&rollout, &at_risk, &stopping)
    {
        return Err(Rejection::TooManyUnavailable { subject: Subject::Rollout(id), bound }.into());
    }

    context
        .event(Subject::Rollout(id), EventKind::RolloutTargetsReverted)
        .data(DataKey::Targets, targets.len());
    save(context, rollout)
}

/// Ends a rollback. The rollout ends as rolled back if every touched target is restored or
/// unreachable. Otherwise it ends as failed, but only after the deadline has passed.
pub(crate) fn finish_rollback<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    unreachable: &RoaringBitmap,
) -> Result<Subject, RuleError> {
    let mut rollout = open(context, id, RefusedStep::FinishRollback)?;
    // Targets that left the environment are not waited for.
    let touched = rollout.touched() & members(context.tables, &rollout.environment)?;
    let reverted_or_lost = &rollout.sets.reverted | &lost_of(context.tables, &touched)?;
    let all_reverted =
        touched.is_subset(&reverted_or_lost) || !is_enforced(Check::EveryTargetReverted);
    if rollout.state != RolloutState::RollingBack || !all_reverted {
        return Err(illegal(&rollout, RefusedStep::FinishRollbackEarly));
    }

    review_quarantine(context, &mut rollout)?;
    let missing = touched - &rollout.sets.restored;
    let absent = &missing & unreachable;
    rollout.sets.left_out |= &absent;

    let stuck = &missing - unreachable;
    if stuck.is_empty() {
        let reason = EndReason::Restored { unreachable: absent.len() };
        rollout.sets.unreached = absent;
        return end(context, rollout, RolloutState::RolledBack, Some(reason));
    }

    // The leader may have decided to finish just before a restored target reported that it is
    // restarting.
    if !rollout.is_rollback_late() {
        return Err(illegal(&rollout, RefusedStep::FinishRollbackEarly));
    }

    let reason = EndReason::NotRestored { targets: stuck.len() };
    rollout.sets.restore_failed = stuck;
    end(context, rollout, RolloutState::Failed, Some(reason))
}
