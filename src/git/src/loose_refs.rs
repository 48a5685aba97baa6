//! Keeps few the refs that have a file of their own: every fetch and push reads all of those. Knows
//! nothing of other processes.

use std::path::Path;

use crate::{command::Git, error::GitError, leftovers};

/// Loose refs beyond which they are packed. Packing writes the list of all refs anew.
const LOOSE_MAX: usize = 100;

/// Whether a repository has so many loose refs that [`pack`] should run.
pub async fn are_many(git_dir: &Path) -> bool {
    let refs = walkdir::WalkDir::new(git_dir.join("refs")).follow_root_links(false);
    let files = move || refs.into_iter().flatten().filter(|entry| entry.file_type().is_file());
    tokio::task::spawn_blocking(|| files().nth(LOOSE_MAX).is_some()).await.unwrap_or(false)
}

/// Moves all refs into one file. It locks each of them, so the caller makes sure that nobody
/// changes refs or removes locks meanwhile. After a failure all locks are removed, so that the next
/// attempt finds none in its way.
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
