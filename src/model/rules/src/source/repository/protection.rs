//! Protected branches. A push may create a protected branch and add commits to it, but may not
//! rewrite or delete it. This module does not inspect ancestry; each update says whether it is
//! forced. A protected tag can be created, and never changes.

use swell_records::{
    event::{DataKey, EventKind},
    pipeline::scheduling::covers,
    rejection::{InvalidValue, Rejection, RuleError},
    repository::{RefUpdate, Repository},
    tables::Tables,
};
use swell_values::{ids::RepositoryName, subject::Subject};

use crate::{
    context::{Context, invalid},
    source::tags::tag_name,
};

/// Maximum number of protected names and patterns per repository.
const PROTECTED_MAX: usize = 100;

/// Refuses an update that rewrites or deletes a protected branch or tag.
pub(super) fn check(repository: &Repository, update: &RefUpdate) -> Result<(), Rejection> {
    let is_moved_tag = tag_name(&update.name).is_some() && update.new != update.old;
    if update.old.is_none() || !(update.new.is_none() || update.is_forced || is_moved_tag) {
        return Ok(());
    }
    let is_match = |pattern: &&String| covers(&full_name(pattern), &update.name);
    let Some(pattern) = repository.protected.iter().find(is_match) else {
        return Ok(());
    };
    let branch = update.name.strip_prefix("refs/heads/").unwrap_or(&update.name);
    Err(Rejection::ProtectedBranch {
        repository: repository.name.clone(),
        branch: branch.to_owned(),
        pattern: pattern.clone(),
    })
}

/// A pattern for the short names of branches or the full names of tags, as one for full names.
fn full_name(pattern: &str) -> String {
    if tag_name(pattern).is_some() { pattern.to_owned() } else { format!("refs/heads/{pattern}") }
}

/// Protects the branches that match a pattern. Protecting the same pattern again changes nothing.
pub(super) fn protect<T: Tables>(
    context: &mut Context<'_, T>,
    name: &RepositoryName,
    pattern: &str,
) -> Result<Subject, RuleError> {
    let subject = Subject::Repository(name.clone());
    let mut repository = context.repository(name)?;
    if repository.protected.insert(pattern.to_owned()) {
        if repository.protected.len() > PROTECTED_MAX {
            return Err(invalid(
                "branch",
                format!(
                    "at most {PROTECTED_MAX} branches can be protected; use a pattern such as \
                     `release/*`"
                ),
            ));
        }
        context.tables.put(&repository)?;
        context
            .event(subject.clone(), EventKind::RepositoryBranchProtected)
            .data(DataKey::Ref, full_name(pattern));
    }
    Ok(subject)
}

/// Removes a protected pattern. An unknown pattern is an error, because a different pattern may
/// match the same branch and would keep protecting it.
pub(super) fn unprotect<T: Tables>(
    context: &mut Context<'_, T>,
    name: &RepositoryName,
    pattern: &str,
) -> Result<Subject, RuleError> {
    let subject = Subject::Repository(name.clone());
    let mut repository = context.repository(name)?;
    if !repository.protected.remove(pattern) {
        return Err(InvalidValue::NotProtected(name.clone()).into());
    }

    context.tables.put(&repository)?;
    context
        .event(subject.clone(), EventKind::RepositoryBranchUnprotected)
        .data(DataKey::Ref, full_name(pattern));
    Ok(subject)
}
