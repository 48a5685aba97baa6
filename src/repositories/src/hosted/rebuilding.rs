//! Finds out whether a cache has lost objects, and makes it anew from the bundles beside the old
//! one, which stays until the new one is whole: what a damaged bundle lacks may be nowhere else.
//! Must not know who asks for the repository.

use std::{
    collections::BTreeSet,
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::atomic::Ordering,
};

use super::{HostedRepositories, MISSING_BYTES_MAX, following::save_position};
use crate::RepositoryState;
use swell_git::{GitError, damage::unfinished_objects, files, leftovers};
use swell_model::{ids::RepositoryName, repository::CommitId};

/// How often the bundles are on the disk at once: unpacked, and the one that is being unpacked as a
/// bundle.
const REBUILD_COPIES: u64 = 2;

impl HostedRepositories {
    /// Makes the cache what `state` says. One that `is_broken`, or on which git fails, is rebuilt;
    /// where that fails, too, it stays.
    ///
    /// Errors: where its refs are not those of `state`.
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
            // Nobody else may change refs now: a lock in the way was left by a killed git, or by a
            // push that did not end in time.
            leftovers::remove_locks(git_dir).await;
            updated = self.update(name, git_dir, state).await;
        }
        match updated {
            // Any other error, such as a git that timed out or did not start, says nothing of the
            // cache.
            Err(error @ GitError::Failed { .. }) if !is_broken => {
                tracing::warn!(%error, repository = %name, "failed to update the cache of the repository");
                self.rebuild(name, git_dir, state).await
            }
            updated => updated,
        }
    }

    /// Where a repository is rebuilt. What an attempt that failed has taken in stays there for the
    /// next one, until the server starts again.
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
        let (rebuilt, replaced) =
            (self.rebuilt(name), self.incoming().join(format!("{name}.replaced")));
        self.update(name, &rebuilt, state).await?;
        save_position(&rebuilt, state.created_at, state.next_bundle).await?;
        files::remove(&replaced).await?;
        // Killed between the two, the server begins with none, and the bundles are known to be
        // whole.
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

    /// The objects that are missing or unfinished in a cache that may change meanwhile, one a line.
    /// What a push brings at that time may be among them.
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

    /// Whether a cache that nobody changes now lacks any of the objects that a check missed.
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
            // So many are missing.
            Err(GitError::TooLarge { .. }) => true,
            // The check came to no end, which says nothing of the cache; what is missing shows
            // again.
            Err(_) => false,
        }
    }
}
