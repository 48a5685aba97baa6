//! List segments, which list other segments of the same kind. Lists form a tree. The cluster's
//! state refers to its roots, and its leaves hold the data.

use serde::{Deserialize, Serialize};

use super::{Result, Sealed, SegmentError, SegmentReader, container::Writer};
use swell_records::archive::{ArchiveKind, NumberRanges, SegmentSummary, SubjectRanges};
use swell_values::digest::Digest;

/// Maximum nesting depth of lists. It suffices for more than a million years of segments.
const DEPTH_MAX: usize = 12;

#[derive(Debug, Serialize, Deserialize)]
struct ListIndex {
    kind: ArchiveKind,
    /// The listed segments, newest content first.
    segments: Vec<SegmentSummary>,
}

/// Writes a list of `segments`. They must be of one kind, and ordered newest content first.
///
/// # Errors
/// When `segments` is empty.
pub fn write(segments: Vec<SegmentSummary>) -> Result<Sealed> {
    let none = || SegmentError::Unwritable("there is no segment to list".to_owned());
    let kind = segments.first().ok_or_else(none)?.kind;
    let mut numbers = NumberRanges::default();
    for segment in segments.iter() {
        numbers.add_all(&segment.numbers);
    }

    let subjects =
        segments.iter().map(|segment| segment.subjects.as_ref()).collect::<Option<Vec<_>>>();
    let subjects = subjects.map(|all| {
        let mut subjects = SubjectRanges::default();
        for of_one in all {
            subjects.add_all(of_one);
        }
        subjects
    });
    let count = segments.iter().map(|segment| segment.count).sum();
    let first_at = segments.iter().map(|segment| segment.first_at).min().ok_or_else(none)?;
    let last_at = segments.iter().map(|segment| segment.last_at).max().ok_or_else(none)?;
    let bytes = Writer::new().finish(&ListIndex { kind, segments })?;
    let digest = Digest::of(&bytes);
    let size = bytes.len() as u64;

    let summary = SegmentSummary {
        kind,
        is_index: true,
        digest,
        bytes: size,
        count,
        numbers,
        subjects,
        first_at,
        last_at,
    };
    Ok(Sealed { summary, bytes })
}

/// Returns the segments in the list `segment`, newest content first.
pub async fn read(
    reader: &mut SegmentReader,
    segment: &SegmentSummary,
) -> Result<Vec<SegmentSummary>> {
    let digest = segment.digest;
    let kind = segment.kind;
    let check = move |index: ListIndex| {
        if index.kind == kind && index.segments.iter().all(|listed| listed.kind == kind) {
            return Ok(index.segments);
        }
        Err(SegmentError::Damaged {
            segment: digest,
            cause: format!("it does not list segments of {kind}"),
        })
    };
    reader.index(segment, check).await
}

/// Returns the data segments under `roots` that satisfy `is_wanted`. If `roots` are ordered newest
/// content first, so is the result. A list's summary covers everything in the list, so a list is
/// read only if it satisfies `is_wanted` itself.
pub async fn holding(
    reader: &mut SegmentReader,
    roots: Vec<SegmentSummary>,
    is_wanted: impl Fn(&SegmentSummary) -> bool,
) -> Result<Vec<SegmentSummary>> {
    let mut found = roots;
    for _ in 0..DEPTH_MAX {
        found.retain(&is_wanted);
        if found.iter().all(|segment| !segment.is_index) {
            return Ok(found);
        }
        let mut expanded = Vec::with_capacity(found.len());
        for segment in found {
            if segment.is_index {
                expanded.extend(read(reader, &segment).await?)
            } else {
                expanded.push(segment)
            }
        }
        found = expanded;
    }
    let segment = found.first().map_or(Digest::default(), |segment| segment.digest);
    Err(SegmentError::Damaged { segment, cause: "lists of segments nest too deep".to_owned() })
}

/// Returns every segment under `roots`, including lists but excluding `roots` themselves. These
/// segments must be kept as long as the cluster's state refers to `roots`.
///
/// # Errors
/// When a list cannot be read, because the result would be incomplete.
pub async fn below(reader: &mut SegmentReader, roots: Vec<SegmentSummary>) -> Result<Vec<Digest>> {
    let mut all = Vec::new();
    let mut lists: Vec<SegmentSummary> =
        roots.into_iter().filter(|segment| segment.is_index).collect();
    while let Some(list) = lists.pop() {
        for segment in read(reader, &list).await? {
            all.push(segment.digest);
            if segment.is_index {
                lists.push(segment);
            }
        }
    }
    Ok(all)
}
