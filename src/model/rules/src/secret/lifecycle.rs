//! Keeps secrets attached to their intended pipelines and environments when those are renamed,
//! removed or changed. The functions that search for affected secrets read every secret.

use swell_records::{
    rejection::RuleError,
    release::release_key,
    secret::{ReleaseSecrets, Secret, SecretRejection},
    tables::{ReadTables, Scan, Tables, TablesError},
};
use swell_values::{
    ids::{EnvironmentName, PipelineName, ReleaseId},
    principal::Role,
};

use super::apply::remove;
use crate::context::Context;

fn select<T: ReadTables>(
    tables: &T,
    is_wanted: impl Fn(&Secret) -> bool,
) -> Result<Vec<Secret>, TablesError> {
    let mut found = Vec::new();
    tables.for_each(Scan::all(), |secret: Secret| {
        if is_wanted(&secret) {
            found.push(secret);
        }
    })?;
    Ok(found)
}

fn of_pipeline<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Vec<Secret>, TablesError> {
    select(tables, |secret| {
        secret.entries.iter().any(|entry| entry.scope.pipelines.contains(pipeline))
    })
}

/// Checks that only an administrator sets the source of a pipeline that has secrets.
pub(crate) fn check_new_source<T: Tables>(
    context: &Context<'_, T>,
    pipeline: &PipelineName,
) -> Result<(), RuleError> {
    match of_pipeline(&*context.tables, pipeline)?.pop() {
        Some(secret) if context.principal.role != Role::Admin => {
            Err(SecretRejection::Source(secret.name).into())
        }
        _ => Ok(()),
    }
}

/// Removes a pipeline's name from all scopes when the pipeline is removed or renamed, because any
/// developer could reuse the name. The `successor`, if there is one, takes its place.
pub(crate) fn replace_pipeline<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &PipelineName,
    successor: Option<&PipelineName>,
) -> Result<(), TablesError> {
    for mut secret in of_pipeline(context.tables, pipeline)? {
        for entry in &mut secret.entries {
            if entry.scope.pipelines.remove(pipeline) {
                entry.scope.pipelines.extend(successor.cloned());
            }
        }
        context.tables.put(&Secret { revision: context.index, ..secret })?;
    }
    Ok(())
}

/// The secrets that have a value of their own for `environment`.
pub(crate) fn of_environment<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
) -> Result<Vec<Secret>, TablesError> {
    select(tables, |secret| secret.entry(Some(environment)).is_some())
}

/// Deletes the values of an environment that is removed. Also called before a name is taken,
/// because version 0.1.0 left such values behind.
pub(crate) fn remove_values_of<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
) -> Result<(), RuleError> {
    for secret in of_environment(context.tables, environment)? {
        let secret = remove(context, &secret.name, Some(environment), false)?;
        context.tables.put(&Secret { revision: context.index, ..secret })?;
    }
    Ok(())
}

/// Moves the entries of an environment to its new name.
pub(crate) fn rename_environment<T: Tables>(
    context: &mut Context<'_, T>,
    from: &EnvironmentName,
    to: &EnvironmentName,
) -> Result<(), RuleError> {
    remove_values_of(context, to)?;
    for mut secret in of_environment(context.tables, from)? {
        for name in secret.entries.iter_mut().filter_map(|entry| entry.environment.as_mut()) {
            if *name == *from {
                name.clone_from(to);
            }
        }
        context.tables.put(&Secret { revision: context.index, ..secret })?;
    }
    Ok(())
}

/// Copies a release's secrets record to the release's copy in a renamed pipeline. Reads only that
/// one record.
pub(crate) fn copy_release<T: Tables>(
    tables: &mut T,
    from: &ReleaseId,
    to: &ReleaseId,
) -> Result<(), TablesError> {
    let Some(record) = tables.get::<ReleaseSecrets>(&release_key(from))? else { return Ok(()) };
    tables.put(&ReleaseSecrets { release: to.clone(), ..record })
}
