//! Compacts and cleans up the files that pushes leave on this server's disk.

use std::path::{Path, PathBuf};

use crate::cache::Cache;
use swell_git::{
    command::{Git, NETWORK_TIMEOUT},
    loose_refs,
};
use swell_values::ids::RepositoryName;

/// Packs the objects and refs that many small pushes left in a cache. Git decides whether there are
/// enough objects, and runs only one `gc` at a time.
pub(super) async fn tidy(git: &Git, cache: &Cache, git_dir: &Path, repository: &RepositoryName) {
    // This runs concurrently with pushes, so it must not lock any ref.
    let gc = git.command("tidying up").in_repository(git_dir).args([
        "-c",
        "gc.packRefs=false",
        "gc",
        "--auto",
        "--quiet",
    ]);

    if let Err(error) = gc.timeout(NETWORK_TIMEOUT).run_ok().await {
        tracing::warn!(%error, %repository, "failed to tidy the cache of a repository");
    }
    // Count again with the lock held, because the task of another push may have packed the refs.
    if loose_refs::are_many(git_dir).await
        && let Some(_turn) = cache.turn().await
        && loose_refs::are_many(git_dir).await
        && let Err(error) = loose_refs::pack(git, git_dir).await
    {
        tracing::warn!(%error, %repository, "failed to pack the refs of a repository");
    }
}

/// Removes a bundle's file when dropped, even if the owning future is canceled.
pub(super) struct RemoveFile(pub PathBuf);

impl Drop for RemoveFile {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.0)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%error, path = %self.0.display(), "failed to remove a bundle");
        }
    }
}
