//! The default release of a pipeline: the one that is deployed when none is named. Never one of an unmerged branch.

use crate::{
    pipeline::{Pipeline, push::default_ref},
    release::{Release, release_key},
    repository::CommitId,
    tables::{ReadTables, Tables, TablesError},
};

/// Without a trigger, state does not know the default branch of a repository elsewhere. Where it has another name, people name the release.
const REMOTE_DEFAULT_BRANCHES: [&str; 2] = ["main", "master"];

/// Whether one of `branches` is the default branch of the pipeline's repository.
pub(crate) fn has_default_branch<T: ReadTables>(
    tables: &T,
    pipeline: &Pipeline,
    branches: &[String],
) -> Result<bool, TablesError> {
    Ok(match default_ref(tables, pipeline)? {
        Some(default) => branches.iter().any(|branch| default.strip_prefix("refs/heads/") == Some(branch.as_str())),
        None => branches.iter().any(|branch| REMOTE_DEFAULT_BRANCHES.contains(&branch.as_str())),
    })
}

/// Reads the default release. None if the default branch has none, or if it has left state.
///
/// # Errors
/// When state cannot be read.
pub fn default_release<T: ReadTables>(tables: &T, pipeline: &Pipeline) -> Result<Option<Release>, TablesError> {
    let Some(number) = pipeline.default_release else { return Ok(None) };
    tables.get(&release_key(&pipeline.release(number)))
}

/// Makes `release` the default, unless that is of a later build, or of `head`, the commit at which the branch is now: builds end in any
/// order, also after a reset.
pub(crate) fn offer<T: Tables>(
    tables: &mut T,
    mut pipeline: Pipeline,
    release: &Release,
    head: Option<&CommitId>,
) -> Result<(), TablesError> {
    if default_release(tables, &pipeline)?.is_some_and(|default| default.build > release.build || head == Some(&default.commit)) {
        return Ok(());
    }
    pipeline.default_release = Some(release.id.number);
    tables.put(&pipeline)
}
