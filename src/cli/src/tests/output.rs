//! Text output: tables, errors with suggestions, plans and rollbacks.

use serde_json::json;

use super::{
    fake::{Fake, Reply, typed, typed_with},
    fixtures::{complete, overview},
    leaves::fine,
};
use crate::Exit;

fn now_ms() -> u64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as u64
}

#[tokio::test]
async fn overview_shows_releases_open_rollouts_and_builds() {
    let ago = now_ms() - 2 * 3_600_000 - 30_000;
    let deployments = json!([
        {
            "environment": "production", "pipeline": "shop", "stable": "shop@11", "rollout": "r7",
            "history": [{ "release": "shop@11", "rollout": "r6", "end": "deployed", "at": ago }],
            "quarantined": [{ "release": "shop@10" }],
            "health": {
                "state": "healthy", "healthy": 6, "total": 6,
                "versions": [
                    { "release": "shop@12", "targets": 1, "healthy": 1 },
                    { "release": "shop@11", "targets": 5, "healthy": 5 },
                ],
            },
        },
        {
            "environment": "production", "pipeline": "billing", "stable": "billing@3", "next": "r8",
            "health": {
                "state": "down", "total": 6, "restarts": 37, "summary": "0 of 6 targets healthy",
                "failure": { "target": "web-1", "reason": "it ended" },
            },
        },
    ]);

    let rest = json!({
        "rollouts": [{ "id": "r7", "release": "shop@12", "state": "canary-check", "waits_for": "the bake: 40s of 5m" }],
        "builds": [
            { "id": "b9", "pipeline": "shop", "commit": "0123456789012345", "state": "queued", "waits_for": "a runner", "created_at": ago },
        ],
    });
    let server = Fake::start(move |_| Reply::Json(200, overview(&deployments, rest.clone()))).await;
    let said = typed(&server.addr, &["status"]).run().await;

    insta::assert_snapshot!(said.out, @r"
    ENVIRONMENT  PIPELINE  RELEASE                   HEALTH       REQ/MIN  ERRORS  RESTARTS  IN PROGRESS                                                  LAST ROLLOUT     QUARANTINED
    production   billing   billing@3                 down 0/6     -        -       37        r8                                                           -                -
    production   shop      shop@12 (1), shop@11 (5)  healthy 6/6  -        -       0         r7 canary-check to shop@12, waiting for the bake: 40s of 5m  deployed 2h ago  shop@10

    billing in production is down: 0 of 6 targets healthy
      web-1: it ended
      details: swell why billing

    BUILD  PIPELINE  COMMIT        STATE   WAITING FOR  REQUESTED
    b9     shop      012345678901  queued  a runner     2h ago
    ");
    assert_eq!(server.seen().len(), 1, "however many environments there are");
}

#[tokio::test]
async fn log_as_json_is_printed_before_it_ends() {
    for (what, schema) in [("b3", "LogLine"), ("shop", "ServiceLogEntry")] {
        let lines = format!("{}\n{{\"te", complete(schema, json!({ "text": "first" })));
        let chunks: Vec<String> = lines.split_inclusive("fir").map(str::to_owned).collect();
        let server = Fake::start(move |_| Reply::Stream(chunks.clone(), true)).await;
        let running = typed(&server.addr, &["logs", what, "--json"]);
        let out = running.out();
        tokio::select! {
            said = running.run() => panic!("the log has not ended: {said:?}"),
            () = super::fake::until("its first line is printed", || out.text().contains("first")) => {}
        }
    }
}

#[tokio::test]
async fn history_lists_builds_and_rollouts_newest_first() {
    let now = now_ms();
    let server = Fake::start(move |seen| {
        Reply::Json(200, match seen.path.as_str() {
            "/v1/builds" => json!({ "items": [{
                "id": "b3", "pipeline": "shop", "commit": "0123456789012345", "git_ref": "refs/heads/main", "state": "ready-to-deploy",
                "release": "shop@12", "by": "developer:ada", "created_at": now - 7_230_000,
            }] }),
            _ => json!({ "items": [{
                "id": "r7", "pipeline": "shop", "environment": "production", "release": "shop@12", "purpose": "deploy",
                "state": "deployed", "by": "system:deploy", "created_at": now - 3_630_000,
            }] }),
        })
    })
    .await;

    let said = typed(&server.addr, &["history", "shop"]).run().await;
    insta::assert_snapshot!(said.out, @r"
    ID  AGE     ACTION                   STATE            RELEASE  REF/ENV     BY
    r7  1h ago  deploy shop              deployed         shop@12  production  system:deploy
    b3  2h ago  build shop 012345678901  ready-to-deploy  shop@12  main        developer:ada
    ");
}

#[tokio::test]
async fn plan_exit_code_tells_whether_something_would_change() {
    let server = Fake::start(|seen| match seen.path.as_str() {
        "/v1/plans" => {
            let stable = if seen.body["release"] == "shop@11" { "shop@11" } else { "shop@10" };
            Reply::Json(200, json!({ "release": "shop@11", "stable": stable, "environment": "production", "purpose": "deploy" }))
        }
        _ => fine(seen),
    })
    .await;
    assert_eq!(typed(&server.addr, &["plan", "shop"]).run().await.exit, Exit::Changes);
    assert_eq!(
        typed(&server.addr, &["plan", "shop", "--release", "11"]).run().await.exit,
        Exit::Done
    );
}

#[tokio::test]
async fn secret_for_a_pipeline_without_a_use_names_the_missing_flags() {
    let server = Fake::start(fine).await;
    let said = typed(&server.addr, &["secret", "set", "db", "--keep-value", "--pipeline", "shop"])
        .run()
        .await;
    assert_eq!(said.exit, Exit::Usage);
    assert!(said.err.contains("add --builds, --services, --webhooks or --host"), "{}", said.err);
}

#[tokio::test]
async fn rollback_to_the_stable_release_names_it_once() {
    let server = Fake::start(|seen| match seen.path.as_str() {
        "/v1/plans" => Reply::Json(
            200,
            json!({ "release": "shop@11", "stable": "shop@11", "environment": "production" }),
        ),
        _ => fine(seen),
    })
    .await;
    let said = typed(&server.addr, &["rollback", "shop"]).run().await;
    assert!(said.err.starts_with("rolling back production to shop@11\n"), "{}", said.err);
}

#[tokio::test]
async fn rollback_names_release_before_start_and_refuses_ambiguous_environment() {
    let server = Fake::start(|seen| match (seen.method.as_str(), seen.path.as_str()) {
        (_, "/v1/plans") => Reply::Json(
            200,
            json!({ "release": "shop@11", "stable": "shop@12", "environment": "production" }),
        ),
        _ => fine(seen),
    })
    .await;
    let said = typed(&server.addr, &["rollback", "shop", "--why", "errors"]).run().await;
    assert!(
        said.err.starts_with("rolling back production from shop@12 to shop@11\n"),
        "{}",
        said.err
    );
    let asked = &server.seen_at("POST", "/v1/rollbacks")[0].body;
    assert_eq!(
        *asked,
        json!({ "pipeline": "shop", "environment": "production", "to": "shop@11", "why": "errors" })
    );

    let ambiguous = json!({
        "status": 409, "code": "ambiguous", "detail": "shop runs in 2 environments: production, staging",
        "hint": "say which: --env production", "choices": ["production", "staging"],
    });
    let server = Fake::start(move |seen| match seen.path.as_str() {
        "/v1/plans" => Reply::Json(409, ambiguous.clone()),
        _ => fine(seen),
    })
    .await;
    for words in [&["rollback", "shop"][..], &["plan", "shop", "--rollback"]] {
        let said = typed(&server.addr, words).run().await;
        assert_eq!(said.exit, Exit::Usage);
        insta::allow_duplicates! {
            insta::assert_snapshot!(said.err, @r"
            error[ambiguous]: shop runs in 2 environments: production, staging
              hint: say which: --env production
            ");
        }
    }
    assert!(server.seen_at("POST", "/v1/rollbacks").is_empty());
    assert!(
        server.seen().iter().all(|seen| seen.path == "/v1/plans"),
        "the server knows where the pipeline runs"
    );
}

#[tokio::test]
async fn unknown_name_is_refused_with_suggestion_of_same_kind() {
    let server = Fake::start(|seen| match (seen.method.as_str(), seen.path.as_str()) {
        ("GET", "/v1/pipelines") => Reply::Json(200, json!({ "items": [{ "name": "shop" }, { "name": "billing" }] })),
        ("GET", "/v1/builds" | "/v1/rollouts") => Reply::Json(200, json!({ "items": [] })),
        (_, "/v1/rollouts") => {
            let detail = "there is no release/shop@99";
            let problem =
                json!({ "code": "not_found", "detail": detail, "hint": "`swell history`", "subject": "release/shop@99" });
            Reply::Json(404, problem)
        }
        _ => {
            let detail = "there is no pipeline/shpo";
            let problem =
                json!({ "code": "not_found", "detail": detail, "hint": "`swell pipeline ls`", "subject": "pipeline/shpo" });
            Reply::Json(404, problem)
        }
    })
    .await;

    let said =
        typed(&server.addr, &["deploy", "shop", "--env", "shop", "--release", "99"]).run().await;
    assert!(
        !said.err.contains("did you mean"),
        "a release is not answered with a pipeline: {}",
        said.err
    );

    for words in
        [&["history", "shpo"][..], &["plan", "shpo", "--env", "production"], &["rollback", "shpo"]]
    {
        let said = typed(&server.addr, words).run().await;
        assert_eq!(said.exit, Exit::Usage, "{words:?}");
        assert!(said.err.contains("did you mean `shop`?"), "{words:?}: {}", said.err);
    }

    let said = typed(&server.addr, &["build", "shpo"]).run().await;
    assert_eq!(said.exit, Exit::Usage);
    insta::assert_snapshot!(said.err, @r"
    error[not_found]: there is no pipeline/shpo
      hint: did you mean `shop`?
    ");
}

#[tokio::test]
async fn file_on_which_every_build_fails_is_not_called_valid() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("swell.toml");
    let validate = async |text: &str| {
        std::fs::write(&file, text).unwrap();
        typed("http://127.0.0.1:9", &["validate", file.to_str().unwrap()]).run().await
    };
    let said = validate("[task.report]\ncommand = [\"bin/report\"]\ncron = \"nightly\"\n").await;
    assert_eq!(said.exit, Exit::Usage);
    assert!(
        said.out.contains("is not a cron expression") && !said.out.contains("is valid"),
        "{}",
        said.out
    );

    let said = validate("[build]\nrun = \"make\"\n").await;
    assert_eq!(said.exit, Exit::Done);
    assert!(said.out.contains("builds need a [package] section"), "{}", said.out);
}

#[tokio::test]
async fn freeze_without_reason_is_refused_with_command_to_run() {
    let server = Fake::start(fine).await;
    let said = typed(&server.addr, &["env", "freeze", "staging"]).run().await;
    assert_eq!(said.exit, Exit::Usage);
    assert!(
        said.err.contains("--why is required")
            && said.err.contains("`swell env freeze staging --why TEXT`"),
        "{}",
        said.err
    );
    assert!(server.seen_at("POST", "/v1/environments/staging/freeze").is_empty());
}

#[tokio::test]
async fn why_says_that_a_build_failed_only_where_its_attempt_ended_it() {
    for (state, has_failed) in [("queued", false), ("canceled", false), ("exhausted", true)] {
        let server = Fake::start(move |_| {
            let attempts = json!([{ "number": 1, "failure": { "reason": "runner r1 is gone" } }]);
            Reply::Json(200, json!({ "id": "b3", "build": { "id": "b3", "state": state, "attempts": attempts } }))
        })
        .await;
        let said = typed(&server.addr, &["why", "b3"]).run().await;
        assert_eq!(
            said.out.contains("b3 failed: runner r1 is gone"),
            has_failed,
            "{state}: {}",
            said.out
        );
    }
}

#[tokio::test]
async fn status_of_a_blocked_rollout_says_what_blocks_it() {
    let server = Fake::start(|_| {
        Reply::Json(
            200,
            json!({ "id": "r7", "state": "blocked", "waits_for": "it waits for its plan" }),
        )
    })
    .await;
    let said = typed(&server.addr, &["status", "r7"]).run().await;
    let is_reason = |line: &str| {
        line.trim_start().starts_with("blocked") && line.ends_with("it waits for its plan")
    };
    assert!(said.out.lines().any(is_reason) && !said.out.contains("waiting for"), "{}", said.out);
}

#[tokio::test]
async fn build_that_is_being_canceled_says_so() {
    let server = Fake::start(|_| {
        let build =
            json!({ "id": "b54", "pipeline": "shop", "state": "building", "cancel_requested": true, "waits_for": "the runner" });
        Reply::Json(200, build)
    })
    .await;
    let said = typed(&server.addr, &["abort", "b54", "--why", "wrong branch"]).run().await;
    assert_eq!(
        server.seen_at("POST", "/v1/builds/b54/cancel")[0].body,
        json!({ "why": "wrong branch" })
    );
    assert!(
        said.out.contains("b54") && said.out.contains("is being canceled; waiting for the runner"),
        "{}",
        said.out
    );
}

#[tokio::test]
async fn invalid_pipeline_file_is_shown_with_caret() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("swell.toml");
    std::fs::write(&file, "[build]\nmemroy = \"4GiB\"\n").unwrap();
    let said = typed("http://127.0.0.1:9", &["validate", file.to_str().unwrap()]).run().await;
    assert_eq!(said.exit, Exit::Usage);
    assert!(said.out.contains("2 | memroy = \"4GiB\"\n  | ^^^^^^\n"), "{}", said.out);
    assert!(said.out.contains("did you mean `memory`?"), "{}", said.out);
    let said =
        typed("http://127.0.0.1:9", &["validate", "--json", file.to_str().unwrap()]).run().await;
    assert_eq!(
        (&said.json()["valid"], &said.json()["problems"][0]["line"]),
        (&json!(false), &json!(2))
    );
}

#[tokio::test]
async fn artifact_upload_starts_with_pipeline_file_and_is_retried_whole() {
    let folder = tempfile::tempdir().unwrap();
    let text = "[service.app]\ncommand = [\"bin/app\"]\n";
    std::fs::write(folder.path().join("swell.toml"), text).unwrap();
    let file = folder.path().join("swell.toml").display().to_string();

    // The first try loses its connection, so the second must send everything again.
    let server = Fake::start(|seen| if seen.before == 0 { Reply::Cut } else { fine(seen) }).await;
    let commit = "0123456789012345678901234567890123456789";
    let words = [
        "artifact",
        "push",
        "shop",
        "/out",
        "--commit",
        commit,
        "--file",
        &file,
        "--ref",
        "refs/heads/main",
    ];

    let vars = [("SWELL_TOKEN", "swell_developer_1"), ("SOURCE_DATE_EPOCH", "1700000000")];
    let said = typed_with(&server.addr, &words, &vars).run().await;
    assert_eq!(said.exit, Exit::Done, "{}", said.err);
    let sent = server.seen_at("POST", "/v1/pipelines/shop/artifacts");
    assert_eq!(sent.len(), 2);
    assert_eq!(sent[1].body, json!(format!("{text}</out 1700000000>")));
    assert_eq!(
        sent[1].query,
        format!("commit={commit}&ref=refs%2Fheads%2Fmain&file_bytes={}", text.len())
    );
}

#[tokio::test]
async fn digest_prefix_must_be_unique() {
    let digest = |digits: &str| format!("sha256:{}", digits.repeat(32));
    let listed = move |found: &[&str]| {
        let items: Vec<_> =
            found.iter().map(|digits| json!({ "digest": digest(digits) })).collect();
        Reply::Json(200, json!({ "items": items }))
    };
    let server = Fake::start(move |seen| match seen.query.as_str() {
        "prefix=abab&limit=2" => listed(&["ab"]),
        "prefix=acac&limit=2" => listed(&["ac", "ad"]),
        "prefix=ffff&limit=2" => listed(&[]),
        _ => fine(seen),
    })
    .await;

    let said = typed(&server.addr, &["artifact", "show", "ABAB"]).run().await;
    assert_eq!(said.exit, Exit::Done, "{}", said.err);
    assert!(said.out.contains(&"ab".repeat(32)));
    for (word, code) in
        [("a", "usage"), ("acac", "ambiguous"), ("ffff", "not_found"), ("zzzz", "usage")]
    {
        let said = typed(&server.addr, &["artifact", "show", word]).run().await;
        assert!(said.err.contains(code) && said.exit == Exit::Usage, "{word}: {}", said.err);
    }
}

#[tokio::test]
async fn list_is_whole_or_says_that_it_is_not() {
    let server = Fake::start(|seen| {
        let number = |name: &str| {
            seen.query.split('&').find_map(|pair| pair.strip_prefix(name)?.parse::<usize>().ok())
        };
        let first = number("cursor=").unwrap_or(0);
        let end = (first + number("limit=").unwrap()).min(2000);
        let items: Vec<_> =
            (first..end).map(|index| json!({ "name": format!("n{index}") })).collect();
        Reply::Json(200, json!({ "items": items, "next": (end < 2000).then(|| end.to_string()) }))
    })
    .await;

    let lists: [(&[&str], usize); 6] = [
        (&["pipeline", "ls"], 2000),
        (&["repo", "ls"], 2000),
        (&["fleet", "ls"], 1000),
        (&["fleet", "ls", "-n", "2000"], 2000),
        (&["secret", "ls", "-n", "1999"], 1999),
        (&["token", "ls", "-n", "3"], 3),
    ];

    for (words, listed) in lists {
        let said = typed(&server.addr, &[words, &["--json"]].concat()).run().await;
        assert_eq!(
            said.json()["items"].as_array().map(Vec::len),
            Some(listed),
            "{words:?}: {}",
            said.err
        );
        assert_eq!(
            said.err.contains(&format!("only the first {listed} are listed")),
            listed < 2000,
            "{words:?}: {}",
            said.err
        );
    }
}

#[tokio::test]
async fn list_that_never_ends_fails() {
    let server = Fake::start(|_| Reply::Json(200, json!({ "items": [], "next": "again" }))).await;
    let said = typed(&server.addr, &["pipeline", "ls"]).run().await;
    assert!(
        said.err.contains("the list /v1/pipelines does not end after 1000 pages"),
        "{}",
        said.err
    );
}

#[tokio::test]
async fn events_beyond_one_page_are_listed_once_and_up_to_the_newest() {
    let server = Fake::start(|seen| {
        if seen.path == "/v1/cluster" {
            return Reply::Json(200, json!({ "last_event": "1200.0" }));
        }
        let number = |name: &str| -> Option<u64> {
            seen.query
                .split('&')
                .find_map(|pair| pair.strip_prefix(name))?
                .trim_end_matches(".0")
                .parse()
                .ok()
        };
        let before = number("after=").xor(number("cursor=")).unwrap();
        let last = (before + number("limit=").unwrap()).min(1200);
        let items: Vec<_> =
            (before + 1..=last).map(|index| json!({ "seq": format!("{index}.0") })).collect();
        Reply::Json(
            200,
            json!({ "items": items, "next": (last < 1200).then(|| format!("{last}.0")) }),
        )
    })
    .await;

    for (words, first) in [
        (&["events", "-n", "1100", "--json"][..], 101),
        (&["events", "-n", "1100", "--json", "--after", "7.0"], 8),
    ] {
        let said = typed(&server.addr, words).run().await;
        let expected: Vec<_> = (first..first + 1100)
            .map(|index| complete("EventView", json!({ "seq": format!("{index}.0") })))
            .collect();
        assert_eq!(said.json()["items"], json!(expected), "{words:?}");
    }
}

#[tokio::test]
async fn repository_with_more_refs_than_are_shown_says_how_many() {
    let refs = json!([{ "name": "refs/heads/main", "commit": "0123456789012345" }]);
    let server = Fake::start(move |_| {
        Reply::Json(200, json!({ "name": "shop", "ref_count": 1500, "refs": refs }))
    })
    .await;
    let said = typed(&server.addr, &["repo", "show", "shop"]).run().await;
    assert!(said.out.contains("and 1499 more"), "{}{}", said.out, said.err);
}
