//! Records what agents and gateways have from before a restore. Their claims can keep a deployment
//! detached, but never detach one that the cluster runs.

use std::collections::BTreeMap;

use swell_records::{
    fleet::{RemovedTarget, TargetByName, is_member},
    lifecycle::ReleaseNumbers,
    rejection::RuleError,
    release::{Release, release_key},
    restore::{
        Detachment, HeldRelease, Inventory, Restore, Sighting, flags_digest, inventory::HELD_MAX,
        state::number_past,
    },
    rollout::Deployment,
    tables::{SCAN_RECORDS_MAX, Scan, Tables, key},
};
use swell_values::ids::{DeploymentId, GatewayId, TargetName};

use crate::{
    context::{Context, invalid},
    control_plane::detachment::attach::{detach, flags_of},
    workload::{fence, secret::lookup::Candidates},
};

/// The most unknown targets that a deployment remembers.
const STRANGERS_MAX: usize = 100;
/// Higher numbers are not believed, so that no machine can use up all numbers.
const NUMBER_MAX: u64 = 1 << 32;

pub(super) fn target<T: Tables>(
    context: &mut Context<'_, T>,
    target: u32,
    inventory: &Inventory,
) -> Result<(), RuleError> {
    if inventory.deployments.len() > HELD_MAX {
        return Err(invalid("inventory", format!("it has more than {HELD_MAX} deployments")));
    }
    let Some(mut restore) = Restore::load(context.tables)? else { return Ok(()) };
    if !restore.surveyed.insert(target) {
        return Ok(());
    }

    if inventory.never_had_data {
        restore.never_had_data.insert(target);
    }

    skip(&mut context.cluster.next_rollout, inventory.last_rollout);
    for (id, held) in &inventory.deployments {
        if id.pipeline.is_accessory() {
            // Its releases have the numbers of their rollouts.
            skip(&mut context.cluster.next_rollout, held.release.number);
        } else {
            skip(&mut restore.first_release, held.release.number);
        }
        // The state must learn where data is, so a person has to undeploy that once more.
        let has_data = held.services.values().any(|service| service.has_data);
        if has_data || !restore.undeployed.contains(id) {
            add_keeper(context, id, target, held)?;
        }
        if restore.moved.contains(&id.owner()) {
            fence::around_late_target(context, id, target, held)?;
        }
    }

    restore.revision = context.index;
    Ok(context.tables.put(&restore)?)
}

fn add_keeper<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
    target: u32,
    held: &HeldRelease,
) -> Result<(), RuleError> {
    let mut deployment = discover(context, id)?;
    deployment.keepers.insert(target);
    let Some(detachment) = &mut deployment.detached else {
        // The first deploy is over. Only a target that it left out still keeps its release.
        return if deployment.keeps(target) {
            context.put_deployment(&mut deployment)
        } else {
            Ok(())
        };
    };

    let release: Option<Release> = context.tables.get(&release_key(&held.release))?;
    detachment.has_lost_release |= release.is_none_or(|known| known.artifact != held.artifact);
    detachment.has_other_flags |= flags_digest(&flags_of(context.tables, id)?.values) != held.flags;
    add_lost_secrets(context, detachment, held)?;
    detachment.newest_release = detachment.newest_release.max(held.release.number);

    // A target outside the environment must not choose the port at which members get requests.
    let is_member = is_member(context.tables, &id.environment, target)?;
    for (name, service) in &held.services {
        if let Some(known) = detachment.services.get_mut(name) {
            known.has_data |= service.has_data;
            known.starts_in_place |= service.starts_in_place;
            if is_member && service.traffic_port.is_some() {
                known.traffic_port.clone_from(&service.traffic_port);
                known.exposure.clone_from(&service.exposure);
            }
        } else if detachment.services.len() < HELD_MAX {
            detachment.services.insert(name.clone(), service.clone());
        }
        if service.has_data && detachment.services.contains_key(name) {
            detachment.data_holders.entry(name.clone()).or_default().insert(target);
        }
    }
    context.put_deployment(&mut deployment)
}

/// Notes the secrets of which a target has a version that the state lacks. Versions are known by
/// their times, because a restored cluster uses their numbers again.
fn add_lost_secrets<T: Tables>(
    context: &Context<'_, T>,
    detachment: &mut Detachment,
    held: &HeldRelease,
) -> Result<(), RuleError> {
    for (name, set_at) in held.secrets.iter().take(HELD_MAX) {
        let candidates =
            Candidates::load(&*context.tables, Some(&held.release.pipeline), name.as_str())?;
        let mut versions = candidates.all_versions();
        let is_known = versions.any(|version| version.created_at == *set_at);
        if is_known || detachment.lost_secrets.len() >= HELD_MAX {
            continue;
        }

        // With a time in the future, setting the secret again would not help.
        let set_at = context.at.min(*set_at);
        let newest = detachment.lost_secrets.entry(name.clone()).or_insert(set_at);
        *newest = set_at.max(*newest);
    }
    Ok(())
}

pub(super) fn gateway<T: Tables>(
    context: &mut Context<'_, T>,
    sightings: &BTreeMap<DeploymentId, Sighting>,
    finished: Option<&GatewayId>,
) -> Result<(), RuleError> {
    let Some(mut restore) = Restore::load(context.tables)? else { return Ok(()) };
    for (id, sighting) in sightings {
        skip(&mut restore.first_release, sighting.newest_release);
        add_routed(context, &restore, id, sighting)?;
    }

    restore.awaited_gateways.retain(|gateway| Some(gateway) != finished);
    restore.revision = context.index;
    Ok(context.tables.put(&restore)?)
}

/// Notes the targets of `sighting` that have not spoken for themselves.
fn add_routed<T: Tables>(
    context: &mut Context<'_, T>,
    restore: &Restore,
    id: &DeploymentId,
    sighting: &Sighting,
) -> Result<(), RuleError> {
    let mut silent = Vec::new();
    let mut strangers = Vec::new();
    for name in &sighting.targets {
        match context.tables.get::<TargetByName>(&key(name.as_str()))? {
            Some(known) if restore.surveyed.contains(known.index) => {}
            Some(known) => silent.push(known.index),
            None if was_removed_since(context, name)? => {}
            None => strangers.push(name.clone()),
        }
    }
    if silent.is_empty() && strangers.is_empty() || restore.undeployed.contains(id) {
        return Ok(());
    }

    let mut deployment = discover(context, id)?;
    let Some(detachment) = &mut deployment.detached else { return Ok(()) };
    strangers.retain(|name| !detachment.strangers.contains(name));
    strangers.truncate(STRANGERS_MAX.saturating_sub(detachment.strangers.len()));
    detachment.strangers.extend(strangers);
    detachment.routed.extend(silent);
    detachment.newest_release = detachment.newest_release.max(sighting.newest_release);
    context.put_deployment(&mut deployment)
}

/// Whether a person has removed `name` from the restored cluster. An earlier removal does not
/// count, because the target may have been admitted again after the backup.
fn was_removed_since<T: Tables>(
    context: &Context<'_, T>,
    name: &TargetName,
) -> Result<bool, RuleError> {
    let removed: Option<RemovedTarget> = context.tables.get(&key(name.as_str()))?;
    Ok(removed.is_some_and(|removed| removed.generation == context.cluster.generation))
}

/// Stops waiting for `name`, of which only gateways have told. Returns whether anything waited.
pub(crate) fn forget_stranger<T: Tables>(
    context: &mut Context<'_, T>,
    name: &TargetName,
) -> Result<bool, RuleError> {
    if Restore::load(context.tables)?.is_none() {
        return Ok(false);
    }
    let mut was_awaited = false;
    for mut deployment in context.tables.scan::<Deployment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        if let Some(detachment) = &mut deployment.detached
            && detachment.strangers.remove(name)
        {
            was_awaited = true;
            context.put_deployment(&mut deployment)?;
        }
    }
    Ok(was_awaited)
}

/// Reads a deployment that the fleet has, and detaches it if the state does not run it. Its
/// pipeline and its environment need not exist.
fn discover<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
) -> Result<Deployment, RuleError> {
    let mut deployment = context.deployment(&id.environment, &id.pipeline)?;
    if deployment.is_in_use() {
        return Ok(deployment);
    }

    // Reports on a removed pipeline are dropped, but this name was used again after the backup.
    let name = key(id.pipeline.owner().as_str());
    let first_release = Restore::unused_release(context.tables, 0)?;
    let removed: Option<ReleaseNumbers> = context.tables.get(&name)?;
    if removed.is_some_and(|removed| removed.next_release <= first_release) {
        context.tables.delete::<ReleaseNumbers>(&name)?;
    }

    crate::authorization::ownership::reserve_lost(context.tables, &id.pipeline)?;
    detach(context, &mut deployment, Detachment::default())?;
    Ok(deployment)
}

/// Moves `next` past a number that the fleet has seen.
fn skip(next: &mut u64, seen: u64) {
    if (*next..NUMBER_MAX).contains(&seen) {
        *next = number_past(seen);
    }
}
