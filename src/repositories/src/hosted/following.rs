//! Keeps a cache in sync with changes made through other servers: their pushes, and the removal of
//! the repository.

use std::{path::Path, sync::atomic::Ordering};

use super::HostedRepositories;
use crate::RepositoryState;
use swell_git::{GitError, files};
use swell_values::{ids::RepositoryName, units::Timestamp};

/// The file in a cache that holds two numbers: the creation time of its repository, and the first
/// bundle that the cache may lack.
const POSITION: &str = "groundswell-position";

impl HostedRepositories {
    /// Applies the bundles that were pushed to other servers. This includes bundles whose refs are
    /// gone, because their commits may still be built. The caller must hold the `changing` lock.
    /// Returns whether any bundle was applied, each of which leaves a pack.
    pub(super) async fn follow(
        &self,
        name: &RepositoryName,
        git_dir: &Path,
        state: &RepositoryState,
    ) -> Result<bool, GitError> {
        let pushed_here = self.cache(name).pushed_here.swap(0, Ordering::Relaxed);
        let position = position(git_dir).await;
        if position == Some((state.created_at, state.next_bundle)) {
            return Ok(false);
        }

        let (first, pushed_here) = match position {
            // The cache belongs to a removed repository of the same name. Delete it, because anyone
            // could fetch its objects by their ids.
            Some((created_at, _)) if created_at != state.created_at => {
                files::remove(git_dir).await.map(|()| (0, 0))?
            }
            Some((_, first)) if first < state.next_bundle => (first, pushed_here),
            _ => (0, 0),
        };

        let is_behind = first + pushed_here != state.next_bundle;
        let mut next = first;
        let taken = async {
            self.create(git_dir, &state.default_branch).await?;
            if is_behind {
                let mut bundles = self.bundles(name).await?;
                bundles.retain(|bundle| (first..state.next_bundle).contains(&bundle.number));
                self.apply_bundles(git_dir, &bundles).await?;
            }
            next = state.next_bundle;
            Ok::<_, GitError>(())
        };

        // Continue after a failure. Updating the refs later shows whether the cache is usable or
        // must be rebuilt.
        if let Err(error) = taken.await {
            tracing::warn!(%error, repository = %name, "failed to take in pushes to other servers");
        }
        if let Err(error) = save_position(git_dir, state.created_at, next).await {
            tracing::warn!(%error, repository = %name, "failed to note which bundles a cache has");
        }
        Ok(is_behind && next > first)
    }

    /// Removes the caches of repositories that were removed or renamed. `created_at` may be stale,
    /// because it only selects the repositories to check against the cluster's state.
    ///
    /// Errors: those of [`Self::refresh`].
    pub async fn remove_stale(
        &self,
        created_at: impl Fn(&RepositoryName) -> Option<Timestamp>,
    ) -> Result<(), GitError> {
        let mut entries =
            tokio::fs::read_dir(&self.root).await.map_err(GitError::io("list", &self.root))?;
        while let Some(entry) =
            entries.next_entry().await.map_err(GitError::io("list", &self.root))?
        {
            let name = entry
                .file_name()
                .to_str()
                .and_then(|name| name.strip_suffix(".git")?.parse::<RepositoryName>().ok());
            let Some(name) = name else { continue };
            let cached = position(&entry.path()).await.map(|(created_at, _)| created_at);
            if created_at(&name).is_none_or(|agreed| cached.is_some_and(|cached| cached != agreed))
            {
                match self.refresh(&name).await {
                    Ok(_) | Err(GitError::NoRepository { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }
}

async fn position(git_dir: &Path) -> Option<(Timestamp, u64)> {
    let text = files::read(&git_dir.join(POSITION)).await.ok()?;
    let (created_at, first) = text.strip_suffix('\n')?.split_once(' ')?;
    Some((Timestamp(created_at.parse().ok()?), first.parse().ok()?))
}

/// Saves the cache's position without syncing. If the file is lost, bundles are just applied again.
pub(super) async fn save_position(
    git_dir: &Path,
    created_at: Timestamp,
    first: u64,
) -> Result<(), GitError> {
    let path = git_dir.join(POSITION);
    // If the removal fails, the appended line makes the file unparsable, so no stale position is
    // read.
    tokio::fs::remove_file(&path).await.ok();
    files::append(&path, format!("{} {first}\n", created_at.0)).await
}
