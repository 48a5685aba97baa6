//! What the API shows of a release on trial, and of users' requests.

use serde_json::json;

use super::{
    rollouts::{carry_out, fleet_with, pass_step, release, start_or_reject},
    *,
};
use swell_analysis::{
    Assessment, Finding, Limits, Outcome, Recorder, Shares, Symptom, Totals, User, Weight,
};
use swell_artifacts::store::stream_of;
use swell_records::{
    failing_requests::FailingRequests,
    fleet::EnvironmentAction,
    gate::Gate,
    rollout::{Evidence, Rollout, TrafficEvidence, Verdict},
};
use swell_values::{service::ServiceKey, testing::name, units::Millis};
use swell_wire::routing::traffic::RecentTraffic;

/// A server with two targets on `shop@1`, and the rollout `r2` of `shop@2`, which has not started.
pub async fn second_release() -> Server {
    let server = fleet_with(Options::default(), 2).await;
    let wanted = json!({ "pipeline": "shop", "environment": "production" });
    release(&server, 1).await;
    server.done("/v1/rollouts", wanted.clone()).await;
    carry_out(&server, "r1").await;
    release(&server, 2).await;
    server.done("/v1/rollouts", wanted).await;
    server
}

fn totals(requests: u64, errors: u64) -> Totals {
    let mut totals = Totals::default();
    (0..requests).for_each(|number| {
        totals.record(Outcome { failed: number < errors, latency_us: Some(50_000) })
    });
    totals
}

#[tokio::test(flavor = "multi_thread")]
async fn baking_rollout_shows_its_share_and_live_figures() {
    let server = second_release().await;
    let started = start_or_reject(&server, "r2").await;
    assert_eq!(
        (&started["traffic"]["share"], &started["traffic"]["new"]),
        (&json!(0.0), &Value::Null)
    );
    assert_eq!(
        started["waves"][0]["steps"][1],
        json!({ "gate": "bake", "checks": ["analysis"], "share": 5.0 })
    );
    pass_step(&server, "r2").await;
    let mut recorder = Recorder::new(
        Shares { weight: Weight(50_000), paired: Weight(500_000) },
        Limits::default(),
        0,
        Totals::default(),
        0,
    );
    (0..23).for_each(|user| {
        recorder.record(User(user), Outcome { failed: user < 11, latency_us: Some(50_000) }, 1000)
    });
    server.sessions.trial.lock().unwrap().reports.insert((name("web"), None), recorder.report());
    let (_, shown) = server.get("/v1/rollouts/r2").await;
    assert_eq!(
        (&shown["step"], &shown["checks"], &shown["not_judged"]),
        (&json!(2), &json!(["analysis"]), &Value::Null)
    );
    let traffic = &shown["traffic"];
    assert_eq!((&traffic["share"], &traffic["phase"]), (&json!(5.0), &json!("trial")));
    assert_eq!(
        (&traffic["new"]["errors"], &traffic["old"]["release"]),
        (&json!(11), &json!("shop@1")),
        "{traffic}"
    );
    assert_eq!(
        shown["next_step"],
        "If the bake passes, shop@2 bakes for 10s with 25% of the traffic."
    );
    assert_eq!(server.get("/v1/overview").await.1["rollouts"][0]["traffic"], *traffic);

    let rollback = server.done("/v1/rollbacks", json!({ "pipeline": "shop" })).await;
    assert_eq!((&rollback["traffic_returned"], &rollback["traffic"]), (&json!(true), &Value::Null));
}

#[tokio::test(flavor = "multi_thread")]
async fn analysis_has_the_running_bake_with_its_limits_and_keeps_it_after_the_verdict() {
    let server = second_release().await;
    start_or_reject(&server, "r2").await;
    let rounds = async || server.get("/v1/rollouts/r2/analysis").await.1["rounds"].clone();
    assert_eq!(rounds().await, json!([]));
    pass_step(&server, "r2").await;
    let new = totals(100, 9).figures();
    let old = totals(1000, 10).figures();
    let assessment = Assessment {
        finding: Finding::Leaning,
        new,
        old,
        has_control: true,
        failed_users: (9, 1),
        evidence: 455,
    };
    let earlier = SeriesPoint { watched_ms: 1000, assessment };
    *server.sessions.series.lock().unwrap() = vec![earlier];
    server.sessions.trial.lock().unwrap().watched = Millis(2000);
    let running = rounds().await[0].clone();
    let first = &running["points"][0];
    assert_eq!(
        (&running["verdict"], &running["points"][1]["watched_ms"]),
        (&Value::Null, &json!(2000))
    );
    assert_eq!(
        (&first["new"]["errors"], &first["error_limit"], &first["evidence"]),
        (&json!(9), &json!(2.0), &json!(45.5))
    );
    assert_eq!(
        first["p99_limit_ms"].as_f64().map(f64::round),
        first["old"]["p99_ms"].as_f64().map(|old| (old + 25.0).round())
    );

    let stored = stream_of(serde_json::to_vec(&[earlier]).unwrap());
    let series = Some(server.content.put(stored, None).await.unwrap().digest);
    let assessment =
        Assessment { finding: Finding::Worse(Symptom::Errors), evidence: 1100, ..assessment };
    let service = name("web");
    let weight = Weight(50_000);
    let last = TrafficEvidence {
        service,
        region: None,
        weight,
        assessment,
        details: Default::default(),
        carried: Vec::new(),
        watched: Millis(3000),
        is_shadow: false,
        series,
    };
    let rollout = Rollout::load(&server.node.view(), "r2".parse().unwrap()).unwrap().unwrap();
    server
        .apply(rollout.verdict_of(Gate::Analysis, Verdict::Fail, Evidence::Traffic(Box::new(last))))
        .await;
    let judged = rounds().await;
    assert_eq!(
        (&judged[0]["verdict"], &judged[0]["finding"], &judged[1]),
        (&json!("fail"), &json!("more-errors"), &Value::Null)
    );
    assert_eq!(
        (&judged[0]["points"][0], &judged[0]["points"][1]["evidence"]),
        (first, &json!(110.0))
    );
    let verdict = server.get("/v1/rollouts/r2").await.1["verdicts"][1].clone();
    assert_eq!(
        verdict["details"],
        json!({ "kind": "traffic", "watched_ms": 3000, "shadow": false })
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn preview_token_is_shown_only_to_those_who_may_deploy_and_only_on_trial() {
    let server = second_release().await;
    let preview =
        async |role| answer(server.request(Method::GET, "/v1/rollouts/r2/preview", role)).await;
    let (status, problem) = preview(Role::Developer).await;
    assert_problem(status, &problem, "not_on_trial");

    start_or_reject(&server, "r2").await;
    let (_, shown) = preview(Role::Developer).await;
    assert_eq!(shown["header"], "x-swell-preview");
    assert_eq!(preview(Role::Viewer).await.0, StatusCode::FORBIDDEN);

    for path in ["/v1/rollouts/r2", "/v1/rollouts", "/v1/why/r2", "/v1/deployments", "/v1/events"] {
        assert!(
            !server.get(path).await.1.to_string().contains(shown["token"].as_str().unwrap()),
            "{path}"
        );
    }
    server.done("/v1/rollouts/r2/abort", json!({})).await;
    assert_eq!(preview(Role::Developer).await.0, StatusCode::CONFLICT);
}

#[tokio::test(flavor = "multi_thread")]
async fn deployment_that_fails_its_users_is_degraded_and_says_how_to_roll_back() {
    let server = second_release().await;
    carry_out(&server, "r2").await;
    let deployment = async || server.get("/v1/deployments").await.1["items"][0].clone();
    let idle = deployment().await;
    assert_eq!((&idle["traffic"], &idle["split"]["phase"]), (&Value::Null, &json!("complete")));

    let service = ServiceKey {
        pipeline: name("shop"),
        environment: name("production"),
        service: name("web"),
    };
    let recent = RecentTraffic {
        timeline: Default::default(),
        has_users: false,
        serves_what_failed: None,
        service,
        release: "shop@2".parse().ok(),
        totals: totals(471, 245),
    };
    server.sessions.recent.lock().unwrap().add(&recent);

    // The previous release gets no traffic any more, so its errors must not count.
    let replaced = RecentTraffic { release: "shop@1".parse().ok(), ..recent };
    server.sessions.recent.lock().unwrap().add(&replaced);
    let failing = Some(FailingRequests {
        requests: 471,
        errors: 245,
        fault: Default::default(),
        ..Default::default()
    });
    server
        .apply(EnvironmentAction::RecordFailingRequests {
            name: name("production"),
            pipeline: name("shop"),
            failing,
        })
        .await;

    let shown = deployment().await;
    assert_eq!(
        (&shown["traffic"]["errors"], &shown["health"]["state"]),
        (&json!(245), &json!("degraded"))
    );

    let (_, why) = server.get("/v1/why/r2").await;
    assert!(
        why["summary"]
            .as_str()
            .unwrap()
            .contains("it fails its users, lately 245 of 471 requests (52%)"),
        "{}",
        why["summary"]
    );

    assert!(
        why["hint"].as_str().unwrap().contains("`swell rollback shop -e production`"),
        "{}",
        why["hint"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn environment_can_demand_a_pause_for_too_few_requests() {
    let server = Server::start().await;
    let created = server
        .done("/v1/environments", json!({ "name": "production", "pause_inconclusive": true }))
        .await;
    assert_eq!(created["pause_inconclusive"], true);
    server.done("/v1/environments/production/edit", json!({ "pause_inconclusive": false })).await;
    assert_eq!(server.get("/v1/environments/production").await.1["pause_inconclusive"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn environment_forbids_recording_until_an_edit_allows_it() {
    let server = Server::start().await;
    let wanted = json!({ "name": "production", "forbid_recording": true });
    assert_eq!(server.done("/v1/environments", wanted).await["forbid_recording"], true);
    for (edit, is_forbidden) in
        [(json!({ "min_bake": "1m" }), true), (json!({ "forbid_recording": false }), false)]
    {
        server.done("/v1/environments/production/edit", edit).await;
        let (_, shown) = server.get("/v1/environments/production").await;
        assert_eq!(shown["forbid_recording"], is_forbidden);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn split_of_an_aborted_canary_is_not_shown_after_a_rollback_to_an_older_release() {
    let server = second_release().await;
    carry_out(&server, "r2").await;
    release(&server, 3).await;
    server.done("/v1/rollouts", json!({ "pipeline": "shop", "environment": "production" })).await;
    start_or_reject(&server, "r3").await;
    server.done("/v1/rollbacks", json!({ "pipeline": "shop", "to": "shop@1" })).await;
    carry_out(&server, "r4").await;
    let deployment = server.get("/v1/deployments").await.1["items"][0].clone();
    assert_eq!((&deployment["stable"], &deployment["split"]), (&json!("shop@1"), &Value::Null));
}
