//! The ballast: a file that reserves a little disk space and is removed when the disk is full, so
//! that a rollback can still write its journal and start its shims. Blocking.

use std::{fs, io, path::Path};

use swell_system::disk_space;

const FILE: &str = "ballast";
/// Size of the ballast, enough for the records of about twenty instances.
const BALLAST_BYTES: u64 = 1 << 20;
/// Free space below which the ballast is removed, because the next step may not fit.
const REMOVED_BELOW_BYTES: u64 = BALLAST_BYTES / 4;
/// Available space above which the ballast is created. This is well above the ballast's own size,
/// so that a removed ballast is not recreated at once.
const MADE_ABOVE_BYTES: u64 = BALLAST_BYTES * 4;

/// Removes the ballast from the data directory `data` if the disk is full and `may_remove` is set.
/// Creates the ballast if there is enough space.
pub(crate) fn adjust(data: &Path, may_remove: bool) -> io::Result<()> {
    let path = data.join(FILE);
    let space = disk_space::of(data)?;
    let bytes = fs::metadata(&path).ok().map(|metadata| metadata.len());
    if may_remove && space.free < REMOVED_BELOW_BYTES && bytes.is_some() {
        tracing::warn!(path = %path.display(), "disk is full, removing the ballast");
        fs::remove_file(&path)?;
    } else if space.available > MADE_ABOVE_BYTES && bytes != Some(BALLAST_BYTES) {
        // Use random bytes, because zeros take no space on a compressing file system.
        let mut noise = vec![0_u8; BALLAST_BYTES as usize];
        getrandom::fill(&mut noise).map_err(|error| io::Error::other(error.to_string()))?;
        fs::write(&path, noise)?;
    }
    Ok(())
}
