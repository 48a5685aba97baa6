//! The default release of a pipeline: the one that is deployed when none is named. Never one of an
//! unmerged branch.

use crate::{
    pipeline::{Pipeline, push::default_ref},
    release::{Release, release_key},
    tables::{ReadTables, Tables, TablesError},
};

/// Without a trigger, state does not know the default branch of a repository elsewhere. Where it
/// has another name, people name the release.
const REMOTE_DEFAULT_BRANCHES: [&str; 2] = ["main", "master"];

/// Whether `branch`, a short name, is the default branch of the pipeline's repository.
pub(crate) fn is_default_branch<T: ReadTables>(
    tables: &T,
    pipeline: &Pipeline,
    branch: &str,
) -> Result<bool, TablesError> {
    Ok(match default_ref(tables, pipeline)? {
        Some(default) => default.strip_prefix("refs/heads/") == Some(branch),
        None => REMOTE_DEFAULT_BRANCHES.contains(&branch),
    })
}

/// Reads the default release. None if the default branch has none, or if it has left state.
///
/// # Errors
/// When state cannot be read.
pub fn default_release<T: ReadTables>(
    tables: &T,
    pipeline: &Pipeline,
) -> Result<Option<Release>, TablesError> {
    let Some(number) = pipeline.default_release else { return Ok(None) };
    tables.get(&release_key(&pipeline.release(number)))
}

/// Makes `release` the default, unless the default comes from a later build. Builds end in any
/// order.
pub(crate) fn offer<T: Tables>(
    tables: &mut T,
    mut pipeline: Pipeline,
    release: &Release,
) -> Result<(), TablesError> {
    if default_release(tables, &pipeline)?.is_some_and(|default| default.build > release.build) {
        return Ok(());
    }
    pipeline.default_release = Some(release.id.number);
    tables.put(&pipeline)
}
