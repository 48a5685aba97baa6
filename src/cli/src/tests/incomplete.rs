//! Tests that commands tell the user when their work or output is incomplete, or when they lose the
//! server midway.

use serde_json::{Value, json};

use super::{
    fake::{Fake, Reply, Seen, typed},
    fixtures::{complete, overview},
};
use crate::Exit;

/// The response of a server without a leader. The client does not retry this response
/// automatically.
fn away() -> Reply {
    Reply::Json(
        503,
        json!({ "code": "no_leader", "detail": "there is no leader", "retryable": false }),
    )
}

fn secret(pipelines: &[&str], outdated: bool) -> Reply {
    let usages: Vec<Value> = pipelines
        .iter()
        .map(|pipeline| json!({ "pipeline": pipeline, "environment": "production", "outdated": outdated }))
        .collect();
    Reply::Json(200, json!({ "name": "db", "entries": [{ "versions": [{}] }], "usages": usages }))
}

/// A server on which the pipelines in `users` use a secret, and whose rollouts never end. After the
/// secret is set, billing and shop use it.
fn rotating(seen: &Seen, users: &[&str]) -> Reply {
    match seen.path.as_str() {
        "/v1/secrets/db" => secret(users, false),
        "/v1/secrets" if seen.method == "GET" => {
            Reply::Json(200, json!({ "items": [{ "name": "db" }], "next": null }))
        }
        "/v1/secrets" => secret(&["billing", "shop"], true),
        "/v1/rotations" => {
            Reply::Json(200, json!({ "rollout": { "id": "r7", "state": "deploying" } }))
        }
        "/v1/events" => Reply::Stream(Vec::new(), true),
        _ => Reply::Json(200, json!({ "id": "r7", "state": "deploying" })),
    }
}

const ROTATE: &[&str] = &[
    "secret",
    "rotate",
    "db",
    "--vault",
    "secret/data/shop#password",
    "--env",
    "production",
    "--json",
    "-q",
];

#[tokio::test]
async fn rotation_that_is_interrupted_names_remaining_deployments() {
    let server = Fake::start(|seen| rotating(seen, &["billing", "shop"])).await;
    let running = typed(&server.addr, ROTATE);
    running.context.interrupt.press();
    let said = running.run().await;
    assert_eq!(said.exit, Exit::TimedOut);
    assert_eq!(
        said.json()["remaining"],
        json!([{ "pipeline": "shop", "environment": "production" }])
    );
    assert!(
        said.err.contains("shop in production")
            && said.err.contains("db --env production --keep-value"),
        "{}",
        said.err
    );
}

#[tokio::test]
async fn rotation_goes_in_the_order_of_the_server() {
    let server = Fake::start(|seen| match (seen.method.as_str(), seen.path.as_str()) {
        ("POST", "/v1/secrets") => secret(&["shop", "billing"], true),
        _ => rotating(seen, &["shop"]),
    })
    .await;
    let said = typed(&server.addr, &[ROTATE, &["--detach"]].concat()).run().await;
    assert_eq!(said.json()["remaining"][0]["pipeline"], "billing");
}

#[tokio::test]
async fn rotation_of_a_shared_value_is_resumed_by_environment() {
    let server = Fake::start(|seen| rotating(seen, &["billing", "shop"])).await;
    let running = typed(&server.addr, &ROTATE[..5]);
    running.context.interrupt.press();
    let said = running.run().await;
    assert!(said.err.contains("rotate db --env production --keep-value"), "{}", said.err);
}

#[tokio::test]
async fn rotation_whose_request_fails_names_remaining_deployments() {
    let server = Fake::start(|seen| match seen.path.as_str() {
        "/v1/rotations" => away(),
        _ => rotating(seen, &["billing", "shop"]),
    })
    .await;
    let said = typed(&server.addr, ROTATE).run().await;
    assert_eq!(said.exit, Exit::Unreachable);
    assert_eq!(said.json()["error"]["remaining"].as_array().map(Vec::len), Some(2), "{}", said.out);
    assert!(said.err.contains("billing in production, shop in production"), "{}", said.err);
}

#[tokio::test]
async fn detached_rotation_of_several_deployments_is_refused_before_any_change() {
    let server = Fake::start(|seen| rotating(seen, &["billing", "shop"])).await;
    let said = typed(&server.addr, &[ROTATE, &["--detach"]].concat()).run().await;
    assert_eq!(said.exit, Exit::Usage);
    assert!(server.seen().iter().all(|seen| seen.method == "GET"));
}

#[tokio::test]
async fn detached_rotation_that_finds_another_deployment_starts_only_the_first() {
    let server = Fake::start(|seen| rotating(seen, &["billing"])).await;
    let said = typed(&server.addr, &[ROTATE, &["--detach"]].concat()).run().await;
    assert_eq!(server.seen_at("POST", "/v1/rotations").len(), 1);
    assert_eq!(said.exit, Exit::Failed);
    assert_eq!(
        said.json()["remaining"],
        json!([{ "pipeline": "shop", "environment": "production" }])
    );
}

#[tokio::test]
async fn plan_of_rollback_during_a_deploy_is_a_change() {
    let plan = json!({ "release": "shop@11", "stable": "shop@11", "environment": "production", "purpose": "rollback" });
    let server = Fake::start(move |_| Reply::Json(200, plan.clone())).await;
    let said = typed(&server.addr, &["plan", "shop", "--rollback"]).run().await;
    assert_eq!(said.exit, Exit::Changes);
    assert!(
        said.out.starts_with("production: a rollback ends the rollout in progress and returns its targets to shop@11\n"),
        "{}",
        said.out
    );
}

#[tokio::test]
async fn search_for_rare_events_is_bounded_and_says_so() {
    // The last thousand log entries fit in one page and contain one matching event. The earlier
    // entries take 500 pages.
    let server = Fake::start(|seen| {
        let after = seen
            .query
            .split('&')
            .find_map(|pair| pair.strip_prefix("after=")?.strip_suffix(".0")?.parse::<u64>().ok());
        let page = match seen.path.as_str() {
            "/v1/cluster" => json!({ "last_event": "9000.0" }),
            _ if after >= Some(8000) || seen.before >= 500 => {
                json!({ "items": [{ "seq": "8999.0" }] })
            }
            _ => json!({ "items": [], "next": "7.0" }),
        };
        Reply::Json(200, page)
    })
    .await;

    let said = typed(&server.addr, &["events", "--subject", "token/", "--json", "-q"]).run().await;
    assert!(server.seen().len() < 500);
    assert_eq!(
        said.json(),
        json!({ "items": [complete("EventView", json!({ "seq": "8999.0" }))], "truncated": true })
    );
    assert!(said.err.contains("warning: events up to 8680.0 were not searched"), "{}", said.err);
}

#[tokio::test]
async fn audit_that_was_cut_short_does_not_say_that_nothing_happened() {
    let server = Fake::start(|seen| match seen.path.as_str() {
        "/v1/cluster" => Reply::Json(200, json!({ "last_event": "9000.0" })),
        _ => Reply::Json(200, json!({ "items": [], "next": "7.0" })),
    })
    .await;
    let said = typed(&server.addr, &["audit", "--subject", "secret/"]).run().await;
    assert_eq!(said.out.trim_end(), "none among the entries that were searched");
}

/// A server that accepts changes, but is unavailable for the second and third request for each
/// resource that the command then waits for.
fn restarting(seen: &Seen) -> Reply {
    let is_over = seen.before > 2;
    let value = match seen.path.as_str() {
        _ if seen.method == "GET" && matches!(seen.before, 1 | 2) => return away(),
        "/v1/leftovers/target/web-1" => json!({ "cleaning_up": !is_over }),
        "/v1/runners/r1/edit" | "/v1/runners/r1" => {
            json!({ "state": if is_over { "drained" } else { "draining" } })
        }
        "/v1/restarts" => json!({ "pipeline": "shop", "restart": { "state": "restarting" } }),
        "/v1/deployments" => {
            json!({ "items": [{ "pipeline": "shop", "restart": { "state": if is_over { "restarted" } else { "restarting" } } }] })
        }
        "/v1/overview" => overview(
            &json!([{ "pipeline": "shop", "restart": { "state": if is_over { "restarted" } else { "restarting" } } }]),
            json!({}),
        ),
        _ => json!({}),
    };
    Reply::Json(200, value)
}

#[tokio::test]
async fn wait_after_a_change_outlasts_a_restart_of_the_server() {
    let server = Fake::start(restarting).await;
    for words in
        [&["fleet", "drain", "web-1"][..], &["runner", "drain", "r1"], &["restart", "shop"]]
    {
        let said = typed(&server.addr, words).run().await;
        assert_eq!(said.exit, Exit::Done, "{words:?}: {}", said.err);
    }
}

#[tokio::test]
async fn wait_that_loses_the_server_for_good_says_that_the_change_was_made() {
    let server =
        Fake::start(|seen| if seen.method == "GET" { away() } else { restarting(seen) }).await;
    let cases = [
        (&["fleet", "drain", "web-1"][..], "drained target web-1, but"),
        (&["runner", "drain", "r1"][..], "r1 takes no further builds, but"),
        (&["restart", "shop"][..], "the restart has begun, but"),
    ];
    for (words, made) in cases {
        let said = typed(&server.addr, words)
            .pace(|pace| pace.away_max = std::time::Duration::ZERO)
            .run()
            .await;
        assert_eq!(said.exit, Exit::Unreachable, "{words:?}");
        assert!(said.err.contains(made), "{words:?}: {}", said.err);
    }
}

#[tokio::test]
async fn watched_overview_outlasts_a_restart_of_the_server() {
    let server = Fake::start(restarting).await;
    let running = typed(&server.addr, &["status", "--watch", "--json"]);
    let out = running.out();
    tokio::select! {
        said = running.run() => panic!("it has ended: {said:?}"),
        () = super::fake::until("the change is shown", || out.text().contains("restarted")) => {}
    }
}

#[tokio::test]
async fn followed_log_that_is_gone_says_why_once_for_each_attempt() {
    let server = Fake::start(|seen| {
        if seen.path != "/v1/builds/b3" {
            return Reply::Json(404, json!({ "code": "no_log", "detail": "the log was deleted", "hint": "keep logs longer" }));
        }
        let build = match seen.before {
            0 => json!({ "state": "building", "attempt_count": 1, "attempts": [{ "number": 1 }] }),
            1 => json!({ "state": "queued", "attempt_count": 1, "attempts": [{ "number": 1, "end": "lost" }] }),
            _ => json!({
                "state": "ready-to-deploy", "ended": true, "attempt_count": 2,
                "attempts": [{ "number": 1, "end": "lost" }, { "number": 2, "end": "succeeded" }],
            }),
        };
        Reply::Json(200, build)
    })
    .await;

    let said = typed(&server.addr, &["logs", "b3", "-f", "-q"]).run().await;
    assert_eq!(said.err, "warning: the log was deleted; keep logs longer\n".repeat(2));
    assert_eq!(said.exit, Exit::Done, "that of the build");
}

#[tokio::test]
async fn error_in_a_stream_of_json_is_a_result_on_one_line() {
    let server = Fake::start(|_| {
        Reply::Json(403, json!({ "code": "forbidden", "detail": "not for this role" }))
    })
    .await;
    for words in [
        &["events", "-f"][..],
        &["logs", "b3", "-f"],
        &["logs", "shop", "-f"],
        &["status", "-w"],
        &["status", "r7", "-w"],
    ] {
        let said = typed(&server.addr, &[words, &["--json"]].concat()).run().await;
        assert_eq!(said.out.lines().count(), 1, "{words:?}: {}", said.out);
        let line = said.json();
        assert_eq!(
            (&line["type"], &line["exit"], &line["error"]["code"]),
            (&json!("result"), &json!(8), &json!("forbidden"))
        );
    }
}

#[tokio::test]
async fn answer_with_a_missing_field_is_not_understood() {
    let whole = complete("RolloutView", json!({ "id": "r7" }));
    let mut lacking = whole.clone();

    lacking.as_object_mut().unwrap().remove("ended");

    for (answer, is_understood) in [(whole, true), (lacking, false)] {
        let server = Fake::start(move |_| Reply::Stream(vec![answer.to_string()], false)).await;
        let said = typed(&server.addr, &["status", "r7"]).run().await;
        assert_eq!(
            (said.exit == Exit::Done, said.err.contains("not_understood")),
            (is_understood, !is_understood),
            "{said:?}"
        );
    }
}

#[tokio::test]
async fn gap_in_followed_events_is_reported_with_quiet_and_json() {
    let server = Fake::start(|seen| match seen.before {
        0 => Reply::Json(200, json!({})),
        1 => Reply::Json(410, json!({ "code": "cursor_too_old", "cursor": "8.0" })),
        _ => Reply::Stream(
            vec!["id: 9.0\nevent: event\ndata: {\"seq\":\"9.0\"}\n\n".to_owned()],
            true,
        ),
    })
    .await;

    let running = typed(&server.addr, &["events", "-f", "--json", "-q"]);
    let out = running.out();
    let err = running.err();
    tokio::select! {
        said = running.run() => panic!("it has ended: {said:?}"),
        () = super::fake::until("the event after the gap is printed", || out.text().contains("9.0")) => {}
    }
    assert_eq!(out.text().lines().next(), Some(r#"{"type":"gap"}"#));
    assert!(err.text().contains("warning: some events were deleted"), "{}", err.text());
}
