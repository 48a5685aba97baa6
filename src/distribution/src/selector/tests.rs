//! Tests which piece is requested next, and from which source.

use swell_wire::distribution::{FetchRole, PieceSet};

use super::{Outcome, Request, Selector, Source};

fn pieces(total: u32, has: impl IntoIterator<Item = u32>) -> PieceSet {
    let mut set = PieceSet::empty(total);
    has.into_iter().for_each(|piece| set.insert(piece));
    set
}

fn requests(selector: &mut Selector, role: FetchRole, now: u64) -> Vec<Request> {
    std::iter::from_fn(|| selector.next(role, now)).collect()
}

#[test]
fn piece_set_is_read_back_and_ignores_bits_beyond_its_end() {
    let set = pieces(70, [0, 9, 63, 64, 69]);
    assert_eq!(PieceSet::from_bytes(70, &set.to_bytes()), set);
    assert!(PieceSet::from_bytes(70, &[0xff; 99]).is_complete() && !set.is_complete());
    assert_eq!(PieceSet::from_bytes(70, &[1]), pieces(70, [0]));
}

#[test]
fn rarest_piece_is_asked_for_first_and_each_neighbor_once() {
    let mut selector = Selector::new(pieces(4, []), false, 10_000, 1);
    selector.announced(1, &pieces(4, [0, 1, 2]));
    selector.announced(2, &pieces(4, [0, 1]));
    let asked = requests(&mut selector, FetchRole::Member, 0);
    assert_eq!(asked[0], Request { piece: 2, source: Source::Neighbor(1) });
    assert_eq!(asked.len(), 2);
    assert_eq!(asked[1].source, Source::Neighbor(2));
}

#[test]
fn seed_asks_upstream_only_for_pieces_that_no_neighbor_has() {
    let mut selector = Selector::new(pieces(4, []), false, 10_000, 1);
    selector.announced(1, &pieces(4, [0, 1, 2]));
    let upstream = requests(&mut selector, FetchRole::Seed, 100)
        .into_iter()
        .filter(|request| request.source == Source::Upstream);
    assert_eq!(upstream.map(|request| request.piece).collect::<Vec<_>>(), [3]);
}

#[test]
fn direct_target_does_not_wait_for_a_silent_neighbor() {
    let mut selector = Selector::new(pieces(3, []), false, 10_000, 1);
    selector.announced(1, &pieces(3, 0..3));
    let mut open = requests(&mut selector, FetchRole::Direct, 0);
    assert!(open.iter().any(|request| request.source == Source::Neighbor(1)));
    while let Some(place) = open.iter().position(|request| request.source == Source::Upstream) {
        let useless = selector.ended(open.remove(place), Outcome::Received, 0);
        open.retain(|request| !useless.contains(request));
        open.extend(requests(&mut selector, FetchRole::Direct, 0));
    }
    assert!(selector.pieces().is_complete() && open.is_empty());
}

#[test]
fn slow_piece_is_asked_for_elsewhere_and_the_first_request_is_canceled() {
    let mut selector = Selector::new(pieces(1, []), false, 10_000, 1);
    (1..=2).for_each(|neighbor| selector.announced(neighbor, &pieces(1, [0])));
    let slow = requests(&mut selector, FetchRole::Member, 0);
    assert_eq!((slow.len(), requests(&mut selector, FetchRole::Member, 1000)), (1, vec![]));
    let again = requests(&mut selector, FetchRole::Member, 3000);
    assert_eq!(selector.ended(again[0], Outcome::Received, 3010), slow);
}

#[test]
fn members_turn_upstream_one_after_the_other_and_return_to_their_neighbors() {
    let mut zone: Vec<Selector> =
        (0..1000).map(|seed| Selector::new(pieces(9, []), false, 10_000, seed)).collect();
    let asking = |now| {
        zone.iter()
            .filter(|member| (*member).clone().next(FetchRole::Member, now).is_some())
            .count()
    };
    assert_eq!(asking(4999), 0);
    assert_eq!(asking(15_000), 1000);
    assert!((50..150).contains(&asking(6000)), "{}", asking(6000));

    let member = &mut zone[0];
    member.announced(1, &pieces(9, 0..9));
    for request in requests(member, FetchRole::Member, 15_000) {
        member.ended(request, Outcome::Received, 15_100);
    }
    assert!(
        requests(member, FetchRole::Member, 15_100)
            .iter()
            .all(|request| request.source != Source::Upstream)
    );
}

/// The first time at which `has_given_up` holds, if each request ends with `outcome` after
/// `takes_ms`.
fn gives_up_at(
    selector: &mut Selector,
    role: FetchRole,
    (outcome, takes_ms): (Outcome, u64),
    has_given_up: impl Fn(&Selector, u64) -> bool,
) -> u64 {
    let mut open: Vec<(Request, u64)> = Vec::new();
    let mut step = |now: &u64| {
        for (request, _) in open.extract_if(.., |(_, since)| now - *since >= takes_ms) {
            selector.ended(request, outcome, *now);
        }
        if has_given_up(selector, *now) {
            return true;
        }
        open.extend(requests(selector, role, *now).into_iter().map(|request| (request, *now)));
        false
    };
    (0..120_000).step_by(100).find(&mut step).unwrap_or(u64::MAX)
}

#[test]
fn neighbor_cannot_keep_a_target_waiting_with_a_trickle() {
    let asks_upstream = |selector: &Selector, now| {
        requests(&mut selector.clone(), FetchRole::Member, now)
            .iter()
            .any(|request| request.source == Source::Upstream)
    };
    let with_piece_every = |takes_ms| {
        let mut selector = Selector::new(pieces(500, []), false, 0, 1);
        selector.announced(1, &pieces(500, 0..500));
        gives_up_at(&mut selector, FetchRole::Member, (Outcome::Received, takes_ms), asks_upstream)
    };
    assert!(with_piece_every(4900) < 10_000 && with_piece_every(1000) == u64::MAX);
}

#[test]
fn targets_leave_a_failing_or_slow_cache_one_after_the_other_and_early_ones_stay_with_a_busy_one() {
    let leaves_at = |is_early, answer, seed| {
        let mut selector = Selector::new(pieces(500, []), is_early, 10_000, seed);
        gives_up_at(&mut selector, FetchRole::Direct, answer, Selector::has_left_caches)
    };
    let failed: Vec<u64> =
        (0..100).map(|seed| leaves_at(true, (Outcome::Failed, 100), seed)).collect();
    assert!(
        failed.iter().all(|at| (1000..12_000).contains(at))
            && failed.iter().filter(|at| **at < 3000).count() < 35
    );
    assert!(
        leaves_at(false, (Outcome::Busy, 100), 1) < 21_000
            && leaves_at(false, (Outcome::Received, 9000), 1) < 40_000
    );
    assert_eq!(
        [leaves_at(true, (Outcome::Busy, 100), 1), leaves_at(false, (Outcome::Received, 2000), 1)],
        [u64::MAX; 2]
    );
}

#[test]
fn early_fetch_asks_a_busy_upstream_ever_more_rarely() {
    let mut selector = Selector::new(pieces(9, []), true, 0, 1);
    let mut asked = 0;
    for now in (0..300_000).step_by(100) {
        for request in requests(&mut selector, FetchRole::Direct, now) {
            selector.ended(request, Outcome::Busy, now);
            asked += 1;
        }
    }
    assert!((6..20).contains(&asked), "{asked} requests in five minutes");
}
