//! Reasons why a command on the archive is rejected.

use serde::{Deserialize, Serialize};
use swell_values::event_seq::EventSeq;

use super::{ARCHIVED_AT_ONCE_MAX, ArchiveKind};
use crate::tables::Archivable;

/// Why a segment or a due entry is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ArchiveRejection {
    /// The segment has records of another kind, or is an index.
    #[error("the archive segment holds {0}, but the records to archive are of another kind")]
    SegmentKind(ArchiveKind),
    /// The events are outside the range of the event log.
    #[error(
        "the events up to {up_to} do not lie between {first}, where the log begins, and {last}, where it ends"
    )]
    EventRange { up_to: EventSeq, first: EventSeq, last: EventSeq },
    /// More than [`ARCHIVED_AT_ONCE_MAX`] entries.
    #[error("cannot archive {0} entries at once; the limit is {ARCHIVED_AT_ONCE_MAX}")]
    TooManyEntries(u64),
    /// The record is not due yet.
    #[error("{0} is not due for the archive yet")]
    NotDue(Archivable),
    /// The segments to merge are not the oldest of their level.
    #[error("the segments to merge are not the oldest segments of {kind} at level {level}")]
    NotOldest { kind: ArchiveKind, level: u32 },
    /// The merged segment's record count does not match the segments that it replaces.
    #[error(
        "failed to merge files of the archive: the result has {found} records instead of {expected}"
    )]
    Count { found: u64, expected: u64 },
}
