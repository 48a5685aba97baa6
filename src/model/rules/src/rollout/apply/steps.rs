//! Helpers that the commands on rollouts share, to read an open rollout, change its state, store it
//! and end it.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use swell_records::{
    event::{DataKey, EventKind},
    fleet::{ObservedSets, chunk::chunk_numbers, members, members_in_chunks},
    rejection::{RefusedStep, Rejection, RuleError},
    rollout::{
        Deployment, EndReason, OpenRollout, PastRollout, Pause, PauseReason, Purpose, Rollout,
        RolloutHead, RolloutState,
    },
    tables::{Record, Tables},
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    subject::Subject,
};

use super::{
    catch_up::follow_stable, event_reason::EventReason, hold, restart, traffic, unreached,
};
use crate::{
    artifact::duplicates,
    context::{Context, Draft},
    control_plane::detachment,
    rollout::switch,
    workload::{
        assignment::assigned_release, placement::rollouts::carriers, port_leases,
        secret::following::Follower, task,
    },
};

/// Appends an event about `rollout`. The event names the pipeline, environment and release, so that
/// it makes sense on its own.
pub(crate) fn named_event<'c, T: Tables>(
    context: &'c mut Context<'_, T>,
    rollout: &RolloutHead,
    kind: EventKind,
) -> &'c mut Draft {
    context
        .event(Subject::Rollout(rollout.id), kind)
        .data(DataKey::Pipeline, &rollout.pipeline)
        .data(DataKey::Environment, &rollout.environment)
        .data(DataKey::Release, &rollout.release)
}

/// Pauses `rollout`. If it is already paused, it keeps the reason of the earlier pause.
pub(super) fn pause<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &mut RolloutHead,
    reason: PauseReason,
) {
    reason.describe(named_event(context, rollout, EventKind::RolloutPaused));
    rollout.paused.get_or_insert(Pause { reason, by: context.principal.clone(), at: context.at });
}

/// Reads the head of a rollout, and checks that the rollout has not ended and has the revision that
/// the command expects. `step` is the action that the rejection names if the rollout has ended.
pub(crate) fn open_head<T: Tables>(
    context: &Context<'_, T>,
    id: RolloutId,
    step: RefusedStep,
) -> Result<RolloutHead, RuleError> {
    let rollout = context.rollout_head(id)?;
    context.check_revision(&Subject::Rollout(id), rollout.revision)?;
    if rollout.state.is_end() { Err(illegal(&rollout, step)) } else { Ok(rollout) }
}

/// Reads a whole rollout, with the same checks as [`open_head`].
pub(super) fn open<T: Tables>(
    context: &Context<'_, T>,
    id: RolloutId,
    step: RefusedStep,
) -> Result<Rollout, RuleError> {
    open_head(context, id, step)?;
    context.rollout(id)
}

/// Reads only the part of a rollout, and of its environment's members, that matters for a batch of
/// `targets`. That part is the chunks of these targets, and the chunks in which targets may be
/// unavailable. Makes the same checks as [`open_head`].
pub(super) fn open_batch<T: Tables>(
    context: &Context<'_, T>,
    id: RolloutId,
    targets: &RoaringBitmap,
    step: RefusedStep,
) -> Result<(Rollout, RoaringBitmap), RuleError> {
    let head = open_head(context, id, step)?;
    let Some(mut chunks) = head.unsettled_chunks.clone() else {
        return Ok((context.rollout(id)?, members(context.tables, &head.environment)?));
    };
    chunks.extend(chunk_numbers(targets));
    let members = members_in_chunks(context.tables, &head.environment, &chunks)?;
    Ok((context.rollout_chunks(head, &chunks)?, members))
}

pub(super) fn illegal(rollout: &RolloutHead, step: RefusedStep) -> RuleError {
    let subject = Subject::Rollout(rollout.id);
    let state = rollout.state.to_string();
    Rejection::Illegal { subject, state, step }.into()
}

/// Changes the state of a rollout and appends the event for the new state. No other function
/// changes a rollout's state.
pub(crate) fn move_to<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &mut RolloutHead,
    next: RolloutState,
    reason: Option<&dyn EventReason>,
) -> Result<(), RuleError> {
    if !rollout.state.may_become(next) {
        return Err(illegal(rollout, RefusedStep::Become(next.to_string())));
    }
    let at = context.at;
    let from = rollout.state;
    rollout.state = next;
    rollout.ended_at = next.is_end().then_some(at);
    let event = named_event(context, rollout, EventKind::of_rollout_state(next)).moved(from, next);
    if let Some(reason) = reason {
        reason.describe(event);
    }
    Ok(())
}

pub(super) fn save<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: Rollout,
) -> Result<Subject, RuleError> {
    let subject = Subject::Rollout(rollout.id);
    context.store_rollout(rollout)?;
    Ok(subject)
}

/// Stores the head of a rollout whose other records have not changed.
pub(crate) fn save_head<T: Tables>(
    context: &mut Context<'_, T>,
    mut rollout: RolloutHead,
) -> Result<Subject, RuleError> {
    rollout.revision = context.index;
    context.tables.put(&rollout)?;
    Ok(Subject::Rollout(rollout.id))
}

/// Ends a rollout and adds it to the history of its deployment. The deployment's next rollout can
/// then start.
pub(super) fn end<T: Tables>(
    context: &mut Context<'_, T>,
    mut rollout: Rollout,
    end: RolloutState,
    reason: Option<EndReason>,
) -> Result<Subject, RuleError> {
    let was_forward = rollout.state.is_forward();
    let was_back = rollout.state == RolloutState::RollingBack;
    move_to(context, &mut rollout, end, reason.as_ref().map(|reason| reason as &dyn EventReason))?;
    rollout.paused = None;
    rollout.pending.clear();
    task::lifecycle::end_step(context, &mut rollout)?;
    rollout.end_reason = reason;

    let mut deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    switch::end(&mut deployment, &rollout);
    // There is no earlier release to go back to after a failed rollback. Every target keeps its
    // assignment until a person decides.
    let gave_up =
        end == RolloutState::Failed && was_forward && rollout.purpose == Purpose::Rollback;
    if gave_up {
        retain_assignments(context, &mut deployment, &rollout)?;
        unreached::roll_back_on_return(context, &mut deployment, &rollout)?;
    }

    if rollout.started_at.is_some()
        && !matches!(end, RolloutState::Preempted | RolloutState::Canceled)
    {
        // Targets that were catching up have been changed with the others, or have held up the
        // rollout until its deadline. A canceled rollout leaves them as they are.
        deployment.catching_up.clear();
    }

    if end == RolloutState::Preempted {
        // The rollback must find these targets on the release that this rollout assigned, not on a
        // release on which they were retained earlier.
        for index in &rollout.sets.changed | &rollout.sets.reverted {
            deployment.stop_retaining(index);
        }
    } else if was_back {
        settle_reverted(context, &mut deployment, &rollout)?;
    }

    if end == RolloutState::Deployed {
        rollout.sets.unreached = unreached::of_deployed(context, &deployment, &rollout)?;
        make_stable(context, &mut deployment, &rollout)?;
    } else if end == RolloutState::Canceled || was_back && end != RolloutState::Preempted {
        // A rollback that turned back may have left the traffic to another rollback, which may have
        // been canceled since.
        traffic::withdraw(context, &mut deployment, &rollout);
    }

    let was_started = rollout.started_at.is_some();
    let was_aborted = (was_back && end != RolloutState::Preempted)
        || (was_started && end == RolloutState::Canceled);
    if was_aborted
        && rollout.purpose == Purpose::Rollback
        && let Some(stable) = deployment.stable.clone()
    {
        // The rollback had quarantined the stable release, which now keeps running.
        clear_quarantine(context, &mut deployment, &stable);
    }

    deployment.rollout = deployment.rollout.filter(|id| *id != rollout.id);
    deployment.next = deployment.next.filter(|id| *id != rollout.id);
    deployment.rollback = deployment.rollback.filter(|id| *id != rollout.id);
    if deployment.running_rollout().is_none() && deployment.withdrawal().is_none() {
        deployment.recall = None;
    }
    let past = PastRollout {
        release: rollout.release.clone(),
        rollout: rollout.id,
        end,
        at: context.at,
        is_duplicate: false,
    };
    deployment.remember(past);
    if end == RolloutState::Deployed && deployment.pipeline.is_accessory() {
        put_accessory(context, &mut deployment)?;
    } else {
        context.put_deployment(&mut deployment)?;
    }
    context.tables.delete::<OpenRollout>(&OpenRollout::of(&rollout).key())?;
    save(context, rollout)
}

/// Stores an accessory that has a new stable release. If that changes a password, the application's
/// restart begins in the same command, before a deploy that has waited for the accessory can start.
fn put_accessory<T: Tables>(
    context: &mut Context<'_, T>,
    accessory: &mut Deployment,
) -> Result<(), RuleError> {
    let application = accessory.id().owner();
    let follower = Follower::before(context.tables, application.clone())?;
    context.put_deployment(accessory)?;
    follower.follow(context)?;
    restart::renew_setting(context, &application)
}

/// Keeps each target of `rollout` on the release that it is assigned now.
fn retain_assignments<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    rollout: &Rollout,
) -> Result<(), RuleError> {
    // A target that has left the environment is not retained. If it returns, it gets the stable
    // release.
    let members = members(context.tables, &rollout.environment)?;
    for (release, targets) in &rollout.before {
        for index in (targets & &members) - &rollout.sets.changed {
            deployment.retain(index, release.clone());
        }
    }
    for index in &rollout.sets.changed & &members {
        deployment.retain(index, Some(rollout.release.clone()));
    }
    Ok(())
}

/// Makes the release of a deployed rollout the stable one.
fn make_stable<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    rollout: &Rollout,
) -> Result<(), RuleError> {
    let members = members(context.tables, &rollout.environment)?;
    settle_left_out(context, deployment, rollout, &members)?;
    free_ports(context, deployment, rollout, &members)?;
    // A rollout of the stable release leaves its instances running.
    let is_new = deployment.stable.as_ref() != Some(&rollout.release);
    let replaced = if is_new { rollout.sets.changed.clone() } else { RoaringBitmap::new() };
    deployment.stable = Some(rollout.release.clone());
    if rollout.purpose == Purpose::Deploy {
        for quarantined in &mut deployment.quarantined {
            quarantined.was_working = false;
        }
    }
    duplicates::mark_duplicates(context.tables, deployment, &rollout.release)?;
    detachment::attach::rollout_deployed(context, deployment)?;
    // The failures were those of the replaced release. If this one fails too, the leader
    // records that again.
    if rollout.purpose == Purpose::Rollback && deployment.failing.take().is_some() {
        let subject = Subject::Environment(rollout.environment.clone());
        let event = context.event(subject, EventKind::EnvironmentRequestsRecovered);
        event.data(DataKey::Pipeline, &deployment.pipeline);
    }
    hold::lift_after(context, deployment, rollout);
    traffic::complete(context, deployment, rollout)?;
    if rollout.started_at > Some(deployment.outdated.since) {
        deployment.outdated.targets -= replaced;
    }
    let release = context.release(&rollout.release)?;
    task::lifecycle::confirm_migrations(context, &release, &rollout.environment)?;
    task::lifecycle::adopt_schedules(context, &release, &rollout.environment)
}

/// Lifts the quarantine of `release`, if there is one.
pub(super) fn clear_quarantine<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    release: &ReleaseId,
) {
    let before = deployment.quarantined.len();
    deployment.quarantined.retain(|kept| kept.release != *release);
    if deployment.quarantined.len() < before {
        let environment = Subject::Environment(deployment.environment.clone());
        context
            .event(environment, EventKind::EnvironmentQuarantineCleared)
            .data(DataKey::Release, release);
    }
}

/// Stops retaining the targets that `rollout` reverted. Touched targets that were not reverted
/// because they were lost follow the stable release when they return.
fn settle_reverted<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    rollout: &Rollout,
) -> Result<(), RuleError> {
    let touched = rollout.touched() & members(context.tables, &rollout.environment)?;
    let lost = &touched - &rollout.sets.reverted;
    lease_stable(context, rollout, &lost)?;
    let observed = ObservedSets::of(context.tables, &rollout.deployment_id(), &lost)?;
    for index in touched {
        if rollout.sets.reverted.contains(index) {
            deployment.stop_retaining(index);
        } else {
            follow_stable(deployment, rollout, &observed, rollout.stable.as_ref(), index);
        }
    }
    Ok(())
}

/// Leases the ports of the release that `rollout` goes back to, which `targets` lack if they never
/// ran that release. Targets without free ports are still reverted, and then report a failure.
pub(super) fn lease_stable<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &RolloutHead,
    targets: &RoaringBitmap,
) -> Result<(), RuleError> {
    if let Some(stable) = &rollout.stable {
        let stable = context.release(stable)?;
        port_leases::lease(context.tables, targets, &rollout.environment, &stable)?;
    }
    Ok(())
}

/// Frees the `auto` ports that neither the new stable release nor the previous one uses, on targets
/// that are healthy on the new release. The previous release keeps its ports because its instances
/// may still be draining. A rollback to an older release leases that release's ports again.
fn free_ports<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &Deployment,
    rollout: &Rollout,
    members: &RoaringBitmap,
) -> Result<(), RuleError> {
    let mut gone = BTreeSet::new();
    for former in deployment.rollback_candidates() {
        gone.extend(port_leases::auto_ports(&context.release(former)?));
    }
    for kept in deployment.stable.iter().chain([&rollout.release]) {
        for port in port_leases::auto_ports(&context.release(kept)?) {
            gone.remove(&port);
        }
    }

    let healthy = members & &rollout.sets.healthy;
    for port in &gone {
        port_leases::free(context.tables, &healthy, &rollout.deployment_id(), port)?;
    }
    Ok(())
}

/// Makes the targets that this rollout left out follow the new stable release, and leases its ports
/// to them. Targets that are cordoned or have no free ports keep their assigned release.
fn settle_left_out<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    rollout: &Rollout,
    members: &RoaringBitmap,
) -> Result<(), RuleError> {
    for index in &rollout.sets.changed {
        deployment.stop_retaining(index);
    }
    let release = context.release(&rollout.release)?;
    let left_out = members - &rollout.sets.changed;
    let unleased =
        port_leases::lease_uncordoned(context.tables, &left_out, &rollout.environment, &release)?;
    let stays = unleased.cordoned | unleased.without_ports;
    let observed = ObservedSets::of(context.tables, &rollout.deployment_id(), &left_out)?;
    let carriers = carriers(&deployment.placement, &release, &left_out, |_| true);

    for index in left_out {
        if !stays.contains(index) && !carriers.contains(index) {
            // It starts nothing, so it need not wait for its turn.
            deployment.stop_retaining(index);
            continue;
        }
        if !stays.contains(index) {
            follow_stable(deployment, rollout, &observed, Some(&rollout.release), index);
            continue;
        }
        let assigned = assigned_release(deployment, Some(rollout), index);
        if assigned.as_ref() == Some(&rollout.release) {
            deployment.stop_retaining(index);
        } else {
            deployment.retain(index, assigned);
        }
    }
    Ok(())
}
