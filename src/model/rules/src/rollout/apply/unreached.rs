//! The targets that a rollout did not reach before it ended. A rollout that succeeded lists them,
//! and a rollback that reached none at all still applies to them.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{ObservedSets, connected_of, cordoned_of, members},
    rejection::RuleError,
    rollout::{Deployment, Rollout},
    tables::Tables,
};

use super::catch_up::follow_stable;
use crate::{
    context::Context,
    workload::{placement::rollouts::carriers, port_leases},
};

/// The targets that may keep users on an earlier release although `rollout` is deployed.
pub(super) fn of_deployed<T: Tables>(
    context: &Context<'_, T>,
    deployment: &Deployment,
    rollout: &Rollout,
) -> Result<RoaringBitmap, RuleError> {
    let tables = &*context.tables;
    let unconfirmed = members(tables, &rollout.environment)? - &rollout.sets.healthy;
    if unconfirmed.is_empty() {
        return Ok(unconfirmed);
    }

    // A target on which the release has nothing to run was never meant to confirm it. It matters
    // only if it still serves, and will not follow now.
    let release = context.release(&rollout.release)?;
    let carriers = carriers(&deployment.placement, &release, &unconfirmed, |_| true);
    let staying =
        (&unconfirmed - connected_of(tables, &unconfirmed)?) | cordoned_of(tables, &unconfirmed)?;
    // A target on which one service fails does not count as serving, but its others have users.
    let observed = ObservedSets::of(tables, &deployment.id(), &staying)?;
    let with_users = (&staying - observed.settled) | (staying & observed.serving);
    Ok(unconfirmed & (carriers | &rollout.sets.changed | with_users))
}

/// Assigns the release of a rollback that reached no target to the targets that it left out, so
/// that they leave the bad release as soon as they return.
///
/// The stable release stays what it was, because no target has confirmed another. The same command
/// therefore repeats the rollback, and does not go back twice.
pub(super) fn roll_back_on_return<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    rollback: &Rollout,
) -> Result<(), RuleError> {
    if !rollback.has_reached_none() {
        return Ok(());
    }

    // Absent targets report no failures, so nothing shows that the release they run has worked.
    for quarantined in &mut deployment.quarantined {
        if deployment.stable.as_ref() == Some(&quarantined.release) {
            quarantined.was_working = false;
        }
    }

    let members = members(context.tables, &rollback.environment)?;
    let left_out = &(&rollback.sets.left_out - &rollback.sets.changed) & &members;
    let release = context.release(&rollback.release)?;
    let unleased =
        port_leases::lease_uncordoned(context.tables, &left_out, &rollback.environment, &release)?;
    let absent = left_out - unleased.cordoned - unleased.without_ports;

    if deployment.stable.as_ref() == Some(&rollback.release) {
        // The rollback only ended a deploy. Its targets follow as they would after an abort.
        let observed = ObservedSets::of(context.tables, &deployment.id(), &absent)?;
        for target in absent {
            follow_stable(deployment, rollback, &observed, Some(&rollback.release), target);
        }
        return Ok(());
    }

    // Targets that start in place would all stop at once if they returned together. They wait for
    // the repeated rollback, which changes them in batches.
    if !rollback.settings.in_place || members.len() == 1 {
        for target in absent {
            deployment.retain(target, Some(rollback.release.clone()));
        }
    }
    Ok(())
}
