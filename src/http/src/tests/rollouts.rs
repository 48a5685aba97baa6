//! Tests the path from a pushed artifact to a rollout and a rollback, as a user takes it.

use std::sync::atomic::{AtomicU64, Ordering};

use reqwest::{Method, StatusCode};
use serde_json::json;

use super::*;
use swell_records::{
    build::{AttemptEnd, BuildAction, Resources},
    fleet::{
        FleetAction,
        observation::{AssignedBy, Progress, Report, ReportOrigin, TargetReports},
    },
    gate::Gate,
    rollout::{Rollout, RolloutAction, RolloutHead, Verdict},
    tables::{ReadTables, key},
};
use swell_rules::{
    rollout::decide,
    testing::{FILE, evidence, info},
};
use swell_values::{
    digest::Digest,
    ids::{AgentId, ReleaseId, RolloutId},
    testing::name,
    units::Timestamp,
};
use swell_wire::build::messages::LogChunk;

/// A pipeline `shop`, an environment `production` with `count` connected targets.
async fn fleet(count: u32) -> Server {
    fleet_with(Options::default(), count).await
}

/// Like `fleet`, on a server with these options.
pub async fn fleet_with(options: Options, count: u32) -> Server {
    let server = Server::with(options).await;
    server.pipeline("shop").await;
    server
        .done(
            "/v1/environments",
            json!({ "name": "production", "selector": { "tier": "production" } }),
        )
        .await;

    for number in 0..count {
        server.apply(FleetAction::Join { info: of_tier(number, "production") }).await;
    }
    server
        .apply(FleetAction::RecordPresence {
            server: 1,
            connected: (0..count).collect(),
            disconnected: Default::default(),
        })
        .await;
    server
}

/// A target that an environment selects by its tier.
fn of_tier(number: u32, tier: &str) -> swell_records::fleet::TargetInfo {
    swell_records::fleet::TargetInfo {
        labels: [("tier".to_owned(), tier.to_owned())].into(),
        ..info(number)
    }
}

/// Pushes an artifact, and returns the response's status and body.
pub async fn push(
    server: &Server,
    number: u32,
    file: &str,
    archive: Vec<u8>,
) -> (StatusCode, Value) {
    let path =
        format!("/v1/pipelines/shop/artifacts?commit={number:040x}&file_bytes={}", file.len());
    let body = [file.as_bytes(), &archive].concat();
    answer(server.request(Method::POST, &path, Role::Developer).body(body)).await
}

pub async fn release(server: &Server, number: u32) -> String {
    let archive = packed(server.dir.path(), &format!("release {number}"));
    let (status, build) = push(server, number, FILE, archive).await;
    assert_eq!(status, StatusCode::CREATED, "{build}");
    assert_eq!((&build["state"], &build["cause"]), (&json!("ready-to-deploy"), &json!("import")));
    build["release"].as_str().unwrap().to_owned()
}

/// Plans a rollout and begins it, as its actor would.
pub async fn start_or_reject(server: &Server, id: &str) -> Value {
    let view = server.node.view();
    let rollout: RolloutHead = view.get(&key(id.parse::<RolloutId>().unwrap().0)).unwrap().unwrap();
    let action = decide::start_or_reject(&view, &rollout, Digest::of(id.as_bytes())).unwrap();
    server.apply(action).await;
    server.get(&format!("/v1/rollouts/{id}")).await.1
}

/// Drives a rollout to its end, as its actor would, with every target healthy immediately.
pub async fn carry_out(server: &Server, id: &str) {
    start_or_reject(server, id).await;
    while server.get(&format!("/v1/rollouts/{id}")).await.1["ended"] == false {
        pass_step(server, id).await;
    }
}

/// Passes the present step of a rollout, after its checks.
pub async fn pass_step(server: &Server, id: &str) {
    let rollout = Rollout::load(&server.node.view(), id.parse().unwrap()).unwrap().unwrap();
    if rollout.gate == Gate::Convergence {
        let targets = &rollout.plan.waves[rollout.wave as usize].targets;
        let left_out = Default::default();
        server
            .apply(RolloutAction::AssignTargets {
                rollout: rollout.id,
                targets: targets.clone(),
                left_out,
            })
            .await;
        let report = |target| TargetReports {
            target,
            origin: next_origin(target),
            reports: vec![healthy(rollout.id, &rollout.release)],
        };
        server
            .apply(FleetAction::RecordReports { targets: targets.iter().map(report).collect() })
            .await;
    }

    for gate in rollout.pending.iter().chain([&rollout.gate]) {
        server.apply(rollout.verdict_of(*gate, Verdict::Pass, evidence(Verdict::Pass))).await;
    }
}

/// Returns a report origin for the target's only agent that is newer than any before.
pub fn next_origin(target: u32) -> ReportOrigin {
    static SEQUENCE: AtomicU64 = AtomicU64::new(1);
    let sequence = SEQUENCE.fetch_add(1, Ordering::Relaxed);
    ReportOrigin { agent: AgentId(format!("agent-{target}")), incarnation: 1, sequence }
}

pub fn healthy(rollout: RolloutId, release: &ReleaseId) -> Report {
    Report {
        pipeline: name("shop"),
        environment: "production".parse().unwrap(),
        release: Some(release.clone()),
        assigned_by: Some(AssignedBy::Change(rollout)),
        progress: Progress::Healthy,
        serving: true,
        instances: Vec::new(),
        failure: None,
        switch: None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_artifact_becomes_release_and_is_served() {
    let server = fleet(1).await;
    let release = release(&server, 1).await;
    let (_, shown) = server.get(&format!("/v1/releases/{release}")).await;
    assert_eq!(shown["file"]["service"]["web"]["command"], json!(["bin/web"]));
    let digest = shown["artifact"].as_str().unwrap();
    let (_, artifact) = server.get(&format!("/v1/artifacts/{digest}")).await;
    let (_, manifest) = answer(server.request(
        Method::GET,
        &format!("/v1/artifacts/{digest}/manifest"),
        Role::Viewer,
    ))
    .await;
    assert_eq!(
        (&manifest["digest"], &manifest["size"]),
        (&artifact["digest"], &artifact["size_bytes"])
    );
    let digits = digest.trim_start_matches("sha256:");
    for (prefix, count) in [
        (&digits[..4], 1),
        (&digits[..63], 1),
        ("", 1),
        (if digits.starts_with('f') { "0" } else { "f" }, 0),
    ] {
        let (_, found) = server.get(&format!("/v1/artifacts?prefix={prefix}")).await;
        assert_eq!(found["items"].as_array().unwrap().len(), count, "{prefix}");
    }
    assert_eq!(
        server.get(&format!("/v1/artifacts?prefix={digits}")).await.0,
        StatusCode::BAD_REQUEST
    );
    let path = format!("/v1/artifacts/{digest}/content");
    for path in [path.clone(), path.replace("content", "manifest")] {
        assert_eq!(
            answer(server.request(Method::GET, &path, Role::Agent)).await.0,
            StatusCode::FORBIDDEN,
            "it is not deployed"
        );
    }
    let part = server
        .request(Method::GET, &path, Role::Viewer)
        .header("range", "bytes=0-3")
        .send()
        .await
        .unwrap();
    assert_eq!(part.status(), StatusCode::PARTIAL_CONTENT);
    assert_eq!(
        part.bytes().await.unwrap().as_ref(),
        [0x28, 0xb5, 0x2f, 0xfd],
        "Zstandard's magic number"
    );

    let (status, body) = push(&server, 2, "[service.web]\ncomand = []\n", Vec::new()).await;
    assert_problem(status, &body, "invalid_file");
    let (status, body) = push(&server, 2, FILE, b"no archive".to_vec()).await;
    assert_problem(status, &body, "not_an_archive");
}

#[tokio::test(flavor = "multi_thread")]
async fn import_of_the_same_archive_replaces_a_manifest_that_was_lost() {
    let server = fleet(1).await;
    let release_id = release(&server, 1).await;
    let (_, shown) = server.get(&format!("/v1/releases/{release_id}")).await;
    let path = format!("/v1/artifacts/{}", shown["artifact"].as_str().unwrap());
    for is_damaged in [true, false] {
        let (_, artifact) = server.get(&path).await;
        let manifest = artifact["manifest"].as_str().unwrap().trim_start_matches("sha256:");
        let object =
            server.dir.path().join("content/objects").join(&manifest[..2]).join(&manifest[2..]);
        if is_damaged {
            std::fs::write(object, "rotten").unwrap()
        } else {
            std::fs::remove_file(object).unwrap()
        }
        release(&server, 1).await;
        let (status, manifest) =
            answer(server.request(Method::GET, &format!("{path}/manifest"), Role::Viewer)).await;
        assert_eq!(
            (status, &manifest["digest"]),
            (StatusCode::OK, &artifact["digest"]),
            "damaged: {is_damaged}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_copy_of_an_artifact_is_set_aside_and_not_served() {
    let server = fleet(1).await;
    let release = release(&server, 1).await;
    let (_, shown) = server.get(&format!("/v1/releases/{release}")).await;
    let digest = shown["artifact"].as_str().unwrap();
    let content = server.dir.path().join("content");
    let digits = digest.trim_start_matches("sha256:");
    let object = content.join("objects").join(&digits[..2]).join(&digits[2..]);
    std::fs::File::options().write(true).open(object).unwrap().set_len(8).unwrap();

    let request =
        server.request(Method::GET, &format!("/v1/artifacts/{digest}/content"), Role::Viewer);
    assert_eq!(
        request.header("range", "bytes=0-3").send().await.unwrap().status(),
        StatusCode::NOT_FOUND
    );
    assert!(content.join("corrupt").join(digits).exists());
}

/// An archive with a file and one extra entry that our own packer would never write.
fn with_entry(kind: tar::EntryType, path: &str, link: &str) -> Vec<u8> {
    let entry = |kind, path: &str, link: &str| {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(0o644);
        header.set_mtime(0);
        header.set_size(0);
        let fields = header.as_old_mut();
        fields.name[..path.len()].copy_from_slice(path.as_bytes());
        fields.linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_cksum();
        header.as_bytes().to_vec()
    };

    let tar = [entry(tar::EntryType::Regular, "web", ""), entry(kind, path, link), vec![0; 1024]]
        .concat();
    zstd::encode_all(&tar[..], 1).unwrap()
}

/// The beginning of an archive that announces a 20 GiB file. A reader that went on to read the file
/// would find the archive damaged.
fn head_of_a_bomb() -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_path("zeros").unwrap();
    header.set_mode(0o644);
    header.set_size(20 << 30);
    header.set_cksum();
    zstd::encode_all(&header.as_bytes()[..], 1).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn harmful_archive_is_refused_and_makes_no_release() {
    use tar::EntryType;
    let server = fleet(1).await;
    for (archive, why) in [
        (with_entry(EntryType::Regular, "../../etc/x", ""), "`../../etc/x`"),
        (with_entry(EntryType::Regular, "/etc/x", ""), "it is absolute"),
        (with_entry(EntryType::Symlink, "out", "../../etc"), "its target is outside the artifact"),
        (
            with_entry(EntryType::Link, "hard", "/etc/passwd"),
            "it is a hard link to a path outside the archive",
        ),
        (with_entry(EntryType::Char, "null", ""), "it is a device"),
        (with_entry(EntryType::Fifo, "pipe", ""), "it is a fifo"),
        (with_entry(EntryType::Regular, "web", ""), "`web` twice"),
        (head_of_a_bomb(), "unpacks to more than 64MiB"),
    ] {
        let (status, body) = push(&server, 1, FILE, archive).await;
        assert_eq!(status, StatusCode::UNPROCESSABLE_ENTITY, "{body}");
        assert_problem(status, &body, "harmful_archive");
        assert!(body["detail"].as_str().unwrap().contains(why), "{why}: {body}");
    }

    let (_, builds) = server.get("/v1/builds").await;
    let (_, releases) = server.get("/v1/releases?pipeline=shop").await;
    assert_eq!(
        (&builds["items"], &releases["items"]),
        (&json!([]), &json!([])),
        "{builds} {releases}"
    );
    // The refusals left nothing behind: a valid artifact makes the first release.
    assert_eq!(release(&server, 2).await, "shop@1");
}

#[tokio::test(flavor = "multi_thread")]
async fn first_deploy_is_shown_as_one_batch() {
    let server = fleet(6).await;
    let file = FILE
        .replace("waves = [1, \"50%\", \"100%\"]", "strategy = \"rolling\"\nmax_unavailable = 1");
    let (status, build) = push(&server, 1, &file, packed(server.dir.path(), "release 1")).await;
    assert_eq!(status, StatusCode::CREATED, "{build}");

    let asked = json!({ "pipeline": "shop", "environment": "production" });
    let (_, plan) = server.post("/v1/plans", asked.clone()).await;
    assert_eq!(
        (&plan["settings"]["batched"], &plan["timing"]["min_duration_ms"]),
        (&json!(false), &json!(10_000)),
        "{plan}"
    );
    server.done("/v1/rollouts", asked).await;
    assert_eq!(start_or_reject(&server, "r1").await["timing"], plan["timing"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_matches_rollout_that_can_be_paused_resumed_and_aborted() {
    let server = fleet(6).await;
    let (status, body) = server
        .post("/v1/rollouts", json!({ "pipeline": "shop", "environment": "production" }))
        .await;
    assert_problem(status, &body, "no_release");
    release(&server, 1).await;

    let asked = json!({ "pipeline": "shop", "environment": "production" });
    let (status, plan) =
        answer(server.request(Method::POST, "/v1/plans", Role::Viewer).json(&asked)).await;
    assert_eq!(status, StatusCode::OK, "{plan}");
    let counts: Vec<_> = plan["waves"]
        .as_array()
        .unwrap()
        .iter()
        .map(|wave| wave["targets"]["count"].clone())
        .collect();
    assert_eq!(counts, [1, 2, 3]);
    assert_eq!((&plan["settings"]["bake_ms"], &plan["blocked"]), (&json!(10_000), &Value::Null));
    assert!(plan["timing"]["min_duration_ms"].as_u64().unwrap() >= 20_000);

    let wrong = json!({ "pipeline": "shop", "environment": "production", "if_plan": format!("sha256:{}", "0".repeat(64)) });
    let (status, body) = server.post("/v1/rollouts", wrong).await;
    assert_problem(status, &body, "plan_changed");
    let right = json!({ "pipeline": "shop", "environment": "production", "if_plan": plan["digest"], "why": "first" });
    let rollout = server.done("/v1/rollouts", right).await;
    assert_eq!((&rollout["id"], &rollout["release"]), (&json!("r1"), &json!("shop@1")));
    assert_eq!(
        (&rollout["state"], &rollout["waits_for"]),
        (&json!("blocked"), &json!("it waits for its plan"))
    );
    let rollout = start_or_reject(&server, "r1").await;
    assert_eq!(
        rollout["waves"][0]["targets"], plan["waves"][0]["targets"],
        "what was planned is carried out"
    );

    let paused = server.done("/v1/rollouts/r1/pause", json!({ "why": "lunch" })).await;
    assert_eq!(paused["paused"]["why"], "lunch");
    let waits_for = paused["waits_for"].as_str().unwrap();
    assert!(
        waits_for.starts_with("somebody to resume it; paused by ")
            && waits_for.ends_with(": lunch"),
        "{waits_for}"
    );
    server.done("/v1/rollouts/r1/resume", json!({})).await;
    let (status, body) = server.post("/v1/rollouts/r1/resume", json!({})).await;
    assert_problem(status, &body, "illegal_transition");
    let (_, deployments) = server.get("/v1/environments/production/deployments").await;
    assert_eq!(deployments["items"][0]["rollout"], "r1");
    let (_, of_all) = server.get("/v1/deployments?pipeline=shop&limit=1").await;
    assert_eq!((&of_all["items"], &of_all["next"]), (&deployments["items"], &Value::Null));
    let (_, after) = server.get("/v1/deployments?cursor=production/shop").await;
    assert_eq!(after["items"], json!([]));
    let (status, problem) = server.get("/v1/deployments?cursor=nowhere").await;
    assert_problem(status, &problem, "invalid");

    let aborted = server.done("/v1/rollouts/r1/abort", json!({ "why": "wrong day" })).await;
    assert_eq!(aborted["ended"], true, "nothing was changed yet: {aborted}");
    let (_, why) = server.get("/v1/why/r1").await;
    assert!(why["summary"].as_str().unwrap().starts_with("r1 is canceled"), "{}", why["summary"]);
    let kinds: Vec<_> = why["events"]
        .as_array()
        .unwrap()
        .iter()
        .map(|event| event["kind"].as_str().unwrap())
        .collect();
    assert_eq!(kinds.first(), Some(&"rollout.created"));
    assert!(kinds.contains(&"rollout.paused"), "{kinds:?}");
    assert_eq!(why["events_truncated"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn why_says_that_it_leaves_older_events_out() {
    let server = fleet(1).await;
    release(&server, 1).await;
    server.done("/v1/rollouts", json!({ "pipeline": "shop", "environment": "production" })).await;
    for _ in 0..200 {
        server.apply(RolloutAction::Pause { rollout: RolloutId(1), why: None }).await;
    }
    let (_, why) = server.get("/v1/why/r1").await;
    assert_eq!(
        (why["events"].as_array().unwrap().len(), &why["events_truncated"]),
        (200, &json!(true))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_finds_environment_and_release_or_names_choices() {
    let server = fleet(2).await;
    let (status, body) = server.post("/v1/rollbacks", json!({ "pipeline": "shop" })).await;
    assert_problem(status, &body, "not_deployed");
    for number in [1, 2] {
        release(&server, number).await;
        let rollout = server
            .done("/v1/rollouts", json!({ "pipeline": "shop", "environment": "production" }))
            .await;
        carry_out(&server, rollout["id"].as_str().unwrap()).await;
    }
    let rollback = json!({ "pipeline": "shop", "why": "errors" });
    let planned = server.done("/v1/plans", json!({ "pipeline": "shop", "rollback": true })).await;
    assert_eq!(
        (&planned["environment"], &planned["release"]),
        (&json!("production"), &json!("shop@1"))
    );
    let back = server.done("/v1/rollbacks", rollback.clone()).await;
    assert_eq!(
        (&back["release"], &back["purpose"]),
        (&json!("shop@1"), &json!("rollback")),
        "{back}"
    );
    let back = start_or_reject(&server, back["id"].as_str().unwrap()).await;
    assert_eq!(back["waves"].as_array().unwrap().len(), 1);

    server
        .done("/v1/environments", json!({ "name": "staging", "selector": { "tier": "staging" } }))
        .await;
    server.apply(FleetAction::Join { info: of_tier(90, "staging") }).await;
    server
        .done(
            "/v1/rollouts",
            json!({ "pipeline": "shop", "environment": "staging", "release": "shop@1" }),
        )
        .await;
    let (status, body) = server.post("/v1/rollbacks", rollback).await;
    assert_problem(status, &body, "ambiguous");
    assert_eq!(body["choices"], json!(["production", "staging"]));
    let (status, body) =
        server.post("/v1/rollbacks", json!({ "pipeline": "shop", "environment": "staging" })).await;
    assert_problem(status, &body, "no_former_release");
    let (status, body) = server
        .post(
            "/v1/rollbacks",
            json!({ "pipeline": "shop", "to": "blog@1", "environment": "production" }),
        )
        .await;
    assert_problem(status, &body, "invalid");
}

#[tokio::test(flavor = "multi_thread")]
async fn log_is_readable_during_and_after_attempt() {
    let server = fleet(1).await;
    let resources = Resources::asked_by(&Default::default());
    server.apply(FleetAction::RegisterRunner { name: name("r1"), info: resources.into() }).await;
    let build =
        server.done("/v1/builds", json!({ "pipeline": "shop", "commit": "1".repeat(40) })).await;
    assert_eq!(build["waits_for"], "its turn on runner r1");
    let (status, body) = server.get("/v1/builds/b1/log").await;
    assert_problem(status, &body, "no_log");
    assert_eq!((status, &body["retryable"]), (StatusCode::CONFLICT, &json!(true)));
    let id = BuildId(1);
    server.apply(BuildAction::Assign { build: id, runner: name("r1") }).await;
    let chunk = |start, text: &str| LogChunk {
        start,
        end: start + 10,
        at: Timestamp(1),
        stderr: false,
        phase: "build".into(),
        text: text.into(),
    };
    *server.logs.chunks.lock().unwrap() = Some((id, vec![chunk(0, "one"), chunk(10, "two")]));
    let lines = async |query: &str| {
        let request =
            server.request(Method::GET, &format!("/v1/builds/b1/log{query}"), Role::Viewer);
        let text = request.send().await.unwrap().text().await.unwrap();
        text.lines()
            .map(|line| {
                serde_json::from_str::<Value>(line).unwrap()["text"].as_str().unwrap().to_owned()
            })
            .collect::<Vec<_>>()
    };
    assert_eq!(lines("").await, ["one", "two"]);
    assert_eq!(lines("?start=10").await, ["two"]);
    assert_eq!(lines("?tail=1").await, ["two"]);

    let (status, running) = server.get("/v1/builds/b1/log/lines").await;
    assert_problem(status, &running, "no_log");

    let mut kept = swell_artifacts::log::LogEncoder::new(Vec::new()).unwrap();
    kept.push(&chunk(0, "one")).unwrap();
    kept.push(&chunk(10, "three")).unwrap();
    let log = server
        .content
        .put(swell_artifacts::store::stream_of(kept.finish().unwrap()), None)
        .await
        .unwrap()
        .digest;
    let end = AttemptEnd::Canceled;
    server.done("/v1/builds/b1/cancel", json!({})).await;
    server.apply(BuildAction::EndAttempt { build: id, attempt: 1, end, log: Some(log) }).await;
    assert_eq!(lines("").await, ["one", "three"]);
    assert_eq!(lines("?start=10").await, ["three"]);
    assert_eq!(lines("?tail=1").await, ["three"]);
    let second =
        json!({ "number": 2, "at": 1, "phase": "build", "stderr": false, "text": "three" });
    let numbered = server.get("/v1/builds/b1/log/lines?from=2").await.1;
    assert_eq!(numbered, json!({ "line_count": 2, "first_error": null, "lines": [second] }));
    let (_, runners) = server.get("/v1/runners").await;
    assert_eq!(runners["items"][0]["builds"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn deploy_to_a_frozen_environment_fails_unless_it_is_queued() {
    let server = fleet(1).await;
    release(&server, 1).await;
    server.done("/v1/environments/production/freeze", json!({ "why": "black friday" })).await;
    let mut wanted = json!({ "pipeline": "shop", "environment": "production" });
    let (status, problem) = server.post("/v1/rollouts", wanted.clone()).await;
    assert_problem(status, &problem, "frozen");
    assert!(
        status == StatusCode::CONFLICT
            && problem["detail"].as_str().unwrap().ends_with("(black friday)"),
        "{problem}"
    );

    wanted["queue"] = json!(true);
    let queued = server.done("/v1/rollouts", wanted).await;
    assert_eq!((&queued["id"], &queued["state"]), (&json!("r1"), &json!("blocked")));
}

#[tokio::test(flavor = "multi_thread")]
async fn deploy_without_a_release_refuses_an_unmerged_branch_by_name() {
    let server = fleet(1).await;
    let path = format!(
        "/v1/pipelines/shop/artifacts?commit={:040x}&ref=refs/heads/danger&file_bytes={}",
        1,
        FILE.len()
    );
    let body = [FILE.as_bytes(), &packed(server.dir.path(), "danger")].concat();
    answer(server.request(Method::POST, &path, Role::Developer).body(body)).await;

    let (status, problem) = server
        .post("/v1/rollouts", json!({ "pipeline": "shop", "environment": "production" }))
        .await;
    assert_problem(status, &problem, "no_release");
    assert!(
        problem["detail"].as_str().unwrap().ends_with("shop@1, is of refs/heads/danger"),
        "{problem}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn reconfiguration_changes_variables_of_what_runs() {
    let server = fleet(1).await;
    release(&server, 1).await;
    let wanted =
        json!({ "pipeline": "shop", "environment": "production", "variables": { "LOG": "debug" } });
    assert_eq!(server.post("/v1/reconfigurations", wanted.clone()).await.1["code"], "not_deployed");
    server.done("/v1/rollouts", json!({ "pipeline": "shop", "environment": "production" })).await;
    carry_out(&server, "r1").await;
    release(&server, 2).await;
    assert_eq!(server.done("/v1/reconfigurations", wanted).await["release"], "shop@3");
    let before = server.get("/v1/releases/shop@1").await.1;
    let after = server.get("/v1/releases/shop@3").await.1;
    assert_eq!(after["artifact"], before["artifact"]);
    assert_eq!(after["file"]["environment"]["production"]["env"]["LOG"], "debug");
}

#[tokio::test(flavor = "multi_thread")]
async fn build_without_test_results_differs_from_a_missing_one() {
    let server = fleet(0).await;
    server.apply(swell_rules::testing::request(1)).await;
    let (status, body) = server.get("/v1/builds/b1/tests").await;
    assert_problem(StatusCode::CONFLICT, &body, "no_tests");
    assert_eq!(
        (status, server.get("/v1/builds/b2/tests").await.0),
        (StatusCode::CONFLICT, StatusCode::NOT_FOUND)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn reason_of_a_canceled_build_is_shown_by_why() {
    let server = fleet(0).await;
    server.apply(swell_rules::testing::request(1)).await;
    server.done("/v1/builds/b1/cancel", json!({ "why": "wrong commit" })).await;
    let (_, why) = server.get("/v1/why/b1").await;
    assert_eq!(why["events"].as_array().unwrap().last().unwrap()["why"], "wrong commit", "{why}");
    let (status, body) = server.get("/v1/builds/b1/log").await;
    assert_eq!(
        (status, &body["retryable"]),
        (StatusCode::CONFLICT, &json!(false)),
        "it will never have a log"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_warns_when_it_goes_back_across_an_irreversible_release() {
    let server = fleet(1).await;
    let irreversible =
        FILE.replace("[deploy.production]", "[deploy.production]\nirreversible = true");
    for (number, file) in [(1, FILE), (2, &irreversible), (3, FILE)] {
        push(&server, number, file, packed(server.dir.path(), &format!("release {number}"))).await;
        server
            .done("/v1/rollouts", json!({ "pipeline": "shop", "environment": "production" }))
            .await;
        carry_out(&server, &format!("r{number}")).await;
    }

    let warning = async |to| {
        server
            .done("/v1/plans", json!({ "pipeline": "shop", "rollback": true, "release": to }))
            .await["warning"]
            .clone()
    };
    assert_eq!(warning("shop@2").await, Value::Null);
    assert_eq!(
        warning("shop@1").await,
        "shop@2 is marked irreversible, so shop@1 may not work with the data that it has written"
    );
}
