//! Finds out what a migration did. The snapshot before it comes with a fingerprint of each volume,
//! and agents take another one when its command has ended.
//!
//! Users keep writing rows meanwhile, so rows prove nothing. But a migration tool lists each step
//! that it applies in a table. If that table and the schema are as before, the tool had nothing to
//! do. Without such a table, nobody may have written at all. In any doubt, the effect is unknown.

use swell_pipeline_file::{SecretUse, Service};
use swell_records::{
    data::{Comparison, Fingerprint, Job, Volume, Work},
    release::{Release, release_key},
    rollout::Deployment,
    tables::{ReadTables, Tables, TablesError, key},
    task::{Effect, TaskExit, TaskRun},
};
use swell_values::ids::{DeploymentId, EnvironmentName, TaskId};

use super::volumes::{settings_of, volumes_for};
use crate::{
    context::Context,
    workload::secret::{lookup::Candidates, passwords::Passwords},
};

/// The endings of the names of variables that say where a database is.
const ADDRESS_VARIABLES: [&str; 12] = [
    "DATABASE_URL",
    "DATABASE_URI",
    "DATABASE_HOST",
    "DATASOURCE_URL",
    "DB_URL",
    "DB_URI",
    "DB_HOST",
    "PGHOST",
    "POSTGRES_URL",
    "POSTGRES_HOST",
    "MYSQL_URL",
    "MYSQL_HOST",
];

/// The schemes of the URLs of database servers.
const DATABASE_SCHEMES: [&str; 6] =
    ["postgres", "mysql", "mariadb", "mongodb", "sqlserver", "jdbc:"];

/// Programs that have no schema to migrate.
const CACHES: [&str; 3] = ["redis", "valkey", "memcached"];

/// Asks for the fingerprints after the run `id`, if it is a migration whose command has ended.
/// Returns the volumes that this changes, which the caller must write.
pub(super) fn request<T: ReadTables>(tables: &T, id: TaskId) -> Result<Vec<Volume>, TablesError> {
    let run: Option<TaskRun> = tables.get(&key(id.0))?;
    let Some(run) = run.filter(|run| run.is_migration() && run.starts > 0 && run.exit.is_some())
    else {
        return Ok(Vec::new());
    };

    let mut volumes = volumes_for(tables, &deployment_of(&run))?;
    volumes.retain(|volume| was_inspected_before(volume, &run));
    for comparison in volumes.iter_mut().filter_map(|volume| volume.comparison.as_mut()) {
        comparison.run = Some(id);
        comparison.after = None;
    }
    Ok(volumes)
}

fn deployment_of(run: &TaskRun) -> DeploymentId {
    DeploymentId::new(&run.release.pipeline, &run.environment)
}

/// Whether the fingerprint of `volume` was taken for the rollout of `run`, and before the run
/// existed. A rollout that adopts a running migration takes its own fingerprints too late.
fn was_inspected_before(volume: &Volume, run: &TaskRun) -> bool {
    let Some(comparison) = &volume.comparison else { return false };
    let mut guards = volume.guards.iter().filter(|guard| Some(guard.rollout) == run.rollout());
    comparison.at <= run.created_at && guards.any(|guard| guard.after < comparison.job)
}

/// Whether the job [`Work::Inspect`] should begin.
pub(super) fn is_due(volume: &Volume) -> bool {
    let is_awaited = |it: &Comparison| it.run.is_some() && it.after.is_none();
    volume.job.is_none() && volume.comparison.as_deref().is_some_and(is_awaited)
}

/// Records the fingerprint that `job` has reported. One after a migration ends its job.
pub(super) fn record<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    job: &Job,
    fingerprint: Fingerprint,
) -> Result<(), TablesError> {
    if job.work != Work::Inspect {
        let at = context.at;
        let first = Comparison { before: fingerprint, job: job.number, at, run: None, after: None };
        volume.comparison = Some(Box::new(first));
        return Ok(());
    }

    volume.job = None;
    let Some(comparison) = &mut volume.comparison else { return Ok(()) };
    comparison.after = Some(fingerprint);
    let run = comparison.run.map(|id| context.tables.get::<TaskRun>(&key(id.0)));
    let Some(run) = run.transpose()?.flatten() else { return Ok(()) };

    // State does not have this report yet.
    let mut volumes = volumes_for(context.tables, &deployment_of(&run))?;
    volumes.retain(|other| other.volume_key() != volume.volume_key());
    volumes.push(volume.clone());
    let effect = effect_of(context.tables, &run, &volumes)?;
    context.tables.put(&TaskRun { effect, ..run })
}

/// The fingerprints of `volume` before and after `run`, once it has both.
fn around(volume: &Volume, run: &TaskRun) -> Option<(Fingerprint, Fingerprint)> {
    let comparison = volume.comparison.as_ref().filter(|it| it.run == Some(run.id))?;
    Some((comparison.before, comparison.after?))
}

/// What `run` did, as far as the `volumes` of its application and accessories show so far.
fn effect_of<T: ReadTables>(
    tables: &T,
    run: &TaskRun,
    volumes: &[Volume],
) -> Result<Effect, TablesError> {
    let pairs = Vec::from_iter(volumes.iter().filter_map(|volume| around(volume, run)));
    if pairs.iter().any(|(old, new)| old.is_migrated_in(new)) {
        return Ok(Effect::Changed);
    }
    // A step that broke off may have changed rows, and is not listed as applied.
    let has_succeeded = run.exit == Some(TaskExit::Status(0));
    if !has_succeeded || pairs.iter().all(|(before, _)| before.schema.is_none()) {
        return Ok(Effect::Unknown);
    }

    let Some(release) = tables.get::<Release>(&release_key(&run.release))? else {
        return Ok(Effect::Unknown);
    };
    let task = release.file.task_as_service(&run.settings, &run.environment);
    if names_outside_database(tables, &release, &run.environment, &task)? {
        return Ok(Effect::Unknown);
    }

    let has_list = pairs.iter().any(|(before, _)| before.applied.is_some());
    for volume in volumes.iter().filter(|volume| volume.is_in_use) {
        let is_own = volume.deployment == deployment_of(run) && volume.is_used_by(&task.data);
        let is_cleared = match around(volume, run) {
            Some((before, after)) => shows_no_change(before, after, is_own, has_list),
            None => is_own && volume.is_exempt,
        };
        if !is_cleared && !is_cache(tables, volume)? {
            return Ok(Effect::Unknown);
        }
    }
    Ok(Effect::Unchanged)
}

/// Whether a volume with an unchanged schema is known to be spared. `is_own` says that the task
/// opens its files itself, and `has_list` that some volume has a list of applied steps.
fn shows_no_change(before: Fingerprint, after: Fingerprint, is_own: bool, has_list: bool) -> bool {
    let is_untouched = before.is_untouched_in(&after);
    match before.schema {
        Some(_) => before.applied.is_some() || is_untouched,
        // Plain files, such as uploads.
        None if is_own => has_list || is_untouched,
        // A server whose files agents cannot read, such as MariaDB.
        None => false,
    }
}

fn is_cache<T: ReadTables>(tables: &T, volume: &Volume) -> Result<bool, TablesError> {
    let deployment = Deployment::load(tables, &volume.deployment)?;
    let Some(settings) = settings_of(tables, &deployment, volume)? else { return Ok(false) };
    let image = settings.image.as_ref().map(|name| name.as_str());
    let mut names = image.into_iter().chain(settings.command.first().map(String::as_str));
    Ok(names.any(|name| CACHES.iter().any(|cache| name.contains(cache))))
}

/// Whether the settings of `task` may lead to a database that no agent inspects. The rules cannot
/// read a secret, so one counts as leading elsewhere unless it contains an accessory's password.
pub(super) fn names_outside_database<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
    task: &Service,
) -> Result<bool, TablesError> {
    let is_address = |name: &str| ADDRESS_VARIABLES.iter().any(|ending| name.ends_with(ending));
    for (name, value) in &task.env {
        let is_url =
            value.contains("://") && DATABASE_SCHEMES.iter().any(|it| value.starts_with(it));
        if (is_url || is_address(name)) && !is_inside(release, value) {
            return Ok(true);
        }
    }

    let passwords = Passwords::of(tables, release, environment)?;
    for (_, secret) in task.secrets.iter().filter(|(name, _)| is_address(name)) {
        let (SecretUse::Value(name) | SecretUse::File(name)) = secret;
        let candidates = Candidates::load(tables, Some(&release.id.pipeline), name)?;
        let choices = candidates.choices(Some(environment));
        if choices.first().is_none_or(|current| passwords.accessory_of(*current).is_none()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether `address`, a host or a URL, leads to a SQLite file or to an accessory of `release`.
fn is_inside(release: &Release, address: &str) -> bool {
    let after_user = address.rsplit('@').next().unwrap_or(address);
    let after_scheme = after_user.rsplit("://").next().unwrap_or(after_user);
    let host = after_scheme.split([':', '/']).next().unwrap_or(after_scheme);
    ["sqlite", "jdbc:sqlite", "file:"].iter().any(|scheme| address.starts_with(scheme))
        || release.file.accessory.keys().any(|name| name.as_str() == host)
}
