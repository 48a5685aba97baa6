//! Limits the number of loose refs. Each loose ref is a file of its own, and every fetch and push
//! reads all of them.

use std::path::Path;

use crate::{command::Git, error::GitError, leftovers};

/// Number of loose refs above which they are packed. Packing rewrites the list of all refs.
const LOOSE_MAX: usize = 100;

/// Whether a repository has so many loose refs that [`pack`] should run.
pub async fn are_many(git_dir: &Path) -> bool {
    let refs = walkdir::WalkDir::new(git_dir.join("refs")).follow_root_links(false);
    let files = move || refs.into_iter().flatten().filter(|entry| entry.file_type().is_file());
    tokio::task::spawn_blocking(|| files().nth(LOOSE_MAX).is_some()).await.unwrap_or(false)
}

/// Moves all refs into one file. This locks each ref, so the caller must ensure that nothing
/// changes refs or removes locks meanwhile. After a failure all locks are removed, so that they do
/// not block the next attempt.
pub async fn pack(git: &Git, git_dir: &Path) -> Result<(), GitError> {
    let git = git.clone().without_grace();
    let packed = git
        .command("packing refs")
        .in_repository(git_dir)
        .args(["pack-refs", "--all"])
        .run_ok()
        .await;
    if packed.is_err() {
        leftovers::remove_locks(git_dir).await;
    }
    packed.map(drop)
}
