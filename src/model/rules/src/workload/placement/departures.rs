//! Takes targets out of an environment, whether a drain, their labels or the selector is the cause.
//! A leaving target stays a member, and so stays routed, until its instances are replaced.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{Environment, EnvironmentMembers, Target, chunk::change_set, cordoned_of},
    rejection::RuleError,
    rollout::deployed::deployments_in,
    tables::{ReadTables, Tables, TablesError, key},
};
use swell_values::ids::EnvironmentName;

use crate::{
    context::{Context, touch},
    workload::{placement, port_leases},
};

/// Lets a member leave as soon as its instances are replaced, which may be at once.
pub(crate) fn begin<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &mut Environment,
    target: u32,
) -> Result<(), RuleError> {
    environment.leaving.insert(target);
    touch(context, environment)?;
    settle(context, &environment.name)
}

/// Places the environment's instances again, and lets the leaving targets go that need not wait.
pub(crate) fn settle<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
) -> Result<(), RuleError> {
    let mut environment = context.environment(name)?;
    let mut finished = environment.leaving.clone();
    for deployment in placement::update::environment(context, name)? {
        finished -= deployment.placement.handing_over();
    }
    if finished.is_empty() { Ok(()) } else { finish(context, &mut environment, &finished) }
}

/// Takes the members `targets` out now, so that their instances stop.
pub(crate) fn finish<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &mut Environment,
    targets: &RoaringBitmap,
) -> Result<(), RuleError> {
    let none = RoaringBitmap::new();
    change_set::<EnvironmentMembers, _>(context.tables, &environment.name, &none, targets)?;
    environment.target_count = environment.target_count.saturating_sub(targets.len());
    environment.leaving -= targets;
    touch(context, environment)?;

    // A drained target keeps its leases, so that each service returns on its former ports.
    let gone_for_good = targets - drained_of(context.tables, targets)?;
    for mut deployment in deployments_in(context.tables, &environment.name)? {
        // A straggler that leaves could no longer catch up, and would keep its old release if it
        // returned.
        let retained: RoaringBitmap =
            deployment.retained.iter().flat_map(|(_, retained)| retained & targets).collect();
        if !retained.is_empty() {
            for target in retained.iter() {
                deployment.stop_retaining(target);
            }
            context.put_deployment(&mut deployment)?;
        }
        port_leases::free_all(context.tables, &gone_for_good, &deployment.id())?;
    }
    placement::update::environment(context, &environment.name).map(drop)
}

/// A drained target is always cordoned, so only the records of cordoned targets are read.
fn drained_of<T: ReadTables>(
    tables: &T,
    targets: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let mut drained = RoaringBitmap::new();
    for index in cordoned_of(tables, targets)? {
        if tables.get::<Target>(&key(index))?.is_some_and(|target| target.is_drained) {
            drained.insert(index);
        }
    }
    Ok(drained)
}
