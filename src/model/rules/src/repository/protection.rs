//! Protected branches. A push may create a protected branch and add commits to it, but may not
//! rewrite or delete it. This module does not inspect ancestry; each update says whether it is
//! forced.

use swell_records::{
    event::{DataKey, EventKind},
    pipeline::scheduling::covers,
    rejection::{Rejection, RuleError},
    repository::{RefUpdate, Repository},
    tables::Tables,
};
use swell_values::{ids::RepositoryName, subject::Subject};

use crate::context::{Context, invalid};

/// Maximum number of protected names and patterns per repository.
const PROTECTED_MAX: usize = 100;

/// Refuses an update that rewrites or deletes a protected branch.
pub(super) fn check(repository: &Repository, update: &RefUpdate) -> Result<(), Rejection> {
    let loses_commits = update.old.is_some() && (update.new.is_none() || update.is_forced);
    if !loses_commits {
        return Ok(());
    }
    let Some(branch) = update.name.strip_prefix("refs/heads/") else {
        return Ok(());
    };
    let Some(pattern) = repository.protected.iter().find(|pattern| covers(pattern, branch)) else {
        return Ok(());
    };
    Err(Rejection::ProtectedBranch {
        repository: repository.name.clone(),
        branch: branch.to_owned(),
        pattern: pattern.clone(),
    })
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
            .data(DataKey::Ref, format!("refs/heads/{pattern}"));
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
        return Err(invalid(
            "branch",
            format!(
                "the name is not among the protected names and patterns that `swell repo show \
                 {name}` lists"
            ),
        ));
    }

    context.tables.put(&repository)?;
    context
        .event(subject.clone(), EventKind::RepositoryBranchUnprotected)
        .data(DataKey::Ref, format!("refs/heads/{pattern}"));
    Ok(subject)
}
