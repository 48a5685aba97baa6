//! Tests that segments return what was sealed, are deterministic, and are refused when damaged.

use std::{sync::Arc, time::Duration};

use super::{
    events::{EventsWriter, SealedEvents, Wanted, events_after, newest_about},
    records::{ArchivedRecord, Order, RecordsRead, find, merge, page, write},
    *,
};
use crate::store::{ContentStore, Embedded, EmbeddedOptions, stream_of};
use swell_records::{
    archive::ArchiveKind,
    event::{Event, EventKind},
};
use swell_values::{
    event_seq::EventSeq,
    ids::{BuildId, PipelineName, RolloutId},
    principal::{Principal, Role},
    subject::Subject,
    units::Timestamp,
};

/// A store whose objects can be deleted immediately, and its directory.
async fn store_in_dir() -> (Arc<dyn ContentStore>, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let options = EmbeddedOptions { lease: Millis(0), ..EmbeddedOptions::default() };
    (Arc::new(Embedded::open(dir.path(), options).await.unwrap()), dir)
}

fn seq(index: u64, ordinal: u32) -> EventSeq {
    EventSeq { index, ordinal }
}

/// Two events for each log index in `first..end`, chained from `previous`. One is about one of
/// three builds in turn, and the other about a rollout. One event in two thousand is caused by a
/// person.
fn chained(first: u64, end: u64, mut previous: Digest) -> Vec<Event> {
    let mut events = Vec::new();
    for index in first..end {
        for ordinal in 0..2 {
            let subject = if ordinal == 0 {
                Subject::Build(BuildId(1 + index % 3))
            } else {
                Subject::Rollout(RolloutId(1))
            };
            let event = Event {
                seq: seq(index, ordinal),
                at: Timestamp(1000 * index),
                principal: if (index % 1000, ordinal) == (0, 0) {
                    ada()
                } else {
                    Principal::system("test")
                },
                subject,
                kind: EventKind::BuildQueued,
                from: None,
                to: Some("queued".into()),
                why: None,
                rejection: None,
                data: Default::default(),
                previous,
            };
            previous = event.chain_hash();
            events.push(event);
        }
    }
    events
}

fn ada() -> Principal {
    Principal::new(Role::Developer, "ada")
}

fn seal(events: &[Event]) -> SealedEvents {
    let mut writer = EventsWriter::new(events[0].previous);
    events.iter().for_each(|event| writer.push(event).unwrap());
    writer.finish().unwrap()
}

async fn put(store: &Arc<dyn ContentStore>, sealed: Sealed) -> SegmentSummary {
    let stored = store.put(stream_of(sealed.bytes), Some(sealed.summary.digest)).await.unwrap();
    assert_eq!(stored.size, sealed.summary.bytes);
    sealed.summary
}

/// Longer than a real request's time limit, so that a busy machine does not fail the tests.
const WAIT_MAX: Duration = Duration::from_secs(60);

fn reader(store: &Arc<dyn ContentStore>) -> SegmentReader {
    SegmentReader::new(Arc::clone(store), Limits { time: WAIT_MAX, ..Limits::default() })
}

/// Three segments of events, the latest first.
async fn three(store: &Arc<dyn ContentStore>) -> (Vec<SegmentSummary>, Vec<Event>) {
    let mut all = chained(1, 3000, Digest::default());
    let head = all.last().unwrap().chain_hash();
    all.extend(chained(3000, 3010, head));
    let mut segments = Vec::new();
    // The second segment begins between two events of the same log index.
    for part in [&all[..2001], &all[2001..5990], &all[5990..]] {
        segments.insert(0, put(store, seal(part).sealed).await);
    }
    (segments, all)
}

#[tokio::test]
async fn sealed_events_are_read_in_order_from_any_cursor() {
    let (store, _dir) = store_in_dir().await;
    let (segments, all) = three(&store).await;
    for cursor in [seq(0, 0), seq(1000, 1), seq(1001, 0), seq(2995, 1), seq(3009, 0)] {
        let expected: Vec<Event> =
            all.iter().filter(|event| event.seq > cursor).take(300).cloned().collect();
        let read = events_after(&mut reader(&store), segments.clone(), cursor, Wanted::All, 300)
            .await
            .unwrap();
        assert_eq!(read.events, expected, "after {cursor}");
        assert_eq!(read.up_to, expected.last().unwrap().seq);
    }

    let after_all =
        events_after(&mut reader(&store), segments, seq(3009, 1), Wanted::All, 300).await.unwrap();
    assert_eq!((after_all.events, after_all.up_to), (Vec::new(), seq(3009, 1)));
}

#[tokio::test]
async fn sealed_events_of_a_subject_are_found_without_reading_the_others() {
    let (store, _dir) = store_in_dir().await;
    let (segments, all) = three(&store).await;
    let subject = Subject::Build(BuildId(2));
    let of_it: Vec<Event> = all.iter().filter(|event| event.subject == subject).cloned().collect();
    let mut reader = reader(&store);
    let read =
        events_after(&mut reader, segments.clone(), seq(0, 0), Wanted::About(&subject), 10_000)
            .await
            .unwrap();
    assert_eq!(read.events, of_it);
    assert_eq!(read.up_to, seq(3009, 1), "everything was looked at");

    let before = reader.read_bytes();
    let other = Subject::Build(BuildId(9));
    let none =
        events_after(&mut reader, segments.clone(), seq(0, 0), Wanted::About(&other), 10_000)
            .await
            .unwrap();
    assert_eq!((none.events, none.up_to), (Vec::new(), seq(3009, 1)));
    assert_eq!(
        reader.read_bytes() - before,
        segments[0].bytes.min(container::END_BYTES) + 9,
        "only the last index"
    );

    let window = (Timestamp(0), Timestamp(u64::MAX));
    let newest = newest_about(&mut reader, segments.clone(), &subject, window, 50).await.unwrap();
    assert_eq!(&newest.events[..], &of_it[of_it.len() - 50..]);
    assert!(newest.is_truncated);
    let before = reader.read_bytes();
    let none = newest_about(&mut reader, segments.clone(), &Subject::Build(BuildId(9)), window, 50)
        .await
        .unwrap();
    assert_eq!(
        (none.events, reader.read_bytes()),
        (Vec::new(), before),
        "summaries say that there is none"
    );

    let none =
        newest_about(&mut reader, segments.clone(), &Subject::Cluster, window, 50).await.unwrap();
    assert_eq!((none.events, none.is_truncated), (Vec::new(), false));
    let ends: u64 =
        segments.iter().map(|segment| segment.bytes.min(container::END_BYTES) + 9).sum();
    assert_eq!(reader.read_bytes() - before, ends, "only the indexes");

    let early = newest_about(&mut reader, segments, &subject, (Timestamp(0), Timestamp(1000)), 50)
        .await
        .unwrap();
    assert!(early.events.iter().all(|event| event.seq.index <= 1001), "only segments of that time");
}

#[tokio::test]
async fn sealed_events_of_people_are_found_without_reading_the_others() {
    let (store, _dir) = store_in_dir().await;
    let (segments, all) = three(&store).await;
    let of_people: Vec<Event> =
        all.iter().filter(|event| event.principal == ada()).cloned().collect();
    let read = async |wanted| {
        let mut reader = reader(&store);
        let read =
            events_after(&mut reader, segments.clone(), seq(0, 0), wanted, 10_000).await.unwrap();
        (read, reader.read_bytes())
    };

    let (found, bytes) = read(Wanted::Audited).await;
    assert_eq!(found.events.len(), 3);
    assert_eq!(found.up_to, seq(3009, 1));
    assert_eq!(found.events, of_people);
    let (_, bytes_of_all) = read(Wanted::All).await;
    assert!(bytes < bytes_of_all, "{bytes} of {bytes_of_all} bytes");
}

#[tokio::test]
async fn newest_events_of_a_subject_are_returned_without_reading_beyond_their_limit_or_that_of_the_request()
 {
    let (store, _dir) = store_in_dir().await;
    let (segments, all) = three(&store).await;
    let subject = Subject::Rollout(RolloutId(1));
    let of_it: Vec<Event> = all.iter().filter(|event| event.subject == subject).cloned().collect();
    let newest = async |limit, bytes| {
        let mut reader = SegmentReader::new(Arc::clone(&store), Limits { bytes, time: WAIT_MAX });
        let window = (Timestamp(0), Timestamp(u64::MAX));
        let found =
            newest_about(&mut reader, segments.clone(), &subject, window, limit).await.unwrap();
        assert_eq!(found.is_truncated, found.events.len() < of_it.len());
        (found.events, reader.read_bytes())
    };

    let (found, latest_segment) = newest(5, u64::MAX).await;
    assert_eq!(found, of_it[of_it.len() - 5..]);
    assert!(latest_segment < segments[1].bytes.min(container::END_BYTES), "{latest_segment} bytes");
    let (found, _) = newest(100, latest_segment).await;
    let in_latest: Vec<Event> =
        all[5990..].iter().filter(|event| event.subject == subject).cloned().collect();
    assert_eq!(found, in_latest, "what was found before the limit");
}

#[test]
fn same_events_give_the_same_segment_and_a_gap_is_refused() {
    let events = chained(1, 1500, Digest::default());
    assert_eq!(seal(&events), seal(&events));
    let sealed = seal(&events);
    assert_eq!(sealed.up_to, seq(1499, 1));
    assert_eq!(sealed.head, events.last().unwrap().chain_hash());
    let mut writer = EventsWriter::new(Digest::default());
    writer.push(&events[0]).unwrap();
    assert!(matches!(writer.push(&events[2]), Err(SegmentError::Unwritable(_))), "one is missing");
    assert!(matches!(
        EventsWriter::new(Digest::default()).finish(),
        Err(SegmentError::Unwritable(_))
    ));
}

fn pipeline(name: &str) -> PipelineName {
    name.parse().unwrap()
}

/// A stand-in for an archived build.
fn record(name: &str, number: u64, text: &str) -> ArchivedRecord {
    ArchivedRecord::new(pipeline(name), number, Timestamp(1000 * number), &(name, number, text))
        .unwrap()
}

type Read = (String, u64, String);

fn numbers(read: &RecordsRead<Read>) -> Vec<u64> {
    read.records.iter().map(|(_, number, _)| *number).collect()
}

/// Builds 0 to 2999 of three pipelines in turn, in segments of 500 that overlap in their numbers,
/// the latest first.
async fn builds(store: &Arc<dyn ContentStore>) -> Vec<SegmentSummary> {
    let mut by_segment: Vec<Vec<ArchivedRecord>> = vec![Vec::new(); 6];
    for number in 0..3000_u64 {
        // Most builds share a segment with their neighbors. Every seventh goes into the next
        // segment.
        let segment = (number / 500 + u64::from(number % 7 == 0)).min(5);
        by_segment[segment as usize].push(record(
            ["a", "b", "shop"][(number % 3) as usize],
            number,
            &"x".repeat(700),
        ));
    }

    let mut segments = Vec::new();
    for records in by_segment {
        segments.insert(0, put(store, write(ArchiveKind::Builds, records).unwrap()).await);
    }
    segments
}

#[tokio::test]
async fn records_are_found_by_number_and_listed_by_pipeline_newest_first() {
    let (store, _dir) = store_in_dir().await;
    let segments = builds(&store).await;
    let mut reader = reader(&store);
    for number in [0, 499, 500, 1407, 2999] {
        let found: Option<Read> = find(&mut reader, segments.clone(), None, number).await.unwrap();
        assert_eq!(found.unwrap().1, number);
    }

    let found: Option<Read> =
        find(&mut reader, segments.clone(), Some(&pipeline("b")), 1).await.unwrap();
    assert_eq!(found.unwrap().1, 1);
    assert_eq!(
        find::<Read>(&mut reader, segments.clone(), Some(&pipeline("a")), 1).await.unwrap(),
        None
    );
    assert_eq!(find::<Read>(&mut reader, segments.clone(), None, 3000).await.unwrap(), None);

    for (of, step) in [(None, 1), (Some("shop"), 3)] {
        let expected: Vec<u64> =
            (0..3000).rev().filter(|number| of.is_none() || number % 3 == 2).collect();
        let mut seen = Vec::new();
        let mut before = u64::MAX;
        loop {
            let order = Order::Number { pipeline: of.map(pipeline), before };
            let read: RecordsRead<Read> =
                page(&mut reader, segments.clone(), &order, 170).await.unwrap();
            seen.extend(numbers(&read));
            match read.more_after {
                Some((_, last)) => before = last,
                None => break,
            }
        }
        assert_eq!(seen.len(), 3000 / step);
        assert_eq!(seen, expected);
    }
    let nothing = Order::Number { pipeline: Some(pipeline("none")), before: u64::MAX };
    assert_eq!(numbers(&page(&mut reader, segments, &nothing, 10).await.unwrap()), [0_u64; 0]);
}

#[tokio::test]
async fn releases_are_listed_by_pipeline_then_number() {
    let (store, _dir) = store_in_dir().await;
    let mut segments = Vec::new();
    for part in 0..3_u64 {
        let of = |name: &str| {
            (part * 10..part * 10 + 10).map(|number| record(name, number, "")).collect::<Vec<_>>()
        };
        let records = [of("a"), of("b")].concat();
        segments.insert(0, put(&store, write(ArchiveKind::Releases, records).unwrap()).await);
    }

    let mut seen = Vec::new();
    let mut before = None;
    loop {
        let order = Order::PipelineAndNumber { before };
        let read: RecordsRead<Read> =
            page(&mut reader(&store), segments.clone(), &order, 7).await.unwrap();
        seen.extend(read.records.into_iter().map(|(name, number, _)| (name, number)));
        match read.more_after {
            Some(last) => before = Some(last),
            None => break,
        }
    }

    let expected: Vec<_> = ["b", "a"]
        .into_iter()
        .flat_map(|name| (0..30).rev().map(move |n| (name.to_owned(), n)))
        .collect();
    assert_eq!(seen, expected);

    let found: Option<Read> =
        find(&mut reader(&store), segments, Some(&pipeline("b")), 17).await.unwrap();
    assert_eq!(found.unwrap().1, 17);
}

#[tokio::test]
async fn record_that_two_segments_hold_is_read_once_and_as_it_was_later() {
    let (store, _dir) = store_in_dir().await;
    let early = put(
        &store,
        write(ArchiveKind::Builds, vec![record("a", 1, "early"), record("a", 9, "")]).unwrap(),
    )
    .await;
    let late = put(
        &store,
        write(ArchiveKind::Builds, vec![record("a", 1, "late"), record("b", 2, "")]).unwrap(),
    )
    .await;
    let segments = vec![late, early];
    let mut reader = reader(&store);
    let merged =
        put(&store, merge(&mut reader, ArchiveKind::Builds, &segments).await.unwrap()).await;
    assert_eq!(merged.count, 3);

    for roots in [segments, vec![merged]] {
        let found: Option<Read> = find(&mut reader, roots.clone(), None, 1).await.unwrap();
        assert_eq!(found.unwrap().2, "late");
        let order = Order::Number { pipeline: None, before: u64::MAX };
        let read: RecordsRead<Read> = page(&mut reader, roots, &order, 10).await.unwrap();
        assert_eq!(numbers(&read), [9, 2, 1]);
        assert_eq!(read.records[2].2, "late");
    }
}

#[tokio::test]
async fn listed_segments_are_read_as_if_state_named_them() {
    let (store, _dir) = store_in_dir().await;
    let segments = builds(&store).await;
    let upper = put(&store, list::write(segments[..3].to_vec()).unwrap()).await;
    let lower = put(&store, list::write(segments[3..].to_vec()).unwrap()).await;
    let root = put(&store, list::write(vec![upper.clone(), lower.clone()]).unwrap()).await;
    assert_eq!(root.count, 3000);
    assert_eq!(root.first_at, Timestamp(0));
    assert_eq!(root.last_at, Timestamp(2_999_000));

    let mut reader = reader(&store);
    let found: Option<Read> = find(&mut reader, vec![root.clone()], None, 1234).await.unwrap();
    assert_eq!(found.unwrap().1, 1234);
    let mut kept = list::below(&mut reader, vec![root.clone()]).await.unwrap();
    kept.sort();

    let mut expected: Vec<Digest> =
        segments.iter().chain([&upper, &lower]).map(|segment| segment.digest).collect();
    expected.sort();
    assert_eq!(kept, expected);

    store.delete(lower.digest).await.unwrap();
    assert!(
        list::below(&mut reader, vec![root.clone()]).await.is_err(),
        "not all that must be kept is known"
    );
    assert!(
        find::<Read>(&mut reader, vec![root], None, 2900).await.unwrap().is_some(),
        "the other half is still read"
    );
}

/// Reads everything that a segment of builds holds.
async fn read_all(store: &Arc<dyn ContentStore>, segment: SegmentSummary) -> Result<usize> {
    let order = Order::Number { pipeline: None, before: u64::MAX };
    page::<Read>(&mut reader(store), vec![segment], &order, 10_000)
        .await
        .map(|read| read.records.len())
}

#[tokio::test]
async fn segment_that_is_cut_or_changed_is_refused() {
    let (store, _dir) = store_in_dir().await;
    let records =
        (0..400).map(|number| record("a", number, &format!("{}", number * 7919))).collect();
    let whole = write(ArchiveKind::Builds, records).unwrap();
    let stored = async |bytes: Vec<u8>| {
        let digest = Digest::of(&bytes);
        let size = bytes.len() as u64;
        store.put(stream_of(bytes), None).await.unwrap();
        SegmentSummary { digest, bytes: size, ..whole.summary.clone() }
    };

    let summary = stored(whole.bytes.clone()).await;
    assert_eq!(read_all(&store, summary).await.unwrap(), 400);
    let length = whole.bytes.len();
    for cut in (0..length).step_by(length / 20).chain([length - 1]) {
        let summary = stored(whole.bytes[..cut].to_vec()).await;
        let error = read_all(&store, summary).await.unwrap_err();
        assert!(matches!(error, SegmentError::Damaged { .. }), "cut to {cut}: {error}");
    }
    for place in (9..length).step_by(length / 50) {
        let mut changed = whole.bytes.clone();
        changed[place] ^= 1;
        let summary = stored(changed).await;
        let error = read_all(&store, summary).await.unwrap_err();
        assert!(matches!(error, SegmentError::Damaged { .. }), "changed at {place}: {error}");
    }

    let mut newer = whole.bytes.clone();
    newer[8] = 2;
    let summary = stored(newer).await;
    assert!(matches!(
        read_all(&store, summary).await,
        Err(SegmentError::UnknownFormat { format: 2, .. })
    ));
}

#[tokio::test]
async fn read_beyond_its_limits_is_refused() {
    let (store, _dir) = store_in_dir().await;
    let segments = builds(&store).await;
    let few = Limits { bytes: 1000, ..Limits::default() };
    let order = Order::Number { pipeline: None, before: u64::MAX };
    let mut reader = SegmentReader::new(Arc::clone(&store), few);
    let read = page::<Read>(&mut reader, segments.clone(), &order, 10).await;
    assert!(matches!(read, Err(SegmentError::OverLimit { .. })));

    let mut late = SegmentReader::new(
        Arc::clone(&store),
        Limits { time: Duration::ZERO, ..Limits::default() },
    );
    assert!(matches!(
        find::<Read>(&mut late, segments, None, 7).await,
        Err(SegmentError::OverLimit { .. })
    ));
}

/// Segments as existing content stores hold them: events, records and a list. Add lines for new
/// formats. Never change a line once a released version has written that format.
const GOLDEN: &str = include_str!("golden.txt");

fn golden() -> Vec<Vec<u8>> {
    let events = seal(&chained(1, 3, Digest::default())).sealed;
    let records =
        write(ArchiveKind::Builds, vec![record("shop", 7, "x"), record("a", 8, "y")]).unwrap();
    let list = list::write(vec![records.summary.clone()]).unwrap();
    [events, records, list].map(|sealed| sealed.bytes).to_vec()
}

#[test]
fn former_segments_are_written_the_same() {
    let kept: Vec<Vec<u8>> = GOLDEN.lines().map(|line| hex::decode(line).unwrap()).collect();
    assert_eq!(kept, golden());
}

#[test]
#[ignore = "prints golden bytes for formats that are new"]
fn print_golden() {
    for bytes in golden() {
        println!("golden {}", hex::encode(bytes));
    }
}
