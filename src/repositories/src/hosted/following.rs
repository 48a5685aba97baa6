//! Keeps a cache in step with what happened on other servers: their pushes, and the removal of its
//! repository. Must not know who asks for the repository.

use std::{path::Path, sync::atomic::Ordering};

use super::HostedRepositories;
use crate::RepositoryState;
use swell_git::{GitError, files};
use swell_model::{ids::RepositoryName, units::Timestamp};

/// The file in a cache with two numbers: when its repository was created, and the first bundle that
/// it may lack.
const POSITION: &str = "groundswell-position";

impl HostedRepositories {
    /// Takes in the bundles that were pushed to other servers, also those whose refs are gone:
    /// their commits may still be built. The caller may change the cache. Returns whether it took
    /// any in, each of which leaves a pack.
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
            // Of a removed repository of this name, whose objects anybody could ask for by their
            // ids.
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
        // The refs decide whether the cache can be used all the same, or must be rebuilt.
        if let Err(error) = taken.await {
            tracing::warn!(%error, repository = %name, "failed to take in pushes to other servers");
        }
        if let Err(error) = save_position(git_dir, state.created_at, next).await {
            tracing::warn!(%error, repository = %name, "failed to note which bundles a cache has");
        }
        Ok(is_behind && next > first)
    }

    /// Removes the caches of repositories that were removed or renamed. `created_at` may be stale:
    /// it only picks those to ask about.
    ///
    /// Errors: as of [`Self::refresh`].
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

/// Not synced: without the file, bundles are taken in again.
pub(super) async fn save_position(
    git_dir: &Path,
    created_at: Timestamp,
    first: u64,
) -> Result<(), GitError> {
    let path = git_dir.join(POSITION);
    // A file that stays is no position any more once a line is appended.
    tokio::fs::remove_file(&path).await.ok();
    files::append(&path, format!("{} {first}\n", created_at.0)).await
}
