//! Removes mirrors that are no longer used. A mirror that is needed later is fetched again.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use super::{Mirrors, Turns, USED};
use crate::error::GitError;
use swell_system::{disk_space, removal::remove_tree};

/// How long an unused mirror is kept.
const UNUSED_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// How long an unused mirror is kept when the disk is nearly full.
const UNUSED_MAX_ON_FULL_DISK: Duration = Duration::from_secs(3600);

/// A disk counts as nearly full when its free space is below its capacity divided by this number.
const FREE_MIN: u64 = 10;

impl Mirrors {
    /// Removes mirrors that have not been used for a week, least recently used first. While less
    /// than a tenth of the disk is free, the threshold is an hour. Returns the number removed.
    /// Calls must not overlap.
    ///
    /// Fails on disk errors.
    pub async fn remove_unused(&self) -> Result<usize, GitError> {
        let mirrors = self.clone();
        let removed = tokio::task::spawn_blocking(move || mirrors.remove_unused_now()).await;
        removed
            .unwrap_or_else(|error| Err(io::Error::other(error)))
            .map_err(GitError::io("remove mirrors below", &self.root))
    }

    fn remove_unused_now(&self) -> io::Result<usize> {
        let mut mirrors = Vec::new();
        for entry in fs::read_dir(&self.root)? {
            let path = entry?.path();
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("git") => mirrors.push((unused_for(&path)?, path)),
                // Left by a process that ended while it removed a mirror.
                Some("unused") => remove_tree(&path)?,
                _ => {}
            }
        }

        mirrors.sort_unstable_by(|one, other| other.cmp(one));
        let mut removed = 0;
        for (unused_for, git_dir) in mirrors {
            let space = disk_space::of(&self.root)?;
            let is_full = space.available < space.capacity / FREE_MIN;
            if unused_for < if is_full { UNUSED_MAX_ON_FULL_DISK } else { UNUSED_MAX } {
                break;
            }
            if let Some(aside) = self.set_aside(&git_dir)? {
                remove_tree(&aside)?;
                removed += 1;
            }
        }
        Ok(removed)
    }

    /// Renames a mirror before its removal, so that a partly removed one is never used. Returns
    /// `None` if the mirror is in use.
    fn set_aside(&self, git_dir: &Path) -> io::Result<Option<PathBuf>> {
        let mut turns = self.turns.lock();
        let name = git_dir.file_stem().unwrap_or_default().to_string_lossy();
        if turns.get(&*name).is_some_and(Turns::are_shared) {
            return Ok(None);
        }
        let aside = git_dir.with_extension("unused");
        fs::rename(git_dir, &aside)?;
        turns.remove(&*name);
        Ok(Some(aside))
    }
}

impl Turns {
    /// Whether any task holds a handle to the mirror or is merging its packs.
    fn are_shared(&self) -> bool {
        Arc::strong_count(&self.fetching) > 1 || Arc::strong_count(&self.merging) > 1
    }
}

fn unused_for(git_dir: &Path) -> io::Result<Duration> {
    let used = fs::metadata(git_dir.join(USED)).or_else(|_| fs::metadata(git_dir))?;
    // A time of use in the future counts as just used.
    Ok(used.modified()?.elapsed().unwrap_or_default())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[tokio::test]
    async fn mirror_that_nobody_used_for_a_week_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let mirrors = Mirrors::open(dir.path()).await.unwrap();
        let fresh = mirrors.of("https://host/fresh", None).await.unwrap().git_dir;
        let old = mirrors.of("https://host/old", None).await.unwrap().git_dir;
        let held = mirrors.of("https://host/held", None).await.unwrap();
        let left = dir.path().join("left.unused");
        fs::create_dir(&left).unwrap();
        for git_dir in [&old, &held.git_dir] {
            let used = fs::File::options().write(true).open(git_dir.join(USED)).unwrap();
            used.set_modified(SystemTime::now() - UNUSED_MAX).unwrap();
        }

        assert_eq!(mirrors.remove_unused().await.unwrap(), 1);
        assert_eq!(
            [&fresh, &old, &held.git_dir, &left].map(|path| path.exists()),
            [true, false, true, false]
        );

        mirrors.of("https://host/old", None).await.unwrap();
        mirrors.of("https://host/held", None).await.unwrap();
        drop(held);
        assert_eq!(mirrors.remove_unused().await.unwrap(), 0, "each use counts");
        assert!(old.exists());
    }
}
