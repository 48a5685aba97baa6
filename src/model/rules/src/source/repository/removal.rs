//! Renames and removes hosted repositories. One command is enough for either, because the number of
//! refs is limited and bundles are merged regularly.

use swell_records::{
    event::EventKind,
    lifecycle::Cleanup,
    pipeline::{Pipeline, Source},
    rejection::{Rejection, RuleError},
    repository::{Bundle, Ref, Repository},
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
    team::Owned,
};
use swell_values::{ids::RepositoryName, subject::Subject};

use crate::{
    authorization::ownership, context::Context, control_plane::lifecycle::cleanup::check_cleaned,
};

/// Rejects a name that is in use, or whose cache on the servers may still hold the objects of a
/// former repository.
pub(super) fn check_free<T: ReadTables>(
    tables: &T,
    name: &RepositoryName,
) -> Result<(), RuleError> {
    let subject = Subject::Repository(name.clone());
    if tables.get::<Repository>(&key(name.as_str()))?.is_some() {
        return Err(Rejection::Exists(subject).into());
    }
    check_cleaned(tables, &subject)
}

pub(super) fn rename<T: Tables>(
    context: &mut Context<'_, T>,
    name: &RepositoryName,
    to: &RepositoryName,
) -> Result<Subject, RuleError> {
    check_free(context.tables, to)?;
    let from = Owned::Repository(name.clone());
    ownership::rename(context.tables, &from, Owned::Repository(to.clone()))?;
    let (repository, refs, bundles) = take(context, name)?;
    context.tables.put(&Repository { name: to.clone(), revision: context.index, ..repository })?;
    refs.into_iter()
        .try_for_each(|kept| context.tables.put(&Ref { repository: to.clone(), ..kept }))?;
    bundles
        .into_iter()
        .try_for_each(|kept| context.tables.put(&Bundle { repository: to.clone(), ..kept }))?;
    for pipeline in Pipeline::of_repository(context.tables, name)? {
        context.tables.put(&Pipeline {
            source: Source::Hosted(to.clone()),
            revision: context.index,
            ..pipeline
        })?;
    }

    let subject = Subject::Repository(to.clone());
    context.event(subject.clone(), EventKind::RepositoryRenamed).moved(name, to);
    Ok(subject)
}

pub(super) fn remove<T: Tables>(
    context: &mut Context<'_, T>,
    name: &RepositoryName,
) -> Result<Subject, RuleError> {
    take(context, name)?;
    let subject = Subject::Repository(name.clone());
    context.event(subject.clone(), EventKind::RepositoryRemoved);
    Ok(subject)
}

/// Deletes the records of a repository and returns them. A cleanup removes the repository's cache
/// later.
fn take<T: Tables>(
    context: &mut Context<'_, T>,
    name: &RepositoryName,
) -> Result<(Repository, Vec<Ref>, Vec<Bundle>), RuleError> {
    let repository = context.repository(name)?;
    context.tables.delete::<Repository>(&repository.key())?;
    context.tables.put(&Cleanup { subject: Subject::Repository(name.clone()), successor: None })?;
    Ok((repository, take_all(context.tables, name)?, take_all(context.tables, name)?))
}

fn take_all<R: Record, T: Tables>(
    tables: &mut T,
    name: &RepositoryName,
) -> Result<Vec<R>, TablesError> {
    let all: Vec<R> = tables.scan(&Scan::prefix(key(name.as_str())), SCAN_RECORDS_MAX)?;
    all.iter().try_for_each(|record| tables.delete::<R>(&record.key()))?;
    Ok(all)
}
