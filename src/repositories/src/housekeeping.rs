//! Keeps small what pushes leave on this server's disk. Knows nothing of where they were accepted.

use std::path::{Path, PathBuf};

use crate::cache::Cache;
use swell_git::command::{Git, NETWORK_TIMEOUT};
use swell_model::ids::RepositoryName;

/// Packs what many small pushes left in a cache. Git decides whether there is enough, and lets one do it at a time.
pub(super) async fn tidy(git: &Git, cache: &Cache, git_dir: &Path, repository: &RepositoryName) {
    let _tidying = cache.tidying.read().await;
    let tidy = git.command("tidying up").in_repository(git_dir).args(["gc", "--auto", "--quiet"]);
    if let Err(error) = tidy.timeout(NETWORK_TIMEOUT).run_ok().await {
        tracing::warn!(%error, %repository, "failed to tidy the cache of a repository");
    }
}

/// Removes the file of a bundle when it is dropped, also with a future that is canceled.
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
