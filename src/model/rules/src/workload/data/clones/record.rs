//! Creates the record of a clone, and chooses the target that runs it.

use roaring::RoaringBitmap;
use swell_pipeline_file::Task;
use swell_records::{
    clone::{CloneKey, ClonePurpose, DataClone},
    data::{Home, Volume},
    fleet::{Target, connected_of, cordoned_of, outdated::OutdatedMachines},
    release::Release,
    rollout::{Deployment, accessories_of},
    tables::{ReadTables, Scan, Tables, TablesError, key},
    task::TaskHistory,
};
use swell_values::{
    ids::{CloneId, DeploymentId, ReleaseId, TaskId},
    units::Millis,
};

use crate::{context::Context, workload::task::decide::targets_of_task};

/// A clone of `application` on `target`, still without releases and volumes.
pub(super) fn new<T: Tables>(
    context: &Context<'_, T>,
    application: &DeploymentId,
    purpose: ClonePurpose,
    target: Home,
    lifetime: Millis,
) -> Result<DataClone, TablesError> {
    Ok(DataClone {
        key: CloneKey { deployment: application.clone(), id: next_id(context, application)? },
        purpose,
        target,
        releases: Vec::new(),
        volumes: Vec::new(),
        build: None,
        last_migration: last_migration(context.tables, application)?,
        created_at: context.at,
        expires_at: context.steady.plus(lifetime),
        revision: context.index,
    })
}

/// The log index, unless another command of the same log entry has used it. Agents remove what they
/// have of a clone before they begin another, so an id may return after a restore.
pub(super) fn next_id<T: Tables>(
    context: &Context<'_, T>,
    application: &DeploymentId,
) -> Result<CloneId, TablesError> {
    let newest = DataClone::of(context.tables, application)?.pop();
    Ok(CloneId(newest.map_or(0, |clone| clone.key.id.0 + 1).max(context.index)))
}

pub(super) fn last_migration<T: ReadTables>(
    tables: &T,
    application: &DeploymentId,
) -> Result<Option<TaskId>, TablesError> {
    let history = TaskHistory::load(tables, &application.pipeline, &application.environment)?;
    Ok(history.migrations.first().map(|migration| migration.run))
}

/// The releases that the accessories of `application` run.
pub(super) fn accessory_releases<T: ReadTables>(
    tables: &T,
    application: &Deployment,
) -> Result<Vec<ReleaseId>, TablesError> {
    let accessories = accessories_of(tables, &application.id())?;
    Ok(accessories.into_iter().filter_map(|accessory| accessory.stable).collect())
}

/// A target for a clone of the application that runs `release`, among those with at most
/// `others_max` clones.
///
/// The target gets the application's secrets, so it must be one that has them already. One that has
/// the data too learns nothing new at all, and comes first.
pub(super) fn choose_target<T: ReadTables>(
    tables: &T,
    application: &Deployment,
    release: &Release,
    volumes: &[Volume],
    others_max: usize,
) -> Result<Option<Home>, TablesError> {
    let environment = &application.environment;
    let migration = release.file.deploy.get(environment).and_then(|deploy| deploy.before.as_ref());
    let task = migration.and_then(|name| release.file.task.get(name)).cloned();
    let task = task.unwrap_or_else(|| Task::of(Vec::new()));
    let placed = targets_of_task(tables, release, environment, &task)?;

    let mut fit = connected_of(tables, &placed)?;
    fit -= cordoned_of(tables, &placed)?;
    fit -= OutdatedMachines::load(tables)?.targets;
    fit -= busy_targets(tables, others_max)?;
    let mut homes = volumes.iter().map(|volume| volume.home.index);
    let Some(index) = homes.find(|home| fit.contains(*home)).or(fit.min()) else { return Ok(None) };
    let target: Option<Target> = tables.get(&key(index))?;
    Ok(target.map(|target| Home { index, name: target.info.name }))
}

/// The targets with more than `most` clones.
fn busy_targets<T: ReadTables>(tables: &T, most: usize) -> Result<RoaringBitmap, TablesError> {
    let mut targets = Vec::new();
    tables.for_each(Scan::all(), |clone: DataClone| targets.push(clone.target.index))?;
    targets.sort_unstable();
    let of_each = targets.chunk_by(|one, other| one == other);
    Ok(of_each.filter(|clones| clones.len() > most).flatten().copied().collect())
}
