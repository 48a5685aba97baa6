//! Applies the join of a target. The target gets a number, an address, port leases, and membership
//! in the environments that select it.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use swell_records::{
    event::{DataKey, EventKind},
    fleet::{
        Environment, LostTargets, Target, TargetByAddress, TargetByName, TargetInfo,
        attributes::put_target, chunk::set_contains, is_member,
    },
    rejection::{Rejection, RuleError},
    rollout::{Deployment, deployed::deployments_in},
    tables::{Record, SCAN_RECORDS_MAX, Scan, Tables, key},
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName},
    subject::Subject,
};

use super::{
    removed,
    target_steps::{add_member, by_address, change_lost, forget_reports, lease_ports},
};
use crate::{
    authorization::shared_targets,
    context::{Context, invalid, touch},
    workload::{
        labels::{check_labels, check_property},
        placement::departures,
        port_leases,
    },
};

/// Adds a target, or updates its properties, and its membership in every environment.
pub(super) fn join<T: Tables>(
    context: &mut Context<'_, T>,
    info: &TargetInfo,
) -> Result<Subject, RuleError> {
    check(info)?;
    removed::check_name(context, &info.name)?;
    let subject = Subject::Target(info.name.clone());
    let known: Option<TargetByName> = context.tables.get(&key(info.name.as_str()))?;
    take_address(context, info, known.as_ref().map(|known| known.index))?;

    let before = known.map(|known| known_target(context, known.index)).transpose()?;
    let target = match &before {
        Some(before) if before.claimed_info() == *info => return Ok(subject),
        Some(before) => rejoined(before, info, context.index),
        None => new_target(context, info)?,
    };
    if let Some(before) = &before {
        if (TargetInfo {
            agent_version: info.agent_version.clone(),
            peer: info.peer,
            ..before.claimed_info()
        }) == *info
        {
            // Only the agent's version or its peer port differs: environments, ports and addresses
            // stay the same.
            context.tables.put(&target)?;
            joined(context, info);
            return Ok(subject);
        }
        context.tables.delete::<TargetByAddress>(&by_address(before).key())?;
    }

    put_target(context.tables, &target)?;
    context.tables.put(&by_address(&target))?;
    if before.as_ref().is_some_and(|before| before.info.ports != info.ports) {
        port_leases::follow_range(context.tables, target.index, info.ports)?;
    }

    joined(context, info);
    enter_environments(context, &target, before.as_ref().map(|before| &before.info))?;
    Ok(subject)
}

/// The record of a known target whose agent claims `info`. The labels that an admin set last until
/// the agent comes with a token for other labels than before.
fn rejoined(before: &Target, info: &TargetInfo, revision: u64) -> Target {
    let mut target = Target { info: info.clone(), revision, ..before.clone() };
    if before.joined_labels.as_ref() == Some(&info.labels) {
        target.info.labels = before.info.labels.clone();
    } else {
        target.joined_labels = None;
    }
    target
}

/// Adds a target to its environments. Leases the ports of the pipelines that they run, and frees
/// the ports of all other pipelines. `before` is None for a new target.
pub(super) fn enter_environments<T: Tables>(
    context: &mut Context<'_, T>,
    target: &Target,
    before: Option<&TargetInfo>,
) -> Result<(), RuleError> {
    let is_moved = before.is_some_and(|before| {
        (&before.region, &before.zone) != (&target.info.region, &target.info.zone)
    });
    let environments = join_environments(context, target, is_moved)?;

    // A drained target keeps its leases, so that each service returns on its former ports. A
    // gateway that cannot reach a server still routes to those ports.
    if before.is_some() && !target.is_drained {
        let kept = deployments_in_use(context, &environments)?;
        port_leases::free_except(context.tables, target.index, &kept)?;
    }
    lease_ports(context, &environments, target)
}

fn check(info: &TargetInfo) -> Result<(), RuleError> {
    check_labels(&info.labels)?;
    for (what, text) in
        [("region", &info.region), ("zone", &info.zone), ("agent_version", &info.agent_version)]
    {
        check_property(what, text)?;
    }
    if info.ports.first < 1024 || info.ports.pairs() == 0 {
        return Err(invalid(
            "ports",
            "the range must begin at 1024 or above and hold at least two ports",
        ));
    }
    Ok(())
}

/// Rejects a target whose port range overlaps that of another target at the same address, because
/// the two would get each other's traffic.
///
/// If the other target is lost, it is displaced instead. It keeps its number, but its reports are
/// deleted, so that gateways do not route to it at that address.
fn take_address<T: Tables>(
    context: &mut Context<'_, T>,
    info: &TargetInfo,
    own: Option<u32>,
) -> Result<(), RuleError> {
    let at_address = Scan::prefix(key(info.address.to_string().as_str()));
    for other in context.tables.scan::<TargetByAddress>(&at_address, SCAN_RECORDS_MAX)? {
        if Some(other.index) == own {
            continue;
        }
        let Some(other) = context.tables.get::<Target>(&key(other.index))? else { continue };
        if !other.info.ports.overlaps(info.ports) || other.is_displaced {
            continue;
        }
        if set_contains::<LostTargets, _>(context.tables, &(), other.index)? {
            forget_reports(context, other.index)?;
            context.tables.put(&Target { is_displaced: true, revision: context.index, ..other })?;
            continue;
        }
        let first = other.info.ports.first;
        let last = other.info.ports.last;
        let holder = Subject::Target(other.info.name);
        return Err(Rejection::AddressInUse { address: info.address, first, last, holder }.into());
    }
    Ok(())
}

/// Reads a target that has joined before. A displaced target gets its address back, so other
/// targets that conflict with it are rejected from now on.
fn known_target<T: Tables>(context: &mut Context<'_, T>, index: u32) -> Result<Target, RuleError> {
    let known: Option<Target> = context.tables.get(&key(index))?;
    let Some(mut known) = known else {
        return Err(invalid(
            "target",
            "the name is registered, but the target's record is missing",
        ));
    };
    if known.is_displaced {
        change_lost(context, &RoaringBitmap::new(), &RoaringBitmap::from([index]))?;
        known.is_displaced = false;
        known.revision = context.index;
        context.tables.put(&known)?;
    }
    Ok(known)
}

/// Assigns a number to a target that joins for the first time.
fn new_target<T: Tables>(
    context: &mut Context<'_, T>,
    info: &TargetInfo,
) -> Result<Target, RuleError> {
    let index = context.cluster.next_target;
    context.cluster.next_target += 1;
    context.cluster.target_count += 1;
    context.tables.put(&TargetByName { name: info.name.clone(), index })?;
    context.created.push(Subject::Target(info.name.clone()));
    removed::note_return(context, &info.name, index)?;

    let joined_at = context.at;
    let revision = context.index;
    Ok(Target {
        index,
        info: info.clone(),
        cordoned: None,
        is_drained: false,
        keeps_traffic: false,
        is_displaced: false,
        joined_labels: None,
        joined_at,
        revision,
    })
}

fn joined<T: Tables>(context: &mut Context<'_, T>, info: &TargetInfo) {
    let event = context.event(Subject::Target(info.name.clone()), EventKind::TargetJoined);
    event.data(DataKey::Zone, &info.zone).data(DataKey::Region, &info.region);
}

/// Adds a target to the environments that select it, and lets it leave the others. Returns those of
/// which it is a member now.
/// `is_moved` means that the target changed its zone or region, on which plans depend.
fn join_environments<T: Tables>(
    context: &mut Context<'_, T>,
    target: &Target,
    is_moved: bool,
) -> Result<Vec<EnvironmentName>, RuleError> {
    let mut environments = Vec::new();
    let mut entered = Vec::new();
    let mut has_protected = false;
    for mut environment in context.tables.scan::<Environment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        let was_member = is_member(context.tables, &environment.name, target.index)?;
        let mut stays = target.is_selected_by(&environment.selector);
        if stays && !was_member {
            add_member(context, &mut environment, target.index)?;
            entered.push(environment.clone());
        } else if stays && (environment.leaving.remove(target.index) || is_moved) {
            touch(context, &mut environment)?;
        } else if !stays && was_member {
            departures::begin(context, &mut environment, target.index)?;
            stays = is_member(context.tables, &environment.name, target.index)?;
        }
        if stays {
            has_protected |= environment.policy.protection.is_set();
            environments.push(environment.name);
        }
    }

    // This comes last, because the target may have left other environments meanwhile.
    if has_protected {
        for environment in entered {
            shared_targets::check(context.tables, &environment, &[target.index].into())?;
        }
    }
    Ok(environments)
}

/// The deployments that assign releases in `environments`.
fn deployments_in_use<T: Tables>(
    context: &Context<'_, T>,
    environments: &[EnvironmentName],
) -> Result<BTreeSet<DeploymentId>, RuleError> {
    let mut in_use = BTreeSet::new();
    for environment in environments {
        let deployments = deployments_in(context.tables, environment)?;
        in_use.extend(deployments.iter().filter(|one| one.is_in_use()).map(Deployment::id));
    }
    Ok(in_use)
}
