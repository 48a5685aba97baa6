//! Moves traffic between releases. Every change of a deployment's [`Split`] is made here, as part
//! of the command that causes it.

use roaring::RoaringBitmap;
use swell_analysis::{Shares, Weight};
use swell_pipeline_file::AnalysisMode;
use swell_records::{
    event::{DataKey, EventKind},
    failing_requests::{FailingRequests, LastMinute},
    fleet::{lost_of, members},
    gate::Gate,
    rejection::RuleError,
    release::Release,
    rollout::{
        Deployment, PauseReason, Purpose, Rollout, RolloutHead, Round, Split, SplitPhase,
        StartReason, Trial, Unsplit,
        finding::{Finding, FindingKind, Rates},
        split::splittable,
        state::BakeFit,
        watch::{PROBATION_MAX, WITHDRAWALS_MAX, Watch, WatchPhase},
    },
    tables::{Tables, key},
};
use swell_values::{
    check::{Check, is_enforced},
    digest::Digest,
    ids::{EnvironmentName, PipelineName, ReleaseId, RolloutId},
    subject::Subject,
    units::{Millis, Timestamp},
};

use crate::{
    context::Context,
    rollout::{
        migration::may_have_changed_data,
        warm::{is_warm_enough, outdated_targets},
    },
    workload::precedence::{self, Activity},
};

/// The bake time divided by this number is the warm-up, in which latency is not judged because
/// caches are cold.
const WARM_UP_SHARE: u64 = 5;
const WARM_UP_MAX: Millis = Millis::from_secs(30);
/// The bake of a quiet site may end after half a minute.
const SHORT_WARM_UP_MAX: Millis = Millis::from_secs(10);

/// The least warm time that is left after a withdrawal. It is enough for another one to begin.
const WARM_EXTENSION: Millis = Millis::from_secs(120);

/// Sets up the split for a rollout that starts. A deploy begins at weight 0, and stops the warm
/// release that the previous deploy left running.
pub(super) fn start<T: Tables>(
    context: &Context<'_, T>,
    deployment: &mut Deployment,
    rollout: &RolloutHead,
    release: &Release,
    secret: Digest,
    recent: Option<LastMinute>,
) -> Result<(), RuleError> {
    let before = deployment.split.take();
    if rollout.purpose == Purpose::Rollback {
        deployment.split = before
            .filter(|split| split.phase == SplitPhase::Withdrawn && split.new != rollout.release);
        deployment.recall.take_if(|recall| recall.new == rollout.release);
        watch_rollback(deployment, rollout);
    } else {
        deployment.recall = None;
        let earlier = deployment.watch.take();
        let fallback = fallback_of(context, rollout, earlier.as_deref(), recent)?;
        let watch = watch_of_deploy(rollout, earlier, recent, context.at);
        deployment.watch = watch.map(|watch| Box::new(Watch { fallback, ..watch }));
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
    Ok(())
}

/// The last release that had users, if the one that `rollout` replaces is on probation and has had
/// none lately. `earlier` is the watch over that one.
fn fallback_of<T: Tables>(
    context: &Context<'_, T>,
    rollout: &RolloutHead,
    earlier: Option<&Watch>,
    recent: Option<LastMinute>,
) -> Result<Option<ReleaseId>, RuleError> {
    let is_unused = recent.is_some_and(|it| it.serving.requests == it.serving.errors);
    let Some(earlier) = earlier else { return Ok(None) };
    let is_untried = earlier.probation_until.is_some()
        && rollout.stable.as_ref() == Some(&earlier.new)
        && earlier.task.is_none()
        && earlier.old_is_worse.is_none();
    if !is_unused || !is_untried {
        return Ok(None);
    }

    let Some(its_deploy) = context.tables.get::<RolloutHead>(&key(earlier.rollout.0))? else {
        return Ok(None);
    };
    if its_deploy.settings.irreversible || may_have_changed_data(context.tables, &its_deploy)? {
        return Ok(None);
    }
    let fallback = earlier.fallback.as_ref().unwrap_or(&earlier.old);
    Ok((*fallback != rollout.release).then(|| fallback.clone()))
}

/// The watch over a deploy that begins `now`. None if there are no requests or no earlier release.
fn watch_of_deploy(
    rollout: &RolloutHead,
    earlier: Option<Box<Watch>>,
    recent: Option<LastMinute>,
    now: Timestamp,
) -> Option<Watch> {
    let has_both = matches!(
        rollout.settings.unsplit,
        None | Some(Unsplit::InPlace | Unsplit::Rolling | Unsplit::OldRelease | Unsplit::Switch)
    );
    if !has_both || rollout.pipeline.is_accessory() {
        return None;
    }

    let mut watch = Watch::new(rollout.id, rollout.stable.clone()?, rollout.release.clone());
    watch.probation_until = Some(now.plus(PROBATION_MAX));
    if let Some(recent) = recent {
        watch.usual = recent.serving;
        watch.usual_of_callees = recent.callees;
    }
    if rollout.settings.fit == Some(BakeFit::Outage) {
        watch.old_is_worse = Some(Rates { old: watch.usual, ..Rates::default() });
    }
    // The release has had its test, so that users cannot swing back and forth. The outage that
    // cleared it goes on, and is not what is usual.
    if matches!(rollout.start_reason, StartReason::Cleared(_)) {
        watch.withdrawals = WITHDRAWALS_MAX;
        if let Some(earlier) = earlier {
            watch.usual = earlier.usual;
            watch.finding = earlier.finding;
        }
    }
    Some(watch)
}

/// Turns the watch to the rollback that begins. It keeps what it knows of the same two releases.
fn watch_rollback(deployment: &mut Deployment, rollback: &RolloutHead) {
    let known = deployment.watch.take().filter(|watch| watch.old == rollback.release);
    let left = rollback.stable.clone().filter(|stable| *stable != rollback.release);
    let fresh = left.map(|left| Box::new(Watch::new(rollback.id, rollback.release.clone(), left)));
    deployment.watch = known.or(fresh).filter(|watch| !watch.new.pipeline.is_accessory());
    note_going_back(deployment);
}

fn note_going_back(deployment: &mut Deployment) {
    let Some(watch) = &mut deployment.watch else { return };
    if !matches!(watch.phase, WatchPhase::WentBack { .. }) {
        watch.phase = WatchPhase::WentBack { tested: None };
        watch.steps += 1;
        let is_untested = |finding: &Finding| matches!(finding.kind, FindingKind::Untested(_));
        watch.finding.take_if(|finding| finding.migration.is_none() || is_untested(finding));
    }
    watch.probation_until = None;
    watch.cold_split = None;
}

fn has_fuse(rollout: &RolloutHead) -> bool {
    !rollout.settings.irreversible && rollout.settings.analysis.mode == AnalysisMode::Enforce
}

/// Gives the new release the share of traffic that the current step sets, and begins a round of
/// analysis if the step has one. A suspect release gets no traffic, and neither does one
/// whose bake is interrupted.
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

    let pause = rollout.paused.as_ref().map(|pause| &pause.reason);
    if !matches!(pause, Some(PauseReason::Suspect(_))) && !rollout.is_interrupted() {
        trial = trial_of(rollout, &present(context, rollout)?);
        if rollout.pending.contains(&Gate::Analysis) {
            trial.round = Some(begin_round(split, rollout, region_of(rollout), warm_up(rollout)));
        }
    }
    split.has_fuse = has_fuse(rollout);
    enter(context, split, rollout.id, SplitPhase::Trial(trial));
    if rollout.present_step().is_some_and(|step| step.weight == Weight::ALL) {
        note_switch(&mut deployment, context.at);
    }
    context.put_deployment(&mut deployment)
}

fn warm_up(rollout: &RolloutHead) -> Millis {
    let settings = &rollout.settings;
    let may_be_short = settings.ends_by_evidence && settings.fit.is_some();
    let most = if may_be_short { SHORT_WARM_UP_MAX } else { WARM_UP_MAX };
    Millis(settings.bake.0 / WARM_UP_SHARE).min(most)
}

/// Takes all users off the new release for a withdrawal.
pub(super) fn suspend<T: Tables>(context: &mut Context<'_, T>, deployment: &mut Deployment) {
    let Some(split) = &mut deployment.split else { return };
    let phase = match split.phase {
        SplitPhase::Trial(_) => SplitPhase::Trial(Trial::default()),
        SplitPhase::Complete { until } => SplitPhase::Suspended { trial: Trial::default(), until },
        SplitPhase::Suspended { .. } | SplitPhase::Withdrawn => return,
    };
    enter(context, split, split.rollout, phase);
}

/// Gives all users back to a stable release that was withdrawn.
pub(super) fn end_suspension<T: Tables>(context: &mut Context<'_, T>, deployment: &mut Deployment) {
    if let Some(split) = &mut deployment.split
        && let SplitPhase::Suspended { until, .. } = split.phase
    {
        enter(context, split, split.rollout, SplitPhase::Complete { until });
        extend_warm_time(deployment, context.at);
    }
}

/// Ends a withdrawal without a conclusion, because something else decides about the users.
fn abandon_withdrawal(deployment: &mut Deployment) {
    if let Some(watch) = &mut deployment.watch
        && let WatchPhase::Withdrawn(_) = watch.phase
    {
        watch.phase = WatchPhase::Watching;
        watch.steps += 1;
    }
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

/// Tells the watch that the new release has all users, so that it no longer sees the old one.
fn note_switch(deployment: &mut Deployment, now: Timestamp) {
    let Some(watch) = &mut deployment.watch else { return };
    if watch.switched_at.is_some() {
        return;
    }
    watch.switched_at = Some(now);
    // What a migration has broken stays broken. An old release that was only overloaded may be
    // tried again.
    match watch.lasting_finding() {
        Some(finding) if finding.kind == FindingKind::MigrationBrokeOld => {
            watch.old_is_worse = Some(finding.rates);
        }
        Some(finding) if finding.kind == FindingKind::OldIsWorse && finding.migration.is_none() => {
            watch.old_is_worse = None;
        }
        _ => {}
    }
}

/// Gives all traffic to the release of a rollout that has just been deployed, and keeps the old
/// release warm, unless its instances hold an old password.
pub(super) fn complete<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    rollout: &RolloutHead,
) -> Result<(), RuleError> {
    if rollout.purpose == Purpose::Deploy {
        note_switch(deployment, context.at);
    }
    let is_held = deployment.rollback.is_some();
    let is_outdated = !outdated_targets(context.tables, deployment)?.is_empty();
    let Some(split) =
        deployment.split.as_mut().filter(|split| split.rollout == rollout.id && !is_held)
    else {
        return Ok(());
    };
    let keep_warm =
        context.release(&rollout.release)?.file.deploy_to(&rollout.environment).keep_warm;
    enter(context, split, rollout.id, SplitPhase::Complete { until: context.at.plus(keep_warm) });
    if keep_warm == Millis(0) || is_outdated {
        put_split_away(deployment);
    }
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
    let is_watched = deployment.watch.as_ref().is_some_and(|watch| watch.rollout == rollout.id);
    if rollout.purpose == Purpose::Rollback && rollout.started_at.is_some() {
        deployment.watch = None;
        deployment.recall = None;
    } else if is_watched {
        note_going_back(deployment);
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
    abandon_withdrawal(deployment);
    let Some(split) = &deployment.split else { return Ok(()) };
    let phase = match split.phase {
        SplitPhase::Complete { until } | SplitPhase::Suspended { until, .. }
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

/// Ends the split, and keeps it for a withdrawal during the probation.
fn put_split_away(deployment: &mut Deployment) {
    let split = deployment.split.take();
    if let Some(watch) = &mut deployment.watch {
        let may_withdraw =
            watch.probation_until.is_some() || matches!(watch.phase, WatchPhase::Returned(_));
        let split = split.filter(|split| may_withdraw && split.rollout == watch.rollout);
        watch.cold_split = split.map(Box::new);
    }
}

/// Stops the warm release of `deployment`, if there is one.
pub(super) fn end_warm_time<T: Tables>(context: &mut Context<'_, T>, deployment: &mut Deployment) {
    if let Some(split) = deployment.split.as_ref().filter(|split| split.warm_until().is_some()) {
        let event = context.event(
            Subject::Environment(deployment.environment.clone()),
            EventKind::EnvironmentWarmTimeEnded,
        );
        event.data(DataKey::Pipeline, &deployment.pipeline).data(DataKey::Release, &split.old);
        put_split_away(deployment);
    }
}

/// Stops the old release of a deploy that has ended, even if a withdrawal has users on it.
pub(super) fn drop_old_release<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
) {
    if deployment.rollout.is_none() {
        abandon_withdrawal(deployment);
        deployment.recall = None;
    }
    end_suspension(context, deployment);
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
/// holds the environment's members that are not lost.
///
/// The new release gets all traffic in regions that have passed, and none in later regions. No
/// weight exceeds the share of targets that are healthy on the new release.
fn trial_of(rollout: &Rollout, present: &RoaringBitmap) -> Trial {
    let mut trial = Trial::default();
    let mut first_wave = 0;
    let mut weighted = 0;
    let mut all_healthy = 0;
    let mut all = 0;
    for waves in rollout.plan.waves.chunk_by(|one, next| one.region == next.region) {
        let planned = match rollout.wave as usize {
            wave if wave < first_wave => Weight::ZERO,
            wave if wave >= first_wave + waves.len() => Weight::ALL,
            _ => rollout.present_step().map_or(Weight::ZERO, |step| step.weight),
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
