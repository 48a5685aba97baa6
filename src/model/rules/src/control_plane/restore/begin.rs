//! Removes from a restored state all that would act on the fleet, or claim to know it. These
//! commands are applied while no server runs, and may be repeated after a crash.

use std::mem::take;

use swell_records::{
    flag::{FLAGS_WITHHELD, FlagSet},
    fleet::{ObservedTargets, Presence, RegisteredGateway, observation::Observation},
    lifecycle::ReleaseNumbers,
    pipeline::Pipeline,
    rejection::RuleError,
    restore::{Detachment, Restore, RestoreRejection, state::number_past},
    rollout::{Deployment, EndReason, OpenRollout, RolloutState},
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, Tables, TablesError},
};

use crate::{
    context::Context, control_plane::detachment::attach::detach, rollout::apply::steps,
    workload::task,
};

/// Numbers that are left to the runs of tasks in the lost history. Scheduled jobs use many.
const TASKS_SKIPPED: u64 = 1_000_000;
const FORGOTTEN_AT_ONCE_MAX: usize = 5000;

pub(super) fn begin<T: Tables>(context: &mut Context<'_, T>) -> Result<(), RuleError> {
    crate::workload::data::apply::after_cluster_restore(context)?;
    for deployment in context.tables.scan::<Deployment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        if deployment.is_in_use() || deployment.next.is_some() {
            set_aside(context, deployment)?;
        }
    }

    for mut flags in context.tables.scan::<FlagSet>(&Scan::all(), SCAN_RECORDS_MAX)? {
        flags.values.revision = FLAGS_WITHHELD;
        context.tables.put(&flags)?;
    }
    crate::network::domain::restored::begin(context.tables)?;
    crate::authentication::person::sign_ins::end_after_restore(context)?;
    crate::control_plane::destination::begin_generation(context)?;
    super::access::suspend(context.tables)?;
    delete_first::<Presence, T>(context.tables, SCAN_RECORDS_MAX)?;

    context.cluster.next_rollout = number_past(context.cluster.next_rollout);
    // A backup may be restored twice. The time keeps the second restore from using the numbers of
    // the first, for which an agent may still have an outcome to report.
    context.cluster.last_task += TASKS_SKIPPED + context.at.0 % TASKS_SKIPPED;

    let gateways: Vec<RegisteredGateway> = context.tables.scan(&Scan::all(), SCAN_RECORDS_MAX)?;
    let restore = Restore {
        surveyed: Default::default(),
        never_had_data: Default::default(),
        undeployed: Default::default(),
        moved: Default::default(),
        awaited_gateways: gateways
            .into_iter()
            .filter(|gateway| !gateway.is_lost)
            .map(|gateway| gateway.id)
            .collect(),
        first_release: number_past(highest_release(context.tables)?),
        first_task: context.cluster.last_task + 1,
        first_target: Some(context.cluster.next_target),
        is_access_suspended: true,
        revision: context.index,
    };
    Ok(context.tables.put(&restore)?)
}

/// Ends the open work of a deployment, and moves its assignments into a detachment.
fn set_aside<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: Deployment,
) -> Result<(), RuleError> {
    let was_migrating = end_rollouts(context, &deployment)?
        || deployment.detached.as_ref().is_some_and(|earlier| earlier.was_migrating);
    task::lifecycle::suspend(context, &deployment.id())?;

    let mut deployment = deployment.as_recorded();
    let detachment = Detachment {
        stable: deployment.stable.take(),
        retained: take(&mut deployment.retained),
        stragglers: take(&mut deployment.stragglers),
        was_migrating,
        ..Detachment::default()
    };
    deployment.rollout = None;
    deployment.next = None;
    deployment.rollback = None;
    deployment.restart = None;
    deployment.split = None;
    deployment.watch = None;
    deployment.recall = None;
    deployment.flag_watch = None;
    deployment.healing = None;

    deployment.failing = None;
    deployment.catching_up.clear();
    deployment.keepers.clear();
    deployment.data_at_risk.clear();

    detach(context, &mut deployment, detachment)?;
    context.put_deployment(&mut deployment)
}

/// Ends the open rollouts without moving a target. Returns whether one of them has a migration.
fn end_rollouts<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &Deployment,
) -> Result<bool, RuleError> {
    let mut has_migration = false;
    for id in deployment.open_rollouts() {
        let mut rollout = context.rollout_head(id)?;
        let release = context.release(&rollout.release)?;
        has_migration |=
            task::lifecycle::needs_migration(context.tables, &release, &rollout.environment)?;

        // A rollout that is going back cannot be canceled.
        let is_going_back = rollout.state == RolloutState::RollingBack;
        let end = if is_going_back { RolloutState::Failed } else { RolloutState::Canceled };
        let reason =
            EndReason::Rejected(Box::new(RestoreRejection::Detached(deployment.id()).into()));
        steps::move_to(context, &mut rollout, end, Some(&reason))?;

        rollout.end_reason = Some(reason);
        rollout.paused = None;
        rollout.pending.clear();
        rollout.tasks.clear();
        context.tables.delete::<OpenRollout>(&OpenRollout::of(&rollout).key())?;
        steps::save_head(context, rollout)?;
    }
    Ok(has_migration)
}

fn highest_release<T: ReadTables>(tables: &T) -> Result<u64, TablesError> {
    let mut highest = Restore::unused_release(tables, 0)?;
    tables.for_each(Scan::all(), |live: Pipeline| highest = highest.max(live.next_release))?;
    tables
        .for_each(Scan::all(), |gone: ReleaseNumbers| highest = highest.max(gone.next_release))?;
    Ok(highest)
}

pub(super) fn forget_reports<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    delete_first::<Observation, T>(tables, FORGOTTEN_AT_ONCE_MAX)?;
    delete_first::<ObservedTargets, T>(tables, FORGOTTEN_AT_ONCE_MAX)
}

fn delete_first<R: Record, T: Tables>(tables: &mut T, count: usize) -> Result<(), TablesError> {
    for record in tables.scan::<R>(&Scan::all(), count)? {
        tables.delete::<R>(&record.key())?;
    }
    Ok(())
}
