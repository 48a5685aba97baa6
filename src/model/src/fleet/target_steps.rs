//! Helpers that the commands on targets share, to update memberships, port leases, reports and the
//! set of lost targets.

use roaring::RoaringBitmap;

use crate::{
    apply::context::Context,
    event::{DataKey, EventKind, Subject},
    fleet::{
        self, Environment, EnvironmentMembers, LostTargets, ObservedTargets, Target,
        TargetByAddress,
        chunk::{ChunkRecord, TargetChunk, change_set, chunk_numbers, chunk_of},
        observation::{Observation, observation_key},
        observed, port_leases,
    },
    ids::EnvironmentName,
    rejection::RuleError,
    rollout::{
        Deployment, Rollout, TargetSample, assignment::possible_releases, deployed::deployments_in,
    },
    tables::{SCAN_RECORDS_MAX, Scan, Tables, key},
};

/// Adds `lost` to the set of lost targets and removes `found` from it. Appends an event if the set
/// changed.
pub(super) fn change_lost<T: Tables>(
    context: &mut Context<'_, T>,
    lost: &RoaringBitmap,
    found: &RoaringBitmap,
) -> Result<(), RuleError> {
    let (mut newly_lost, mut returned) = (RoaringBitmap::new(), RoaringBitmap::new());
    for chunk in chunk_numbers(&(lost | found)) {
        let known = context.tables.get(&key(chunk))?;
        let mut record =
            known.unwrap_or_else(|| LostTargets::new(&(), chunk, TargetChunk::default()));
        let (before, after) = (
            record.targets,
            (record.targets | TargetChunk::of(lost, chunk)) - TargetChunk::of(found, chunk),
        );
        if before == after {
            continue;
        }
        let added = (after - before).bitmap(chunk);
        record.targets = after;
        record.since.retain(|target, _| after.contains(*target));
        record.since.extend(added.iter().map(|target| (target, context.at)));
        if after.is_empty() {
            context.tables.delete::<LostTargets>(&key(chunk))
        } else {
            context.tables.put(&record)
        }?;
        newly_lost |= added;
        returned |= (before - after).bitmap(chunk);
    }
    let changed = &newly_lost | &returned;
    let moved = TargetSample::of(context.tables, &changed)?;
    if moved.count > 0 {
        let names: Vec<&str> = moved.names.iter().map(|name| name.as_str()).collect();
        let event = context.event(Subject::Cluster, EventKind::FleetLostTargetsChanged);
        event
            .data(DataKey::Lost, newly_lost.len())
            .data(DataKey::Returned, returned.len())
            .data(DataKey::Targets, names.join(", "));
    }
    Ok(())
}

pub(super) fn forget_reports<T: Tables>(
    context: &mut Context<'_, T>,
    target: u32,
) -> Result<(), RuleError> {
    for observed in context
        .tables
        .scan::<ObservedTargets>(&Scan::prefix(key(chunk_of(target))), SCAN_RECORDS_MAX)?
    {
        if observed.releases.get(target).is_some() {
            context
                .tables
                .delete::<Observation>(&observation_key(&observed.deployment_id(), target))?;
            observed::forget(context.tables, observed, target)?;
        }
    }
    Ok(())
}

/// Forgets the releases on which deployments of `environment` retained a target.
pub(super) fn stop_retaining<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
    target: u32,
) -> Result<(), RuleError> {
    for mut deployment in context
        .tables
        .scan::<Deployment>(&Scan::prefix(key(environment.as_str())), SCAN_RECORDS_MAX)?
    {
        if deployment.stop_retaining(target) {
            context.put_deployment(&mut deployment)?;
        }
    }
    Ok(())
}

/// Adds a target to an environment or removes it, and returns whether it was a member.
pub(super) fn set_member<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &mut Environment,
    target: u32,
    is_member: bool,
) -> Result<bool, RuleError> {
    let was_member = fleet::is_member(context.tables, &environment.name, target)?;
    if is_member != was_member {
        let (only, none) = (RoaringBitmap::from([target]), RoaringBitmap::new());
        let (added, removed) = if is_member { (&only, &none) } else { (&none, &only) };
        change_set::<EnvironmentMembers, _>(context.tables, &environment.name, added, removed)?;
        environment.target_count = if is_member {
            environment.target_count + 1
        } else {
            environment.target_count.saturating_sub(1)
        };
        touch(context, environment)?;
    }
    Ok(was_member)
}

/// Raises the environment's revision, so that plans which depend on its members are out of date.
pub(super) fn touch<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &mut Environment,
) -> Result<(), RuleError> {
    environment.revision = context.index;
    context.tables.put(environment)?;
    Ok(())
}

/// Leases the ports of all releases that `target` may have to run in `environments`, of which it is
/// a member.
pub(super) fn lease_ports<T: Tables>(
    context: &mut Context<'_, T>,
    environments: &[EnvironmentName],
    target: &Target,
) -> Result<(), RuleError> {
    let mut releases = Vec::new();
    let chunks = [chunk_of(target.index)].into();
    for environment in environments {
        for deployment in deployments_in(context.tables, environment)? {
            let head = deployment.rollout.map(|id| context.rollout_head(id)).transpose()?;
            let rollout =
                head.map(|head| Rollout::with_chunks(context.tables, head, &chunks)).transpose()?;
            for release in possible_releases(&deployment, rollout.as_ref(), target) {
                releases.push((environment.clone(), context.release(&release)?));
            }
        }
    }
    port_leases::lease_all(context.tables, &[target.index].into(), &releases)
}

pub(super) fn by_address(target: &Target) -> TargetByAddress {
    TargetByAddress { address: target.info.address, index: target.index }
}
