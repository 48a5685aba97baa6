//! Tests that events are read back in order, and that a gap is never skipped silently.

#![allow(clippy::unwrap_used)]

use tempfile::TempDir;

use super::*;
use swell_records::{event::EventKind, rejection::Rejection};
use swell_values::{
    digest::Digest,
    principal::{Principal, Role},
    units::Timestamp,
};

fn subject(number: u64) -> Subject {
    Subject::Pipeline(["shop", "shopping", "site"][number as usize % 3].parse().unwrap())
}

/// A chain of two events for each index.
fn events(indexes: std::ops::Range<u64>) -> Vec<Event> {
    let mut head = Digest([0; 32]);
    let places = indexes.flat_map(|index| (0..2).map(move |ordinal| EventSeq { index, ordinal }));
    let chain = places.map(|seq| {
        let event = Event {
            seq,
            at: Timestamp(seq.index),
            principal: Principal::new(Role::Developer, "ada"),
            subject: subject(seq.index * 2 + u64::from(seq.ordinal)),
            kind: EventKind::PipelineCreated,
            from: None,
            to: None,
            why: None,
            rejection: None,
            data: Default::default(),
            previous: head,
        };
        head = event.chain_hash();
        event
    });
    chain.collect()
}

fn seq(index: u64, ordinal: u32) -> EventSeq {
    EventSeq { index, ordinal }
}

fn store(dir: &TempDir, indexes: std::ops::Range<u64>) -> EventStore {
    let store = EventStore::open(dir.path()).unwrap();
    store.append(&events(indexes)).unwrap();
    store.show_up_to(store.last_written().unwrap());
    store
}

fn seqs(events: &[Event]) -> Vec<(u64, u32)> {
    events.iter().map(|event| (event.seq.index, event.seq.ordinal)).collect()
}

#[test]
fn range_returns_what_follows_the_cursor_also_after_a_restart() {
    let dir = TempDir::new().unwrap();
    let before = store(&dir, 1..4);
    assert_eq!(before.range(EventSeq::default(), 100).unwrap(), events(1..4));
    assert_eq!(seqs(&before.range(seq(1, 1), 2).unwrap()), [(2, 0), (2, 1)]);
    assert_eq!(before.range(seq(3, 1), 9).unwrap(), []);
    assert_eq!(before.first_kept().unwrap(), Some(seq(1, 0)));
    assert_eq!(before.last(), seq(3, 1));
    drop(before);
    let again = store(&dir, 1..4);
    assert_eq!(
        again.range(EventSeq::default(), 100).unwrap(),
        events(1..4),
        "written again, they are the same"
    );
}

#[test]
fn event_is_hidden_until_state_shows_it() {
    let dir = TempDir::new().unwrap();
    let store = store(&dir, 1..2);
    store.append(&events(1..3)).unwrap();
    assert_eq!(seqs(&store.range(EventSeq::default(), 9).unwrap()), [(1, 0), (1, 1)]);
    assert_eq!(seqs(&store.by_subject(&subject(4), None, false, 9).unwrap()), []);
    store.show_up_to(seq(2, 0));
    assert_eq!(seqs(&store.range(EventSeq::default(), 9).unwrap()), [(1, 0), (1, 1), (2, 0)]);
    assert_eq!(seqs(&store.by_subject(&subject(4), None, false, 9).unwrap()), [(2, 0)]);
}

#[test]
fn events_of_people_are_found_among_those_of_machines_until_they_are_forgotten() {
    let dir = TempDir::new().unwrap();
    let mut mixed = events(1..9);
    let of_machines =
        mixed.iter_mut().filter(|event| event.seq.index % 4 > 0 || event.seq.ordinal > 0);
    of_machines.for_each(|event| event.principal = Principal::system("reports"));

    let store = EventStore::open(dir.path()).unwrap();
    store.append(&mixed).unwrap();
    store.show_up_to(seq(8, 0));
    assert_eq!(seqs(&store.audited(EventSeq::default(), 9).unwrap()), [(4, 0), (8, 0)]);
    assert_eq!(seqs(&store.audited(EventSeq::default(), 1).unwrap()), [(4, 0)]);
    assert_eq!(seqs(&store.audited(seq(4, 0), 9).unwrap()), [(8, 0)]);
    assert_eq!(store.audited(seq(8, 0), 9).unwrap(), []);
    store.forget_up_to(seq(4, 0), || true).unwrap();
    assert_eq!(seqs(&store.audited(EventSeq::default(), 9).unwrap()), [(8, 0)]);
}

#[test]
fn by_subject_returns_only_that_subject_either_way() {
    let dir = TempDir::new().unwrap();
    let store = store(&dir, 1..10);
    let about = subject(2);
    let expected: Vec<Event> =
        events(1..10).into_iter().filter(|event| event.subject == about).collect();
    assert_eq!(store.by_subject(&about, None, false, 100).unwrap(), expected);
    assert_eq!(store.by_subject(&about, Some(expected[1].seq), false, 2).unwrap(), expected[2..4]);
    let newest_first: Vec<Event> = expected.iter().rev().cloned().collect();
    assert_eq!(store.by_subject(&about, None, true, 2).unwrap(), newest_first[..2]);
    assert_eq!(
        store.by_subject(&about, Some(expected[2].seq), true, 9).unwrap(),
        [expected[1].clone(), expected[0].clone()]
    );
}

#[test]
fn forgotten_events_are_gone_and_later_ones_stay() {
    let dir = TempDir::new().unwrap();
    let kept = store(&dir, 1..2000);
    kept.forget_up_to(seq(1500, 0), || true).unwrap();
    kept.forget_up_to(seq(1500, 0), || true).unwrap();
    drop(kept);
    let kept = store(&dir, 2000..2001);
    let gone = kept.range(seq(7, 0), 9).unwrap_err();
    let EventsError::Gone { first_kept, resume_after } = gone else { panic!("{gone}") };
    assert_eq!(first_kept, Some(seq(1500, 1)));
    assert_eq!(resume_after, seq(1500, 0));
    assert_eq!(kept.first_kept().unwrap(), first_kept);
    assert_eq!(seqs(&kept.range(resume_after, 2).unwrap()), [(1500, 1), (1501, 0)]);
    let about = kept.by_subject(&subject(3000), None, false, 1).unwrap();
    assert!(about[0].seq > seq(1500, 0), "the index forgets too: {about:?}");
}

#[test]
fn snapshot_leaves_a_gap_that_is_never_passed_over() {
    let dir = TempDir::new().unwrap();
    let store = store(&dir, 1..3);
    store.skip_to(seq(2, 0)).unwrap();
    assert_eq!(store.last_written().unwrap(), seq(2, 1), "what was written is no gap");

    store.skip_to(seq(10, 1)).unwrap();
    store.show_up_to(seq(10, 1));
    assert_eq!(
        seqs(&store.range(seq(1, 1), 9).unwrap()),
        [(2, 0), (2, 1)],
        "a read ends where the gap begins"
    );
    assert!(
        matches!(store.range(seq(2, 1), 9), Err(EventsError::Gone { first_kept: None, resume_after }) if resume_after == seq(10, 1))
    );
    assert_eq!(store.range(seq(10, 1), 9).unwrap(), []);

    let later: Vec<Event> =
        events(1..13).into_iter().filter(|event| event.seq.index > 10).collect();
    store.append(&later).unwrap();
    store.show_up_to(seq(12, 1));
    assert!(
        matches!(store.range(seq(5, 0), 9), Err(EventsError::Gone { first_kept: Some(first), .. }) if first == seq(11, 0))
    );
    assert_eq!(store.range(seq(10, 1), 9).unwrap(), later);

    store.forget_up_to(seq(1, 0), || true).unwrap();
    assert_eq!(seqs(&store.range(seq(1, 0), 9).unwrap()), [(1, 1), (2, 0), (2, 1)]);
    store.forget_up_to(seq(4, 0), || true).unwrap();
    assert!(
        matches!(store.range(seq(1, 0), 9), Err(EventsError::Gone { resume_after, .. }) if resume_after == seq(10, 1))
    );
}

/// Values as they are on disk, one on each line. Add lines for new formats, and never change a line
/// once a release has written that format.
const GOLDEN: &str = include_str!("golden.txt");

#[test]
fn former_values_are_read_and_written_the_same() {
    for line in GOLDEN.lines() {
        let value = hex::decode(line).unwrap();
        let event: Event = codec::decode(&value).unwrap();
        assert_eq!(hex::encode(codec::encode(&event).unwrap()), line);
    }
    assert_eq!(hex::encode(key_of_seq(seq(1, 2))), "000000000000000100000002");
}

#[test]
#[ignore = "prints golden bytes for formats that are new"]
fn print_golden() {
    let plain = events(1..2).remove(0);
    let rejection = Some(Box::new(Rejection::NoTargets(plain.subject.clone())));
    for event in [plain.clone(), Event { rejection, ..plain }] {
        println!("golden {}", hex::encode(codec::encode(&event).unwrap()));
    }
}

#[test]
fn gap_is_filled_in_pieces_but_not_with_forgotten_events() {
    let dir = TempDir::new().unwrap();
    let store = store(&dir, 1..3);
    store.skip_to(seq(9, 1)).unwrap();
    store.show_up_to(seq(9, 1));
    store.set_fetching(true);
    store.fill(seq(2, 1), &events(3..5)).unwrap();
    assert_eq!(store.range(seq(2, 1), 99).unwrap(), events(3..5));
    assert!(
        matches!(store.range(seq(4, 1), 99), Err(EventsError::Fetching))
            && store.is_fetching_after(seq(1, 0))
    );

    store.forget_up_to(seq(5, 1), || true).unwrap();
    store.fill(seq(4, 1), &events(5..10)).unwrap();
    assert_eq!(store.missing(), [Gap { after: seq(5, 1), up_to: seq(9, 1) }]);
    store.fill(seq(5, 1), &events(6..10)).unwrap();
    assert_eq!(store.range(seq(5, 1), 99).unwrap(), events(6..10));
    assert!(
        matches!(store.range(seq(4, 1), 99), Err(EventsError::Gone { .. }))
            && !store.is_fetching_after(seq(1, 0))
    );
}

#[test]
fn no_event_of_an_earlier_time_follows_the_end_even_if_clocks_were_corrected() {
    let dir = TempDir::new().unwrap();
    let minutes = [1, 2, 60, 61, 62, 63, 64, 65, 10, 11, 61, 70];
    let mut all = events(1..13);
    for event in &mut all {
        event.at = Timestamp(minutes[event.seq.index as usize - 1] * 60_000);
    }
    let store = EventStore::open(dir.path()).unwrap();
    store.append(&all).unwrap();
    store.show_up_to(seq(12, 1));

    for at in (1..80).map(|minute| Timestamp(minute * 60_000)) {
        let end = store.end_at(at).unwrap();
        let last = all.iter().rfind(|event| event.at <= at).unwrap().seq.index;
        assert!((last + 1..=last + 2).contains(&end.index), "{end} for {at:?}");
    }
}
