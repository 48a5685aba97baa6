//! The free space of file systems, which is checked before large writes and reported when it runs
//! out.

use std::{
    io,
    path::{Path, PathBuf},
};

use nix::{errno::Errno, sys::statvfs::statvfs};

/// Too little free space on a file system.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: free some space there or give it a larger disk", self.shortage())]
pub struct NoSpace {
    /// Bytes that were to be written, where that is known.
    pub needed: Option<u64>,
    /// Bytes available to this process, excluding the reserve.
    pub available: u64,
    /// A path on the file system.
    pub path: PathBuf,
}

impl NoSpace {
    fn shortage(&self) -> String {
        let path = self.path.display();
        let available = self.available;
        match self.needed {
            Some(needed) => format!(
                "`{path}` has {available} bytes free beyond its reserve and {needed} are needed"
            ),
            None => format!(
                "the disk of `{path}` is full: it has {available} bytes free beyond its reserve"
            ),
        }
    }
}

/// Why space could not be granted.
#[derive(Debug, thiserror::Error)]
pub enum SpaceError {
    /// There is not enough free space.
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
    /// The file system could not be queried.
    #[error("failed to read the free space of `{}`", path.display())]
    Unknown {
        /// The path that was queried.
        path: PathBuf,
        source: io::Error,
    },
}

/// Upper bound of the reserve in bytes. A twentieth of the file system is kept free for others,
/// such as logs and databases.
pub const RESERVE_BYTES_MAX: u64 = 256 << 20;

/// Size and free space of a file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes of the whole file system, used or not.
    pub capacity: u64,
    /// Bytes free to an ordinary user.
    pub free: u64,
    /// Free bytes, excluding the reserve.
    pub available: u64,
}

/// The bytes that are kept free on a file system of `capacity` bytes.
pub fn reserve(capacity: u64) -> u64 {
    (capacity / 20).min(RESERVE_BYTES_MAX)
}

/// Returns the space of the file system of `path`, which must exist.
#[allow(clippy::unnecessary_cast)]
pub fn of(path: &Path) -> io::Result<DiskSpace> {
    let stat = statvfs(path)?;
    // The types differ between libcs; all are at most 64 bits.
    let unit = stat.fragment_size() as u64;
    let capacity = (stat.blocks() as u64).saturating_mul(unit);
    let free = (stat.blocks_available() as u64).saturating_mul(unit);
    Ok(DiskSpace { capacity, free, available: free.saturating_sub(reserve(capacity)) })
}

/// Checks that `needed` bytes can be written below `path` without using the reserve. The path must
/// exist.
pub fn check_space(path: &Path, needed: u64) -> Result<(), SpaceError> {
    let space = of(path).map_err(|source| SpaceError::Unknown { path: path.to_owned(), source })?;
    if needed <= space.available {
        return Ok(());
    }
    Err(NoSpace { needed: Some(needed), available: space.available, path: path.to_owned() }.into())
}

/// Converts `error` into a shortage with current figures, if it says that the disk or a quota is
/// full. `path` is on the affected file system, and `needed` is the size of the write if known.
pub fn no_space(error: &io::Error, path: &Path, needed: Option<u64>) -> Option<NoSpace> {
    let code = error.raw_os_error()?;
    if code != Errno::ENOSPC as i32 && code != Errno::EDQUOT as i32 {
        return None;
    }
    let available = of(path).map_or(0, |space| space.available);
    Some(NoSpace { needed, available, path: path.to_owned() })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn missing_space_is_refused_with_figures() {
        let dir = tempfile::tempdir().unwrap();
        check_space(dir.path(), 0).unwrap();
        let error = check_space(dir.path(), u64::MAX).unwrap_err();
        let SpaceError::NoSpace(error) = error else { panic!("{error}") };
        assert_eq!(error.needed, Some(u64::MAX));
        assert!(error.available <= of(dir.path()).unwrap().capacity);
        assert!(error.to_string().contains("free some space"), "{error}");

        let full = no_space(&Errno::ENOSPC.into(), dir.path(), None).unwrap().to_string();
        assert!(
            full.contains("is full")
                && full.contains("free some space")
                && !full.contains("needed"),
            "{full}"
        );
        assert!(matches!(
            check_space(&dir.path().join("nothing"), 1),
            Err(SpaceError::Unknown { .. })
        ));
    }
}
