//! Tests what commands print when a release does not reach its targets, or is not healthy there.

use serde_json::{Value, json};

use super::{
    fake::{Fake, Reply, typed},
    fixtures::overview,
    leaves::fine,
};
use crate::Exit;

/// A server that gives these answers at their paths, and on which all other requests succeed.
pub async fn answering(answers: Vec<(&'static str, Value)>) -> Fake {
    Fake::start(move |seen| match answers.iter().find(|(path, _)| *path == seen.path) {
        Some((_, answer)) => Reply::Json(200, answer.clone()),
        None => fine(seen),
    })
    .await
}

#[tokio::test]
async fn forced_promotion_fails_while_its_targets_are_not_healthy() {
    let recovered =
        json!({ "total": 2, "versions": [{ "release": "shop@12", "targets": 2, "healthy": 2 }] });
    let cases = [
        ("overridden", json!({ "changing": 2 }), Value::Null, Exit::Failed),
        ("overridden", json!({ "changing": 2 }), recovered, Exit::Done),
        ("overridden", json!({ "healthy": 1, "left_out": 1 }), Value::Null, Exit::Done),
        // The one failed target is within `max_failures`.
        ("pass", json!({ "healthy": 1, "failed": 1 }), Value::Null, Exit::Done),
    ];

    for (verdict, counts, health, exit) in cases {
        let rollout = json!({
            "id": "r7", "release": "shop@12", "state": "deployed", "ended": true, "total": 2, "counts": counts, "health": health,
            "verdicts": [{ "gate": "convergence", "verdict": verdict }],
        });
        let server = answering(vec![
            ("/v1/rollouts/r7", rollout.clone()),
            ("/v1/rollouts/r7/promote", rollout),
        ])
        .await;
        for words in
            [&["status", "r7", "--watch"][..], &["promote", "r7", "--force", "--why", "urgent"]]
        {
            let said = typed(&server.addr, words).run().await;
            assert_eq!(said.exit, exit, "{words:?} {verdict}: {said:?}");
        }
    }
}

#[tokio::test]
async fn failed_first_deploy_is_named_with_its_rollout() {
    let deployments = json!({ "items": [{
        "environment": "production", "pipeline": "shop", "health": { "state": "stopped", "summary": "0 of 0 targets healthy" },
        "history": [{ "release": "shop@1", "rollout": "r7", "end": "rolled-back" }],
    }] });
    let conditions = json!({ "items": [{
        "kind": "first-deploy-failed", "failure": true,
        "summary": "shop does not run in production", "remedy": "run `swell why r7`",
    }] });
    let server = answering(vec![
        ("/v1/conditions", conditions),
        ("/v1/overview", overview(&deployments["items"], json!({}))),
        ("/v1/deployments", deployments),
    ])
    .await;

    let expected = "shop does not run in production: its first deploy, of shop@1, did not succeed\n  details: swell why r7\n";
    for words in [&["status"][..], &["why", "shop"]] {
        let said = typed(&server.addr, words).run().await;
        assert!(said.out.contains(expected), "{words:?}: {said:?}");
    }

    let said = typed(&server.addr, &["doctor"]).run().await;
    assert_eq!(said.exit, Exit::Failed);
    assert!(
        said.out.contains("first-deploy-failed: shop does not run in production")
            && said.out.contains("`swell why r7`"),
        "{said:?}"
    );
}

#[tokio::test]
async fn skipped_automatic_deploy_is_shown_until_its_release_is_deployed() {
    let events = json!({ "items": [
        { "kind": "release.created" },
        { "kind": "release.deploy-skipped", "why": "secret `db` is not set", "data": { "environment": "production" } },
    ] });
    let expected = "shop@12 was not deployed to production automatically: secret `db` is not set\n";
    for (stable, is_shown) in [("shop@11", true), ("shop@12", false)] {
        let server = answering(vec![
            ("/v1/events", events.clone()),
            ("/v1/pipelines/shop", json!({ "name": "shop", "newest_release": "shop@12" })),
            ("/v1/why/b3", json!({ "id": "b3", "build": { "id": "b3", "release": "shop@12" } })),
            ("/v1/deployments", json!({ "items": [{ "environment": "production", "pipeline": "shop", "stable": stable }] })),
        ])
        .await;
        for command in ["status", "why"] {
            for id in ["shop", "b3", "shop@12"] {
                let said = typed(&server.addr, &[command, id]).run().await;
                assert_eq!(
                    (said.exit, said.out.contains(expected)),
                    (Exit::Done, is_shown),
                    "{command} {id}: {said:?}"
                );
            }
        }

        let mut asked = server.seen_at("GET", "/v1/events");
        // Ignore the request for the build's first event, which only determines where the search
        // starts.
        asked.retain(|seen| seen.query != "subject=build%2Fb3&limit=1");
        assert!(asked.iter().all(|seen| seen.query.contains("subject=release%2Fshop%4012")));
    }
}

#[tokio::test]
async fn overview_names_the_release_that_a_rollback_leaves() {
    let deployments = json!([{ "pipeline": "shop", "stable": "shop@11", "rollout": "r7" }]);
    let rest =
        json!({ "rollouts": [{ "id": "r7", "release": "shop@12", "state": "rolling-back" }] });
    let server = answering(vec![("/v1/overview", overview(&deployments, rest))]).await;
    let said = typed(&server.addr, &["status"]).run().await;
    assert!(said.out.contains("r7 rolling-back from shop@12"), "{said:?}");
}

#[tokio::test]
async fn overview_says_who_froze_an_environment_and_why() {
    let frozen =
        json!({ "name": "production", "frozen": { "by": "admin:ada", "why": "holidays" } });
    let server = answering(vec![(
        "/v1/overview",
        json!({ "environments": [{ "name": "staging", "frozen": null }, frozen] }),
    )])
    .await;
    let said = typed(&server.addr, &["status"]).run().await;
    assert!(
        said.out.contains("production is frozen by admin:ada: holidays")
            && !said.out.contains("staging"),
        "{said:?}"
    );
}

#[tokio::test]
async fn name_in_place_of_an_id_is_answered_with_where_to_find_the_id() {
    let server = answering(Vec::new()).await;
    for command in ["abort", "pause", "promote"] {
        let said = typed(&server.addr, &[command, "shop"]).run().await;
        assert_eq!(said.exit, Exit::Usage);
        assert!(said.err.contains("`swell status` shows those in progress"), "{said:?}");
    }
}

#[tokio::test]
async fn events_of_a_release_are_searched_only_from_its_build_on() {
    let server =
        answering(vec![("/v1/releases/shop@12", json!({ "id": "shop@12", "build": "b3" }))]).await;
    typed(&server.addr, &["status", "shop@12"]).run().await;
    let asked = server.seen_at("GET", "/v1/events");
    let of_release = asked.iter().find(|seen| seen.query.contains("subject=release")).unwrap();
    assert!(of_release.query.contains("after=4.0"), "{asked:?}");
}

#[tokio::test]
async fn search_of_a_long_history_ends_and_says_what_it_left_out() {
    let server = Fake::start(|seen| match seen.path.as_str() {
        "/v1/rollouts" | "/v1/events" => Reply::Json(200, json!({ "items": [], "next": "7.0" })),
        _ => fine(seen),
    })
    .await;
    let said = typed(&server.addr, &["history", "--env", "production"]).run().await;
    assert!(
        said.exit == Exit::Done && said.err.contains("older entries were not searched"),
        "{said:?}"
    );
    assert_eq!(server.seen_at("GET", "/v1/rollouts").len(), 40);

    let said =
        typed(&server.addr, &["events", "--subject", "runner/", "--after", "0.0"]).run().await;
    assert!(said.exit == Exit::Done && said.err.contains("--after 7.0"), "{said:?}");
}
