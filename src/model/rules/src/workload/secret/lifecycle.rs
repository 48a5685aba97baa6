//! Keeps secrets attached to their intended pipelines and environments when those are renamed,
//! removed or changed. The functions for environments read every secret.

use swell_records::{
    rejection::{Rejection, RuleError},
    release::release_key,
    secret::{Entry, ReleaseSecrets, SealedValue, Secret, SecretRejection},
    tables::{ReadTables, Record as _, Scan, Tables, TablesError},
};
use swell_values::{
    ids::{EnvironmentName, PipelineName, ReleaseId},
    secret::SecretId,
    subject::Subject,
};

use super::apply::remove;
use crate::{authorization::access::may_vouch, context::Context};

fn select<T: ReadTables>(
    tables: &T,
    scan: Scan,
    is_wanted: impl Fn(&Secret) -> bool,
) -> Result<Vec<Secret>, TablesError> {
    let mut found = Vec::new();
    tables.for_each(scan, |secret: Secret| {
        if is_wanted(&secret) {
            found.push(secret);
        }
    })?;
    Ok(found)
}

/// The pipeline's own secrets, including removed ones.
fn owned_by<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Vec<Secret>, TablesError> {
    select(tables, Scan::prefix(Secret::prefix(pipeline)), |_| true)
}

/// The pipeline's own secrets that have a value.
pub(crate) fn of_pipeline<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Vec<Secret>, TablesError> {
    select(tables, Scan::prefix(Secret::prefix(pipeline)), |secret| !secret.entries.is_empty())
}

fn shared_with<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Vec<Secret>, TablesError> {
    select(tables, Secret::shared(), |secret| {
        secret.entries.iter().any(|entry| entry.scope.pipelines.contains(pipeline))
    })
}

/// Checks that only an administrator sets the source of a pipeline that gets shared secrets.
pub(crate) fn check_new_source<T: Tables>(
    context: &Context<'_, T>,
    pipeline: &PipelineName,
) -> Result<(), RuleError> {
    check_none(context, shared_with(&*context.tables, pipeline)?)
}

/// Checks that only an administrator takes a name for which secrets were set in advance.
pub(crate) fn check_new_name<T: Tables>(
    context: &Context<'_, T>,
    pipeline: &PipelineName,
) -> Result<(), RuleError> {
    check_new_source(context, pipeline)?;
    check_none(context, of_pipeline(&*context.tables, pipeline)?)
}

fn check_none<T: Tables>(
    context: &Context<'_, T>,
    mut secrets: Vec<Secret>,
) -> Result<(), RuleError> {
    match secrets.pop() {
        Some(secret) if !may_vouch(&context.principal) => {
            Err(SecretRejection::Source(secret.id).into())
        }
        _ => Ok(()),
    }
}

/// Leaves no secret to the name of a pipeline that is removed or renamed, because the name can be
/// used again. The `successor` gets them all. Without one, the pipeline's own are destroyed.
pub(crate) fn replace_pipeline<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &PipelineName,
    successor: Option<&PipelineName>,
) -> Result<(), RuleError> {
    if let Some(successor) = successor {
        check_new_name(context, successor)?;
    }
    for mut secret in shared_with(context.tables, pipeline)? {
        replace_name(&mut secret, pipeline, successor);
        context.tables.put(&Secret { revision: context.index, ..secret })?;
    }

    for mut secret in owned_by(context.tables, pipeline)? {
        let former = secret.key();
        if let Some(successor) = successor {
            replace_name(&mut secret, pipeline, Some(successor));
            move_to(context, secret, successor)?;
        } else if !secret.entries.is_empty() {
            remove(context, &secret.id, None, true)?;
        }
        context.tables.delete::<Secret>(&former)?;
    }
    Ok(())
}

/// Replaces or removes a pipeline in the scopes of `secret`, and in the passwords that it contains.
fn replace_name(secret: &mut Secret, from: &PipelineName, to: Option<&PipelineName>) {
    for entry in &mut secret.entries {
        if entry.scope.pipelines.remove(from) {
            entry.scope.pipelines.extend(to.cloned());
        }
        for version in &mut entry.versions {
            for mut password in std::mem::take(&mut version.contains) {
                if password.secret.pipeline.as_ref() == Some(from) {
                    let Some(to) = to else { continue };
                    password.secret.pipeline = Some(to.clone());
                }
                version.contains.insert(password);
            }
        }
    }
}

/// Stores a secret under another pipeline, and moves its values there.
fn move_to<T: Tables>(
    context: &mut Context<'_, T>,
    secret: Secret,
    to: &PipelineName,
) -> Result<(), RuleError> {
    let id = SecretId { name: secret.id.name.clone(), pipeline: Some(to.clone()) };
    let namesake: Option<Secret> = context.tables.get(&Secret::key_of(&id))?;
    if namesake.is_some_and(|namesake| !namesake.entries.is_empty()) {
        return Err(Rejection::Exists(Subject::Secret(id)).into());
    }

    for version in secret.entries.iter().flat_map(Entry::usable) {
        let former = SealedValue::key_of(&secret.id, version.number);
        if let Some(sealed) = context.tables.get::<SealedValue>(&former)? {
            context.tables.delete::<SealedValue>(&former)?;
            context.tables.put(&SealedValue { id: id.clone(), ..sealed })?;
        }
    }
    Ok(context.tables.put(&Secret { id, revision: context.index, ..secret })?)
}

/// The secrets that have a value of their own for `environment`.
pub(crate) fn of_environment<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
) -> Result<Vec<Secret>, TablesError> {
    select(tables, Scan::all(), |secret| secret.entry(Some(environment)).is_some())
}

/// Deletes the values of an environment that is removed. Also called before a name is taken,
/// because version 0.1.0 left such values behind.
pub(crate) fn remove_values_of<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
) -> Result<(), RuleError> {
    for secret in of_environment(context.tables, environment)? {
        let secret = remove(context, &secret.id, Some(environment), false)?;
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
    let Some(mut record) = tables.get::<ReleaseSecrets>(&release_key(from))? else { return Ok(()) };
    for pins in record.pins.values_mut() {
        for (mut id, version) in std::mem::take(pins) {
            if id.pipeline.is_some() {
                id.pipeline = Some(to.pipeline.clone());
            }
            pins.insert(id, version);
        }
    }
    tables.put(&ReleaseSecrets { release: to.clone(), ..record })
}
