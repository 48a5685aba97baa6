//! The reasons why an archive is not unpacked.

use std::{io, path::PathBuf};

use crate::tree::as_path;
use swell_system::disk_space::NoSpace;
use swell_values::digest::Digest;

/// Why an archive could not be unpacked. No partial result is left on disk.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// An entry that could do harm is refused.
    #[error("the archive holds `{}`, which is refused: {why}", path.display())]
    Refused { path: PathBuf, why: &'static str },
    /// Two entries have the same name.
    #[error("the archive holds `{}` twice, which is refused", .0.display())]
    Duplicate(PathBuf),
    /// The archive has more bytes than the limits allow.
    #[error(
        "the archive holds more than the {0} bytes allowed: it does not match its manifest, or is a decompression bomb"
    )]
    TooLarge(u64),
    /// The archive has more entries than the limits allow.
    #[error("the archive holds more than the {0} entries allowed")]
    TooMany(u64),
    /// The names together are longer than an artifact allows.
    #[error(
        "the paths and link targets in the archive have more than {0} bytes together, which is refused"
    )]
    TooManyNames(u64),
    /// The data is not an archive, or is truncated.
    #[error("the archive is damaged: {0}; fetch it again")]
    Damaged(String),
    /// The archive does not match its manifest.
    #[error(
        "the archive unpacks to {found} ({found_size} bytes), its manifest says {expected} ({expected_size} bytes)"
    )]
    Mismatch { expected: Digest, expected_size: u64, found: Digest, found_size: u64 },
    /// The disk has too little room.
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
    /// The destination exists.
    #[error("`{}` exists; remove it to unpack again", .0.display())]
    Exists(PathBuf),
    /// A file operation failed.
    #[error("failed to {action} `{}` while unpacking an archive", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
}

pub(super) type Result<T, E = UnpackError> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
#[error("more than {0} bytes")]
pub(super) struct OverLimit(pub u64);

pub(super) fn damaged(error: &io::Error) -> UnpackError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<OverLimit>()) {
        Some(OverLimit(max)) => UnpackError::TooLarge(*max),
        None => UnpackError::Damaged(error.to_string()),
    }
}

pub(super) fn refused(path: &[u8], why: &'static str) -> UnpackError {
    UnpackError::Refused { path: as_path(path), why }
}
