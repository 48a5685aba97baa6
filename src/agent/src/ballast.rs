//! A file that takes a little space while the disk has plenty, and gives it back when the disk is
//! full: a rollback must still write its journal and start its shims. Blocking. Must not know what
//! the space is used for.

use std::{fs, io, path::Path};

use swell_system::disk_space;

const FILE: &str = "ballast";
/// Enough for the records of some twenty instances.
const BALLAST_BYTES: u64 = 1 << 20;
/// With less than this free, the next step may not fit.
const REMOVED_BELOW_BYTES: u64 = BALLAST_BYTES / 4;
/// Well above what removing it frees, so that it is not made again at once.
const MADE_ABOVE_BYTES: u64 = BALLAST_BYTES * 4;

/// Removes the ballast of the data folder `data` if its disk is full and it `may_remove`, and makes
/// it if there is space.
pub(super) fn adjust(data: &Path, may_remove: bool) -> io::Result<()> {
    let (path, space) = (data.join(FILE), disk_space::of(data)?);
    let bytes = fs::metadata(&path).ok().map(|metadata| metadata.len());
    if may_remove && space.free < REMOVED_BELOW_BYTES && bytes.is_some() {
        tracing::warn!(path = %path.display(), "disk is full, removing the ballast");
        fs::remove_file(&path)?;
    } else if space.available > MADE_ABOVE_BYTES && bytes != Some(BALLAST_BYTES) {
        // Zeros take no space on a file system that compresses.
        let mut noise = vec![0_u8; BALLAST_BYTES as usize];
        getrandom::fill(&mut noise).map_err(|error| io::Error::other(error.to_string()))?;
        fs::write(&path, noise)?;
    }
    Ok(())
}
