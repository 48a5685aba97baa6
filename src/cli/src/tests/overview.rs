//! Tests how `swell status` shows the response of `/v1/overview`: its limits, the conditions, and
//! `--watch`.

use serde_json::{Value, json};

use super::{
    fake::{Fake, Reply, typed, until},
    fixtures::overview,
    unhealthy::answering,
};

#[tokio::test]
async fn condition_is_printed_unless_the_rest_says_it() {
    let deployments = json!([
        { "pipeline": "blog", "environment": "production", "health": { "state": "down", "summary": "0 of 2 targets healthy" } },
        { "pipeline": "chat", "environment": "production", "history": [{ "rollout": "r5", "end": "rolled-back" }] },
        { "pipeline": "mail", "environment": "production", "stable": "mail@1" },
        { "pipeline": "shop", "environment": "production", "rollout": "r7" },
    ]);
    let item = |kind, pipeline, subject, summary| {
        json!({
            "id": "", "kind": kind, "failure": false, "subject": subject, "pipeline": pipeline,
            "environment": "production", "summary": summary, "detail": "why", "remedy": "act",
        })
    };

    let conditions = json!([
        item("service-down", Some("blog"), "environment/production", "repeated"),
        item("needs-decision", Some("shop"), "rollout/r7", "repeated"),
        item("first-deploy-failed", Some("chat"), "environment/production", "repeated"),
        item("service-down", Some("wiki"), "environment/production", "wiki is down"),
        item("rolled-back", Some("mail"), "rollout/r6", "mail@2 was rolled back"),
        item("gateway-lost", None, "gateway/edge", "edge is lost"),
    ]);

    let answer =
        overview(&deployments, json!({ "conditions": conditions, "rollouts": [{ "id": "r7" }] }));
    let server = answering(vec![("/v1/overview", answer)]).await;
    let said = typed(&server.addr, &["status"]).run().await;
    assert!(!said.out.contains("repeated"), "{}", said.out);

    for summary in ["wiki is down", "mail@2 was rolled back", "edge is lost"] {
        let expected = &format!("{summary}\n  why\n  hint: act\n");
        assert!(said.out.contains(expected), "{expected}: {}", said.out);
    }

    assert_eq!(
        typed(&server.addr, &["status", "--json"]).run().await.json()["conditions"],
        conditions
    );
}

#[tokio::test]
async fn overview_is_ordered_by_environment_and_says_how_to_find_other_pipelines() {
    let deployments = json!([{ "pipeline": "blog", "environment": "staging" }, { "pipeline": "shop", "environment": "production" }]);
    let answer = overview(
        &deployments,
        json!({ "next": "shop", "pipeline_count": 2000, "build_count": 51 }),
    );
    let server = answering(vec![("/v1/overview", answer)]).await;
    let said = typed(&server.addr, &["status", "--search", "o"]).run().await;
    assert!(
        said.out.contains(
            "only the first 2 of 2000 pipelines are listed; find others with --search TEXT"
        ),
        "{said:?}"
    );

    let json = typed(&server.addr, &["status", "shop", "--json"]).run().await.json();
    assert_eq!(
        (&json["deployments"][0]["pipeline"], &json["deployments"][1]["pipeline"]),
        (&json!("shop"), &json!("blog"))
    );
    assert_eq!((&json["more_pipelines"], &json["more_builds"]), (&json!(true), &json!(true)));

    let queries: Vec<String> =
        server.seen_at("GET", "/v1/overview").into_iter().map(|seen| seen.query).collect();
    assert_eq!(queries, ["search=o&limit=500", "pipeline=shop&limit=500"]);
}

#[tokio::test]
async fn overview_has_all_open_rollouts() {
    let open: Vec<Value> =
        (0..60).map(|number| json!({ "id": format!("r{number}"), "pipeline": "shop" })).collect();
    let answer = overview(
        &json!([{ "pipeline": "shop" }]),
        json!({ "rollouts": open[..50], "rollout_count": 60 }),
    );
    let server =
        answering(vec![("/v1/overview", answer), ("/v1/rollouts", json!({ "items": open }))]).await;
    let said = typed(&server.addr, &["status", "--json"]).run().await;
    assert_eq!(said.json()["rollouts"].as_array().map(Vec::len), Some(60));
}

#[tokio::test]
async fn watched_overview_is_not_repeated_for_figures_alone() {
    let server = Fake::start(|seen| {
        let turn = seen.before;
        let stable = if turn < 5 { "shop@11" } else { "shop@12" };
        let rest = json!({
            "as_of": turn, "rollouts": [{ "gate": { "elapsed_ms": turn }, "next_step": format!("in {turn}s") }],
            "conditions": [{ "detail": format!("{turn}% fail") }],
        });
        Reply::Json(200, overview(&json!([{ "pipeline": "shop", "stable": stable, "traffic": { "requests": turn } }]), rest))
    })
    .await;

    let running = typed(&server.addr, &["status", "--watch", "--json"]);
    let out = running.out();
    tokio::select! {
        said = running.run() => panic!("it has ended: {said:?}"),
        () = until("the change is shown", || out.text().contains("shop@12")) => {}
    }
    assert_eq!(out.text().lines().count(), 2, "{}", out.text());
}
