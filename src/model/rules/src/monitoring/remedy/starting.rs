//! The remedies for a deployment that has no stable release and no open rollout: one that a
//! restore has detached, one whose first deploy failed, and an accessory that does not run.

use swell_records::{
    accessory::AccessoryRejection,
    fleet::{cordoned_of, lost_of, members},
    pipeline::Pipeline,
    placement::{Absence, Shortfall},
    protection::ProtectionRejection,
    rejection::{InvalidValue, Rejection, RuleError},
    release::{Release, release_key},
    remedy::{Look, Manage, Remedy, Step},
    restore::{Consent, RestoreRejection},
    rollout::{Deployment, EndReason, Purpose, RollbackReason, Rollout, RolloutHead, RolloutState},
    tables::{ReadTables, Tables, TablesError, key, overlay::Overlay},
};
use swell_values::{
    ids::{DeploymentId, ReleaseId},
    subject::Subject,
};

use super::{
    running::for_shortfall,
    targets::{away, first_of, is_confirmation, is_lost, move_data, put_data},
};
use crate::{
    artifact::release::default::default_release,
    control_plane::detachment::{
        Comparison, Difference,
        data::{check_data_located, missing_target},
    },
    rollout::blame::{broken_targets, targets_to_blame},
    rollout::planning::check_plannable,
    workload::accessory::{awaits_owner, defining_release},
    workload::placement::{place, rollouts::check_lower_count},
};

/// What ends the detachment of `deployment`, once its accessories serve.
pub(super) fn for_detached<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Vec<Remedy>, TablesError> {
    let Some(comparison) = Comparison::of(tables, deployment)? else { return Ok(Vec::new()) };
    if comparison.differences.is_empty() {
        // It attaches by itself.
        return Ok(Vec::new());
    }
    let before = before_start(tables, deployment, &comparison)?;
    if !before.is_empty() {
        return Ok(before);
    }

    let undeploy = Remedy::Undeploy(deployment.id());
    if comparison.lacks_environment {
        return Ok(vec![Manage::CreateEnvironment.into(), undeploy]);
    }
    if comparison.lacks_pipeline {
        return Ok(vec![Manage::CreatePipeline.into(), undeploy]);
    }
    let owner = Deployment::load(tables, &deployment.id().owner())?;
    if awaits_owner(tables, deployment)? {
        return if owner.open_rollouts().next().is_some() {
            Ok(Vec::new())
        } else {
            for_detached(tables, &owner)
        };
    }

    let known = known_release(tables, deployment, &owner, &comparison)?;
    let mut remedies = start(tables, deployment, known)?;
    remedies.push(undeploy);
    Ok(remedies)
}

/// What has to be settled before any release may start: missing targets, and the place of data.
fn before_start<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    comparison: &Comparison,
) -> Result<Vec<Remedy>, TablesError> {
    if let Some(missing) = missing_target(tables, deployment)? {
        return Ok(missing.remedies());
    }
    for difference in &comparison.differences {
        if let Difference::Data { service, bound, reported } = difference
            && let Some(target) = reported.names.first()
        {
            if is_lost(tables, target)? {
                return Ok(away(target.clone(), true));
            }
            let from = bound.names.first().cloned();
            let mut remedies = put_data(tables, deployment, service, from, target.clone())?;
            // The data is there, so there is nothing to bring or to give up.
            remedies.retain(is_confirmation);
            return Ok(remedies);
        }
    }

    let Some(recorded) = release(tables, comparison.recorded.as_ref())? else {
        return Ok(Vec::new());
    };
    match check_data_located(tables, deployment, &recorded) {
        Err(RuleError::Rejected(Rejection::Restore(RestoreRejection::DataUnconfirmed {
            service,
            target,
            ..
        }))) => match target {
            // The target may have newer data than any snapshot.
            Some(target) => {
                let mut remedies = put_data(tables, deployment, &service, None, target)?;
                remedies.sort_by_key(|remedy| !is_confirmation(remedy));
                Ok(remedies)
            }
            None => move_data(tables, deployment, &service, None),
        },
        Err(RuleError::Tables(error)) => Err(error),
        _ => Ok(Vec::new()),
    }
}

/// The application's release that is known to have run, and that may run again. None if the fleet
/// has run a later one which the restored cluster lacks.
fn known_release<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    owner: &Deployment,
    comparison: &Comparison,
) -> Result<Option<Release>, TablesError> {
    if deployment.pipeline.is_accessory() {
        return defining_release(tables, &owner.as_recorded());
    }
    if deployment.detached.as_ref().is_some_and(|detachment| detachment.has_lost_release) {
        return Ok(None);
    }
    let recorded = deployment.as_recorded();
    let running = comparison.running.iter().map(|(release, _)| release);
    let mut known = running.chain(&recorded.stable).chain(recorded.former(None));
    release(tables, known.find(|release| !deployment.is_quarantined(release)))
}

/// What starts a deployment that is not detached. Empty if nobody wants it to run.
pub(super) fn for_stopped<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Vec<Remedy>, TablesError> {
    if let Some(name) = deployment.pipeline.accessory() {
        let owner = Deployment::load(tables, &deployment.id().owner())?.as_recorded();
        return match defining_release(tables, &owner)? {
            Some(source) if owner.is_in_use() && source.file.accessory.contains_key(&name) => {
                start(tables, deployment, Some(source))
            }
            // The application's first deploy starts it.
            _ if owner.open_rollouts().next().is_none() => for_stopped(tables, &owner),
            _ => Ok(Vec::new()),
        };
    }

    let Some(last) = deployment.history.first() else { return Ok(Vec::new()) };
    let head: Option<RolloutHead> = tables.get(&key(last.rollout.0))?;
    let was_refused =
        head.is_some_and(|head| matches!(head.end_reason, Some(EndReason::Rejected(_))));
    if !was_refused && !has_gone_back(last.end) {
        return Ok(Vec::new());
    }
    let mut remedies = start(tables, deployment, release(tables, Some(&last.release))?)?;
    remedies.push(Remedy::Undeploy(deployment.id()));
    Ok(remedies)
}

/// What starts `deployment` from the application's release `known`, or else from a newer one.
fn start<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    known: Option<Release>,
) -> Result<Vec<Remedy>, TablesError> {
    // No release starts while every target is away, and none is to blame for that.
    let members = members(tables, &deployment.environment)?;
    if lost_of(tables, &members)? == members
        && let Some(target) = first_of(tables, &members)?
    {
        return Ok(away(target.info.name, true));
    }

    // Trying the same thing again is no remedy, so each release is advised only until it has
    // failed by its own fault. After that a person has to push another one.
    let newer = newer_release(tables, deployment, known.as_ref())?;
    let mut failed = None;
    let mut is_too_large = false;
    for source in known.into_iter().chain(newer) {
        let accessory = deployment.pipeline.accessory();
        is_too_large =
            accessory.is_none() && source.file.check_size_in(&deployment.environment).is_err();
        if is_too_large || accessory.is_some_and(|it| !source.file.accessory.contains_key(&it)) {
            continue;
        }

        let again = start_from(tables, deployment, &source)?;
        let remedies = match last_try(tables, deployment, &source)? {
            Some(rollout) => match after_try(tables, deployment, &rollout, again)? {
                Some(remedies) => remedies,
                None => {
                    failed = Some(rollout.id);
                    continue;
                }
            },
            None if deployment.is_quarantined(&source.id) => continue,
            None => vec![again],
        };

        // Whatever happened to the last try, the next one needs targets first.
        let mut obstacles = for_unplaced_accessories(tables, deployment, &source)?;
        if obstacles.is_empty() && !deployment.pipeline.is_accessory() {
            obstacles = for_refused_plan(tables, deployment, &source.id)?;
        }
        return Ok(if obstacles.is_empty() { remedies } else { obstacles });
    }
    Ok(match failed {
        _ if is_too_large => vec![Step::ShrinkRelease.into()],
        Some(rollout) => vec![Step::PushFix.into(), Look::Why(Subject::Rollout(rollout)).into()],
        None => vec![Step::PushNewest.into()],
    })
}

/// The pipeline's default release, if it is newer than `known` and than all that the fleet has.
fn newer_release<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    known: Option<&Release>,
) -> Result<Option<Release>, TablesError> {
    let owner = Deployment::load(tables, &deployment.id().owner())?;
    let Some(pipeline) = tables.get::<Pipeline>(&key(owner.pipeline.as_str()))? else {
        return Ok(None);
    };
    let in_fleet = owner.detached.map_or(0, |detachment| detachment.newest_release);
    let least = in_fleet.max(known.map_or(0, |known| known.id.number));
    Ok(default_release(tables, &pipeline)?.filter(|release| release.id.number > least))
}

/// The command that starts `deployment` from the application's release `source`.
fn start_from<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    source: &Release,
) -> Result<Remedy, TablesError> {
    let id = deployment.id();
    let detachment = deployment.detached.clone().unwrap_or_default();
    if !id.pipeline.is_accessory() {
        // Only a quarantined release can be newer, which a rollback was leaving.
        let allows_older = source.id.number < detachment.newest_release;
        let consent = Consent { allows_older, ..Consent::default() };
        return Ok(Remedy::Deploy { deployment: id, release: Some(source.id.clone()), consent });
    }

    // No push makes an accessory's definition provably newer than a release that was lost.
    let consent = Consent { allows_older: detachment.has_lost_release, ..Consent::default() };
    let is_default =
        Deployment::load(tables, &id.owner())?.as_recorded().stable.as_ref() == Some(&source.id);
    let release = (!is_default).then(|| source.id.clone());
    Ok(Remedy::ApplyAccessory { accessory: id, release, force: false, consent })
}

/// The last rollout that tried to start `deployment` from the build of `source`.
fn last_try<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    source: &Release,
) -> Result<Option<Rollout>, TablesError> {
    let tries = deployment.history.iter().take_while(|past| past.end != RolloutState::Deployed);
    let is_untried = deployment.detached.as_ref().is_some_and(|one| !one.has_deploy_started);
    for past in tries {
        let is_of_backup = is_untried && has_gone_back(past.end);
        let tried = release(tables, Some(&past.release))?;
        if !is_of_backup && tried.is_some_and(|tried| tried.build == source.build) {
            return Rollout::load(tables, past.rollout);
        }
    }
    Ok(None)
}

/// What to do after `rollout`, of which `again` is the repetition. None if its release is at fault.
fn after_try<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    rollout: &Rollout,
    again: Remedy,
) -> Result<Option<Vec<Remedy>>, TablesError> {
    if let Some(EndReason::Rejected(rejection)) = &rollout.end_reason {
        return after_refusal(tables, deployment, &rollout.release, rejection, again);
    }
    if deployment.is_quarantined(&rollout.release) {
        return Ok(None);
    }
    let blamed = match &rollout.rollback_reason {
        Some(reason @ RollbackReason::Verdict { .. }) => targets_to_blame(rollout, reason),
        // A failure pauses a rollout that cannot go back by itself, until a person aborts it.
        Some(_) if !rollout.failures.is_empty() => broken_targets(rollout),
        _ => return Ok(Some(vec![again])),
    };

    for failed in rollout.failures.iter().filter(|failed| !failed.reverting) {
        let Some(service) = &failed.failure.missing_data else { continue };
        // A move gives the binding the number of its command.
        let binding = deployment.placement.binding(service, failed.target);
        if binding.is_none_or(|binding| binding.number > rollout.revision) {
            return Ok(Some(vec![again]));
        }
        return Ok(Some(match first_of(tables, &[failed.target].into())? {
            Some(target) => put_data(tables, deployment, service, None, target.info.name)?,
            None => move_data(tables, deployment, service, None)?,
        }));
    }

    if blamed.is_empty() {
        return Ok(None);
    }
    Ok(Some(match first_of(tables, &blamed)? {
        Some(target) => vec![Step::RepairTarget(target.info.name).into(), again],
        None => vec![again],
    }))
}

/// Like [`after_try`], for a deploy that was canceled because the rules refused to start it.
fn after_refusal<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &ReleaseId,
    rejection: &Rejection,
    again: Remedy,
) -> Result<Option<Vec<Remedy>>, TablesError> {
    let Rejection::Accessory(refusal) = rejection else {
        let obstacles = match rejection {
            Rejection::Clone(_) => return Ok(None),
            Rejection::Restore(_) => for_doubted_accessory(tables, deployment, release)?,
            _ => for_unplaced(tables, deployment, release)?,
        };
        return Ok(Some(if obstacles.is_empty() { vec![again] } else { obstacles }));
    };
    match &**refusal {
        AccessoryRejection::NotStarted { accessory, rollout, .. } => {
            let id = DeploymentId::new(accessory, &deployment.environment);
            let accessory = Deployment::load(tables, &id)?;
            match Rollout::load(tables, *rollout)? {
                Some(failed) if !accessory.is_in_use() => {
                    after_try(tables, &accessory, &failed, again)
                }
                _ => Ok(Some(vec![again])),
            }
        }
        AccessoryRejection::StartsEmpty { .. } => {
            // The doubt may be gone by now, so the accessory's own command has to ask again.
            let start = for_doubted_accessory(tables, deployment, release)?;
            Ok(Some(if start.is_empty() { vec![again] } else { start }))
        }
        _ => Ok(Some(vec![again])),
    }
}

/// The command that starts an accessory of `release`, which a restored cluster would not start by
/// itself. Unlike a deploy, that command can answer the questions about its data.
fn for_doubted_accessory<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &ReleaseId,
) -> Result<Vec<Remedy>, TablesError> {
    let Some(source) = self::release(tables, Some(release))? else { return Ok(Vec::new()) };
    for name in source.file.accessory.keys() {
        let Ok(pipeline) = deployment.pipeline.with_accessory(name) else { continue };
        let id = DeploymentId::new(&pipeline, &deployment.environment);
        let accessory = Deployment::load(tables, &id)?;
        if accessory.stable.is_none() && accessory.open_rollouts().next().is_none() {
            return start(tables, &accessory, Some(source));
        }
    }
    Ok(Vec::new())
}

/// The remedies if a deploy of `release` would be refused, and the refusal itself cannot know the
/// way on. Empty otherwise.
fn for_refused_plan<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &ReleaseId,
) -> Result<Vec<Remedy>, TablesError> {
    let rejection = match check_plannable(tables, &deployment.environment, release, Purpose::Deploy)
    {
        Ok(()) => return Ok(Vec::new()),
        Err(RuleError::Tables(error)) => return Err(error),
        Err(RuleError::Rejected(rejection)) => rejection,
    };
    match rejection {
        Rejection::Protection(ProtectionRejection::NotPromoted { from, .. }) => {
            // Taking that environment back to an older release would only move the trouble there.
            let there = Deployment::load(tables, &DeploymentId::new(&deployment.pipeline, &from))?;
            let is_ahead = there.stable.is_some_and(|stable| stable > *release);
            let deploy = Remedy::DeployFrom { deployment: deployment.id(), from };
            Ok(if is_ahead { vec![deploy] } else { Vec::new() })
        }
        Rejection::Placement(_)
        | Rejection::NoTargets(_)
        | Rejection::InvalidValue(
            InvalidValue::TargetsWithdrawn(_) | InvalidValue::NoSelectedTarget { .. },
        ) => for_unplaced(tables, deployment, release),
        _ => Ok(Vec::new()),
    }
}

/// What lets the last deploy of a running application start, if it was canceled because a new
/// accessory has no target. Any fix with that accessory would be canceled too.
pub(super) fn for_canceled_fix<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Vec<Remedy>, TablesError> {
    let canceled = deployment.history.first().filter(|last| last.end == RolloutState::Canceled);
    match release(tables, canceled.map(|last| &last.release))? {
        Some(source) => for_unplaced_accessories(tables, deployment, &source),
        None => Ok(Vec::new()),
    }
}

/// Like [`for_unplaced`], for the accessories that a start of `deployment` from `source` starts.
fn for_unplaced_accessories<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    source: &Release,
) -> Result<Vec<Remedy>, TablesError> {
    for name in source.file.accessory.keys() {
        let Ok(pipeline) = source.id.pipeline.with_accessory(name) else { continue };
        let accessory =
            Deployment::load(tables, &DeploymentId::new(&pipeline, &deployment.environment))?;
        let starts = if deployment.pipeline.is_accessory() {
            deployment.pipeline == pipeline
        } else {
            accessory.stable.is_none() && accessory.open_rollouts().next().is_none()
        };
        let Some(file) = source.file.of_accessory(name, &deployment.environment) else { continue };
        if !starts {
            continue;
        }

        if let Some(missing) = missing_target(tables, &accessory)? {
            return Ok(missing.remedies());
        }

        // An accessory gets its release only with its rollout, so this supposes one.
        let release = Release { id: ReleaseId { pipeline, number: 0 }, file, ..source.clone() };
        let mut supposed = Overlay::new(tables);
        supposed.put(&release)?;
        let obstacles = for_unplaced(&supposed, &accessory, &release.id)?;
        if !obstacles.is_empty() {
            return Ok(obstacles);
        }
    }
    Ok(Vec::new())
}

/// What gives the services of `release` a target that a rollout may change. Empty if they have one.
/// Until then, each further try would be canceled like the last.
fn for_unplaced<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &ReleaseId,
) -> Result<Vec<Remedy>, TablesError> {
    let mut placement = place(tables, deployment, Some(release))?;
    // The targets that only the deploy would bind are still free for a move.
    placement.data.extend(deployment.placement.data.clone());
    let placed = Deployment { placement, ..deployment.clone() };
    for entry in &placed.placement.services {
        let targets = entry.placed.targets();
        if let Some(shortfall) = &entry.shortfall {
            let is_refused = check_lower_count(&deployment.placement, entry).is_err()
                || matches!(shortfall, Shortfall::DataAway { absence: Absence::NotSelected, .. });
            if is_refused || (&targets - lost_of(tables, &targets)?).is_empty() {
                return for_shortfall(tables, &placed, &entry.service, shortfall);
            }
        }
        if cordoned_of(tables, &targets)? == targets
            && let Some(target) = first_of(tables, &targets)?
        {
            return Ok(vec![Remedy::Uncordon(target.info.name)]);
        }
    }

    let members = members(tables, &deployment.environment)?;
    if cordoned_of(tables, &members)? != members {
        return Ok(Vec::new());
    }
    Ok(vec![match first_of(tables, &members)? {
        Some(target) => Remedy::Uncordon(target.info.name),
        None => Step::AddTarget(deployment.environment.clone()).into(),
    }])
}

fn has_gone_back(end: RolloutState) -> bool {
    matches!(end, RolloutState::RolledBack | RolloutState::Failed)
}

fn release<T: ReadTables>(
    tables: &T,
    id: Option<&ReleaseId>,
) -> Result<Option<Release>, TablesError> {
    id.map_or(Ok(None), |id| tables.get(&release_key(id)))
}
