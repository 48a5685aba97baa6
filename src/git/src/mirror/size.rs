//! Bounds the disk space of a mirror: the remote decides how much it sends. Knows nothing of what
//! is fetched.

use std::{os::unix::fs::MetadataExt as _, path::Path, pin::pin, time::Duration};

use super::Mirror;
use crate::{error::GitError, files};

/// Interval in which a mirror is measured while it is fetched. It passes its bound by what arrives
/// in this time.
const MEASURE_EVERY: Duration = Duration::from_millis(500);

impl Mirror {
    /// Adds its bytes to `total`, those of the mirrors of a commit's submodules, which together
    /// have the bound of one. Errors: `TooLarge`.
    pub async fn add_size_to(&self, total: &mut u64) -> Result<(), GitError> {
        *total +=
            files::run_blocking("measure", &self.git_dir, |git_dir| Ok(size_of(git_dir))).await?;
        if *total <= self.size_max.0 {
            return Ok(());
        }
        let what = "the history of all submodules together (`[git] mirror_size_max`)".to_owned();
        Err(GitError::TooLarge {
            what,
            bytes_max: self.size_max.0.try_into().unwrap_or(usize::MAX),
        })
    }

    /// Waits for `fetch`, and ends it with [`GitError::TooLarge`] once the mirror is beyond its
    /// bound.
    pub(super) async fn within_size<T>(
        &self,
        fetch: impl Future<Output = Result<T, GitError>>,
    ) -> Result<T, GitError> {
        let mut fetch = pin!(fetch);
        loop {
            let ended = tokio::time::timeout(MEASURE_EVERY, fetch.as_mut()).await;
            // Packs that are being merged are there twice.
            let copies = if self.turns.merging.available_permits() == 0 { 2 } else { 1 };
            if files::run_blocking("measure", &self.git_dir, |git_dir| Ok(size_of(git_dir))).await?
                / copies
                > self.size_max.0
            {
                let what = format!("the mirror of `{}` (`[git] mirror_size_max`)", self.url());
                return Err(GitError::TooLarge {
                    what,
                    bytes_max: self.size_max.0.try_into().unwrap_or(usize::MAX),
                });
            }
            if let Ok(fetched) = ended {
                return fetched;
            }
        }
    }
}

/// Counts blocks, so that a million small refs weigh what they take.
fn size_of(folder: &Path) -> u64 {
    let entries = walkdir::WalkDir::new(folder).into_iter().flatten();
    entries.filter_map(|entry| entry.metadata().ok()).map(|metadata| metadata.blocks() * 512).sum()
}
