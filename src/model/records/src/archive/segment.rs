//! The directory of the archive, which stores old events and records in files called segments. The
//! replicated state lists only the newest few dozen segments of each kind of record, in a few
//! hundred bytes each. Older segments are listed in index segments, which are files too, so that
//! state does not grow with the cluster's age.

use std::fmt;

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};
use swell_values::{digest::Digest, subject::Subject, units::Timestamp};

use crate::tables::{
    Archivable, Key, ReadTables, Record, SCAN_RECORDS_MAX, Scan, Table, TablesError, key,
};

/// Maximum number of ranges in a segment's summary.
pub const NUMBER_RANGES_MAX: usize = 8;

/// The kind of content in a segment. Each segment holds only one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum ArchiveKind {
    Events,
    Builds,
    Rollouts,
    Releases,
}

impl ArchiveKind {
    /// All kinds, in the order in which their segments are merged.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.as_array().expect("same length");

    /// The kind of segment that holds `what`.
    pub fn of(what: &Archivable) -> Self {
        match what {
            Archivable::Build(_) => ArchiveKind::Builds,
            Archivable::Rollout(_) => ArchiveKind::Rollouts,
            Archivable::Release(_) => ArchiveKind::Releases,
        }
    }

    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for ArchiveKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A set of numbers, kept as at most [`NUMBER_RANGES_MAX`] ranges. Like a Bloom filter, it may
/// contain numbers that were never added.
///
/// Several ranges are needed because pipelines with different history periods are archived
/// together. Their record numbers form one band per period. A single range over all bands would
/// make every segment a candidate for every number.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NumberRanges(Vec<(u64, u64)>);

impl NumberRanges {
    /// The ranges of `numbers`.
    pub fn of(numbers: impl IntoIterator<Item = u64>) -> Self {
        let mut ranges = Self::default();
        for number in numbers {
            ranges.add(number, number);
        }
        ranges
    }

    /// Adds the numbers from `first` to `last`.
    pub fn add(&mut self, first: u64, last: u64) {
        let place = self.0.partition_point(|range| range.0 <= first);
        self.0.insert(place, (first, last));
        self.join(|before, after| after.0 <= before.1.saturating_add(1));
        // There is at most one range too many, so closing one gap is enough.
        if self.0.len() > NUMBER_RANGES_MAX {
            let gap = |pair: &[(u64, u64)]| pair[1].0 - pair[0].1;
            let narrowest = self.0.windows(2).map(gap).min().unwrap_or_default();
            self.join(|before, after| after.0 - before.1 <= narrowest);
        }
    }

    fn join(&mut self, is_one: impl Fn((u64, u64), (u64, u64)) -> bool) {
        self.0.dedup_by(|after, before| {
            let joined = is_one(*before, *after);
            if joined {
                before.1 = before.1.max(after.1);
            }
            joined
        });
    }

    /// Adds the numbers of `other`.
    pub fn add_all(&mut self, other: &Self) {
        for (first, last) in &other.0 {
            self.add(*first, *last);
        }
    }

    /// Whether `number` may be in the set.
    pub fn may_contain(&self, number: u64) -> bool {
        self.0.iter().any(|(first, last)| (*first..=*last).contains(&number))
    }

    /// The smallest number, or `None` if the set is empty.
    pub fn min(&self) -> Option<u64> {
        self.0.first().map(|range| range.0)
    }

    /// The largest number, or `None` if the set is empty.
    pub fn max(&self) -> Option<u64> {
        self.0.last().map(|range| range.1)
    }
}

/// The builds and rollouts that a segment's events are about. Like a Bloom filter, the set may give
/// false positives.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectRanges {
    pub builds: NumberRanges,
    pub rollouts: NumberRanges,
}

impl SubjectRanges {
    /// Adds the subject of an event.
    pub fn add(&mut self, subject: &Subject) {
        let (ranges, number) = match subject {
            Subject::Build(id) => (&mut self.builds, id.0),
            Subject::Rollout(id) => (&mut self.rollouts, id.0),
            _ => return,
        };
        if !ranges.may_contain(number) {
            ranges.add(number, number);
        }
    }

    /// Adds the subjects of `other`.
    pub fn add_all(&mut self, other: &Self) {
        self.builds.add_all(&other.builds);
        self.rollouts.add_all(&other.rollouts);
    }

    /// Whether an event may be about `subject`. Always true for a subject that is neither a build
    /// nor a rollout.
    pub fn may_contain(&self, subject: &Subject) -> bool {
        match subject {
            Subject::Build(id) => self.builds.may_contain(id.0),
            Subject::Rollout(id) => self.rollouts.may_contain(id.0),
            _ => true,
        }
    }
}

/// A segment in the content store, with the ranges that tell whether a record may be in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentSummary {
    pub kind: ArchiveKind,
    /// Whether the segment is an index that lists other segments of its kind. The other fields then
    /// aggregate the listed segments.
    pub is_index: bool,
    pub digest: Digest,
    /// Size in the content store.
    pub bytes: u64,
    /// Number of records or events.
    pub count: u64,
    /// Numbers of the builds, rollouts or releases, or log indexes of the events.
    pub numbers: NumberRanges,
    /// Subjects of the events. None for records, and for events whose subjects were not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subjects: Option<SubjectRanges>,
    /// Time at which the oldest record was created, or the oldest event happened.
    pub first_at: Timestamp,
    /// Time at which the newest record was created, or the newest event happened.
    pub last_at: Timestamp,
}

impl SegmentSummary {
    /// Whether the segment may contain a record or event from between `from` and `to`.
    pub fn may_overlap(&self, from: Timestamp, to: Timestamp) -> bool {
        self.first_at <= to && from <= self.last_at
    }

    /// Whether an event in the segment may be about `subject`.
    pub fn may_be_about(&self, subject: &Subject) -> bool {
        self.subjects.as_ref().is_none_or(|subjects| subjects.may_contain(subject))
    }
}

/// A segment that is listed in state.
///
/// If two segments hold the same record, the segment of the lower level has the newer version.
/// Within one level, the segment with the higher number has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveSegment {
    /// Number of merges that the segment's content has gone through.
    pub level: u32,
    /// The segment's number, which is unique in the cluster and increases with each new segment.
    pub number: u64,
    pub summary: SegmentSummary,
}

impl Record for ArchiveSegment {
    const TABLE: Table = Table::ArchiveSegments;

    fn key(&self) -> Key {
        segment_prefix(self.summary.kind).then(self.level).then(self.number)
    }
}

/// The key prefix of all segments of `kind`. Their keys are ordered by level, then by number.
pub fn segment_prefix(kind: ArchiveKind) -> Key {
    key(kind.name())
}

/// The segments of `kind` that state lists, newest content first.
pub fn segments_of<T: ReadTables>(
    tables: &T,
    kind: ArchiveKind,
) -> Result<Vec<ArchiveSegment>, TablesError> {
    let mut segments: Vec<ArchiveSegment> =
        tables.scan(&Scan::prefix(segment_prefix(kind)), SCAN_RECORDS_MAX)?;
    segments.sort_by_key(|segment| (segment.level, u64::MAX - segment.number));
    Ok(segments)
}

#[cfg(test)]
mod tests {
    use swell_values::ids::{BuildId, RolloutId};

    use super::*;

    #[test]
    fn ranges_stay_few_and_contain_every_number_that_was_added() {
        let numbers: Vec<u64> = (0..40).map(|number| number * number * 10).collect();
        let ranges = NumberRanges::of(numbers.iter().copied().rev());
        assert!(ranges.0.len() <= NUMBER_RANGES_MAX);
        assert!(numbers.iter().all(|number| ranges.may_contain(*number)));
        assert_eq!((ranges.min(), ranges.max()), (Some(0), Some(39 * 39 * 10)));
        assert!(ranges.0.windows(2).all(|pair| pair[0].1 < pair[1].0), "{ranges:?}");
    }

    #[test]
    fn ranges_of_two_bands_do_not_contain_what_lies_between() {
        let mut ranges = NumberRanges::of((100..400).chain(90_000..90_100));
        ranges.add_all(&NumberRanges::of([90_100]));
        assert_eq!(ranges, NumberRanges(vec![(100, 399), (90_000, 90_100)]));
        assert!(!ranges.may_contain(50_000));
        assert_eq!(NumberRanges::default().max(), None);
    }

    #[test]
    fn one_range_too_many_closes_only_the_narrowest_gap() {
        let ranges = NumberRanges::of(
            (1..=NUMBER_RANGES_MAX as u64).map(|number| number * 100).chain([102]),
        );
        assert_eq!(
            (ranges.0.len(), ranges.0[0], ranges.min()),
            (NUMBER_RANGES_MAX, (100, 102), Some(100))
        );
    }

    fn segment(subjects: Option<SubjectRanges>) -> SegmentSummary {
        SegmentSummary {
            kind: ArchiveKind::Events,
            is_index: false,
            digest: Digest::of(b"segment"),
            bytes: 1,
            count: 1,
            numbers: NumberRanges::of([1]),
            subjects,
            first_at: Timestamp(10),
            last_at: Timestamp(20),
        }
    }

    #[test]
    fn segment_is_searched_for_the_builds_and_rollouts_of_its_events_and_for_all_other_subjects() {
        let build = Subject::Build(BuildId(7));
        let rollout = Subject::Rollout(RolloutId(3));
        let mut subjects = SubjectRanges::default();
        let mut others = SubjectRanges::default();
        [&build, &build, &Subject::Cluster].into_iter().for_each(|subject| subjects.add(subject));
        others.add(&rollout);
        subjects.add_all(&others);
        assert_eq!(
            subjects,
            SubjectRanges { builds: NumberRanges::of([7]), rollouts: NumberRanges::of([3]) }
        );

        let strangers = [Subject::Build(BuildId(3)), Subject::Rollout(RolloutId(7))];
        let known = segment(Some(subjects));
        assert!(
            [&build, &rollout, &Subject::Cluster]
                .into_iter()
                .all(|subject| known.may_be_about(subject))
        );
        assert!(!strangers.iter().any(|subject| known.may_be_about(subject)));
        assert!(
            strangers.iter().all(|subject| segment(None).may_be_about(subject)),
            "its subjects were not recorded"
        );
    }

    #[test]
    fn segment_is_searched_for_times_that_touch_its_own() {
        let overlaps = |from, to| segment(None).may_overlap(Timestamp(from), Timestamp(to));
        assert_eq!(
            [(0, 9), (0, 10), (12, 13), (20, 30), (21, 30)].map(|(from, to)| overlaps(from, to)),
            [false, true, true, true, false]
        );
    }
}
