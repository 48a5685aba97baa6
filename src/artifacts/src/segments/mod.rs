//! Segments of the archive: events and records that left state, as objects of the content store
//! that are read by parts.
//!
//! A segment is written once, whole, from memory; what it holds decides its bytes, so sealing the
//! same again gives the same object. It says by itself whether it is complete and unchanged. Three
//! kinds share one container ([`container`]): events ([`events`]), records by pipeline and number
//! ([`records`]), and lists of other segments ([`list`]). Knows nothing of state or of when
//! segments are written.

mod container;
pub mod events;
mod limits;
pub mod list;
pub mod records;

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use super::store::StoreError;
use swell_model::{archive::SegmentSummary, digest::Digest, units::Millis};

pub use container::FORMAT;
pub use limits::{Limits, SegmentReader};

/// A segment in memory, to be put into the content store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sealed {
    pub summary: SegmentSummary,
    pub bytes: Vec<u8>,
}

/// Why a segment cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum SegmentError {
    /// It is not in the content store, or cannot be read from there.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// It is not what a writer wrote.
    #[error(
        "segment {segment} of the archive is damaged: {cause}; restore the object from another copy of the content store"
    )]
    Damaged { segment: Digest, cause: String },
    /// A newer program wrote it.
    #[error(
        "segment {segment} of the archive has format {format}, this program reads {FORMAT}; upgrade it"
    )]
    UnknownFormat { segment: Digest, format: u8 },
    /// What was to be sealed does not fit a segment.
    #[error("failed to write a segment of the archive: {0}")]
    Unwritable(String),
    /// The read would take more of the archive, or longer, than one request may.
    #[error(
        "the archive was read for {bytes} bytes and {took}, which is all that one request may; ask for less of it"
    )]
    OverLimit { bytes: u64, took: Millis },
    /// The process is ending.
    #[error("failed to read the archive: the server is stopping; ask another one, or again")]
    Ending,
}

/// The result of writing or reading a segment.
pub type Result<T, E = SegmentError> = std::result::Result<T, E>;
