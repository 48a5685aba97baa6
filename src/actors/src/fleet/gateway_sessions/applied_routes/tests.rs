//! Tests grace periods, cloned gateways, and gateways that move, with one server and with several.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn at(index: u64) -> StateVersion {
    StateVersion { cluster: 1, index }
}

fn gateways() -> AppliedRoutes {
    AppliedRoutes::new(GATEWAY_GRACE)
}

#[test]
fn lost_gateway_counts_until_its_grace_is_over_or_it_is_back() {
    let start = Duration::ZERO;
    let mut gateways = gateways();
    let slow = GatewayId("slow".into());
    let fast = GatewayId("fast".into());
    assert_eq!(gateways.lowest(start), None);
    let first = gateways.connect(&slow, "edge", Some(at(5)));
    let second = gateways.connect(&fast, "edge", Some(at(9)));
    gateways.confirmed(second, at(10));
    assert_eq!(gateways.lowest(start), Some(at(5)));

    gateways.disconnect(first, start);
    assert_eq!(gateways.lowest(start + GATEWAY_GRACE - SECOND), Some(at(5)));
    let back = gateways.connect(&slow, "edge", Some(at(7)));
    assert_eq!(gateways.lowest(start), Some(at(7)));
    gateways.disconnect(back, start);
    assert_eq!(gateways.lowest(start + GATEWAY_GRACE), Some(at(10)));
}

#[test]
fn gateway_that_reconnects_without_confirming_counts_for_one_grace_in_all() {
    let start = Duration::ZERO;
    let mut gateways = gateways();
    let id = GatewayId("edge".into());
    let mut now = start;
    while now < start + 3 * GATEWAY_GRACE {
        let session = gateways.connect(&id, "edge", Some(at(5)));
        gateways.sent(session, at(5), now);
        let counts = now < start + GATEWAY_GRACE;
        assert_eq!(gateways.lowest(now), counts.then_some(at(5)), "{:?}", now - start);
        now += 7 * SECOND;
        gateways.disconnect(session, now);
    }

    let session = gateways.connect(&id, "edge", Some(at(5)));
    gateways.sent(session, at(5), now);
    gateways.confirmed(session, at(8));
    assert_eq!(gateways.lowest(now), Some(at(8)), "it counts again once it confirmed");

    gateways.sent(session, at(8), now);
    assert_eq!(
        gateways.lowest(now + GATEWAY_GRACE - SECOND),
        Some(at(8)),
        "its next grace begins with what it was sent"
    );
}

#[test]
fn connected_gateway_that_never_confirms_counts_for_its_grace() {
    let start = Duration::ZERO;
    let mut gateways = gateways();
    let session = gateways.connect(&GatewayId("edge".into()), "edge", Some(at(5)));
    for second in 0..60 {
        // The gateway keeps requesting the whole table.
        gateways.sent(session, at(5), start + second * SECOND);
    }
    assert_eq!(gateways.lowest(start + GATEWAY_GRACE - SECOND), Some(at(5)));
    assert_eq!(gateways.lowest(start + GATEWAY_GRACE), None);
}

#[test]
fn gateway_that_only_lacks_the_last_table_on_its_disk_counts_for_its_grace() {
    let start = Duration::ZERO;
    let mut gateways = gateways();
    // This server has restarted and sends nothing, because the gateway already uses the newest
    // table.
    let session = gateways.connect(&GatewayId("edge".into()), "edge", Some(at(5)));
    for second in 0..60 {
        gateways.advanced(session, at(5), start + second * SECOND);
    }

    assert_eq!(gateways.lowest(start + GATEWAY_GRACE - SECOND), Some(at(5)));
    assert_eq!(gateways.lowest(start + GATEWAY_GRACE), None);
    gateways.confirmed(session, at(9));
    assert_eq!(
        gateways.lowest(start + GATEWAY_GRACE),
        Some(at(9)),
        "it has room on its disk again"
    );
}

#[test]
fn gateway_applies_later_states_until_routes_change() {
    let now = Duration::ZERO;
    let mut gateways = gateways();
    gateways.published(at(5), true);
    let session = gateways.connect(&GatewayId("edge".into()), "edge", Some(at(5)));
    gateways.published(at(6), false);
    assert_eq!(gateways.lowest(now), Some(at(5)), "its table may be of a state that was lost");

    gateways.confirmed(session, at(5));
    assert_eq!(gateways.lowest(now), Some(at(6)));
    gateways.published(at(7), false);
    assert_eq!(gateways.lowest(now), Some(at(7)));

    gateways.published(at(8), true);
    gateways.published(at(9), false);
    // The gateway was compared before the routes changed.
    gateways.confirmed(session, at(7));
    assert_eq!(gateways.lowest(now), Some(at(7)));

    gateways.sent(session, at(7), now);
    gateways.published(at(10), false);
    assert_eq!(gateways.lowest(now), Some(at(7)));
    gateways.confirmed(session, at(8));
    assert_eq!(gateways.lowest(now), Some(at(10)));

    gateways.published(at(11), true);
    gateways.sent(session, at(8), now);
    assert_eq!(gateways.lowest(now), Some(at(10)), "it was compared last at 8");
}

#[test]
fn slow_gateway_that_confirms_always_counts() {
    let start = Duration::ZERO;
    let mut gateways = gateways();
    let session = gateways.connect(&GatewayId("edge".into()), "edge", Some(at(1)));
    let mut now = start;
    for index in 1..100 {
        gateways.sent(session, at(index), now);
        now += GATEWAY_GRACE - SECOND;
        assert_eq!(gateways.lowest(now), Some(at(index)));
        gateways.confirmed(session, at(index + 1));
    }
}

#[test]
fn gateway_that_shows_a_newer_table_when_it_reconnects_begins_a_new_grace() {
    let start = Duration::ZERO;
    let mut gateways = gateways();
    let id = GatewayId("edge".into());
    let first = gateways.connect(&id, "edge", Some(at(5)));
    gateways.sent(first, at(5), start);
    let later = start + GATEWAY_GRACE - SECOND;
    gateways.disconnect(first, later);
    let second = gateways.connect(&id, "edge", Some(at(6)));
    gateways.sent(second, at(6), later);
    assert_eq!(gateways.lowest(start + GATEWAY_GRACE), Some(at(6)));
}

#[test]
fn gateway_that_a_former_server_knew_counts_until_it_is_back_or_its_grace_is_over() {
    let start = Duration::ZERO;
    let mut before = gateways();
    let id = GatewayId("edge".into());
    before.connect(&id, "edge", Some(at(5)));
    let mut gateways = gateways();
    gateways.remember(&id, "edge", start);
    assert_eq!(gateways.lowest(start + GATEWAY_GRACE - SECOND), Some(StateVersion::default()));
    assert_eq!(gateways.known(start), before.known(start));
    let session = gateways.connect(&id, "edge", Some(at(5)));
    assert_eq!(gateways.lowest(start + SECOND), Some(at(5)));
    gateways.disconnect(session, start + SECOND);

    let mut gateways = AppliedRoutes::new(GATEWAY_GRACE);
    gateways.remember(&id, "edge", start);
    assert_eq!(gateways.lowest(start + GATEWAY_GRACE), None);
    assert!(gateways.known(start + GATEWAY_GRACE).is_empty());
}

#[test]
fn gateway_without_a_table_counts_from_its_first_one() {
    let now = Duration::ZERO;
    let mut gateways = gateways();
    let session = gateways.connect(&GatewayId("new".into()), "edge", None);
    assert_eq!(gateways.lowest(now), None, "it routes nothing");
    gateways.sent(session, at(7), now);
    assert_eq!(gateways.lowest(now), Some(at(7)));
}

#[test]
fn gateway_with_a_newer_session_is_not_lost() {
    let now = Duration::ZERO;
    let mut gateways = gateways();
    let id = GatewayId("edge".into());
    let old = gateways.connect(&id, "edge", Some(at(5)));
    let _new = gateways.connect(&id, "edge", Some(at(9)));
    gateways.disconnect(old, now);
    assert_eq!(gateways.lowest(now), Some(at(9)));
    assert_eq!(gateways.connected(), 1);
}

#[test]
fn lost_gateway_counts_though_a_copy_of_its_machine_is_connected() {
    let start = Duration::ZERO;
    let mut gateways = gateways();
    let id = GatewayId("copied".into());
    let first = gateways.connect(&id, "edge", Some(at(5)));
    let copy = gateways.connect(&id, "edge", Some(at(9)));
    gateways.note_alive(first);
    gateways.disconnect(first, start);
    assert_eq!(gateways.lowest(start), Some(at(5)));

    gateways.disconnect(copy, start);
    gateways.connect(&id, "edge", Some(at(10)));
    assert_eq!(
        gateways.lowest(start + GATEWAY_GRACE - SECOND),
        Some(at(5)),
        "it may be the copy that is back"
    );
    assert_eq!(gateways.lowest(start + GATEWAY_GRACE), Some(at(10)));
}

#[test]
fn lost_gateways_are_bounded() {
    let now = Duration::ZERO;
    let mut gateways = gateways();
    for number in 0..2 * LOST_MAX as u64 {
        let session = gateways.connect(&GatewayId(number.to_string()), "edge", Some(at(number)));
        gateways.disconnect(session, now);
    }
    assert_eq!(gateways.lost.len(), LOST_MAX);
    assert_eq!(gateways.lowest(now), Some(at(LOST_MAX as u64)));
    gateways.lowest(now + REMEMBERED_FOR);
    assert_eq!(gateways.lost.len(), 0);
}

/// Returns a server with the session of a registered gateway that has applied index 5, that
/// session's number, and a second server that mirrors the first as server 1.
fn two_servers(now: Duration) -> (AppliedRoutes, u64, AppliedRoutes) {
    let id = GatewayId("edge".into());
    let mut first = gateways();
    let mut second = gateways();
    let session = first.connect(&id, "edge", Some(at(5)));
    first.confirmed(session, at(5));
    second.published(at(9), true);
    second.remember(&id, "edge", now);
    assert_eq!(second.lowest(now), Some(StateVersion::default()), "it may hold any table");
    second.mirror(1, first.status(), now);
    (first, session, second)
}

#[test]
fn gateway_of_another_server_counts_with_what_it_confirmed_there() {
    let start = Duration::ZERO;
    let (mut first, session, mut second) = two_servers(start);
    assert!(second.status().is_empty() && second.connected() == 0, "hearsay is not passed on");
    let later = start + 10 * GATEWAY_GRACE;
    first.sent(session, at(5), later);
    second.mirror(1, first.status(), later);
    assert_eq!(second.lowest(later), Some(at(5)));
    second.mirror(1, first.status(), later + GATEWAY_GRACE);
    assert_eq!(second.lowest(later + GATEWAY_GRACE), None, "it does not confirm");
    first.confirmed(session, at(9));
    second.mirror(1, first.status(), later + GATEWAY_GRACE);
    assert_eq!(second.lowest(later + GATEWAY_GRACE), Some(at(9)));
}

#[test]
fn gateway_of_a_silent_server_counts_for_its_grace_which_waits_for_a_majority() {
    let start = Duration::ZERO;
    let (_, _, mut second) = two_servers(start);
    second.mirror(1, Vec::new(), start);
    let later = start + GATEWAY_GRACE - SECOND;
    assert_eq!(second.lowest(later), Some(at(5)));

    second.renew_grace(later);
    assert_eq!(
        (second.lowest(start + GATEWAY_GRACE), second.known(start + GATEWAY_GRACE).len()),
        (Some(at(5)), 1)
    );
    assert_eq!(
        (second.lowest(later + GATEWAY_GRACE), second.known(later + GATEWAY_GRACE).len()),
        (None, 0)
    );
}

#[test]
fn gateway_that_moves_is_not_waited_for_at_its_former_server_whichever_news_comes_first() {
    for order in [[1, 3], [3, 1]] {
        let now = Duration::ZERO;
        let mut third = gateways();
        let (_, _, mut second) = two_servers(now);
        let session = third.connect(&GatewayId("edge".into()), "edge", Some(at(5)));
        third.confirmed(session, at(9));
        for server in order {
            second.mirror(server, if server == 3 { third.status() } else { Vec::new() }, now);
            assert!(second.lowest(now).is_some());
        }
        assert_eq!(second.lowest(now), Some(at(9)));
    }
}

#[test]
fn gateway_that_tries_server_after_server_without_confirming_counts_for_one_grace_in_all() {
    let start = Duration::ZERO;
    let (mut first, session, mut second) = two_servers(start);
    first.sent(session, at(5), start);
    for server in 1..20 {
        let now = start + (server - 1) * 7 * SECOND;
        second.mirror(server.into(), first.status(), now);
        assert_eq!(second.lowest(now), (now < start + GATEWAY_GRACE).then_some(at(5)));
        second.mirror(server.into(), Vec::new(), now);
    }
}

#[test]
fn gateway_that_gets_no_routes_holds_departures_on_other_servers_as_long_as_it_is_connected() {
    let gateway = GatewayId("outdated".to_owned());
    let mut there = AppliedRoutes::new(GATEWAY_GRACE);
    let session = there.connect(&gateway, "edge", None);
    there.found_ahead(session);

    let mut here = AppliedRoutes::new(GATEWAY_GRACE);
    here.remember(&gateway, "edge", Duration::ZERO);
    here.mirror(2, there.status(), Duration::ZERO);
    assert_eq!(here.lowest(100 * GATEWAY_GRACE), Some(StateVersion::default()));

    here.mirror(2, Vec::new(), 100 * GATEWAY_GRACE);
    assert_eq!(here.lowest(101 * GATEWAY_GRACE), None);
}
