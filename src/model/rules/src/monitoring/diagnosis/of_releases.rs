//! Finds causes in what people have changed: a running rollout, a flag, settings or the release.

use swell_records::{
    failing_requests::RequestFault,
    fleet::{
        Target,
        observation::{AssignedBy, Observation, observation_key},
    },
    health::TargetHealth,
    release::{Release, release_key},
    rollout::{
        PastRollout, Purpose, RolloutHead, RolloutState, Unsplit, irreversible_since,
        migration::Effect,
    },
    tables::{ReadTables, TablesError, key},
};
use swell_values::{ids::ReleaseId, units::Millis};

use super::{Case, Cause, Suspicion, WayBack, of_switches};
use crate::rollout::{migration, way_back::way_back};

/// Requests that begin to fail within this time after a deploy are evidence against its release.
const REQUESTS_SUSPECT_FOR: Millis = Millis::from_secs(900);

/// The same for failing instances. Nothing records when they began, so the time is longer.
const INSTANCES_SUSPECT_FOR: Millis = Millis::from_secs(3600);

/// The instance that leaves its service without any, because it has replaced the old one in place
/// and does not answer. Its agent says so after ten seconds.
pub(super) fn slow_start<T: ReadTables>(case: &Case<'_, T>) -> Result<Option<Cause>, TablesError> {
    let Some(rollout) = case.rollout.as_ref().filter(|it| is_replacing(it)) else {
        return Ok(None);
    };
    let starting = case.health.targets(TargetHealth::Starting);
    let mut unserved = case.health.services.values().filter(|service| service.serving == 0);
    let Some(first) = unserved.find_map(|service| (&service.targets & &starting).min()) else {
        return Ok(None);
    };

    let seen: Option<Observation> =
        case.tables.get(&observation_key(&case.deployment.id(), first))?;
    let answer = seen.filter(|it| it.report.assigned_by == Some(AssignedBy::Change(rollout.id)));
    let failure = answer.and_then(|seen| seen.report.failure);
    let target: Option<Target> = case.tables.get(&key(first))?;
    Ok(target.zip(failure).map(|(target, failure)| Cause::SlowStart {
        rollout: rollout.id,
        target: target.info.name,
        reason: failure.reason,
        is_reversible: !rollout.settings.irreversible,
    }))
}

/// Whether `rollout` stops old instances before it starts new ones.
pub(crate) fn is_replacing(rollout: &RolloutHead) -> bool {
    rollout.settings.unsplit == Some(Unsplit::InPlace)
        && rollout.state.is_forward()
        && rollout.stable.is_some()
}

/// The causes that the state shows directly.
pub(super) fn known<T: ReadTables>(case: &Case<'_, T>) -> Result<Vec<Cause>, TablesError> {
    let deployment = case.deployment;
    let flag = deployment.flag_watch.as_ref().and_then(|it| it.suspects().first().copied());
    let mut found = Vec::from_iter(flag.cloned().map(Cause::Flag));

    if case.fault().is_some() && !deployment.outdated.is_empty() {
        found.push(Cause::Outdated(deployment.outdated.setting));
    }
    if case.fault() == Some(RequestFault::NoInstance) && !case.has_crashes() {
        found.push(Cause::NoInstance);
    }

    let Some(rollout) = &case.rollout else { return Ok(found) };
    if rollout.purpose == Purpose::Rollback || !rollout.state.is_forward() {
        found.push(Cause::RollbackRunning(rollout.id));
        return Ok(found);
    }
    if let Some(RequestFault::Release { number, is_other_sound: true }) = case.fault() {
        found.push(if number == rollout.release.number {
            against(case, &rollout.release, Suspicion::FailsAlone)?
        } else {
            Cause::OldReleaseFails { rollout: rollout.id, is_new_sound: true }
        });
    }
    Ok(found)
}

/// The best guess, if nothing that is known explains the failures.
pub(super) fn guess<T: ReadTables>(case: &Case<'_, T>) -> Result<Cause, TablesError> {
    let Some(rollout) = &case.rollout else { return after_last_deploy(case) };
    Ok(match case.fault() {
        Some(RequestFault::Release { number, .. }) if number != rollout.release.number => {
            let unexplained = Cause::OldReleaseFails { rollout: rollout.id, is_new_sound: false };
            after_migration(case, rollout)?.unwrap_or(unexplained)
        }
        Some(RequestFault::Unknown) => Cause::BothReleasesFail,
        _ if rollout.has_tried_release() => against(case, &rollout.release, Suspicion::FailsAlone)?,
        _ => Cause::Unexplained,
    })
}

/// Blames the migration of `rollout` for failures of the old release that began with it. The watch
/// needs a few more seconds to say the same.
fn after_migration<T: ReadTables>(
    case: &Case<'_, T>,
    rollout: &RolloutHead,
) -> Result<Option<Cause>, TablesError> {
    let since = case.health.failing.and_then(|failing| failing.since);
    let migration = migration::of(case.tables, rollout)?
        .filter(|it| it.effect != Effect::Unchanged && since >= Some(it.started_at));
    let found = migration.zip(rollout.stable.clone());
    Ok(found.map(|(migration, old)| Cause::MigrationBrokeOld { migration, old }))
}

/// Suspects the last deploy or rollback, if the failures followed it closely.
fn after_last_deploy<T: ReadTables>(case: &Case<'_, T>) -> Result<Cause, TablesError> {
    let deployment = case.deployment;
    let mut deploys = deployment.history.iter().filter(|past| past.end == RolloutState::Deployed);
    let Some(last) = deploys.next() else { return Ok(Cause::Unexplained) };
    let head: Option<RolloutHead> = case.tables.get(&key(last.rollout.0))?;

    let delay = head.as_ref().and_then(|head| delay_of_failures(case, last, head));
    let has_new_crashes = case.has_crashes() && case.is_within(last.at, INSTANCES_SUSPECT_FOR);
    if delay.is_none() && !has_new_crashes {
        return Ok(Cause::Unexplained);
    }
    if let Some(left) = deployment.left_working()
        && way_back(case.tables, deployment)?.as_ref() == Some(left)
        && irreversible_since(case.tables, deployment, left)?.is_none()
    {
        return Ok(Cause::RollbackMadeWorse(left.clone()));
    }

    let suspicion = match delay {
        _ if has_new_crashes => Suspicion::InstancesFail,
        // Both the release that a rollback left and the one that had worked before fail.
        _ if head.is_some_and(|head| head.purpose == Purpose::Rollback) => {
            return Ok(Cause::Unexplained);
        }
        Some(delay) if has_same_build(case, last, deploys.next())? => {
            Suspicion::SettingsChanged(delay)
        }
        delay => Suspicion::BeganAfter(delay.unwrap_or_default()),
    };
    against(case, &last.release, suspicion)
}

/// How soon after `deploy` the requests began to fail. None if that was much later, or earlier.
fn delay_of_failures<T: ReadTables>(
    case: &Case<'_, T>,
    deploy: &PastRollout,
    head: &RolloutHead,
) -> Option<Millis> {
    let since = case.health.failing?.since.unwrap_or(case.clock.real());
    let delay = since.since(deploy.at);
    (since >= head.started_at? && delay < REQUESTS_SUSPECT_FOR).then_some(delay)
}

fn has_same_build<T: ReadTables>(
    case: &Case<'_, T>,
    last: &PastRollout,
    before: Option<&PastRollout>,
) -> Result<bool, TablesError> {
    let Some(before) = before.filter(|it| it.release != last.release) else { return Ok(false) };
    let new: Option<Release> = case.tables.get(&release_key(&last.release))?;
    let old: Option<Release> = case.tables.get(&release_key(&before.release))?;
    Ok(new.zip(old).is_some_and(|(new, old)| new.build == old.build))
}

/// The cause that blames `release`.
pub(super) fn against<T: ReadTables>(
    case: &Case<'_, T>,
    release: &ReleaseId,
    suspicion: Suspicion,
) -> Result<Cause, TablesError> {
    if let Some(cause) = of_switches::against(case, release)? {
        return Ok(cause);
    }
    let way_back = match way_back(case.tables, case.deployment)? {
        Some(goal) => irreversible_since(case.tables, case.deployment, &goal)?
            .map_or(WayBack::Open, WayBack::Irreversible),
        None => WayBack::Missing,
    };
    Ok(Cause::Release { release: release.clone(), suspicion, way_back })
}
