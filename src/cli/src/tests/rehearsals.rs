//! Rehearsals while a deploy is followed, tested backups, and `swell data open`.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use super::{
    fake::{Fake, Reply, Said, typed},
    follow::{DEPLOY, rollout, script},
    leaves::fine,
};
use crate::Exit;

const LOCK: &str = "the migration locks orders for 61 s";
const CLONES: &str = "/v1/volumes/shop%2Bdb/production/00000000000000aa/clones";

fn rehearsing() -> Value {
    let more = json!({
        "wait_code": "rehearsal", "waits_for": swell_api::reason::REHEARSING, "waves": [],
        "hint": "skip the rehearsal", "rehearsal": { "state": "running" },
    });
    rollout("blocked", more)
}

/// Follows a deploy with `flags` from its rehearsal to `end`.
async fn deploy(flags: &[&str], end: Value) -> (Said, Value) {
    let server = Fake::start(script(vec![rehearsing(), end])).await;
    let said = typed(&server.addr, &[DEPLOY, flags].concat()).run().await;
    (said, server.seen_at("POST", "/v1/rollouts")[0].body.clone())
}

#[tokio::test]
async fn rehearsed_deploy_says_what_was_found_and_is_never_called_blocked() {
    let found = json!({ "state": "done", "plan": "usual", "summary": "the migration took 1.2 s" });
    let (said, _) = deploy(&[], rollout("deployed", json!({ "rehearsal": found }))).await;
    assert_eq!(said.exit, Exit::Done);
    assert!(said.err.contains("is being rehearsed on a copy of the data"), "{said:?}");
    assert!(said.err.contains("r7 rehearsed: the migration took 1.2 s\n"), "{said:?}");
    assert!(!said.err.contains("blocked"), "{said:?}");
}

#[tokio::test]
async fn result_of_a_deploy_says_what_was_not_rehearsed() {
    let why = "not rehearsed, because web-1 has too little memory for a clone";
    let found = json!({ "state": "not-rehearsed", "plan": "usual", "summary": why, "not_rehearsed": [why] });
    let (said, _) = deploy(&[], rollout("deployed", json!({ "rehearsal": found }))).await;
    assert_eq!(said.exit, Exit::Done);
    assert!(said.out.contains(why), "{said:?}");
}

#[tokio::test]
async fn stopped_deploy_fails_with_the_error_and_the_way_on() {
    let failed = "the migration exited with status 1";
    let found = json!({
        "state": "stopped", "plan": "stop", "summary": format!("on a copy of the data, {failed}"),
        "findings": [{ "summary": failed, "clone_output": "duplicate key\n" }],
    });
    let end = rollout("canceled", json!({ "rehearsal": found, "hint": "push a fix" }));
    let (said, _) = deploy(&[], end).await;
    assert_eq!(said.exit, Exit::Failed);
    let expected = format!("{failed}\n  | duplicate key\n  hint: push a fix\n");
    assert!(said.err.contains(&expected), "{said:?}");
}

#[tokio::test]
async fn deploy_with_doubts_exits_with_the_figure_and_both_commands() {
    let more = json!({
        "wait_code": "rehearsal-doubts", "waits_for": format!("a person has to accept that {LOCK}"),
        "rehearsal": { "state": "waiting", "plan": "usual", "summary": LOCK, "doubts": [LOCK] },
    });
    let (said, _) = deploy(&[], rollout("blocked", more)).await;
    assert_eq!(said.exit, Exit::AwaitsApproval);
    for part in [LOCK, "`swell promote r7`", "`swell abort r7`"] {
        assert!(said.out.contains(part), "{said:?}");
    }
}

#[tokio::test]
async fn rehearsal_alone_succeeds_only_if_the_migration_was_tried_and_passed() {
    let ends = [("done", Exit::Done), ("stopped", Exit::Failed), ("not-rehearsed", Exit::Failed)];
    for (state, exit) in ends {
        let found = json!({ "state": state, "plan": "usual", "only": true, "summary": "found it" });
        let end = rollout("canceled", json!({ "rehearsal": found }));
        let (said, request) = deploy(&["--rehearse-only"], end).await;
        assert_eq!(request["rehearse_only"], true);
        assert_eq!(said.exit, exit, "{said:?}");
        assert_eq!((said.out + &said.err).matches("rehearsal: found it\n").count(), 1);
    }
}

#[tokio::test]
async fn skipping_the_rehearsal_needs_a_reason() {
    let server = Fake::start(fine).await;
    let flags = [DEPLOY, &["--skip-rehearsal", "--why", "it is mistaken"]].concat();
    assert_eq!(typed(&server.addr, &flags).run().await.exit, Exit::Done);
    assert_eq!(server.seen_at("POST", "/v1/rollouts")[0].body["skip_rehearsal"], true);

    let words = [&["swell"], DEPLOY, &["--skip-rehearsal"]].concat();
    assert!(<crate::Cli as clap::Parser>::try_parse_from(words).is_err());
}

#[tokio::test]
async fn list_of_volumes_says_how_the_test_of_the_backup_went() {
    let server = Fake::start(|_| {
        let test = json!({ "outcome": "healthy", "at": 1, "took_ms": 41_000 });
        Reply::Json(200, json!({ "items": [{ "in_use": true, "test": test }] }))
    })
    .await;
    let out = typed(&server.addr, &["data", "ls"]).run().await.out;
    assert!(out.contains("backup restored and healthy ") && out.contains(", in 41 s"), "{out}");
}

/// Runs `swell data open` against a server whose output comes in these `pages`.
async fn open(pages: Vec<Value>) -> (Said, Value) {
    let server = Fake::start(move |seen| match seen.path.as_str() {
        "/v1/tasks/j5/output" => Reply::Json(200, pages[seen.before].clone()),
        _ => fine(seen),
    })
    .await;
    let words = ["data", "open", "shop+db", "--before", "r7", "--", "psql", "-c", "TABLE orders"];
    let said = typed(&server.addr, &words).run().await;
    (said, server.seen_at("POST", CLONES)[0].body.clone())
}

fn page(text: &str, next: u64, ended: bool) -> Value {
    json!({ "data": STANDARD.encode(text), "next": next, "ended": ended })
}

#[tokio::test]
async fn opened_data_reaches_standard_output_unaltered() {
    let (said, request) =
        open(vec![page("1,a\r\n", 5, false), page("2,\u{1b}[0m", 11, true)]).await;
    assert_eq!(said.exit, Exit::Done, "{said:?}");
    assert_eq!(said.out, "1,a\r\n2,\u{1b}[0m");
    assert_eq!(request["before"], "r7");
    assert_eq!(request["command"], json!(["psql", "-c", "TABLE orders"]));
}

#[tokio::test]
async fn opened_data_that_is_incomplete_or_masked_is_a_failure() {
    let skipped = vec![json!({ "data": "", "skipped": 9, "next": 9, "ended": true })];
    let cut_off = vec![json!({ "data": "", "ended": true, "cut_off": true })];
    let masked = vec![page("1,[masked ", 10, false), page("secret]\n", 18, true)];
    for (pages, text) in [(skipped, "are lost"), (cut_off, "are lost"), (masked, "was masked")] {
        let (said, _) = open(pages).await;
        assert_eq!(said.exit, Exit::Failed, "{said:?}");
        assert!(said.err.contains(text), "{said:?}");
    }
}
