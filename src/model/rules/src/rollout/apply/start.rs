//! Starts a rollout with the plan that the leader made for it. Checks that the plan is up to date,
//! and that the pipeline file and the environment allow it.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_records::{
    failing_requests::LastMinute,
    fleet::members,
    gate::Gate,
    rejection::{RefusedStep, Rejection, RuleError},
    release::Release,
    rollout::{
        BlockReason, Deployment, EndReason, PreviousAssignments, Purpose, Quarantined,
        RollbackReason, Rollout, RolloutState, StartReason,
        plan::{Plan, PlanBasis},
    },
    tables::Tables,
};
use swell_values::{
    digest::Digest,
    ids::{ReleaseId, RolloutId},
    subject::Subject,
};

use super::{
    create::quarantine,
    restart,
    steps::{end, illegal, move_to, open, save, save_head},
    traffic,
};
use crate::{
    authorization::{cache_trust, policy::check_entry},
    context::{Context, invalid},
    control_plane::detachment,
    rollout::{
        bakes::{self, Circumstances},
        budget::Budget,
        plan::allowed::is_allowed,
        planning::{
            blocked, check_release, is_plan_current, plan_digest, plan_shape, planned_settings,
        },
        quarantine::is_stable_working,
        switch,
    },
    workload::{
        accessory::readiness::{self, Readiness},
        availability,
        data::clones::rehearsal,
        data_at_risk,
        placement::{self, rollouts::misses_services},
        task,
    },
};

/// Starts a blocked rollout, which becomes the running rollout of its deployment.
pub(super) fn start<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    plan: &Plan,
    basis: &PlanBasis,
    secret: Digest,
    recent: Option<LastMinute>,
) -> Result<Subject, RuleError> {
    let mut rollout = open(context, id, RefusedStep::Start)?;
    if rollout.state != RolloutState::Blocked {
        return Err(illegal(&rollout, RefusedStep::Start));
    }

    let environment = context.environment(&rollout.environment)?;
    let release = context.release(&rollout.release)?;
    let mut deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    let place = Subject::Environment(rollout.environment.clone());
    check_unblocked(&rollout, blocked(&environment, Some(&deployment), &rollout, context.at))?;
    if readiness::of(context.tables, &rollout)? != Readiness::Ready {
        return Err(Rejection::PlanOutdated(Subject::Rollout(id)).into());
    }

    let members = members(context.tables, &environment.name)?;
    if !is_plan_current(basis, context.tables, plan, &environment, &members, &deployment)? {
        return Err(Rejection::PlanOutdated(Subject::Rollout(id)).into());
    }

    // Nothing that the plan depends on has changed, so the leader would retry a rejected start
    // forever. The rollout is canceled instead.
    let purpose = rollout.purpose;
    let is_forced = rollout.clearance.is_forced;
    let checked = check_release(context.tables, &environment, &release, Some(&deployment), purpose);
    if let Err(error) = checked
        .and_then(|()| check_entry(context.tables, &environment, &release, purpose, is_forced))
        .and_then(|_| check_data(context.tables, &rollout, &deployment, &release))
    {
        return match error {
            RuleError::Rejected(rejection) => cancel(context, rollout, rejection),
            error => Err(error),
        };
    }

    let now = plan_digest(plan, deployment.stable.as_ref(), &rollout.release);
    if rollout.if_plan.is_some_and(|expected| expected != now) {
        return cancel(
            context,
            rollout,
            Rejection::PlanChanged { subject: place, now: now.to_string() },
        );
    }

    let deploy = release.file.deploy_to(&environment.name);
    let shape = plan_shape(&deploy, &environment, rollout.purpose, plan.total);
    if !is_allowed(plan, &shape, &members) {
        return Err(invalid(
            "plan",
            format!(
                "the plan does not match the deploy settings of {} for {}",
                rollout.release, environment.name
            ),
        ));
    }

    let placed = placement::place(context.tables, &deployment, Some(&rollout.release))?;
    if rollout.purpose == Purpose::Deploy && misses_services(&placed, &release, &plan.targets()) {
        return Err(Rejection::PlanOutdated(Subject::Rollout(id)).into());
    }

    rollout.settings = planned_settings(
        context.tables,
        &release,
        &environment,
        Some(&deployment),
        rollout.purpose,
        plan,
    )?;

    rollout.stable = deployment.stable.clone();
    rollout.plan = plan.clone();
    let circumstances = Circumstances {
        environment: &environment,
        deployment: Some(&deployment),
        deploy: &deploy,
        has_workers: release.file.service.values().any(|service| !service.speaks_http()),
        recent,
    };
    if rollout.purpose == Purpose::Deploy {
        rehearsal::note_omission(context, &mut rollout.head, &release)?;
    }
    if switch::is_chosen(&rollout) {
        switch::replan(&mut rollout, &deploy);
    } else {
        let settings = &mut rollout.head.settings;
        bakes::plan_steps(context.tables, &mut rollout.plan, &shape, settings, &circumstances)?;
    }
    if let Some(open) = deployment.rollout {
        take_over(&mut rollout, &context.rollout(open)?, &members);
    } else if let Some(budget) = Budget::of(context.tables, &deployment)? {
        rollout.sets.disturbed = budget.unavailable;
    }
    if rollout.purpose == Purpose::Rollback {
        preempt(context, &mut deployment, &rollout)?;
    }

    cache_trust::admit(context.tables, &environment, &release)?;
    restart::supersede(context, &mut deployment)?;
    traffic::start(context, &mut deployment, &rollout, &release, secret, recent)?;
    detachment::attach::rollout_starts(context, &mut deployment)?;
    rollout.blocked = None;
    rollout.started_at = Some(context.at);
    deployment.rollout = Some(id);
    deployment.healing = None;
    deployment.next = deployment.next.filter(|next| *next != id);
    deployment.rollback = deployment.rollback.filter(|rollback| *rollback != id);
    deployment.placement = placed;
    context.put_deployment(&mut deployment)?;
    move_to(context, &mut rollout, RolloutState::Deploying, None)?;
    begin_first_step(context, rollout)
}

/// Rejects a deploy that would discard a database file which was written while the deploy waited.
fn check_data<T: Tables>(
    tables: &T,
    rollout: &Rollout,
    deployment: &Deployment,
    release: &Release,
) -> Result<(), RuleError> {
    if rollout.purpose == Purpose::Rollback || rollout.clearance.allows_data_loss {
        return Ok(());
    }
    data_at_risk::check_deploy(tables, deployment, release)
}

/// Rejects the start of a rollout that waits for anything but its plan.
fn check_unblocked(rollout: &Rollout, reason: Option<BlockReason>) -> Result<(), RuleError> {
    let subject = Subject::Rollout(rollout.id);
    let rejection = match reason {
        Some(BlockReason::Planning) | None => return Ok(()),
        Some(BlockReason::Rollout(holder)) => {
            Rejection::Held { subject, holder: Subject::Rollout(holder) }
        }
        Some(BlockReason::Frozen(_)) => {
            Rejection::Frozen(Subject::Environment(rollout.environment.clone()))
        }
        // The plan was made before the restart or freeze window began, or before the environment's
        // protection became stricter.
        Some(
            BlockReason::Restart
            | BlockReason::Withdrawal { .. }
            | BlockReason::Accessory { .. }
            | BlockReason::Transfer(_)
            | BlockReason::Snapshot { .. }
            | BlockReason::Rehearsal
            | BlockReason::RehearsalDoubts
            | BlockReason::Window { .. }
            | BlockReason::Promotion(_)
            | BlockReason::Approval { .. },
        ) => Rejection::PlanOutdated(subject),
    };
    Err(rejection.into())
}

/// Saves a rollout that has just started, and begins its migration or its switch if it has one.
fn begin_first_step<T: Tables>(
    context: &mut Context<'_, T>,
    mut rollout: Rollout,
) -> Result<Subject, RuleError> {
    let first = rollout.present_step().map(|step| step.gate);
    let Some(gate) = first.filter(|gate| gate.is_preparation()) else {
        return save(context, rollout);
    };

    // Save the rollout first, because choosing the migration's target reads the stored plan.
    rollout.gate = gate;
    let id = rollout.id;
    save(context, rollout)?;
    let mut rollout = context.rollout_head(id)?;
    switch::begin_stage(context, &rollout)?;
    task::lifecycle::begin_step(context, &mut rollout)?;
    save_head(context, rollout)
}

/// Cancels a rollout that cannot be planned, for example because its release has been quarantined
/// in the meantime.
pub(super) fn reject<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    rejection: &Rejection,
) -> Result<Subject, RuleError> {
    let rollout = open(context, id, RefusedStep::Reject)?;
    if rollout.state != RolloutState::Blocked {
        return Err(illegal(&rollout, RefusedStep::Reject));
    }
    cancel(context, rollout, rejection.clone())
}

pub(super) fn cancel<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: Rollout,
    rejection: Rejection,
) -> Result<Subject, RuleError> {
    end(context, rollout, RolloutState::Canceled, Some(EndReason::Rejected(Box::new(rejection))))
}

/// Takes over the targets that the `open` rollout has changed. Targets that `open` left at risk
/// stay at risk.
fn take_over(rollout: &mut Rollout, open: &Rollout, members: &RoaringBitmap) {
    rollout.before = assigned_before(open, members);
    rollout.sets.disturbed = availability::left_behind(open, rollout, members);
    let touched = rollout.touched();
    rollout.sets.not_serving = &open.sets.not_serving & &touched;
    rollout.sets.down_before = &open.sets.down_before & &touched;
}

/// The `members` that are assigned a release other than the stable one: those that `rollout`
/// changed, and those that it took over. A target that has left the environment is omitted. If it
/// returns, it gets the stable release like any target that joins.
fn assigned_before(rollout: &Rollout, members: &RoaringBitmap) -> PreviousAssignments {
    let mut assigned: BTreeMap<Option<ReleaseId>, RoaringBitmap> = BTreeMap::new();
    let moved = &rollout.sets.changed - &rollout.sets.reverted;
    for (release, targets) in &rollout.before {
        *assigned.entry(release.clone()).or_default() |=
            &(targets - &rollout.sets.changed) - &rollout.sets.reverted;
    }
    *assigned.entry(Some(rollout.release.clone())).or_default() |= moved;
    for targets in assigned.values_mut() {
        *targets &= members;
    }
    assigned.retain(|release, targets| *release != rollout.stable && !targets.is_empty());
    assigned.into_iter().collect()
}

/// Ends the running rollout so that the rollback can replace it, and quarantines the releases that
/// the rollback leaves.
fn preempt<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    rollback: &Rollout,
) -> Result<(), RuleError> {
    let why = rollback.start_reason.why().cloned();
    let mut gone_back_from: Vec<(ReleaseId, RolloutId)> = Vec::new();
    if let Some(id) = deployment.rollout {
        let mut open = context.rollout(id)?;
        if open.release != rollback.release && open.has_tried_release() {
            gone_back_from.push((open.release.clone(), id));
        }
        open.preempted_by = Some(rollback.id);
        let reason = EndReason::Preempted { by: rollback.id, why: why.clone() };
        end(context, open, RolloutState::Preempted, Some(reason))?;
        *deployment = context.deployment(&deployment.environment, &deployment.pipeline)?;
    }

    if let StartReason::Watch { rollout, evidence } = &rollback.start_reason {
        let watched = context.rollout_head(*rollout)?;
        let evidence = (**evidence).clone();
        let reason = RollbackReason::Verdict { wave: watched.wave, gate: Gate::Analysis, evidence };
        quarantine(context, deployment, &watched.release, watched.id, reason)?;
    }

    let stable = deployment.stable.clone().filter(|stable| *stable != rollback.release);
    let was_working = is_stable_working(context.tables, deployment)?;
    gone_back_from.extend(stable.clone().map(|stable| (stable, rollback.id)));
    for (release, rollout) in gone_back_from {
        let reason = RollbackReason::Requested { by: rollback.by.clone(), why: why.clone() };
        quarantine(context, deployment, &release, rollout, reason)?;
    }

    // If this rollback turns out to be the mistake, the release that it leaves is the way back.
    let is_left = |quarantined: &&mut Quarantined| {
        quarantined.rollout == rollback.id && Some(&quarantined.release) == stable.as_ref()
    };
    if let Some(left) = deployment.quarantined.iter_mut().find(is_left) {
        left.was_working = was_working;
    }
    Ok(())
}
