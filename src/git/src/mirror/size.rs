//! Limits the disk space of a mirror. The limit is needed because the remote decides how much it
//! sends.

use std::{os::unix::fs::MetadataExt as _, path::Path, pin::pin, time::Duration};

use super::Mirror;
use crate::{error::GitError, files};

/// Interval at which a mirror is measured during a fetch. The mirror can exceed its limit by the
/// data that arrives in one interval.
const MEASURE_EVERY: Duration = Duration::from_millis(500);

impl Mirror {
    /// Adds this mirror's size to `total`, the running total for a commit's submodules. Together,
    /// their mirrors must stay within the limit for one mirror. Errors: `TooLarge`.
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

    /// Waits for `fetch`, and aborts it with [`GitError::TooLarge`] once the mirror exceeds its
    /// limit.
    pub(super) async fn within_size<T>(
        &self,
        fetch: impl Future<Output = Result<T, GitError>>,
    ) -> Result<T, GitError> {
        let mut fetch = pin!(fetch);
        loop {
            let ended = tokio::time::timeout(MEASURE_EVERY, fetch.as_mut()).await;
            // Packs that are being merged exist twice on disk.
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

/// Disk usage of a directory, in bytes. It counts blocks, so that a million small refs count with
/// the space that they really take.
fn size_of(folder: &Path) -> u64 {
    let entries = walkdir::WalkDir::new(folder).into_iter().flatten();
    entries.filter_map(|entry| entry.metadata().ok()).map(|metadata| metadata.blocks() * 512).sum()
}
