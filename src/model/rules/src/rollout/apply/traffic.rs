//! Moves traffic between releases. Every change of a deployment's [`Split`] is made here, as part
//! of the command that causes it.

use roaring::RoaringBitmap;
use swell_analysis::{Shares, Weight};
use swell_pipeline_file::AnalysisMode;
use swell_records::{
    event::{DataKey, EventKind},
    failing_requests::{FailingRequests, FailureRate},
    fleet::{lost_of, members},
    gate::Gate,
    rejection::RuleError,
    release::Release,
    rollout::{
        Deployment, PauseReason, Purpose, Rollout, RolloutHead, Round, Split, SplitPhase, Trial,
        split::splittable, watch::Watch,
    },
    tables::Tables,
};
use swell_values::{
    check::{Check, is_enforced},
    digest::Digest,
    ids::{EnvironmentName, PipelineName, RolloutId},
    subject::Subject,
    units::{Millis, Timestamp},
};

use crate::{
    context::Context,
    rollout::warm::{is_warm_enough, old_password_targets},
    workload::precedence::{self, Activity},
};

/// The bake time divided by this number is the warm-up, in which latency is not judged because
/// caches are cold.
const WARM_UP_SHARE: u64 = 5;
const WARM_UP_MAX: Millis = Millis::from_secs(30);

/// The least warm time that is left after a recheck. It is enough for another one to begin.
const WARM_EXTENSION: Millis = Millis::from_secs(120);

/// Sets up the split for a rollout that starts. A deploy begins at weight 0, and stops the warm
/// release that the previous deploy left running.
pub(super) fn start<T: Tables>(
    context: &Context<'_, T>,
    deployment: &mut Deployment,
    rollout: &RolloutHead,
    release: &Release,
    secret: Digest,
    usual: FailureRate,
) -> Result<(), RuleError> {
    let before = deployment.split.take();
    if rollout.purpose == Purpose::Rollback {
        deployment.split = before
            .filter(|split| split.phase == SplitPhase::Withdrawn && split.new != rollout.release);
    } else {
        deployment.watch = None;
    }

    if rollout.settings.unsplit.is_some() {
        return Ok(());
    }
    let Some(old) = rollout.stable.as_ref() else {
        return Ok(());
    };
    let settings = &rollout.settings;
    deployment.split = Some(Split {
        rollout: rollout.id,
        old: old.clone(),
        new: rollout.release.clone(),
        services: splittable(&context.release(old)?.file, &release.file).unwrap_or_default(),
        secret,
        sticky: release.file.deploy_to(&rollout.environment).sticky,
        is_irreversible: settings.irreversible,
        has_fuse: has_fuse(rollout),
        rounds: 0,
        phase: SplitPhase::Trial(Trial::default()),
    });
    deployment.watch = Some(Box::new(Watch {
        rollout: rollout.id,
        old: old.clone(),
        new: rollout.release.clone(),
        usual,
        switched_at: None,
        task: None,
        rechecks: 0,
        last_recheck: None,
        outcome: None,
        concluded_at: None,
    }));
    Ok(())
}

fn has_fuse(rollout: &RolloutHead) -> bool {
    !rollout.settings.irreversible && rollout.settings.analysis.mode == AnalysisMode::Enforce
}

/// Gives the new release the share of traffic that the current step sets, and begins a round of
/// analysis if the step has one. A suspect release gets no traffic.
pub(super) fn shift<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &Rollout,
) -> Result<(), RuleError> {
    let mut deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    // A rollback that waits for its plan has taken the traffic already.
    let is_held = deployment.rollback.is_some();
    let Some(split) =
        deployment.split.as_mut().filter(|split| split.rollout == rollout.id && !is_held)
    else {
        return Ok(());
    };
    let mut trial = Trial::default();

    if !matches!(rollout.paused.as_ref().map(|pause| &pause.reason), Some(PauseReason::Suspect(_)))
    {
        trial = trial_of(rollout, &present(context, rollout)?, Weight::ALL);
        if rollout.pending.contains(&Gate::Analysis) {
            let warm_up = Millis(rollout.settings.bake.0 / WARM_UP_SHARE).min(WARM_UP_MAX);
            trial.round = Some(begin_round(split, rollout, region_of(rollout), warm_up));
        }
    }
    split.has_fuse = has_fuse(rollout);
    enter(context, split, rollout.id, SplitPhase::Trial(trial));
    if rollout.present_step().is_some_and(|step| step.weight == Weight::ALL) {
        note_switch(&mut deployment, context.at);
    }
    context.put_deployment(&mut deployment)
}

/// Limits the new release to `most` of the users for a recheck, or lifts the limit with
/// [`Weight::ALL`]. Returns the number of the round that begins.
pub(super) fn limit<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    head: &RolloutHead,
    most: Weight,
) -> Result<u32, RuleError> {
    let Some(split) = &mut deployment.split else { return Ok(0) };
    let mut round = begin_round(split, head, None, Millis(0));
    let phase = match split.phase {
        SplitPhase::Withdrawn => SplitPhase::Withdrawn,
        SplitPhase::Trial(_) => {
            let rollout = context.rollout(head.id)?;
            round.region = region_of(&rollout);
            let trial = trial_of(&rollout, &present(context, head)?, most);
            SplitPhase::Trial(Trial { round: Some(round), ..trial })
        }
        SplitPhase::Recheck { until, .. } if most == Weight::ALL => SplitPhase::Complete { until },
        SplitPhase::Complete { until } | SplitPhase::Recheck { until, .. } => {
            let overall = Shares { weight: most, paired: Weight::ALL };
            let trial = Trial { overall, round: Some(round), ..Trial::default() };
            SplitPhase::Recheck { trial, until }
        }
    };

    // A surge would blow the fuse, because the old release has less of the load.
    split.has_fuse = most == Weight::ALL && has_fuse(head);
    enter(context, split, head.id, phase);
    Ok(split.rounds)
}

/// Keeps a warm release for at least [`WARM_EXTENSION`] from `now`.
pub(super) fn extend_warm_time(deployment: &mut Deployment, now: Timestamp) {
    if let Some(Split { phase: SplitPhase::Complete { until }, .. }) = &mut deployment.split {
        *until = now.plus(WARM_EXTENSION).max(*until);
    }
}

fn begin_round(
    split: &mut Split,
    rollout: &RolloutHead,
    region: Option<String>,
    warm_up: Millis,
) -> Round {
    split.rounds += 1;
    Round { first: split.rounds, region, limits: rollout.settings.analysis.limits(), warm_up }
}

fn region_of(rollout: &Rollout) -> Option<String> {
    rollout.plan.waves.get(rollout.wave as usize)?.region.clone()
}

/// The environment's members that are not lost.
fn present<T: Tables>(
    context: &Context<'_, T>,
    rollout: &RolloutHead,
) -> Result<RoaringBitmap, RuleError> {
    let members = members(context.tables, &rollout.environment)?;
    Ok(&members - lost_of(context.tables, &members)?)
}

/// Opens the watch, because the new release has all users.
fn note_switch(deployment: &mut Deployment, now: Timestamp) {
    if let Some(watch) = &mut deployment.watch {
        watch.switched_at.get_or_insert(now);
    }
}

/// Gives all traffic to the release of a rollout that has just been deployed, and keeps the old
/// release warm, unless its instances hold an old password.
pub(super) fn complete<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    rollout: &RolloutHead,
) -> Result<(), RuleError> {
    let is_held = deployment.rollback.is_some();
    let holds_old_password = !old_password_targets(context.tables, deployment)?.is_empty();
    let Some(split) =
        deployment.split.as_mut().filter(|split| split.rollout == rollout.id && !is_held)
    else {
        return Ok(());
    };
    let keep_warm =
        context.release(&rollout.release)?.file.deploy_to(&rollout.environment).keep_warm;
    enter(context, split, rollout.id, SplitPhase::Complete { until: context.at.plus(keep_warm) });
    deployment.split.take_if(|_| keep_warm == Millis(0) || holds_old_password);
    note_switch(deployment, context.at);
    Ok(())
}

/// Takes all traffic away from the release of a rollout that starts rolling back or is canceled.
pub(super) fn withdraw<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    rollout: &RolloutHead,
) {
    if let Some(split) = deployment.split.as_mut().filter(|split| split.rollout == rollout.id) {
        enter(context, split, rollout.id, SplitPhase::Withdrawn);
    }
    // A rollback that took the traffic from the stable release gives it back, unless another
    // rollback is also leaving that release.
    let is_only_rollback = rollout.purpose == Purpose::Rollback
        && deployment.rollback.is_none_or(|waiting| waiting == rollout.id)
        && deployment.rollout.is_none_or(|running| running == rollout.id);
    let stable = deployment.stable.as_ref();
    deployment.split.take_if(|split| {
        is_only_rollback && split.phase == SplitPhase::Withdrawn && Some(&split.new) == stable
    });
}

/// Moves the traffic when a rollback is created. During a trial, the new release loses its traffic.
/// After a deploy, the traffic returns to the warm release if enough of its instances are ready.
/// Only the second case reads targets, at one record for each 1,024 of them.
pub(super) fn roll_back<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    rollback: &RolloutHead,
) -> Result<(), RuleError> {
    let Some(split) = &deployment.split else { return Ok(()) };
    let phase = match split.phase {
        SplitPhase::Complete { until } | SplitPhase::Recheck { until, .. }
            if split.old != rollback.release || !is_warm_enough(context.tables, deployment)? =>
        {
            SplitPhase::Complete { until }
        }
        _ => SplitPhase::Withdrawn,
    };
    if let Some(split) = &mut deployment.split {
        enter(context, split, rollback.id, phase);
    }
    Ok(())
}

/// Stops the warm release of `deployment`, if there is one.
pub(super) fn end_warm_time<T: Tables>(context: &mut Context<'_, T>, deployment: &mut Deployment) {
    if let Some(split) = deployment.split.take_if(|split| split.warm_until().is_some()) {
        let event = context.event(
            Subject::Environment(deployment.environment.clone()),
            EventKind::EnvironmentWarmTimeEnded,
        );
        event.data(DataKey::Pipeline, &deployment.pipeline).data(DataKey::Release, &split.old);
    }
}

/// Stops the old release of a deploy that has ended, even if a recheck has users on it.
pub(super) fn drop_old_release<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
) {
    if let Some(split) = &mut deployment.split
        && let SplitPhase::Recheck { until, .. } = split.phase
    {
        enter(context, split, split.rollout, SplitPhase::Complete { until });
    }
    end_warm_time(context, deployment);
}

/// Stops the warm release that `rollout` left running. Does nothing if the split now belongs to
/// another rollout.
pub(crate) fn stop_warm_release<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    pipeline: &PipelineName,
    rollout: RolloutId,
) -> Result<Subject, RuleError> {
    let mut deployment = context.deployment(name, pipeline)?;
    if deployment.split.as_ref().is_some_and(|split| split.rollout == rollout)
        && precedence::allows(&deployment, Activity::WarmStop)
    {
        end_warm_time(context, &mut deployment);
        context.put_deployment(&mut deployment)?;
    }
    Ok(Subject::Environment(name.clone()))
}

/// Records that a deployment has started or stopped failing its users' requests.
pub(crate) fn record_failing_requests<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    pipeline: &PipelineName,
    failing: Option<FailingRequests>,
) -> Result<Subject, RuleError> {
    let mut deployment = context.deployment(name, pipeline)?;
    let subject = Subject::Environment(name.clone());
    if !deployment.is_in_use() && failing.is_some() || deployment.failing == failing {
        return Ok(subject);
    }

    let before = std::mem::replace(&mut deployment.failing, failing);
    context.put_deployment(&mut deployment)?;
    if before.is_some() == failing.is_some() {
        return Ok(subject);
    }

    let kind = if failing.is_some() {
        EventKind::EnvironmentRequestsFailing
    } else {
        EventKind::EnvironmentRequestsRecovered
    };
    let event = context.event(subject.clone(), kind).data(DataKey::Pipeline, pipeline);
    if let Some(FailingRequests { requests, errors, .. }) = failing {
        event.data(DataKey::Requests, requests).data(DataKey::Failed, errors);
    }
    Ok(subject)
}

/// Changes the phase of the split. If that moves traffic, appends an event to the rollout `by`.
fn enter<T: Tables>(
    context: &mut Context<'_, T>,
    split: &mut Split,
    by: RolloutId,
    phase: SplitPhase,
) {
    let before: Weight = split.weight();
    split.phase = phase;
    if split.weight() != before {
        let event = context.event(Subject::Rollout(by), EventKind::RolloutTrafficShifted);
        event.data(DataKey::Release, &split.new).data(DataKey::Traffic, split.weight());
    }
}

/// The traffic shares for the current step of `rollout`, without a round of analysis. `present`
/// holds the environment's members that are not lost, and `most` limits the step's share.
///
/// The new release gets all traffic in regions that have passed, and none in later regions. No
/// weight exceeds the share of targets that are healthy on the new release.
pub(crate) fn trial_of(rollout: &Rollout, present: &RoaringBitmap, most: Weight) -> Trial {
    let mut trial = Trial::default();
    let mut first_wave = 0;
    let mut weighted = 0;
    let mut all_healthy = 0;
    let mut all = 0;
    for waves in rollout.plan.waves.chunk_by(|one, next| one.region == next.region) {
        let planned = match rollout.wave as usize {
            wave if wave < first_wave => Weight::ZERO,
            wave if wave >= first_wave + waves.len() => Weight::ALL,
            _ => rollout.present_step().map_or(Weight::ZERO, |step| step.weight.min(most)),
        };
        first_wave += waves.len();

        let targets = waves.iter().fold(RoaringBitmap::new(), |all, wave| all | &wave.targets);
        let targets = (targets & present) - &rollout.sets.left_out;
        let healthy = targets.intersection_len(&rollout.sets.healthy);
        let paired = Weight::of(healthy, targets.len());
        let shares = Shares {
            weight: if is_enforced(Check::HealthyShare) { planned.min(paired) } else { planned },
            paired,
        };

        trial.regions.extend(waves[0].region.clone().map(|region| (region, shares)));
        weighted += u64::from(shares.weight.0) * targets.len();
        all_healthy += healthy;
        all += targets.len();
    }

    let paired = Weight::of(all_healthy, all);
    trial.overall =
        Shares { weight: Weight::of(weighted, all * u64::from(Weight::ALL.0)).min(paired), paired };
    trial
}
