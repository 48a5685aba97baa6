//! Segments of records: builds, rollouts or releases, sorted by pipeline and number. Kinds whose
//! numbers are unique across pipelines also get an index by number. Apart from its pipeline, number
//! and time, a record is opaque here.
//!
//! The records of a pipeline are adjacent, so reading its history takes few blocks.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    Result, Sealed, SegmentError, SegmentReader,
    container::{BlockPlace, Writer},
    list,
};
use swell_records::archive::{ArchiveKind, NumberRanges, SegmentSummary};
use swell_values::{digest::Digest, ids::PipelineName, units::Timestamp};

/// A block is complete when it has this many bytes.
const BLOCK_BYTES: usize = 128 << 10;

/// Entries in one block of the index by number.
const NUMBERS_A_BLOCK: usize = 4096;

/// An encoded record, with the keys by which it is looked up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedRecord {
    pub pipeline: PipelineName,
    /// The number of the build, rollout or release.
    pub number: u64,
    pub created_at: Timestamp,
    /// The record in MessagePack, with field names.
    pub value: Vec<u8>,
}

impl ArchivedRecord {
    /// Encodes `record` for the archive.
    ///
    /// # Errors
    /// When MessagePack cannot represent the record.
    pub fn new(
        pipeline: PipelineName,
        number: u64,
        created_at: Timestamp,
        record: &impl Serialize,
    ) -> Result<Self> {
        let value = rmp_serde::to_vec_named(record)
            .map_err(|error| SegmentError::Unwritable(error.to_string()))?;
        Ok(Self { pipeline, number, created_at, value })
    }

    /// Decodes the record. `segment` is the segment that it was read from.
    ///
    /// # Errors
    /// When the bytes are another kind of record.
    pub fn decode<R: DeserializeOwned>(&self, segment: Digest) -> Result<R> {
        let damaged = |error: rmp_serde::decode::Error| SegmentError::Damaged {
            segment,
            cause: format!("record {} of {} is unreadable: {error}", self.number, self.pipeline),
        };
        rmp_serde::from_slice(&self.value).map_err(damaged)
    }

    fn key(&self) -> (&str, u64) {
        (self.pipeline.as_str(), self.number)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct RecordBlock {
    place: BlockPlace,
    first: (PipelineName, u64),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct NumberBlock {
    place: BlockPlace,
    first: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct RecordsIndex {
    kind: ArchiveKind,
    blocks: Vec<RecordBlock>,
    /// The pipelines with records in this segment, sorted, each with its lowest and highest number.
    pipelines: Vec<(PipelineName, u64, u64)>,
    /// The index by number, which is stored in separate blocks. Empty for releases, which are
    /// numbered per pipeline.
    numbers: Vec<NumberBlock>,
}

/// Writes one segment of records.
#[derive(Debug)]
pub struct RecordsWriter {
    kind: ArchiveKind,
    output: Writer,
    block: Vec<u8>,
    block_first: Option<(PipelineName, u64)>,
    blocks: Vec<RecordBlock>,
    pipelines: Vec<(PipelineName, u64, u64)>,
    numbers: BTreeMap<u64, u32>,
    ranges: NumberRanges,
    count: u64,
    times: Option<(Timestamp, Timestamp)>,
}

impl RecordsWriter {
    /// An empty segment of `kind`.
    pub fn new(kind: ArchiveKind) -> Self {
        Self {
            kind,
            output: Writer::new(),
            block: Vec::new(),
            block_first: None,
            blocks: Vec::new(),
            pipelines: Vec::new(),
            numbers: BTreeMap::new(),
            ranges: NumberRanges::default(),
            count: 0,
            times: None,
        }
    }

    /// Appends a record. Records must come in order of pipeline and number.
    ///
    /// # Errors
    /// When the record does not sort after the previous one.
    pub fn push(&mut self, record: &ArchivedRecord) -> Result<()> {
        let pipeline = &record.pipeline;
        let number = record.number;
        match self.pipelines.last_mut() {
            Some((last, _, newest)) if last == pipeline && *newest < number => *newest = number,
            Some((last, ..)) if last.as_str() >= pipeline.as_str() => {
                return Err(SegmentError::Unwritable(format!(
                    "record {number} of {pipeline} does not follow the one before it"
                )));
            }
            _ => self.pipelines.push((pipeline.clone(), number, number)),
        }

        self.block_first.get_or_insert_with(|| (pipeline.clone(), number));
        let head = (pipeline, number, record.created_at);
        let head = rmp_serde::to_vec(&head)
            .map_err(|error| SegmentError::Unwritable(error.to_string()))?;
        for part in [&head, &record.value] {
            self.block.extend_from_slice(&(part.len() as u32).to_be_bytes());
            self.block.extend_from_slice(part);
        }

        if self.kind != ArchiveKind::Releases {
            self.numbers.insert(number, self.blocks.len() as u32);
        }
        self.ranges.add(number, number);
        self.count += 1;

        let at = record.created_at;
        self.times =
            Some(self.times.map_or((at, at), |(first, last)| (first.min(at), last.max(at))));
        if self.block.len() >= BLOCK_BYTES { self.end_block() } else { Ok(()) }
    }

    fn end_block(&mut self) -> Result<()> {
        if let Some(first) = self.block_first.take() {
            let place = self.output.block(&self.block)?;
            self.blocks.push(RecordBlock { place, first });
            self.block.clear();
        }
        Ok(())
    }

    /// Completes the segment.
    ///
    /// # Errors
    /// When it holds no record.
    pub fn finish(mut self) -> Result<Sealed> {
        self.end_block()?;
        let (first_at, last_at) = self
            .times
            .ok_or_else(|| SegmentError::Unwritable("there is no record to seal".to_owned()))?;
        let mut numbers = Vec::new();
        let all: Vec<(u64, u32)> = self.numbers.into_iter().collect();
        for chunk in all.chunks(NUMBERS_A_BLOCK) {
            let raw = rmp_serde::to_vec(chunk)
                .map_err(|error| SegmentError::Unwritable(error.to_string()))?;
            numbers.push(NumberBlock { place: self.output.block(&raw)?, first: chunk[0].0 });
        }

        let kind = self.kind;
        let blocks = self.blocks;
        let pipelines = self.pipelines;
        let bytes = self.output.finish(&RecordsIndex { kind, blocks, pipelines, numbers })?;
        let digest = Digest::of(&bytes);
        let size = bytes.len() as u64;
        let summary = SegmentSummary {
            kind,
            is_index: false,
            digest,
            bytes: size,
            count: self.count,
            numbers: self.ranges,
            subjects: None,
            first_at,
            last_at,
        };
        Ok(Sealed { summary, bytes })
    }
}

/// Sorts `records`, which must be of one kind, and writes them as a segment.
///
/// # Errors
/// When there are no records, or a record occurs twice.
pub fn write(kind: ArchiveKind, mut records: Vec<ArchivedRecord>) -> Result<Sealed> {
    records.sort_by(|a, b| a.key().cmp(&b.key()));
    let mut writer = RecordsWriter::new(kind);
    records.iter().try_for_each(|record| writer.push(record))?;
    writer.finish()
}

fn decode(segment: Digest, raw: &[u8]) -> Result<Vec<ArchivedRecord>> {
    let cut = || SegmentError::Damaged { segment, cause: "a block is truncated".to_owned() };
    let mut records = Vec::new();
    let mut rest = raw;
    let next = |rest: &mut &[u8]| -> Result<Vec<u8>> {
        let (length, after) = rest.split_first_chunk::<4>().ok_or_else(cut)?;
        let (part, after) =
            after.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or_else(cut)?;
        *rest = after;
        Ok(part.to_vec())
    };

    while !rest.is_empty() {
        let head = next(&mut rest)?;
        let (pipeline, number, created_at) =
            rmp_serde::from_slice(&head).map_err(|error| SegmentError::Damaged {
                segment,
                cause: format!("a record's head is unreadable: {error}"),
            })?;
        records.push(ArchivedRecord { pipeline, number, created_at, value: next(&mut rest)? });
    }
    Ok(records)
}

/// An opened segment of records, whose blocks are read on demand.
struct Opened<'s> {
    segment: &'s SegmentSummary,
    index: RecordsIndex,
}

impl<'s> Opened<'s> {
    async fn new(reader: &mut SegmentReader, segment: &'s SegmentSummary) -> Result<Self> {
        let index: RecordsIndex = reader.index(segment, Ok).await?;
        if index.kind != segment.kind {
            let cause = format!("it holds {} and not {}", index.kind, segment.kind);
            return Err(SegmentError::Damaged { segment: segment.digest, cause });
        }
        Ok(Self { segment, index })
    }

    async fn block(
        &self,
        reader: &mut SegmentReader,
        number: usize,
    ) -> Result<Vec<ArchivedRecord>> {
        let digest = self.segment.digest;
        let missing = || SegmentError::Damaged {
            segment: digest,
            cause: "the index refers to a missing block".to_owned(),
        };
        let place = self.index.blocks.get(number).ok_or_else(missing)?.place;
        reader.block(self.segment, place, move |raw| decode(digest, &raw)).await
    }

    /// The last block whose first key is not after `key`.
    fn block_of(&self, key: (&str, u64)) -> Option<usize> {
        let after = self
            .index
            .blocks
            .partition_point(|block| (block.first.0.as_str(), block.first.1) <= key);
        after.checked_sub(1)
    }

    async fn numbers(&self, reader: &mut SegmentReader, number: usize) -> Result<Vec<(u64, u32)>> {
        let digest = self.segment.digest;
        let read = move |raw: Vec<u8>| {
            let damaged = |error: rmp_serde::decode::Error| SegmentError::Damaged {
                segment: digest,
                cause: error.to_string(),
            };
            rmp_serde::from_slice(&raw).map_err(damaged)
        };
        reader.block(self.segment, self.index.numbers[number].place, read).await
    }

    async fn find(
        &self,
        reader: &mut SegmentReader,
        pipeline: Option<&PipelineName>,
        number: u64,
    ) -> Result<Option<ArchivedRecord>> {
        let block = match pipeline {
            Some(pipeline) => {
                let holds = |(name, first, last): &(PipelineName, u64, u64)| {
                    name == pipeline && (*first..=*last).contains(&number)
                };
                if !self.index.pipelines.iter().any(holds) {
                    return Ok(None);
                }
                self.block_of((pipeline.as_str(), number))
            }
            None => {
                let Some(place) = self
                    .index
                    .numbers
                    .partition_point(|block| block.first <= number)
                    .checked_sub(1)
                else {
                    return Ok(None);
                };
                let numbers = self.numbers(reader, place).await?;
                let found = numbers.binary_search_by_key(&number, |(number, _)| *number);
                found.ok().map(|place| numbers[place].1 as usize)
            }
        };

        let Some(block) = block else { return Ok(None) };
        let records = self.block(reader, block).await?;
        Ok(records.into_iter().find(|record| {
            record.number == number && pipeline.is_none_or(|name| record.pipeline == *name)
        }))
    }

    /// Returns up to `limit` records before `before`, in descending order of pipeline and number.
    /// If `pipeline` is given, returns only its records.
    async fn before_key(
        &self,
        reader: &mut SegmentReader,
        pipeline: Option<&PipelineName>,
        before: Option<(&str, u64)>,
        limit: usize,
    ) -> Result<Vec<ArchivedRecord>> {
        let mut found = Vec::new();
        if pipeline
            .is_some_and(|pipeline| self.index.pipelines.iter().all(|(name, ..)| name != pipeline))
        {
            return Ok(found);
        }

        let start = match (before, pipeline) {
            (Some(before), _) => self.block_of(before),
            (None, Some(pipeline)) => self.block_of((pipeline.as_str(), u64::MAX)),
            (None, None) => self.index.blocks.len().checked_sub(1),
        };
        for block in
            (0..=start.unwrap_or_default()).rev().take(if start.is_some() { usize::MAX } else { 0 })
        {
            for record in self.block(reader, block).await?.into_iter().rev() {
                if before.is_some_and(|before| record.key() >= before) {
                    continue;
                }
                match pipeline {
                    Some(pipeline) if record.pipeline.as_str() < pipeline.as_str() => {
                        return Ok(found);
                    }
                    Some(pipeline) if record.pipeline != *pipeline => continue,
                    _ => found.push(record),
                }
                if found.len() >= limit {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }

    /// Returns up to `limit` records with numbers below `before`, highest first.
    async fn before_number(
        &self,
        reader: &mut SegmentReader,
        before: u64,
        limit: usize,
    ) -> Result<Vec<ArchivedRecord>> {
        let mut places: Vec<(u64, u32)> = Vec::new();
        let end = self.index.numbers.partition_point(|block| block.first < before);
        for block in (0..end).rev() {
            let numbers = self.numbers(reader, block).await?;
            places.extend(numbers.into_iter().rev().filter(|(number, _)| *number < before));
            if places.len() >= limit {
                break;
            }
        }

        places.truncate(limit);
        let mut blocks: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
        for (number, block) in places.iter() {
            blocks.entry(*block).or_default().push(*number);
        }
        let mut found = Vec::new();
        for (block, numbers) in blocks {
            let records = self.block(reader, block as usize).await?;
            found.extend(records.into_iter().filter(|record| numbers.contains(&record.number)));
        }
        found.sort_by_key(|record| Reverse(record.number));
        Ok(found)
    }
}

/// Finds the latest version of the record with `number`. `roots` are the segments of its kind that
/// the cluster's state refers to, newest content first. Releases need `pipeline`. Without it, the
/// index by number is used.
///
/// # Errors
/// When a segment cannot be read, or the limits of `reader` are reached.
pub async fn find<R: DeserializeOwned>(
    reader: &mut SegmentReader,
    roots: Vec<SegmentSummary>,
    pipeline: Option<&PipelineName>,
    number: u64,
) -> Result<Option<R>> {
    for segment in
        list::holding(reader, roots, |segment| segment.numbers.may_contain(number)).await?
    {
        let opened = Opened::new(reader, &segment).await?;
        if let Some(record) = opened.find(reader, pipeline, number).await? {
            return record.decode(segment.digest).map(Some);
        }
    }
    Ok(None)
}

/// Which archived records a list asks for, and in which order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// Descending by number, starting below `before`. If `pipeline` is given, only its records.
    Number { pipeline: Option<PipelineName>, before: u64 },
    /// Descending by pipeline and number, starting below `before`.
    PipelineAndNumber { before: Option<(PipelineName, u64)> },
}

/// Archived records in order, and whether there may be more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordsRead<R> {
    pub records: Vec<R>,
    /// The pipeline and number of the last record examined, or `None` at the end of the archive.
    pub more_after: Option<(PipelineName, u64)>,
}

/// Returns up to `limit` archived records in `order`. See [`find`] for `roots`.
///
/// # Errors
/// When a segment cannot be read, or the limits of `reader` are reached.
pub async fn page<R: DeserializeOwned>(
    reader: &mut SegmentReader,
    roots: Vec<SegmentSummary>,
    order: &Order,
    limit: usize,
) -> Result<RecordsRead<R>> {
    let below = match order {
        Order::Number { before, .. } => *before,
        Order::PipelineAndNumber { .. } => u64::MAX,
    };
    let segments = list::holding(reader, roots, |segment| {
        segment.numbers.min().is_some_and(|first| first < below)
    })
    .await?;

    // Remember each segment's position, newest first. If two segments have the same record, the
    // newer one wins.
    let mut segments: Vec<(usize, SegmentSummary)> = segments.into_iter().enumerate().collect();
    let in_order = matches!(order, Order::Number { .. });
    if in_order {
        segments.sort_by_key(|(_, segment)| Reverse(segment.numbers.max()));
    }

    let mut found: BTreeMap<Reverse<(String, u64)>, Found> = BTreeMap::new();
    for (age, segment) in &segments {
        // Stop once all remaining segments have only lower numbers than the records found.
        let is_beyond = |least: u64| segment.numbers.max().is_some_and(|greatest| greatest < least);
        let least = found.values().nth(limit).map(|found| found.record.number);
        if in_order && least.is_some_and(is_beyond) {
            break;
        }

        let opened = Opened::new(reader, segment).await?;
        // Read one extra record to learn whether more follow.
        let records = first_in_order(reader, &opened, order, limit + 1).await?;
        for record in records {
            let name = if in_order { String::new() } else { record.pipeline.to_string() };
            let new = Found { age: *age, segment: segment.digest, record };
            let place = found.entry(Reverse((name, new.record.number)));
            let kept = place.or_insert_with(|| new.clone());
            if new.age < kept.age {
                *kept = new;
            }
        }

        while found.len() > limit + 1 {
            found.pop_last();
        }
    }

    let has_more = found.len() > limit;
    let kept: Vec<Found> = found.into_values().take(limit).collect();
    let last = if has_more { kept.last().map(|found| &found.record) } else { None };
    let more_after = last.map(|record| (record.pipeline.clone(), record.number));
    let records =
        kept.into_iter().map(|found| found.record.decode(found.segment)).collect::<Result<_>>()?;
    Ok(RecordsRead { records, more_after })
}

/// The first `count` records of one segment in `order`.
async fn first_in_order(
    reader: &mut SegmentReader,
    opened: &Opened<'_>,
    order: &Order,
    count: usize,
) -> Result<Vec<ArchivedRecord>> {
    match order {
        Order::Number { pipeline: Some(pipeline), before } => {
            opened
                .before_key(reader, Some(pipeline), Some((pipeline.as_str(), *before)), count)
                .await
        }
        Order::Number { pipeline: None, before } => {
            opened.before_number(reader, *before, count).await
        }
        Order::PipelineAndNumber { before } => {
            let before = before.as_ref().map(|(pipeline, number)| (pipeline.as_str(), *number));
            opened.before_key(reader, None, before, count).await
        }
    }
}

/// A record and where it was found.
#[derive(Debug, Clone)]
struct Found {
    /// Position of the record's segment, where 0 has the newest content.
    age: usize,
    segment: Digest,
    record: ArchivedRecord,
}

/// Merges the records of `segments` into one segment. If several segments hold the same record, the
/// first wins. `segments` must be of one kind, ordered newest content first, and small enough to
/// fit in memory together.
pub async fn merge(
    reader: &mut SegmentReader,
    kind: ArchiveKind,
    segments: &[SegmentSummary],
) -> Result<Sealed> {
    let mut records: BTreeMap<(PipelineName, u64), ArchivedRecord> = BTreeMap::new();
    for segment in segments {
        let opened = Opened::new(reader, segment).await?;
        for number in 0..opened.index.blocks.len() {
            for record in opened.block(reader, number).await? {
                records.entry((record.pipeline.clone(), record.number)).or_insert(record);
            }
        }
    }
    write(kind, records.into_values().collect())
}
