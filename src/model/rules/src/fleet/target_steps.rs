//! Helpers that the commands on targets share, to update memberships, port leases, reports and the
//! set of lost targets.

use roaring::RoaringBitmap;
use swell_records::{
    event::{DataKey, EventKind},
    fleet::{
        Environment, EnvironmentMembers, LostTargets, ObservedTargets, Target, TargetByAddress,
        chunk::{ChunkRecord, TargetChunk, change_set, chunk_numbers, chunk_of},
        observation::{Observation, observation_key},
        observed,
    },
    rejection::RuleError,
    rollout::{Rollout, TargetSample, deployed::deployments_in},
    tables::{SCAN_RECORDS_MAX, Scan, Tables, key},
};
use swell_values::{ids::EnvironmentName, subject::Subject};

use crate::{
    context::{Context, touch},
    workload::{assignment::possible_releases, data_at_risk::RiskChanges, port_leases},
};

/// Adds `lost` to the set of lost targets and removes `found` from it. Appends an event if the set
/// changed.
pub(super) fn change_lost<T: Tables>(
    context: &mut Context<'_, T>,
    lost: &RoaringBitmap,
    found: &RoaringBitmap,
) -> Result<(), RuleError> {
    let mut newly_lost = RoaringBitmap::new();
    let mut returned = RoaringBitmap::new();
    for chunk in chunk_numbers(&(lost | found)) {
        let known = context.tables.get(&key(chunk))?;
        let mut record =
            known.unwrap_or_else(|| LostTargets::new(&(), chunk, TargetChunk::default()));
        let before = record.targets;
        let after = (record.targets | TargetChunk::of(lost, chunk)) - TargetChunk::of(found, chunk);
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
    let mut risks = RiskChanges::default();
    for observed in context
        .tables
        .scan::<ObservedTargets>(&Scan::prefix(key(chunk_of(target))), SCAN_RECORDS_MAX)?
    {
        if observed.releases.get(target).is_some() {
            context
                .tables
                .delete::<Observation>(&observation_key(&observed.deployment_id(), target))?;
            risks.forget(observed.deployment_id(), target);
            observed::forget(context.tables, observed, target)?;
        }
    }
    Ok(risks.save(context.tables)?)
}

/// Adds a target that is no member to an environment.
pub(super) fn add_member<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &mut Environment,
    target: u32,
) -> Result<(), RuleError> {
    let none = RoaringBitmap::new();
    change_set::<EnvironmentMembers, _>(
        context.tables,
        &environment.name,
        &[target].into(),
        &none,
    )?;
    environment.target_count += 1;
    touch(context, environment)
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
