//! The interface through which the entries of an archive are written to disk, or only inspected.

use std::io::{self, Read};

use super::error::{Result, UnpackError, damaged};

/// The fields of a file's header that are kept.
pub(super) struct FileHeader {
    pub size: u64,
    pub executable: bool,
    pub mtime_secs: u64,
}

/// A destination for entries whose names have been checked. It refuses an entry that conflicts with
/// an earlier one.
pub(super) trait Place {
    fn folder(&mut self, path: Vec<u8>, mtime_secs: u64) -> Result<()>;

    /// Adds a file. Must consume all of `content`, using [`each_chunk`].
    fn file(&mut self, path: &[u8], header: FileHeader, content: &mut dyn Read) -> Result<()>;

    fn symbolic_link(&mut self, path: &[u8], target: &[u8]) -> Result<()>;

    fn hard_link(&mut self, path: &[u8], to: &[u8]) -> Result<()>;
}

/// Passes a file's content to `each` in chunks. Fails unless the content has `size` bytes.
pub(super) fn each_chunk(
    content: &mut dyn Read,
    size: u64,
    mut each: impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    let mut buffer = vec![0; size.clamp(1, 256 << 10) as usize];
    let mut seen = 0;
    loop {
        match content.read(&mut buffer) {
            Ok(0) if seen == size => return Ok(()),
            Ok(0) => return Err(UnpackError::Damaged("it ends within a file".to_owned())),
            Ok(read) => {
                each(&buffer[..read])?;
                seen += read as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(damaged(&error)),
        }
    }
}

pub(super) const NO_FOLDER: &str = "its parent is not a directory that came earlier in the archive";
pub(super) const NO_FILE: &str =
    "it is a hard link whose target is not an earlier file in the archive";
