//! Takes the steps that follow from the state of a deployment's volumes. The leader asks whether
//! one is due, and `apply` decides again, so no command names a step.

use swell_records::{
    cluster::Cluster,
    data::{Cause, DataAction, Destination, FailureKind, Volume, Work},
    rejection::RuleError,
    rollout::Deployment,
    tables::{ReadTables, Record, Tables, TablesError},
};
use swell_values::{
    ids::{DeploymentId, TaskId},
    units::{Millis, Timestamp},
};

use super::{
    comparison, guard,
    jobs::{self, failure, is_gone},
    reports, retention, schedule, transfer,
    volumes::{self, Correction},
};
use crate::context::Context;

/// A job fails if its target has not finished it within this time.
const JOB_MAX: Millis = Millis::from_secs(86_400);

/// The most steps of one volume in one command. A transfer needs one for each stage without a job.
const STEPS_MAX: usize = 8;

/// The next step of one volume.
enum Step {
    Transfer(transfer::Step),
    FailJob(String),
    Inspect,
    Guard,
    Snapshot,
    /// Only its record changes.
    Tidy(Box<Volume>),
}

/// The times by which steps are decided.
#[derive(Clone, Copy)]
struct Times {
    real: Timestamp,
    /// The cluster's own time. No jump of a clock expires a snapshot.
    steady: Timestamp,
}

/// The command that the volumes of `deployment` need at the wall-clock time `now`, if any.
pub(crate) fn due<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    now: Timestamp,
) -> Result<Option<DataAction>, TablesError> {
    if deployment.placement.data.is_empty() {
        return Ok(None);
    }
    let volumes = Volume::of(tables, &deployment.id())?;
    let times = Times { real: now, steady: Cluster::load(tables)?.clock.now };
    let mut is_due = !corrections(tables, deployment, &volumes, now)?.is_empty();
    for volume in &volumes {
        is_due = is_due || step_of(tables, deployment, volume, times)?.is_some();
    }
    Ok(is_due.then(|| DataAction::Advance { deployment: deployment.id() }))
}

/// Takes all steps that are due.
pub(crate) fn deployment<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
) -> Result<(), RuleError> {
    let deployment = Deployment::load(context.tables, id)?;
    let volumes = Volume::of(context.tables, id)?;
    for correction in corrections(context.tables, &deployment, &volumes, context.at)? {
        match correction {
            Correction::Update(volume) => jobs::save(context, volume)?,
            Correction::Create(volume) => {
                let id = volumes::new_id(context.cluster.generation, context.index, &volume);
                jobs::save(context, Volume { id, ..volume })?;
            }
            Correction::Delete(volume) => context.tables.delete::<Volume>(&volume.key())?,
        }
    }
    Volume::of(context.tables, id)?.into_iter().try_for_each(|one| volume(context, one))
}

/// Has the volumes inspected at once if the run `id`, whose attempt has ended, is a migration.
pub(crate) fn after_task<T: Tables>(
    context: &mut Context<'_, T>,
    id: TaskId,
) -> Result<(), RuleError> {
    comparison::request(context.tables, id)?.into_iter().try_for_each(|one| volume(context, one))
}

/// Takes the steps that are due for one volume, and writes it if that or the caller has changed it.
pub(super) fn volume<T: Tables>(
    context: &mut Context<'_, T>,
    mut volume: Volume,
) -> Result<(), RuleError> {
    let times = Times { real: context.at, steady: context.steady };
    for _ in 0..STEPS_MAX {
        let deployment = Deployment::load(context.tables, &volume.deployment)?;
        let Some(step) = step_of(context.tables, &deployment, &volume, times)? else { break };
        take(context, &mut volume, step)?;
    }
    if Volume::load(context.tables, &volume.volume_key())?.as_ref() != Some(&volume) {
        jobs::save(context, volume)?;
    }
    Ok(())
}

/// A transfer changes the bindings itself, and must find its volume as it left it.
fn corrections<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    volumes: &[Volume],
    now: Timestamp,
) -> Result<Vec<Correction>, TablesError> {
    if volumes.iter().any(|volume| volume.open_transfer().is_some()) {
        return Ok(Vec::new());
    }
    volumes::corrections(tables, deployment, volumes, now)
}

fn step_of<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    volume: &Volume,
    Times { real, steady }: Times,
) -> Result<Option<Step>, TablesError> {
    if let Some(step) = transfer::due_step(tables, volume, real)? {
        return Ok(Some(Step::Transfer(step)));
    }
    if let Some(job) = volume.job.as_ref().filter(|it| !matches!(it.work, Work::Install { .. })) {
        if is_gone(tables, job.target)? {
            return Ok(Some(Step::FailJob(format!("{} cannot be reached", volume.home.name))));
        }
        if steady.since(job.since) > JOB_MAX {
            return Ok(Some(Step::FailJob(format!("the target did not finish within {JOB_MAX}"))));
        }
    }
    if comparison::is_due(volume) && jobs::is_ready(tables, volume.home.index)? {
        return Ok(Some(Step::Inspect));
    }
    if guard::is_due(volume, real) {
        return Ok(Some(Step::Guard));
    }
    if schedule::is_due(tables, deployment, volume, real)? {
        return Ok(Some(Step::Snapshot));
    }
    let tidied = without_replaced_chains(tables, volume)?;
    Ok(tidied.or_else(|| retention::pruned(volume, steady)).map(|it| Step::Tidy(Box::new(it))))
}

/// Closes the WAL of a base backup once a newer one can take its place. Until the destination has
/// the newer one, only the older one's WAL would survive the loss of the machine.
fn without_replaced_chains<T: ReadTables>(
    tables: &T,
    volume: &Volume,
) -> Result<Option<Volume>, TablesError> {
    let Some(newest) = volume.open_chains().last() else { return Ok(None) };
    let awaits_copy = newest.safe_until.is_none() && Destination::load(tables)?.is_some();
    let last_safe = volume.open_chains().filter(|it| it.safe_until.is_some()).last();
    let is_replaced = |number, until| {
        let stands_in = awaits_copy && last_safe.is_some_and(|it| it.number == number);
        number != newest.number && until >= newest.at && !stands_in
    };

    let mut tidied = volume.clone();
    for snapshot in &mut tidied.snapshots {
        if let Some(wal) = &mut snapshot.wal
            && (snapshot.damage.is_some() || is_replaced(snapshot.number, wal.until))
        {
            wal.is_open = false;
        }
    }
    Ok((tidied != *volume).then_some(tidied))
}

fn take<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    step: Step,
) -> Result<(), RuleError> {
    match step {
        Step::Transfer(transfer::Step::Proceed) => transfer::proceed(context, volume, None)?,
        Step::Transfer(transfer::Step::Fail(kind, why)) => {
            transfer::fail(context, volume, failure(context.at, kind, &why))?;
        }
        Step::FailJob(why) => reports::fail_job(context, volume, FailureKind::Unreachable, &why)?,
        Step::Inspect => jobs::begin(context, volume, volume.home.index, Work::Inspect)?,
        Step::Guard => guard::take_step(context, volume)?,
        Step::Snapshot => {
            let work = Work::Snapshot { cause: Cause::Schedule, is_stopped: false };
            jobs::begin(context, volume, volume.home.index, work)?;
        }
        Step::Tidy(tidied) => *volume = *tidied,
    }
    Ok(())
}
