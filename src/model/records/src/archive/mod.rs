//! The archive. Builds, rollouts and releases move there some time after they end, and events move
//! there after a day. The encoding of segments is implemented elsewhere.

mod action;
mod rejection;
mod segment;

use serde::{Deserialize, Serialize};
use swell_values::units::Timestamp;

use crate::tables::{Archivable, Key, ReadTables, Record, Scan, Table, TablesError, key};

pub use self::{
    action::ArchiveAction,
    rejection::ArchiveRejection,
    segment::{
        ArchiveKind, ArchiveSegment, NUMBER_RANGES_MAX, NumberRanges, SegmentSummary,
        SubjectRanges, segment_prefix, segments_of,
    },
};

/// Maximum number of entries that one command archives, which keeps the command cheap to apply.
pub const ARCHIVED_AT_ONCE_MAX: usize = 500;

/// A record that has ended, with the time from which it may leave state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ArchiveEntry {
    pub due_at: Timestamp,
    pub what: Archivable,
}

impl Record for ArchiveEntry {
    const TABLE: Table = Table::ArchiveEntries;

    fn key(&self) -> Key {
        let due_at = key(self.due_at.0);
        match &self.what {
            Archivable::Build(id) => due_at.then(0_u64).then(id.0),
            Archivable::Rollout(id) => due_at.then(1_u64).then(id.0),
            Archivable::Release(id) => {
                due_at.then(2_u64).then(id.pipeline.as_str()).then(id.number)
            }
        }
    }
}

/// An entry whose record was written to a segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedEntry {
    pub entry: ArchiveEntry,
    /// The record's revision in the segment; 0 for a release, which never changes.
    pub revision: u64,
}

/// Returns at most `limit` entries that are due at `now`, earliest due time first.
pub fn due_for_archive<T: ReadTables>(
    tables: &T,
    now: Timestamp,
    limit: usize,
) -> Result<Vec<ArchiveEntry>, TablesError> {
    let mut due: Vec<ArchiveEntry> = tables.scan(&Scan::all(), limit.min(ARCHIVED_AT_ONCE_MAX))?;
    due.retain(|entry| entry.due_at <= now);
    Ok(due)
}
