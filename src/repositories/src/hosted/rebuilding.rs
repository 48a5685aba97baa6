//! Detects whether a cache has lost objects, and rebuilds it from the bundles. The old cache stays
//! until the new one is complete, because it may have the only copy of objects from a damaged
//! bundle.

use std::{
    collections::BTreeSet,
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::atomic::Ordering,
};

use super::{HostedRepositories, MISSING_BYTES_MAX, following::save_position};
use crate::RepositoryState;
use swell_git::{GitError, damage::unfinished_objects, files, leftovers};
use swell_records::repository::CommitId;
use swell_values::ids::RepositoryName;

/// Number of copies of the bundles on disk during a rebuild: the unpacked objects, and the bundle
/// file that is being unpacked.
const REBUILD_COPIES: u64 = 2;

impl HostedRepositories {
    /// Updates the cache to match `state`. The cache is rebuilt if it `is_broken` or git fails on
    /// it. If the rebuild fails too, the old cache stays.
    ///
    /// Fails if the cache's refs could not be made to match `state`.
    pub(super) async fn update_or_rebuild(
        &self,
        name: &RepositoryName,
        git_dir: &Path,
        state: &RepositoryState,
        is_broken: bool,
    ) -> Result<(), GitError> {
        if is_broken && self.rebuild(name, git_dir, state).await.is_ok() {
            return Ok(());
        }
        let mut updated = self.update(name, git_dir, state).await;
        if let Err(GitError::Failed { .. }) = updated {
            // Nothing else may change refs now. Any lock file was left by a killed git, or by a
            // push that did not end in time.
            leftovers::remove_locks(git_dir).await;
            updated = self.update(name, git_dir, state).await;
        }

        match updated {
            // Any other error, such as a git that timed out or did not start, does not indicate a
            // damaged cache.
            Err(error @ GitError::Failed { .. }) if !is_broken => {
                tracing::warn!(%error, repository = %name, "failed to update the cache of the repository");
                self.rebuild(name, git_dir, state).await
            }
            updated => updated,
        }
    }

    /// The directory in which a repository is rebuilt. The bundles that a failed attempt applied
    /// stay there for the next attempt, until the server restarts.
    pub(super) fn rebuilt(&self, name: &RepositoryName) -> PathBuf {
        self.incoming().join(format!("{name}.rebuilt"))
    }

    async fn rebuild(
        &self,
        name: &RepositoryName,
        git_dir: &Path,
        state: &RepositoryState,
    ) -> Result<(), GitError> {
        tracing::warn!(repository = %name, "cache of the repository is broken, rebuilding it");
        let rebuilt = self.replace_with_rebuilt(name, git_dir, state).await;
        match &rebuilt {
            Ok(()) => self.cache(name).suspect.store(false, Ordering::Relaxed),
            Err(error) => {
                tracing::error!(%error, repository = %name, path = %git_dir.display(), "failed to rebuild the cache of the repository, keeping the broken one");
            }
        }
        rebuilt
    }

    async fn replace_with_rebuilt(
        &self,
        name: &RepositoryName,
        git_dir: &Path,
        state: &RepositoryState,
    ) -> Result<(), GitError> {
        self.check_space(&self.bundles(name).await?, REBUILD_COPIES)?;
        let rebuilt = self.rebuilt(name);
        let replaced = self.incoming().join(format!("{name}.replaced"));
        self.update(name, &rebuilt, state).await?;
        save_position(&rebuilt, state.created_at, state.next_bundle).await?;
        files::remove(&replaced).await?;

        // If the server is killed between the two renames, it restarts without a cache. That is
        // safe, because the bundles are now known to be intact.
        match tokio::fs::rename(git_dir, &replaced).await {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(GitError::io("set aside", git_dir)(error));
            }
            _ => {}
        }

        tokio::fs::rename(&rebuilt, git_dir)
            .await
            .map_err(GitError::io("put in place", git_dir))?;
        files::remove(&replaced).await
    }

    /// Lists the missing or incomplete objects of a cache, one per line. The cache may change
    /// during the check, so the list may include objects of a concurrent push.
    pub(super) async fn missing_objects(&self, git_dir: &Path) -> Result<String, GitError> {
        let check = self
            .git
            .command("checking a cache")
            .in_repository(git_dir)
            .stdout_bytes_max(MISSING_BYTES_MAX);
        let found = check
            .args(["fsck", "--connectivity-only", "--no-dangling", "--no-progress"])
            .run()
            .await?;
        let mut ids: BTreeSet<String> = unfinished_objects(git_dir).await.into_iter().collect();

        if !found.success {
            let said = String::from_utf8_lossy(&found.stdout).into_owned() + &found.stderr;
            ids.extend(
                said.split_whitespace()
                    .filter(|word| word.parse::<CommitId>().is_ok())
                    .map(str::to_owned),
            );
        }
        Ok(ids.into_iter().map(|id| format!("{id}\n")).collect())
    }

    /// Whether the cache still lacks any of the objects that a check reported as missing. Nothing
    /// may change the cache during this call.
    pub(crate) async fn is_broken(
        &self,
        git_dir: &Path,
        missing: &Result<String, GitError>,
    ) -> bool {
        match missing {
            Ok(ids) if ids.is_empty() => false,
            Ok(ids) => {
                let look = self
                    .git
                    .command("looking for objects")
                    .in_repository(git_dir)
                    .stdout_bytes_max(2 * MISSING_BYTES_MAX);
                let found =
                    look.args(["cat-file", "--batch-check"]).stdin(ids.as_str()).run_ok().await;
                found.is_ok_and(|found| {
                    String::from_utf8_lossy(&found).lines().any(|line| line.ends_with(" missing"))
                })
            }
            // The list of missing objects exceeded the output limit.
            Err(GitError::TooLarge { .. }) => true,
            // The check did not finish, which says nothing about the cache. Real damage will show
            // up again.
            Err(_) => false,
        }
    }
}
