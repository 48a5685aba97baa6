//! Creates rollouts, at a person's request or after a push to a branch that is deployed
//! automatically. A new rollout waits until the leader has planned it.

use swell_records::{
    build::{Build, Cause},
    event::{DataKey, EventKind},
    fleet::Environment,
    gate::Gate,
    protection::Statement,
    rejection::{InvalidValue, Rejection, RuleError},
    release::{Artifact, Release, release_key},
    rollout::{
        BlockReason, Deployment, EndReason, OpenRollout, Purpose, Quarantined, RollbackReason,
        Rollout, RolloutHead, RolloutState, Rotation, StartReason, deployments_of,
        running_rollback,
    },
    tables::{Tables, key},
};
use swell_values::{
    digest::Digest,
    ids::{EnvironmentName, ReleaseId, RolloutId},
    principal::Principal,
    subject::Subject,
    units::Millis,
};

use super::{
    event_reason::EventReason,
    hold,
    steps::{clear_quarantine, end, named_event, save},
    traffic,
};
use crate::{
    artifact::duplicates,
    authorization::{cache_trust, policy::check_request},
    context::Context,
    control_plane::detachment,
    rollout::planning::{blocked, check_release, check_requested_release, settings},
    workload::{
        data_at_risk,
        secret::{pins, versions::Pins},
    },
};

/// Once this many releases are quarantined, those whose artifact was deleted are dropped from the
/// list. They cannot be deployed anyway.
const QUARANTINED_PRUNE_FROM: usize = 50;

pub(crate) struct Request<'a> {
    pub environment: &'a EnvironmentName,
    pub release: &'a ReleaseId,
    pub purpose: Purpose,
    pub reason: StartReason,
    pub if_plan: Option<Digest>,
    /// Whether to deploy the release even if it is quarantined in another environment.
    pub is_forced: bool,
    /// Whether to deploy the release even if that discards a database file.
    pub allows_data_loss: bool,
    pub by: Principal,
    /// The secret versions that the release keeps, instead of getting the current ones.
    pub kept_secrets: Pins,
}

/// Creates a rollout in the blocked state, where it waits for its plan and for anything else that
/// blocks it. If a rollback is requested while a rollback to the same release is running, returns
/// the running one instead.
///
/// The cost does not grow with the size of the environment, except for a rollback to the warm
/// release.
pub(crate) fn create<T: Tables>(
    context: &mut Context<'_, T>,
    request: Request<'_>,
) -> Result<Subject, RuleError> {
    let environment = context.environment(request.environment)?;
    let release = context.release(request.release)?;
    let mut deployment = context.deployment(request.environment, &release.id.pipeline)?;
    let cleared = check_admitted(context.tables, &environment, &release, &deployment, &request)?;
    if request.is_forced && request.reason.why().is_none() {
        return Err(InvalidValue::ForceWithoutReason.into());
    }

    let mut clearance = check_request(
        context.tables,
        &environment,
        &release,
        request.purpose,
        request.is_forced,
        Some(&request.by),
        context.steady,
    )?;

    clearance.authors = clearance.authors.and(&request.by);
    if let StartReason::NeededBy(deploy) = request.reason {
        // The approvers of that deploy have seen the accessory in its file.
        clearance = *context.rollout_head(deploy)?.clearance;
        clearance.rotated_secrets.clear();
        clearance.rehearsal = None;
    }
    if let StartReason::Cleared(earlier) = request.reason {
        // These are the bytes that were approved.
        let earlier = context.rollout_head(earlier)?.clearance;
        clearance.approvals = earlier.approvals;
        clearance.promotion = earlier.promotion;
    }
    clearance.allows_data_loss = request.allows_data_loss;
    if request.purpose == Purpose::Deploy && !request.allows_data_loss {
        data_at_risk::check_deploy(context.tables, &deployment, &release)?;
    }

    if request.purpose == Purpose::Rollback
        && let Some(same) = running_rollback(context.tables, &deployment)?
            .filter(|rollback| rollback.release == *request.release)
    {
        return Ok(Subject::Rollout(same.id));
    }
    if environment.target_count == 0 {
        return Err(Rejection::NoTargets(Subject::Environment(environment.name)).into());
    }

    let total = u32::try_from(environment.target_count).unwrap_or(u32::MAX);
    // The settings are computed again when the rollout starts. The plan excludes cordoned targets,
    // so its total may be lower.
    let settings = settings(
        context.tables,
        &release,
        &environment,
        Some(&deployment),
        request.purpose,
        total,
    )?;

    // Nothing may be rejected below this line. If an automatic rollout is rejected, the rest of its
    // command is still applied, so a rejection must come before any change.
    let id = RolloutId(context.cluster.next_rollout);
    context.cluster.next_rollout += 1;

    let mut rollout = Rollout::new(RolloutHead {
        id,
        pipeline: release.id.pipeline.clone(),
        environment: request.environment.clone(),
        release: request.release.clone(),
        stable: deployment.stable.clone(),
        purpose: request.purpose,
        state: RolloutState::Blocked,
        findings: Box::default(),
        blocked: None,
        paused: None,
        settings,
        wave: 0,
        step: 0,
        gate: Gate::Convergence,
        pending: Vec::new(),
        tasks: Vec::new(),
        clearance: Box::new(clearance),
        elapsed: Millis(0),
        preempted_by: None,
        start_reason: request.reason,
        if_plan: request.if_plan,
        rollback_reason: None,
        end_reason: None,
        by: request.by,
        created_at: context.at,
        started_at: None,
        ended_at: None,
        revision: context.index,
        counts: Default::default(),
        failures_kept: 0,
        unsettled_chunks: Some(Default::default()),
        before_releases: Vec::new(),
    });

    rollout.blocked = blocked(&environment, Some(&deployment), &rollout, context.at)
        .or(Some(BlockReason::Planning));
    context.tables.put(&OpenRollout::of(&rollout))?;
    announce(context, &rollout, request.is_forced);
    pins::pin(context, &release, &rollout, &deployment, request.kept_secrets)?;
    take_place(context, &rollout, &mut deployment)?;
    if let Some(cleared) = cleared {
        clear_quarantine(context, &mut deployment, &cleared);
    }
    enqueue(context, rollout, deployment)
}

/// Checks the release, and returns the one whose quarantine gives way. It does so only to a person.
fn check_admitted<T: Tables>(
    tables: &T,
    environment: &Environment,
    release: &Release,
    deployment: &Deployment,
    request: &Request<'_>,
) -> Result<Option<ReleaseId>, RuleError> {
    let purpose = request.purpose;
    if matches!(request.reason, StartReason::Requested(_)) {
        return check_requested_release(tables, environment, release, Some(deployment), purpose);
    }
    check_release(tables, environment, release, Some(deployment), purpose)?;
    Ok(None)
}

/// Reports a new rollout, in the result of the command and as an event.
fn announce<T: Tables>(context: &mut Context<'_, T>, rollout: &Rollout, is_forced: bool) {
    let subject = Subject::Rollout(rollout.id);
    context.created.push(subject.clone());

    let event = context.event(subject, EventKind::RolloutCreated);
    event
        .data(DataKey::Pipeline, &rollout.pipeline)
        .data(DataKey::Environment, &rollout.environment)
        .data(DataKey::Release, &rollout.release)
        .data(DataKey::Purpose, rollout.purpose.name())
        .data(DataKey::By, &rollout.by)
        .why_given(rollout.start_reason.why());

    if is_forced {
        event.data(DataKey::Forced, true);
    }
}

/// Makes a new rollout the next deploy or rollback of its deployment, reports what blocks it, and
/// saves both.
fn enqueue<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: Rollout,
    mut deployment: Deployment,
) -> Result<Subject, RuleError> {
    match rollout.purpose {
        Purpose::Deploy => deployment.next = Some(rollout.id),
        Purpose::Rollback => {
            deployment.rollback = Some(rollout.id);
            // As after any automatic rollback, the next push may bring the fix.
            let is_automatic = matches!(rollout.start_reason, StartReason::Watch { .. });
            if !is_automatic && !rollout.pipeline.is_accessory() {
                hold::set(context, &mut deployment, rollout.start_reason.why());
            }
            traffic::roll_back(context, &mut deployment, &rollout)?;
        }
    }

    if let Some(blocked) =
        rollout.blocked.as_ref().filter(|blocked| **blocked != BlockReason::Planning)
    {
        blocked.describe(context.event(Subject::Rollout(rollout.id), EventKind::RolloutBlocked));
    }
    if let Some(BlockReason::Approval { missing, .. }) = rollout.blocked {
        named_event(context, &rollout, EventKind::RolloutApprovalRequested)
            .data(DataKey::Count, missing);
    }
    context.put_deployment(&mut deployment)?;
    save(context, rollout)
}

/// Ends the waiting rollouts, so that no older rollout starts after the new one. Only another
/// rollback ends a waiting rollback.
fn take_place<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &Rollout,
    deployment: &mut Deployment,
) -> Result<(), RuleError> {
    let older = match rollout.purpose {
        Purpose::Deploy => [deployment.next, None],
        Purpose::Rollback => [deployment.next, deployment.rollback],
    };
    for id in older.into_iter().flatten() {
        let mut waiting = context.rollout(id)?;
        if may_be_fix(context, rollout, &waiting)? {
            continue;
        }
        requeue_rotation(context, &waiting)?;
        if rollout.purpose == Purpose::Rollback {
            waiting.preempted_by = Some(rollout.id);
            let reason =
                EndReason::Preempted { by: rollout.id, why: rollout.start_reason.why().cloned() };
            end(context, waiting, RolloutState::Preempted, Some(reason))?;
        } else {
            end(
                context,
                waiting,
                RolloutState::Canceled,
                Some(EndReason::Superseded { by: rollout.id }),
            )?;
        }
    }
    *deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    Ok(())
}

/// Whether `waiting` stays queued behind a rollback by the watch, because it brings another build.
fn may_be_fix<T: Tables>(
    context: &Context<'_, T>,
    rollback: &RolloutHead,
    waiting: &RolloutHead,
) -> Result<bool, RuleError> {
    let Some(bad) = &rollback.stable else { return Ok(false) };
    Ok(matches!(rollback.start_reason, StartReason::Watch { .. })
        && context.release(bad)?.build != context.release(&waiting.release)?.build)
}

/// Queues the rotation again that `waiting` would have delivered. A rotation that has started is
/// not repeated, because its value may be the reason for a rollback.
fn requeue_rotation<T: Tables>(
    context: &mut Context<'_, T>,
    waiting: &RolloutHead,
) -> Result<(), RuleError> {
    let secrets = &waiting.clearance.rotated_secrets;
    if secrets.is_empty() {
        return Ok(());
    }

    let why = waiting.start_reason.why().cloned();
    let request = Statement { by: waiting.by.clone(), why, at: waiting.created_at };
    let mut deployment = context.deployment(&waiting.environment, &waiting.pipeline)?;
    let allows_data_loss = waiting.clearance.allows_data_loss;
    let empty = Rotation { secrets: Default::default(), request, allows_data_loss };
    let rotation = deployment.rotation.get_or_insert(empty);
    rotation.secrets.extend(secrets.iter().cloned());
    context.put_deployment(&mut deployment)
}

/// Forbids deploying `release` to the environment until a person clears the quarantine.
pub(crate) fn quarantine<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    release: &ReleaseId,
    rollout: RolloutId,
    reason: RollbackReason,
) -> Result<(), RuleError> {
    if deployment.is_quarantined(release) {
        return Ok(());
    }
    if deployment.quarantined.len() >= QUARANTINED_PRUNE_FROM {
        let mut kept = Vec::new();
        for quarantined in std::mem::take(&mut deployment.quarantined) {
            let artifact = context.release(&quarantined.release)?.artifact;
            let artifact: Option<Artifact> = context.tables.get(&key(artifact.hex().as_str()))?;
            if artifact.is_some_and(|artifact| artifact.deleted_at.is_none()) {
                kept.push(quarantined);
            }
        }
        deployment.quarantined = kept;
    }

    let event = context.event(
        Subject::Environment(deployment.environment.clone()),
        EventKind::EnvironmentReleaseQuarantined,
    );
    event.data(DataKey::Release, release).data(DataKey::Rollout, rollout);
    reason.describe(event);
    deployment.quarantined.push(Quarantined {
        release: release.clone(),
        rollout,
        reason,
        at: context.at,
        was_working: false,
    });

    duplicates::mark_duplicates(context.tables, deployment, release)?;
    let release = context.release(release)?;
    Ok(cache_trust::withdraw(context.tables, &deployment.environment, &release)?)
}

/// Creates a rollout for each environment that deploys the branch or tag of `build` automatically.
/// If one cannot be created, an event records why, and the others are still created.
pub(crate) fn create_automatic_rollouts<T: Tables>(
    context: &mut Context<'_, T>,
    release: &Release,
    build: &Build,
) -> Result<(), RuleError> {
    let Some(name) = build.branch().or(build.tag()) else { return Ok(()) };
    let is_tag = build.tag().is_some();
    let reason = match release.uploaded_by {
        Some(_) => StartReason::Upload(name.to_owned()),
        None if is_tag => StartReason::Tag(name.to_owned()),
        None => StartReason::Branch(name.to_owned()),
    };
    for (environment, deploy) in &release.file.deploy {
        let is_automatic =
            if is_tag { deploy.deploys_tag(name) } else { deploy.is_automatic_for(name) };
        if is_automatic {
            create_automatic(context, environment, release, reason.clone(), &release.by)?;
        }
    }
    Ok(())
}

/// If the rollout `id` has just deployed its release, creates a rollout for each environment that
/// follows that rollout's environment.
pub(super) fn create_following_rollouts<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
) -> Result<Subject, RuleError> {
    let ended = context.rollout_head(id)?;
    if ended.state == RolloutState::Deployed && ended.purpose == Purpose::Deploy {
        let release = context.release(&ended.release)?;
        for (environment, _) in release
            .file
            .deploy
            .iter()
            .filter(|(_, deploy)| deploy.follows.as_ref() == Some(&ended.environment))
        {
            create_automatic(
                context,
                environment,
                &release,
                StartReason::Follows(ended.environment.clone()),
                &ended.by,
            )?;
        }
    }
    Ok(Subject::Rollout(id))
}

fn create_automatic<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
    release: &Release,
    reason: StartReason,
    by: &Principal,
) -> Result<(), RuleError> {
    let deployment = context.deployment(environment, &release.id.pipeline)?;
    let started = match newest_there(context, &deployment, release)? {
        Some(same) if same == release.id => return Ok(()),
        Some(newer) => Err(Rejection::NewerRelease {
            environment: Subject::Environment(environment.clone()),
            release: newer,
        }
        .into()),
        None => check_commit(context, release).and_then(|()| {
            detachment::rules::check_automatic(context.tables, &deployment, release)?;
            hold::check(&deployment)?;
            let release = &release.id;
            let purpose = Purpose::Deploy;
            let by = by.clone();
            create(
                context,
                Request {
                    environment,
                    release,
                    purpose,
                    reason,
                    if_plan: None,
                    is_forced: false,
                    allows_data_loss: false,
                    by,
                    kept_secrets: Pins::new(),
                },
            )
        }),
    };

    match started {
        Err(RuleError::Rejected(rejection)) => {
            let event = context
                .event(Subject::Release(release.id.clone()), EventKind::ReleaseDeploySkipped);
            event.data(DataKey::Environment, environment).rejection(rejection);
            Ok(())
        }
        started => started.map(drop),
    }
}

/// The newest release that the environment runs or is moving to. None if `release` comes from a
/// later build than all of those releases. This check keeps an older build that finishes late from
/// replacing a newer one.
fn newest_there<T: Tables>(
    context: &Context<'_, T>,
    deployment: &Deployment,
    release: &Release,
) -> Result<Option<ReleaseId>, RuleError> {
    let open: Vec<RolloutId> = deployment.open_rollouts().collect();
    let mut candidates: Vec<ReleaseId> = deployment.stable.iter().cloned().collect();
    for id in open {
        candidates.push(context.rollout_head(id)?.release);
    }
    let mut newest: Option<Release> = None;
    for candidate in candidates {
        let candidate = context.release(&candidate)?;
        if candidate.build >= newest.as_ref().map_or(release.build, |newest| newest.build) {
            newest = Some(candidate);
        }
    }
    Ok(newest.map(|newest| newest.id))
}

/// Refuses the release of a push if another release of the same commit is quarantined anywhere.
/// Each branch gets a release of its own, so a merge would otherwise bring bad code back.
fn check_commit<T: Tables>(context: &Context<'_, T>, release: &Release) -> Result<(), RuleError> {
    let build: Option<Build> = context.tables.get(&key(release.build.0))?;
    if build.is_none_or(|build| build.cause != Cause::Push) {
        return Ok(());
    }

    for deployment in deployments_of(context.tables, &release.id.pipeline)? {
        for Quarantined { release: id, rollout, .. } in deployment.quarantined {
            let other: Option<Release> = context.tables.get(&release_key(&id))?;
            // The commit of an upload is only a claim.
            let built = other.filter(|other| other.uploaded_by.is_none());
            if id != release.id && built.is_some_and(|other| other.commit == release.commit) {
                let environment = Subject::Environment(deployment.environment);
                return Err(Rejection::Quarantined { release: id, environment, rollout }.into());
            }
        }
    }
    Ok(())
}
