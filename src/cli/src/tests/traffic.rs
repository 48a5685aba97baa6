//! Tests what commands print about canaries and users' requests, and that they print it only once.

use std::time::Duration;

use serde_json::{Value, json};

use super::{fake::typed, fixtures::overview, unhealthy::answering};
use crate::Exit;
use swell_pipeline_file::PipelineFile;

fn arms(mut traffic: Value) -> Value {
    traffic["new"] = json!({ "release": "shop@5", "requests": 23, "errors": 11, "p50_ms": 51.2, "p99_ms": 180.4 });
    traffic["old"] =
        json!({ "release": "shop@4", "requests": 410, "errors": 0, "p50_ms": 4.2, "p99_ms": 62.0 });
    traffic
}

fn trial() -> Value {
    json!({ "rollout": "r7", "new_release": "shop@5", "old_release": "shop@4", "share": 5.0, "phase": "trial" })
}

fn baking() -> Value {
    json!({ "id": "r7", "release": "shop@5", "state": "canary-check", "gate": { "gate": "bake" }, "traffic": arms(trial()) })
}

const FIGURES: &str = "r7 at 5% of the traffic, shop@5: 23 requests, 11 failed (48%), p99 180 ms; shop@4: 410 requests, 0 failed, p99 62 ms\n";

#[tokio::test]
async fn followed_bake_is_polled_without_events_and_logs_its_figures_seldom() {
    let server = answering(vec![("/v1/rollouts/r7", baking())]).await;
    let running = typed(&server.addr, &["status", "r7", "--watch"]).pace(|pace| {
        pace.poll_every = Duration::from_secs(3600);
        pace.heartbeat_every = Duration::from_secs(3600);
    });
    let context = running.context.clone();
    let end = tokio::spawn(running.run());
    super::fake::until("many polls", || server.seen_at("GET", "/v1/rollouts/r7").len() > 10).await;
    context.interrupt.press();
    let said = end.await.unwrap();
    assert_eq!(said.err.matches(FIGURES).count(), 1, "{said:?}");
}

#[tokio::test]
async fn result_says_what_was_not_judged_and_that_traffic_is_back() {
    let deployed = json!({ "id": "r7", "state": "deployed", "ended": true, "not_judged": "shop@5 was not judged in its bake" });
    let back =
        json!({ "id": "r8", "release": "shop@4", "state": "blocked", "traffic_returned": true });
    let server = answering(vec![("/v1/rollouts", deployed), ("/v1/rollbacks", back)]).await;
    let said = typed(&server.addr, &["deploy", "shop"]).run().await;
    assert!(said.out.ends_with("\nshop@5 was not judged in its bake\n"), "{said:?}");
    let said = typed(&server.addr, &["rollback", "shop", "--detach"]).run().await;
    assert!(said.out.contains("all traffic is back on shop@4"), "{said:?}");
}

#[tokio::test]
async fn new_domain_warns_if_the_service_does_not_accept_its_host() {
    let text = "[build]\nrun = 'true'\n[package]\nrun = 'true'\n\
                [service.web]\ncommand = ['serve']\nports.http = 'auto'\n\
                env.ALLOWED_HOSTS = 'HOST'";
    let deployment = json!({ "environment": "production", "pipeline": "shop", "stable": "shop@4" });

    for (allowed, warns) in [("www.example.com", true), (".example.com", false)] {
        let file = PipelineFile::parse(&text.replace("'HOST'", &format!("'{allowed}'"))).unwrap();
        let server = answering(vec![
            ("/v1/deployments", json!({ "items": [deployment] })),
            ("/v1/releases/shop@4", json!({ "id": "shop@4", "file": file })),
        ])
        .await;
        let words = ["domain", "add", "shop.example.com", "shop/production/web"];
        let said = typed(&server.addr, &words).run().await;
        let warning = "add shop.example.com to env.ALLOWED_HOSTS";
        assert_eq!(said.err.contains(warning), warns, "{said:?}");
    }
}

#[tokio::test]
async fn status_shows_requests_the_canary_and_the_warm_release() {
    let warm = json!({ "old_release": "blog@2", "phase": "complete", "warm_until": swell_system::clock::unix_ms() + 570_000 });
    let deployments = json!({ "items": [
        { "environment": "production", "pipeline": "shop", "rollout": "r7", "split": trial() },
        {
            "environment": "production", "pipeline": "blog", "split": warm, "traffic": { "requests": 471, "errors": 245 },
            "health": { "state": "degraded", "summary": "it fails its users", "hint": "run `swell rollback`" },
        },
    ] });

    let server = answering(vec![(
        "/v1/overview",
        overview(&deployments["items"], json!({ "rollouts": [baking()] })),
    )])
    .await;
    let said = typed(&server.addr, &["status"]).run().await;
    for expected in
        ["471      52%", "blog@2 stays warm for 9m", FIGURES, "hint: run `swell rollback`"]
    {
        assert!(said.out.contains(expected), "{expected}: {}", said.out);
    }
}

#[tokio::test]
async fn why_shows_both_releases_and_says_the_cause_once() {
    let cause = "shop@5 failed 11 of 23 requests (48%), and shop@4 failed 0 of 410";
    let verdict = json!({ "wave": 1, "gate": "analysis", "verdict": "fail", "evidence": cause, "traffic": arms(json!({ "share": 5.0 })) });
    let why = json!({
        "id": "r7", "summary": format!("r7 is rolled-back: {cause}"), "hint": "read its logs",
        "rollout": { "id": "r7", "state": "rolled-back", "why": cause, "verdicts": [verdict] },
    });
    let server = answering(vec![("/v1/why/r7", why)]).await;
    insta::assert_snapshot!(typed(&server.addr, &["why", "r7"]).run().await.out, @r"
    r7 is rolled-back: shop@5 failed 11 of 23 requests (48%), and shop@4 failed 0 of 410
    hint: read its logs
    wave 1 analysis at 5% of the traffic: fail
      RELEASE  REQUESTS  FAILED    MEDIAN  P99
      shop@5   23        11 (48%)  51 ms   180 ms
      shop@4   410       0 (0%)    4.2 ms  62 ms
    ");
}

#[tokio::test]
async fn why_says_a_failure_its_hint_and_its_output_once() {
    let cause = "service app exited with status 1";
    let hint = "read the end of its output";
    let failed = |target| json!({ "target": target, "reason": cause, "hint": hint, "output": "no database\n".repeat(29) });
    let event = |kind| json!({ "kind": kind, "why": format!("too many failures: {cause}") });
    let evidence = format!("web-1 failed: {cause}");
    let why = json!({
        "id": "r7", "summary": format!("r7 is rolled-back: {evidence}"), "hint": hint,
        "rollout": {
            "id": "r7", "state": "rolled-back", "why": evidence, "failures": [failed("web-1"), failed("web-2")],
            "verdicts": [{ "wave": 1, "gate": "convergence", "verdict": "fail", "evidence": evidence }],
        },
        "events": [event("rollout.gate-judged"), event("rollout.rolling-back")],
    });

    let server = answering(vec![("/v1/why/r7", why)]).await;
    let said = typed(&server.addr, &["why", "r7"]).run().await;
    for once in [cause, hint, "no database", "too many failures"] {
        assert_eq!(said.out.matches(once).count(), 1, "{once}: {}", said.out);
    }
}

#[tokio::test]
async fn preview_finds_the_rollout_of_a_pipeline_and_prints_its_header() {
    let deployments = json!({ "items": [{ "environment": "production", "rollout": "r7" }, { "environment": "staging" }] });
    let preview = json!({ "header": "x-swell-preview", "token": "0a1b" });
    let server =
        answering(vec![("/v1/deployments", deployments), ("/v1/rollouts/r7/preview", preview)])
            .await;
    let said = typed(&server.addr, &["preview", "shop"]).run().await;
    assert!(
        said.out.starts_with("x-swell-preview: 0a1b\n")
            && said.out.contains("curl -H 'x-swell-preview: 0a1b'"),
        "{said:?}"
    );
    assert_eq!(
        typed(&server.addr, &["preview", "shop", "--env", "staging"]).run().await.exit,
        Exit::Conflict
    );
}
