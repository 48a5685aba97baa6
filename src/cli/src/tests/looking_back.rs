//! Tests the commands that show the past: `swell status --at`, `swell changes`, and the commits in
//! `swell diff`.

use serde_json::json;

use super::{
    fake::{Fake, Reply, typed},
    leaves::fine,
    unhealthy::answering,
};
use crate::Exit;
use swell_pipeline_file::PipelineFile;

#[tokio::test]
async fn status_at_a_time_lists_placements_by_environment() {
    let placements = json!({ "items": [
        { "pipeline": "blog", "environment": "staging", "rollout": "r2", "summary": "blog@2" },
        { "pipeline": "shop", "environment": "production", "rollout": "r7", "summary": "wave 3 of 5, from shop@11 to shop@12" },
    ] });
    let server = answering(vec![("/v1/placements", placements)]).await;
    let said = typed(&server.addr, &["status", "--at", "1970-01-01 00:01"]).run().await;
    insta::assert_snapshot!(said.out, @r"
    ENVIRONMENT  PIPELINE  RELEASE                               ROLLOUT
    production   shop      wave 3 of 5, from shop@11 to shop@12  r7
    staging      blog      blog@2                                r2
    ");
    assert!(said.err.starts_with("at 1970-01-01 00:01:00 ("), "{said:?}");

    let said =
        typed(&server.addr, &["status", "--at", "1970-01-01 00:01", "shop", "--json"]).run().await;
    assert_eq!(said.json()["at"], 60_000);
    assert_eq!(server.seen()[1].query, "at=60000&pipeline=shop&limit=500");
    let said = typed(&server.addr, &["status", "--at", "9000-01-01"]).run().await;
    assert!(said.exit == Exit::Usage && said.err.contains("is in the future"), "{said:?}");
}

#[tokio::test]
async fn changes_are_listed_across_empty_pages_and_say_when_there_are_more() {
    let server = Fake::start(|seen| {
        let page = match seen.before % 3 {
            0 => json!({ "items": [{ "at": 9000, "by": "admin:ada", "summary": "production was frozen", "why": "a\nsale" }], "next": "9.0" }),
            1 => json!({ "items": [], "next": "5.0" }),
            _ => json!({ "items": [{ "at": 2000, "by": "developer:bo", "summary": "shop@12 was deployed" }] }),
        };
        Reply::Json(200, page)
    })
    .await;

    let said = typed(
        &server.addr,
        &["changes", "--until", "1970-01-03", "--by", "ada", "--pipeline", "shop"],
    )
    .run()
    .await;
    insta::assert_snapshot!(said.out, @r"
    WHEN                 WHO           WHAT                   WHY
    1970-01-01 00:00:09  admin:ada     production was frozen  a sale
    1970-01-01 00:00:02  developer:bo  shop@12 was deployed
    ");
    assert_eq!(said.err, "");
    assert_eq!(
        server.seen()[0].query,
        "only=changes&by=ada&pipeline=shop&since=86400000&until=172800000&order=newest&limit=101"
    );

    let said = typed(&server.addr, &["changes", "-n", "1", "--json"]).run().await;
    assert_eq!(
        (said.json()["items"].as_array().unwrap().len(), &said.json()["truncated"]),
        (1, &json!(true))
    );
    assert!(said.err.contains("only the newest 1 are listed"), "{said:?}");
    assert_eq!(
        typed(&server.addr, &["changes", "--since", "1h", "--until", "2h"]).run().await.exit,
        Exit::Usage
    );
}

#[tokio::test]
async fn search_for_changes_is_bounded_and_does_not_claim_that_there_are_none() {
    let server = answering(vec![("/v1/events", json!({ "items": [], "next": "7.0" }))]).await;
    let said = typed(&server.addr, &["changes"]).run().await;
    assert_eq!(
        (said.out.as_str(), server.seen().len()),
        ("no changes among the events that were searched\n", 40)
    );
    assert!(said.err.contains("older events were not searched"), "{said:?}");
}

#[tokio::test]
async fn diff_lists_added_and_dropped_commits_without_control_characters() {
    let server = Fake::start(|seen| match seen.query.as_str() {
        "from=shop%4011&to=shop%4012" => {
            let commit =
                json!({ "id": "0123456789abcdef", "author": "Eve\u{1b}[31m", "subject": "Fix\n\u{1b}]0;x\u{7}the cart" });
            Reply::Json(200, json!({ "commits": [commit] }))
        }
        "from=shop%4012&to=shop%4011" => Reply::Json(200, json!({ "commits": [] })),
        _ => fine(seen),
    })
    .await;

    insta::assert_snapshot!(typed(&server.addr, &["diff", "shop@11", "12"]).run().await.out, @r#"
    shop@11 -> shop@12
    ~ commit: "shop@11" -> "shop@12"

    shop@12 adds 1 commit:
    COMMIT        AUTHOR  SUBJECT
    0123456789ab  Eve     Fix the cart
    "#);

    let said = typed(&server.addr, &["diff", "shop@12", "11"]).run().await;
    assert!(said.out.contains("shop@11 drops 1 commit:") && !said.out.contains("adds"), "{said:?}");
    let commits =
        &typed(&server.addr, &["diff", "shop@12", "11", "--json"]).run().await.json()["commits"];
    assert_eq!(
        (&commits["added"], &commits["dropped"][0]["id"]),
        (&json!([]), &json!("0123456789abcdef"))
    );
}

#[tokio::test]
async fn diff_without_commits_says_why_and_shows_the_rest() {
    let server = Fake::start(|seen| match seen.path.ends_with("/commits") {
        true => Reply::Json(
            200,
            json!({ "commits": [], "more": false, "unavailable": "the repository is gone" }),
        ),
        false => fine(seen),
    })
    .await;

    for (other, why) in
        [("12", "the repository is gone"), ("blog@2", "the releases are of different pipelines")]
    {
        let said = typed(&server.addr, &["diff", "shop@11", other]).run().await;
        assert_eq!(said.exit, Exit::Done);
        assert!(
            said.out.contains("~ commit")
                && said.out.ends_with(&format!("commits are not listed: {why}\n")),
            "{said:?}"
        );
    }
}

#[tokio::test]
async fn release_with_a_pipeline_file_as_the_server_writes_it_is_understood() {
    let text = r#"
        [build]
        run = "make"
        memory = "4GiB"
        [test]
        run = "make test"
        [service.app]
        command = ["bin/app"]
        env = { LOG = "info" }
        [deploy.production]
        auto = ["main"]
    "#;

    let file: PipelineFile = toml::from_str(text).unwrap();
    let server = answering(vec![(
        "/v1/releases/shop@12",
        json!({ "id": "shop@12", "pipeline": "shop", "file": file }),
    )])
    .await;
    let said = typed(&server.addr, &["diff", "shop@11", "12"]).run().await;
    assert!(said.out.contains("+ service.app.env.LOG = \"info\""), "{said:?}");
}
