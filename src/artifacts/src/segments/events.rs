//! Segments of events. Each holds a range of the event log in order, with an index by subject.
//!
//! An event is stored without the hash of its predecessors. Reading recomputes that hash from the
//! first hash of the block. A block is refused unless its events form one hash chain with the
//! neighboring blocks.

use std::{collections::BTreeMap, ops::ControlFlow};

use serde::{Deserialize, Serialize};

use super::{
    Result, Sealed, SegmentError, SegmentReader,
    container::{BlockPlace, Writer},
    list,
};
use swell_records::{
    archive::{ArchiveKind, NumberRanges, SegmentSummary, SubjectRanges},
    event::Event,
};
use swell_values::{digest::Digest, event_seq::EventSeq, subject::Subject, units::Timestamp};

/// A block is complete when it has this many events, or reaches its size limit.
const BLOCK_EVENTS: u32 = 1024;
const BLOCK_BYTES: usize = 256 << 10;

/// A segment is full at this many bytes. The limit is needed because a segment is built in memory.
const SEGMENT_BYTES_MAX: u64 = 32 << 20;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct EventBlock {
    place: BlockPlace,
    first: EventSeq,
    last: EventSeq,
    /// The chain's hash before its first event.
    previous: Digest,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct EventsIndex {
    blocks: Vec<EventBlock>,
    /// The chain's hash up to and including the last event.
    head: Digest,
    /// For each subject name, the blocks that hold events about that subject.
    subjects: Vec<(String, Vec<u32>)>,
    /// The blocks that hold events listed in the audit log.
    people: Vec<u32>,
}

/// Which events of a segment are wanted. Blocks without such events are not read.
#[derive(Debug, Clone, Copy)]
pub enum Wanted<'a> {
    All,
    About(&'a Subject),
    /// The events listed in the audit log.
    Audited,
}

impl Wanted<'_> {
    fn has(self, event: &Event) -> bool {
        match self {
            Wanted::All => true,
            Wanted::About(subject) => event.subject == *subject,
            Wanted::Audited => event.is_audited(),
        }
    }
}

/// A finished segment of events, with the state of the hash chain at its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealedEvents {
    pub sealed: Sealed,
    /// The last event in the segment.
    pub up_to: EventSeq,
    /// The chain's hash up to and including that event.
    pub head: Digest,
}

/// Writes one segment of events.
#[derive(Debug)]
pub struct EventsWriter {
    output: Writer,
    block: Vec<u8>,
    block_events: u32,
    blocks: Vec<EventBlock>,
    subjects: BTreeMap<String, Vec<u32>>,
    people: Vec<u32>,
    head: Digest,
    block_previous: Digest,
    block_first: EventSeq,
    last: EventSeq,
    count: u64,
    first_at: Timestamp,
    last_at: Timestamp,
    numbers: NumberRanges,
    about: SubjectRanges,
}

impl EventsWriter {
    /// Begins a segment. `previous` is the chain's hash up to the preceding event, or zeros if
    /// there is none.
    pub fn new(previous: Digest) -> Self {
        Self {
            output: Writer::new(),
            block: Vec::new(),
            block_events: 0,
            blocks: Vec::new(),
            subjects: BTreeMap::new(),
            people: Vec::new(),
            head: previous,
            block_previous: previous,
            block_first: EventSeq::default(),
            last: EventSeq::default(),
            count: 0,
            first_at: Timestamp(0),
            last_at: Timestamp(0),
            numbers: NumberRanges::default(),
            about: SubjectRanges::default(),
        }
    }

    /// Events written so far.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Whether the segment should be finished now, even if more events follow.
    pub fn is_full(&self) -> bool {
        self.output.len() >= SEGMENT_BYTES_MAX
    }

    /// Appends the next event.
    ///
    /// # Errors
    /// When the event does not follow the previous one.
    pub fn push(&mut self, event: &Event) -> Result<()> {
        if event.previous != self.head || self.count > 0 && event.seq <= self.last {
            return Err(SegmentError::Unwritable(format!(
                "event {} does not follow the one before it",
                event.seq
            )));
        }
        if self.block_events == 0 {
            self.block_first = event.seq;
            self.block_previous = self.head;
        }

        let bare = Event { previous: Digest::default(), ..event.clone() };
        let bytes = rmp_serde::to_vec_named(&bare)
            .map_err(|error| SegmentError::Unwritable(error.to_string()))?;
        self.block.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
        self.block.extend_from_slice(&bytes);

        let number = self.blocks.len() as u32;
        let about = self.subjects.entry(event.subject.to_string()).or_default();
        for blocks in [about].into_iter().chain(event.is_audited().then_some(&mut self.people)) {
            if blocks.last() != Some(&number) {
                blocks.push(number);
            }
        }

        if self.count == 0 || event.at < self.first_at {
            self.first_at = event.at;
        }
        self.last = event.seq;
        self.last_at = self.last_at.max(event.at);
        self.head = event.chain_hash();
        self.numbers.add(event.seq.index, event.seq.index);
        self.about.add(&event.subject);
        self.count += 1;
        self.block_events += 1;
        if self.block_events >= BLOCK_EVENTS || self.block.len() >= BLOCK_BYTES {
            self.end_block()
        } else {
            Ok(())
        }
    }

    fn end_block(&mut self) -> Result<()> {
        let place = self.output.block(&self.block)?;
        self.blocks.push(EventBlock {
            place,
            first: self.block_first,
            last: self.last,
            previous: self.block_previous,
        });
        self.block.clear();
        self.block_events = 0;
        Ok(())
    }

    /// Completes the segment.
    ///
    /// # Errors
    /// When it holds no event.
    pub fn finish(mut self) -> Result<SealedEvents> {
        if self.count == 0 {
            return Err(SegmentError::Unwritable("there is no event to seal".to_owned()));
        }
        if self.block_events > 0 {
            self.end_block()?;
        }

        let subjects = self.subjects.into_iter().collect();
        let index =
            EventsIndex { blocks: self.blocks, head: self.head, subjects, people: self.people };
        let bytes = self.output.finish(&index)?;

        // The next segment's first event may have the same log index as this segment's last event.
        let range =
            (self.numbers.min().unwrap_or_default(), self.numbers.max().unwrap_or_default());
        let mut numbers = NumberRanges::default();
        numbers.add(range.0, range.1);

        let summary = SegmentSummary {
            kind: ArchiveKind::Events,
            is_index: false,
            digest: Digest::of(&bytes),
            bytes: bytes.len() as u64,
            count: self.count,
            numbers,
            subjects: Some(self.about),
            first_at: self.first_at,
            last_at: self.last_at,
        };
        Ok(SealedEvents { sealed: Sealed { summary, bytes }, up_to: self.last, head: self.head })
    }
}

/// Decodes the events in `raw`, and recomputes the hashes that the stored form omits.
fn decode(segment: Digest, raw: &[u8], previous: Digest, head: Digest) -> Result<Vec<Event>> {
    let damaged = |cause: String| SegmentError::Damaged { segment, cause };
    let mut events = Vec::new();
    let mut rest = raw;
    let mut chain = previous;
    while !rest.is_empty() {
        let (length, after) = rest
            .split_first_chunk::<4>()
            .ok_or_else(|| damaged("a block is truncated".to_owned()))?;
        let length = u32::from_be_bytes(*length) as usize;
        let (bytes, after) = after
            .split_at_checked(length)
            .ok_or_else(|| damaged("a block is truncated".to_owned()))?;
        let mut event: Event =
            rmp_serde::from_slice(bytes).map_err(|error| damaged(error.to_string()))?;
        event.previous = chain;
        chain = event.chain_hash();
        events.push(event);
        rest = after;
    }

    if chain == head {
        Ok(events)
    } else {
        Err(damaged("the chain of its events is broken".to_owned()))
    }
}

/// The events of block `number` of `segment`.
async fn block(
    reader: &mut SegmentReader,
    segment: &SegmentSummary,
    index: &EventsIndex,
    number: usize,
) -> Result<Vec<Event>> {
    let digest = segment.digest;
    let damaged = || SegmentError::Damaged {
        segment: digest,
        cause: "the index refers to a missing block".to_owned(),
    };
    let EventBlock { place, previous, .. } =
        index.blocks.get(number).cloned().ok_or_else(damaged)?;
    let head = index.blocks.get(number + 1).map_or(index.head, |next| next.previous);
    reader.block(segment, place, move |raw| decode(digest, &raw, previous, head)).await
}

/// The events that a read returned, and the position that it reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventsRead {
    pub events: Vec<Event>,
    /// Every wanted event up to here was read.
    pub up_to: EventSeq,
}

/// Returns the segments under `roots` that may have `wanted` events after `after`, oldest first.
/// The result includes the newest segment, which shows where the archive ends.
async fn after(
    reader: &mut SegmentReader,
    roots: Vec<SegmentSummary>,
    after: EventSeq,
    wanted: Wanted<'_>,
) -> Result<Vec<SegmentSummary>> {
    let end = roots.iter().filter_map(|segment| segment.numbers.max()).max();
    let may_follow = move |segment: &SegmentSummary| {
        let is_about_others =
            matches!(wanted, Wanted::About(subject) if !segment.may_be_about(subject));
        segment.numbers.max() >= Some(after.index)
            && (!is_about_others || segment.numbers.max() == end)
    };
    let mut segments = list::holding(reader, roots, may_follow).await?;
    segments.reverse();
    Ok(segments)
}

/// Returns up to `limit` of the oldest sealed events after `cursor` that are `wanted`. `roots` are
/// the event segments that the cluster's state refers to. If the limits of `reader` are reached,
/// returns fewer events, but reads at least one block.
///
/// # Errors
/// When a segment cannot be read, or the limits do not suffice for one block.
pub async fn events_after(
    reader: &mut SegmentReader,
    roots: Vec<SegmentSummary>,
    cursor: EventSeq,
    wanted: Wanted<'_>,
    limit: usize,
) -> Result<EventsRead> {
    let mut read = EventsRead { events: Vec::new(), up_to: cursor };
    for segment in after(reader, roots, cursor, wanted).await? {
        match read_segment(reader, &segment, wanted, limit, &mut read).await {
            Ok(ControlFlow::Continue(())) => {}
            Ok(ControlFlow::Break(())) => break,
            Err(SegmentError::OverLimit { .. }) if read.up_to > cursor => break,
            Err(error) => return Err(error),
        }
    }
    Ok(read)
}

async fn read_segment(
    reader: &mut SegmentReader,
    segment: &SegmentSummary,
    wanted: Wanted<'_>,
    limit: usize,
    read: &mut EventsRead,
) -> Result<ControlFlow<()>> {
    let index: EventsIndex = reader.index(segment, Ok).await?;
    let Some(last) = index.blocks.last().map(|block| block.last).filter(|last| *last > read.up_to)
    else {
        return Ok(ControlFlow::Continue(()));
    };
    for number in blocks_of(&index, wanted) {
        if index.blocks.get(number).is_some_and(|block| block.last <= read.up_to) {
            continue;
        }
        for event in block(reader, segment, &index, number).await? {
            if event.seq <= read.up_to {
                continue;
            }
            read.up_to = event.seq;
            if wanted.has(&event) {
                read.events.push(event);
                if read.events.len() >= limit {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
    }
    read.up_to = last;
    Ok(ControlFlow::Continue(()))
}

fn blocks_of(index: &EventsIndex, wanted: Wanted<'_>) -> Vec<usize> {
    let blocks = match wanted {
        Wanted::All => return (0..index.blocks.len()).collect(),
        Wanted::Audited => Some(&index.people),
        Wanted::About(subject) => {
            let subject = subject.to_string();
            let found = index.subjects.binary_search_by(|(name, _)| name.as_str().cmp(&subject));
            found.ok().map(|place| &index.subjects[place].1)
        }
    };
    blocks.into_iter().flatten().map(|number| *number as usize).collect()
}

/// Returns sealed events before `before`, newest first. Reads whole blocks until it has `limit`
/// events, and only from segments that overlap the time from `from` to `to`. Returns fewer events
/// if the limits of `reader` are reached. An empty result means the beginning of the archive.
///
/// # Errors
/// When a segment cannot be read, or the limits do not suffice for one block.
pub async fn events_before(
    reader: &mut SegmentReader,
    roots: Vec<SegmentSummary>,
    before: EventSeq,
    (from, to): (Timestamp, Timestamp),
    wanted: Wanted<'_>,
    limit: usize,
) -> Result<Vec<Event>> {
    let may_hold = |segment: &SegmentSummary| {
        segment.may_overlap(from, to) && segment.numbers.min() <= Some(before.index)
    };
    let mut events = Vec::new();
    let read = async {
        for segment in list::holding(reader, roots, may_hold).await? {
            let index: EventsIndex = reader.index(&segment, Ok).await?;
            let is_earlier =
                |number: &usize| index.blocks.get(*number).is_none_or(|block| block.first < before);
            for number in blocks_of(&index, wanted).into_iter().rev().filter(is_earlier) {
                events.extend(
                    block(reader, &segment, &index, number)
                        .await?
                        .into_iter()
                        .rev()
                        .filter(|event| event.seq < before),
                );
                if events.len() >= limit {
                    return Ok(());
                }
            }
        }
        Ok(())
    };

    match read.await {
        Err(SegmentError::OverLimit { .. }) if !events.is_empty() => Ok(events),
        read => read.map(|()| events),
    }
}

/// The newest events about a subject, oldest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewestEvents {
    pub events: Vec<Event>,
    /// Whether a limit ended the read, so that older events may be missing.
    pub is_truncated: bool,
}

/// Returns up to `limit` of the newest sealed events about `subject`. Reads only segments that
/// overlap `window`. `roots` are the event segments that the cluster's state refers to. If the
/// limits of `reader` are reached, returns the events found so far.
pub async fn newest_about(
    reader: &mut SegmentReader,
    roots: Vec<SegmentSummary>,
    subject: &Subject,
    window: (Timestamp, Timestamp),
    limit: usize,
) -> Result<NewestEvents> {
    let mut events = Vec::new();
    let is_truncated =
        match read_newest(reader, roots, subject, window, limit + 1, &mut events).await {
            Ok(()) => events.len() > limit,
            Err(SegmentError::OverLimit { .. }) => true,
            Err(error) => return Err(error),
        };
    events.truncate(limit);
    events.reverse();
    Ok(NewestEvents { events, is_truncated })
}

async fn read_newest(
    reader: &mut SegmentReader,
    roots: Vec<SegmentSummary>,
    subject: &Subject,
    (from, to): (Timestamp, Timestamp),
    limit: usize,
    newest_first: &mut Vec<Event>,
) -> Result<()> {
    let may_hold =
        |segment: &SegmentSummary| segment.may_overlap(from, to) && segment.may_be_about(subject);
    for segment in list::holding(reader, roots, may_hold).await? {
        let index: EventsIndex = reader.index(&segment, Ok).await?;
        for number in blocks_of(&index, Wanted::About(subject)).into_iter().rev() {
            let events = block(reader, &segment, &index, number).await?;
            newest_first.extend(events.into_iter().rev().filter(|event| event.subject == *subject));
            if newest_first.len() >= limit {
                return Ok(());
            }
        }
    }
    Ok(())
}
