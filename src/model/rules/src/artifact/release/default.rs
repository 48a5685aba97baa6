//! The default release of a pipeline, which is deployed when no release is named. It never comes
//! from an unmerged branch.

use swell_records::{
    pipeline::Pipeline,
    release::{Release, release_key},
    tables::{ReadTables, Tables, TablesError},
    trigger::default_ref,
};

/// Branch names that are assumed to be the default branch of a remote repository. Without a
/// trigger, state does not know the real name. If the default branch has another name, users must
/// name the release to deploy.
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

/// Reads the default release. None if the default branch has no release, or if the release has been
/// archived.
pub fn default_release<T: ReadTables>(
    tables: &T,
    pipeline: &Pipeline,
) -> Result<Option<Release>, TablesError> {
    let Some(number) = pipeline.default_release else { return Ok(None) };
    tables.get(&release_key(&pipeline.release(number)))
}

/// Makes `release` the default, unless the current default comes from a later build. That can
/// happen because builds finish in any order.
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
