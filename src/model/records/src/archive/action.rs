//! The commands that move records and events to the archive.

use serde::{Deserialize, Serialize};

use super::{ArchiveEntry, SealedEntry, SegmentSummary};

/// Actions on the archive. Proposed by the leader's archiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveAction {
    /// Removes from state the records that a segment holds: `build.archived`, `rollout.archived`,
    /// `release.archived`. A record that is still referenced stays, and is due again a day later.
    ArchiveRecords {
        /// At most `archive::ARCHIVED_AT_ONCE_MAX` entries, each of which must be due.
        entries: Vec<SealedEntry>,
        /// The segment that holds the records. State lists the segment from now on.
        segment: SegmentSummary,
    },
    /// Postpones records that are due but cannot be archived yet. Each record is due again a day
    /// later, or gets a new entry once nothing uses it.
    PostponeRecords {
        /// At most `archive::ARCHIVED_AT_ONCE_MAX` entries, each of which must be due.
        entries: Vec<ArchiveEntry>,
    },
    /// Replaces several segments by one with the same records.
    MergeSegments {
        /// Level of the replaced segments. The new one is a level higher.
        level: u32,
        /// Numbers of the replaced segments, oldest first. They must be the oldest segments of
        /// their kind and level.
        numbers: Vec<u64>,
        into: SegmentSummary,
    },
}
