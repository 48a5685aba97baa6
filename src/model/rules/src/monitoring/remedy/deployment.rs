//! What a person should do about a deployment or a rollout that is stuck (invariant 22). This is
//! the one source of the hints of the status, of `swell why` and of conditions.

use swell_records::{
    data::{Volume, VolumeKey},
    domain::Maintenance,
    fleet::connected_of,
    fleet::{lost_of, members},
    health::HealthState,
    pipeline::Pipeline,
    remedy::DataRemedy,
    remedy::{Remedy, Step},
    rollout::{BlockReason, Deployment, Evidence, PauseReason, Rollout, RolloutHead, WaitReason},
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::{DeploymentId, RolloutId};

use super::{
    running::{self, joined, redeploy},
    starting,
    targets::{away, first_of},
    waits,
};
use crate::{
    artifact::release::default::default_release,
    control_plane::detachment::data::missing_target,
    monitoring::{
        diagnosis::{Cause, Diagnosis},
        health::{DeploymentHealth, ServiceHealth},
        oversize,
    },
    rollout::decide::{Conditions, next},
    workload::accessory::{compare, defining_release},
};

/// What a person should do about `deployment`, best first. Empty if it is healthy, or if it only
/// needs time. The remedies are those of the root cause, which may be an accessory or a target.
pub fn for_deployment<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Vec<Remedy>, TablesError> {
    let health = DeploymentHealth::as_shown(tables, deployment)?;
    for_health(tables, deployment, &health)
}

/// Like [`for_deployment`], for a caller that has read the deployment's `health` already.
pub fn for_health<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Vec<Remedy>, TablesError> {
    if let Some(hold) = &deployment.transfer
        && (hold.is_switching || deployment.running_rollout().is_none())
    {
        return for_transfer(tables, &hold.volume);
    }
    // Most commands are refused or queued while a rollout is open, so one that cannot go on comes
    // first. The rollout that is next in line matters only if nothing is ahead of it.
    let open = deployment.rollback.or(deployment.rollout).or(deployment.next);
    if let Some(id) = open {
        let remedies = for_open_rollout(tables, id)?;
        let is_starting = deployment.stable.is_none();
        // An outage is more urgent than a deploy that waits for an approval or a freeze's end.
        let has_outage = deployment.running_rollout().is_none() && health.state().is_broken();
        if is_starting {
            return Ok(remedies);
        }
        if !remedies.is_empty() && !has_outage {
            return Ok(joined(for_broken_data(tables, deployment, health)?, remedies));
        }
        // A fix would wait for the same approval or freeze, so those come before it.
        return Ok(before_fix(for_running(tables, deployment, health)?, remedies));
    }

    if deployment.stable.is_some() {
        let remedies = for_running(tables, deployment, health)?;
        return if remedies.is_empty() { for_hold(tables, deployment) } else { Ok(remedies) };
    }
    if deployment.is_detached() {
        // A target that is missing may have the data of an accessory too.
        if let Some(missing) = missing_target(tables, deployment)? {
            return Ok(missing.remedies());
        }
        let remedies = for_accessories(tables, deployment)?;
        if !remedies.is_empty() {
            return Ok(remedies);
        }
        return starting::for_detached(tables, deployment);
    }
    starting::for_stopped(tables, deployment)
}

/// What helps against one `cause` of the diagnosis of `deployment`, best first.
pub fn for_cause<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
    cause: &Cause,
) -> Result<Vec<Remedy>, TablesError> {
    match cause {
        Cause::TargetsAway(_) | Cause::TargetFails(_) => {
            running::for_targets(tables, deployment, health)
        }
        Cause::Accessory { .. } => for_accessories(tables, deployment),
        _ => running::for_change(tables, deployment, cause),
    }
}

/// Ending a rollout does not undo its migration, so the remedies for that come first.
fn for_broken_data<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Vec<Remedy>, TablesError> {
    match Diagnosis::of(tables, deployment, health)?.causes.first() {
        Some(
            cause @ (Cause::MigrationBrokeBoth { .. }
            | Cause::DataChanged { .. }
            | Cause::SwitchFailed { .. }),
        ) => running::for_change(tables, deployment, cause),
        _ => Ok(Vec::new()),
    }
}

/// What a person should do about an open rollout that waits for `wait`, best first.
pub fn for_wait<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    wait: &WaitReason,
) -> Result<Vec<Remedy>, TablesError> {
    // The recursion ends, because an earlier rollout has begun or is a rollback, and an accessory
    // has no accessories.
    match wait {
        WaitReason::Blocked(BlockReason::Rollout(earlier)) => for_open_rollout(tables, *earlier),
        WaitReason::Blocked(BlockReason::Accessory { accessory, .. }) => {
            let id = DeploymentId::new(accessory, &rollout.environment);
            for_deployment(tables, &Deployment::load(tables, &id)?)
        }
        WaitReason::Blocked(BlockReason::Transfer(volume)) => for_transfer(tables, volume),
        WaitReason::Blocked(BlockReason::Snapshot { volume, has_failed: true }) => {
            let Some(volume) = Volume::load(tables, volume)? else { return Ok(Vec::new()) };
            let again = if connected_of(tables, &[volume.home.index].into())?.is_empty() {
                Step::StartAgent(volume.home.name.clone()).into()
            } else {
                DataRemedy::Snapshot(volume.name(tables)?).into()
            };
            Ok(vec![again, Remedy::SkipBakes(rollout.id), Remedy::Abort(rollout.id)])
        }
        WaitReason::Blocked(BlockReason::Promotion(promotion)) => {
            let id = DeploymentId::new(&rollout.pipeline, &promotion.from);
            let there = Deployment::load(tables, &id)?;
            let is_on_its_way = there.open_rollouts().next().is_some();
            if is_on_its_way || there.stable.as_ref() == Some(&rollout.release) {
                let health = DeploymentHealth::as_shown(tables, &there)?;
                return for_running(tables, &there, &health);
            }
            // Its rollout there has ended without success, so waiting does not help.
            let release = Some(rollout.release.clone());
            let deploy = Remedy::Deploy { deployment: id, release, consent: Default::default() };
            let has_failed = there.history.iter().any(|past| past.release == rollout.release);
            let abort = Remedy::Abort(rollout.id);
            Ok(if has_failed { vec![abort, deploy] } else { vec![deploy, abort] })
        }
        WaitReason::Paused { reason: PauseReason::Inconclusive(Evidence::Maintenance), .. }
            if Maintenance::of(tables, &rollout.deployment_id())?.is_some() =>
        {
            Ok(vec![Remedy::EndMaintenance(rollout.deployment_id()), Remedy::Abort(rollout.id)])
        }
        WaitReason::NoTargetsConnected { .. } => {
            // A target that is gone for good would hold up the next try too.
            let members = members(tables, &rollout.environment)?;
            let lost = first_of(tables, &lost_of(tables, &rollout.wave_targets(&members))?)?;
            let own = waits::remedies(rollout, wait);
            let Some(lost) = lost else { return Ok(own) };
            Ok(joined(away(lost.info.name, true), own))
        }
        _ => {
            let own = waits::remedies(rollout, wait);
            if !waits::may_be_symptom(wait) {
                return Ok(own);
            }
            let deployment = Deployment::load(tables, &rollout.deployment_id())?;
            let health = DeploymentHealth::as_shown(tables, &deployment)?;
            Ok(joined(for_causes(tables, &deployment, &health)?, own))
        }
    }
}

/// A transfer ends by itself, unless a target falls silent while it replaces the data.
fn for_transfer<T: ReadTables>(tables: &T, key: &VolumeKey) -> Result<Vec<Remedy>, TablesError> {
    let Some(volume) = Volume::load(tables, key)? else { return Ok(Vec::new()) };
    let Some(transfer) = volume.open_transfer() else { return Ok(Vec::new()) };
    if lost_of(tables, &[transfer.to.index].into())?.is_empty() {
        return Ok(Vec::new());
    }
    let cancel = DataRemedy::Cancel(volume.name(tables)?);
    Ok(vec![Step::StartAgent(transfer.to.name.clone()).into(), cancel.into()])
}

fn for_open_rollout<T: ReadTables>(tables: &T, id: RolloutId) -> Result<Vec<Remedy>, TablesError> {
    let Some(head) = tables.get::<RolloutHead>(&key(id.0))? else { return Ok(Vec::new()) };
    let rollout = Rollout::with_head(tables, head)?;
    let seen = Conditions::from_state(tables, &rollout, rollout.elapsed)?;
    match next(tables, &rollout, &seen)?.waits_for {
        // A rehearsal ends by itself. Only the rollout's own view offers to skip it.
        None | Some(WaitReason::Blocked(BlockReason::Rehearsal)) => Ok(Vec::new()),
        Some(wait) => for_wait(tables, &rollout, &wait),
    }
}

/// The remedies of a deployment that has a stable release. The release is suspected last.
fn for_running<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Vec<Remedy>, TablesError> {
    if oversize::of_stable(tables, deployment, health)?.is_some() {
        return Ok(vec![Step::ShrinkRelease.into()]);
    }
    let causes = match health.state() {
        state if state.is_broken() => for_causes(tables, deployment, health)?,
        HealthState::Starting => running::for_left_out(tables, deployment, health)?,
        _ => Vec::new(),
    };
    let diagnosed = Diagnosis::of(tables, deployment, health)?.causes;
    let remedies = joined(causes, running::for_releases(tables, deployment, health, &diagnosed)?);

    if remedies.contains(&Step::PushFix.into()) {
        return Ok(before_fix(remedies, starting::for_canceled_fix(tables, deployment)?));
    }

    // After a failed rollback, each release may expect a service on a target that runs the other.
    let is_mixed = !deployment.retained.is_empty() && deployment.open_rollouts().next().is_none();
    if remedies.is_empty() && is_mixed && health.services.values().any(ServiceHealth::is_short) {
        return Ok(Vec::from_iter(deployment.stable.clone().map(|it| redeploy(deployment, it))));
    }
    Ok(remedies)
}

/// The remedies for what the instances run on or need, which no other release would mend.
fn for_causes<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Vec<Remedy>, TablesError> {
    let of_targets = running::for_targets(tables, deployment, health)?;
    if !health.has_failures() {
        return Ok(of_targets);
    }
    Ok(joined(for_accessories(tables, deployment)?, of_targets))
}

/// The remedies of the first accessory that `owner` needs and that does not serve.
fn for_accessories<T: ReadTables>(
    tables: &T,
    owner: &Deployment,
) -> Result<Vec<Remedy>, TablesError> {
    let Some(release) = defining_release(tables, &owner.as_recorded())? else {
        return Ok(Vec::new());
    };
    for status in compare(tables, &owner.id(), &release.file)? {
        let accessory = status.deployment;
        let name = accessory.pipeline.accessory();
        if !name.is_some_and(|name| release.file.accessory.contains_key(&name)) {
            continue;
        }
        let health = DeploymentHealth::as_shown(tables, &accessory)?;
        if health.services.values().any(|service| service.serving > 0) {
            continue;
        }
        let mut remedies = for_health(tables, &accessory, &health)?;
        remedies.retain(|remedy| !matches!(remedy, Remedy::Undeploy(_)));
        if !remedies.is_empty() {
            return Ok(remedies);
        }
    }
    Ok(Vec::new())
}

/// A hold needs a person only once it keeps a newer release back.
fn for_hold<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Vec<Remedy>, TablesError> {
    let Some(hold) = &deployment.hold else { return Ok(Vec::new()) };
    let Some(pipeline) = tables.get::<Pipeline>(&key(deployment.pipeline.as_str()))? else {
        return Ok(Vec::new());
    };
    let Some(newest) = default_release(tables, &pipeline)? else { return Ok(Vec::new()) };
    let is_tried = deployment.history.iter().any(|past| past.release == newest.id);
    if is_tried || newest.created_at <= hold.at {
        return Ok(Vec::new());
    }
    Ok(vec![Remedy::LiftHold(deployment.id())])
}

/// `remedies`, with `obstacles` put before the advice to push a fix, or else at the end.
fn before_fix(mut remedies: Vec<Remedy>, obstacles: Vec<Remedy>) -> Vec<Remedy> {
    let fix = remedies.iter().position(|remedy| *remedy == Step::PushFix.into());
    let from_fix = remedies.split_off(fix.unwrap_or(remedies.len()));
    joined(joined(remedies, obstacles), from_fix)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod site;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
