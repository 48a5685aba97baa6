//! Reads what a rollout did to the data: its migration, and the snapshots that were taken first.

use swell_pipeline_file::Service;
use swell_records::{
    data::{Cause, Snapshot, Volume, VolumeKey},
    release::{Release, release_key},
    rollout::{
        RolloutHead, accessories_of,
        migration::{Effect, Migration},
    },
    tables::{ReadTables, TablesError, key},
    task::{TaskHistory, TaskRun},
};
use swell_values::ids::{RolloutId, ServiceName};

/// The migration that ran or runs for `rollout`. None if there is none, if it has not started yet,
/// or if it had already run for this build in an earlier rollout.
pub fn of<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
) -> Result<Option<Migration>, TablesError> {
    let release: Option<Release> = tables.get(&release_key(&rollout.release))?;
    let deploy = release.as_ref().and_then(|it| it.file.deploy.get(&rollout.environment));
    let Some(task) = deploy.and_then(|deploy| deploy.before.as_ref()) else { return Ok(None) };

    let history = TaskHistory::load(tables, &rollout.pipeline, &rollout.environment)?;
    for (id, _) in history.runs.iter().filter(|(_, name)| name == task) {
        let run: Option<TaskRun> = tables.get(&key(id.0))?;
        if let Some(run) = run.filter(|run| run.is_migration() && run.rollout() == Some(rollout.id))
        {
            return Ok(Migration::of(&run));
        }
    }
    Ok(None)
}

/// The volumes of the application and of its accessories that were saved before `rollout`, each
/// with the number of the snapshot. For PostgreSQL, the moment may be a restore point in that
/// snapshot's WAL, so a restore must name the rollout, and not the number.
pub fn snapshots_before<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
) -> Result<Vec<(VolumeKey, u64)>, TablesError> {
    let id = rollout.deployment_id();
    let mut volumes = Volume::of(tables, &id)?;
    for accessory in accessories_of(tables, &id)? {
        volumes.extend(Volume::of(tables, &accessory.id())?);
    }
    let saved = |volume: &Volume| {
        let snapshot = volume.own().find(|snapshot| is_before(snapshot, rollout.id))?;
        Some((volume.volume_key(), snapshot.number))
    };
    Ok(volumes.iter().filter_map(saved).collect())
}

fn is_before(snapshot: &Snapshot, rollout: RolloutId) -> bool {
    let mut marks = snapshot.wal.iter().flat_map(|wal| &wal.marks);
    snapshot.cause == Cause::Deploy(rollout) || marks.any(|mark| mark.rollout == rollout)
}

/// Whether the release before `rollout` may be unable to use the data: the migration is not known
/// to have changed nothing, or a new ready-made image may have converted the data.
pub fn may_have_changed_data<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
) -> Result<bool, TablesError> {
    if of(tables, rollout)?.is_some_and(|migration| migration.effect != Effect::Unchanged) {
        return Ok(true);
    }
    let Some(stable) = &rollout.stable else { return Ok(false) };
    let old: Option<Release> = tables.get(&release_key(stable))?;
    let new: Option<Release> = tables.get(&release_key(&rollout.release))?;
    Ok(old.zip(new).is_none_or(|(old, new)| changed_images(&old, &new).next().is_some()))
}

/// The services with data that run a ready-made image in `new`, and ran another one in `old`. Such
/// programs convert their data when they start, without any task.
pub fn changed_images<'r>(
    old: &'r Release,
    new: &'r Release,
) -> impl Iterator<Item = &'r ServiceName> {
    let image_of = |service: &Service| service.pinned.as_ref().map(|image| image.digest);
    let changed = new.file.service.iter().filter(move |(name, service)| {
        let before = old.file.service.get(*name);
        !service.data.is_empty()
            && service.image.is_some()
            && before.is_none_or(|before| image_of(before) != image_of(service))
    });
    changed.map(|(name, _)| name)
}
