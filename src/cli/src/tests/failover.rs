//! Requests to servers that are cut off, stopped or frozen.

use serde_json::json;

use super::{
    fake::{Fake, Reply, Seen, typed, typed_with, until},
    leaves::fine,
};
use crate::Exit;

/// A server that is cut off from the leader, and answers everything from its local state.
fn cut_off(seen: &Seen) -> Reply {
    match fine(seen) {
        Reply::Json(200, value) => Reply::Local(value),
        other => other,
    }
}

#[tokio::test]
async fn list_of_cut_off_server_gives_way_to_that_of_another() {
    let first = Fake::start(cut_off).await;
    let second = Fake::start(|_| Reply::Json(200, json!({ "items": [{ "name": "grace" }] }))).await;
    let said = typed(&format!("{},{}", first.addr, second.addr), &["token", "ls"]).run().await;
    assert!(
        said.exit == Exit::Done && said.out.contains("grace") && said.err.is_empty(),
        "{said:?}"
    );
}

#[tokio::test]
async fn lists_are_shown_with_one_warning_when_no_server_has_a_leader() {
    let first = Fake::start(cut_off).await;
    let second = Fake::start(cut_off).await;
    let said = typed(
        &format!("{},http://127.0.0.1:9,{}", first.addr, second.addr),
        &["status", "--quiet"],
    )
    .run()
    .await;
    assert!(said.exit == Exit::Done && said.out.contains("shop"), "{said:?}");
    assert_eq!(said.err.matches("may be out of date").count(), 1, "{said:?}");
    assert!(!second.seen().is_empty());
}

#[tokio::test]
async fn upload_is_sent_once_although_its_answer_is_local() {
    let first = Fake::start(cut_off).await;
    let second = Fake::start(fine).await;
    let said = typed(
        &format!("{},{}", first.addr, second.addr),
        &["image", "pull", "registry.example/debian:13"],
    )
    .run()
    .await;
    assert!(said.exit == Exit::Done && second.seen().is_empty(), "{said:?}");
}

#[tokio::test]
async fn tokens_are_not_revoked_by_a_stale_list() {
    let server = Fake::start(cut_off).await;
    let said = typed(&server.addr, &["token", "revoke", "ada", "--all"]).run().await;
    assert_eq!(said.exit, Exit::Unreachable, "{said:?}");
    assert!(server.seen().iter().all(|seen| seen.method == "GET"));
}

#[tokio::test]
async fn tokens_are_revoked_after_a_slow_election() {
    let began = std::time::Instant::now();
    let server =
        Fake::start(
            move |seen| if began.elapsed().as_secs() < 4 { cut_off(seen) } else { fine(seen) },
        )
        .await;
    let said = typed(&server.addr, &["token", "revoke", "ada", "--all"]).run().await;
    assert_eq!(said.exit, Exit::Done, "{said:?}");
}

fn unavailable(code: &str, retryable: bool) -> Reply {
    Reply::Json(
        503,
        json!({ "code": code, "detail": "not now", "hint": "wait", "retryable": retryable }),
    )
}

#[tokio::test]
async fn stopped_server_is_left_for_the_next_and_not_waited_for() {
    let stopped = Fake::start(|_| unavailable("stopped", false)).await;
    let next = Fake::start(fine).await;
    let said = typed(&stopped.addr, &["pause", "r7"]).run().await;
    assert_eq!((said.exit, stopped.seen().len()), (Exit::Unreachable, 1), "{said:?}");
    let said = typed(&format!("{},{}", stopped.addr, next.addr), &["pause", "r7"]).run().await;
    assert_eq!(said.exit, Exit::Done, "{said:?}");
}

#[tokio::test]
async fn failed_change_says_whether_a_try_may_have_taken_effect() {
    async fn is_in_doubt(words: &[&str], first: fn() -> Reply) -> bool {
        let server =
            Fake::start(
                move |seen| if seen.before == 0 { first() } else { unavailable("busy", true) },
            )
            .await;
        let said = typed(&server.addr, words).run().await;
        assert_eq!(said.exit, Exit::Unreachable, "{said:?}");
        said.err.contains("may have taken effect")
    }

    let in_doubt = tokio::join!(
        is_in_doubt(&["pause", "r7"], || Reply::Cut),
        is_in_doubt(&["pause", "r7"], || Reply::Json(504, json!({ "code": "timed_out" }))),
        is_in_doubt(&["pause", "r7"], || unavailable("no_leader", true)),
        is_in_doubt(&["pause", "r7"], || unavailable("stopped", false)),
        is_in_doubt(&["pause", "r7"], || unavailable("busy", true)),
        is_in_doubt(&["whoami"], || Reply::Cut),
    );
    assert_eq!(in_doubt, (true, true, true, true, false, false));
}

#[tokio::test]
async fn change_that_reached_no_server_is_not_in_doubt() {
    let said = typed("http://127.0.0.1:9", &["pause", "r7"]).run().await;
    assert!(
        said.exit == Exit::Unreachable && !said.err.contains("may have taken effect"),
        "{said:?}"
    );
}

const PULL: &[&str] = &["image", "pull", "registry.example/debian:13"];
const SHORT_WAIT: &[(&str, &str)] =
    &[("SWELL_TOKEN", "swell_admin_1"), ("SWELL_REQUEST_TIMEOUT", "300ms")];

#[tokio::test]
async fn upload_leaves_a_frozen_server() {
    // Simulate a frozen server: the kernel accepts connections, but nothing reads from them.
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let next = Fake::start(fine).await;
    let said = typed_with(
        &format!("http://{},{}", frozen.local_addr().unwrap(), next.addr),
        PULL,
        SHORT_WAIT,
    )
    .run()
    .await;
    assert_eq!(said.exit, Exit::Done, "{said:?}");
}

#[tokio::test]
async fn upload_waits_for_a_server_that_is_alive() {
    let server = Fake::start(|seen| {
        if seen.method == "POST" { Reply::Stream(Vec::new(), true) } else { fine(seen) }
    })
    .await;
    let running = tokio::spawn(typed_with(&server.addr, PULL, SHORT_WAIT).run());
    until("many probes", || server.seen_at("GET", "/livez").len() > 5).await;
    assert!(!running.is_finished());
    assert_eq!(server.seen().iter().filter(|seen| seen.method == "POST").count(), 1);
    running.abort();
}

/// Verifies a checkpoint at event 9.0 against a lagging server. The server's state ends at 4.0
/// until a read makes it catch up, and at `last` afterward.
async fn verify_on_lagging_server(
    last: &'static str,
    reply: fn(serde_json::Value) -> Reply,
) -> super::fake::Said {
    use std::sync::atomic::{AtomicBool, Ordering};
    use swell_values::digest::Digest;
    let has_caught_up = AtomicBool::new(false);
    let server = Fake::start(move |seen| {
        if seen.path == "/v1/cluster" {
            let at = if has_caught_up.load(Ordering::Relaxed) { last } else { "4.0" };
            return Reply::Json(200, json!({ "last_event": at, "event_head": Digest::of(at.as_bytes()) }));
        }
        has_caught_up.store(true, Ordering::Relaxed);
        let events = if seen.query.contains("after=0.0") { 4 } else { 0 };
        reply(json!({ "events": events, "up_to": last, "previous": Digest::default(), "head": Digest::of(last.as_bytes()) }))
    })
    .await;
    let checkpoint = format!("9.0@{}", Digest::of(b"9.0"));
    typed(&server.addr, &["audit", "verify", "--checkpoint", &checkpoint]).run().await
}

#[tokio::test]
async fn chain_is_called_broken_when_events_are_lost_and_not_when_a_server_lags() {
    let said = verify_on_lagging_server("9.0", |chain| Reply::Json(200, chain)).await;
    assert_eq!(said.exit, Exit::Done, "{said:?}");
    let said = verify_on_lagging_server("4.0", |chain| Reply::Json(200, chain)).await;
    assert!(said.err.contains("error[chain_broken]"), "{said:?}");
    let said = verify_on_lagging_server("4.0", Reply::Local).await;
    assert_eq!(said.exit, Exit::Unreachable, "{said:?}");
}
