//! Segments that list other segments of their kind, and the way from those that state names to
//! those that hold something. Knows nothing of what these hold.

use serde::{Deserialize, Serialize};

use super::{Result, Sealed, SegmentError, SegmentReader, container::Writer};
use swell_model::{
    archive::{ArchiveKind, NumberRanges, SegmentSummary, SubjectRanges},
    digest::Digest,
};

/// How deep lists nest at the most: more than a million years of segments.
const DEPTH_MAX: usize = 12;

#[derive(Debug, Serialize, Deserialize)]
struct ListIndex {
    kind: ArchiveKind,
    /// Those with the latest content first.
    segments: Vec<SegmentSummary>,
}

/// Writes the list of `segments`, those with the latest content first. They are of one kind.
///
/// # Errors
/// Where there are none.
pub fn write(segments: Vec<SegmentSummary>) -> Result<Sealed> {
    let none = || SegmentError::Unwritable("there is no segment to list".to_owned());
    let kind = segments.first().ok_or_else(none)?.kind;
    let mut numbers = NumberRanges::default();
    segments.iter().for_each(|segment| numbers.add_all(&segment.numbers));
    let subjects =
        segments.iter().map(|segment| segment.subjects.as_ref()).collect::<Option<Vec<_>>>();
    let subjects = subjects.map(|all| {
        let mut subjects = SubjectRanges::default();
        all.into_iter().for_each(|of_one| subjects.add_all(of_one));
        subjects
    });
    let count = segments.iter().map(|segment| segment.count).sum();
    let first_at = segments.iter().map(|segment| segment.first_at).min().ok_or_else(none)?;
    let last_at = segments.iter().map(|segment| segment.last_at).max().ok_or_else(none)?;
    let bytes = Writer::new().finish(&ListIndex { kind, segments })?;
    let (digest, size) = (Digest::of(&bytes), bytes.len() as u64);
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

/// The segments that the list `segment` names, those with the latest content first.
///
/// # Errors
/// When it cannot be read.
pub async fn read(
    reader: &mut SegmentReader,
    segment: &SegmentSummary,
) -> Result<Vec<SegmentSummary>> {
    let (digest, kind) = (segment.digest, segment.kind);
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

/// The segments below `roots` that hold something and that `is_wanted`, those with the latest
/// content first, where `roots` are. A list is read only where it `is_wanted` itself: its summary
/// is about all that it lists.
///
/// # Errors
/// When a list cannot be read.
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

/// Every segment below `roots`, lists among them, `roots` left out: what has to be kept for the
/// sake of state naming `roots`.
///
/// # Errors
/// When a list cannot be read: then not all are known.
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
