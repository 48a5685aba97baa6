//! Tests a push over HTTP with the real git. The push is durable before git returns, and the ref
//! then resolves to its commit.

use std::path::Path;

use reqwest::StatusCode;
use serde_json::json;
use swell_rules::testing::FILE;

use super::*;

/// Runs git in `dir` without the machine's own configuration. Returns whether it succeeded, and its
/// output.
async fn git(dir: &Path, arguments: &[&str]) -> (bool, String) {
    let mut command = tokio::process::Command::new("git");
    command.current_dir(dir).args([
        "-c",
        "user.name=ada",
        "-c",
        "user.email=ada@example.org",
        "-c",
        "init.defaultBranch=main",
    ]);

    command
        .args(arguments)
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .env("GIT_CONFIG_NOSYSTEM", "1")
        .env("GIT_TERMINAL_PROMPT", "0");

    let output =
        tokio::time::timeout(SOON, command.kill_on_drop(true).output()).await.unwrap().unwrap();
    let said = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(said).unwrap().trim().to_owned())
}

async fn ok(dir: &Path, arguments: &[&str]) -> String {
    let (success, said) = git(dir, arguments).await;
    assert!(success, "git {arguments:?}: {said}");
    said
}

#[tokio::test(flavor = "multi_thread")]
async fn pushed_commit_is_in_state_and_can_be_cloned_and_built() {
    let server = Server::start().await;
    server.done("/v1/repositories", json!({ "name": "shop" })).await;
    let url = |role: Role| {
        server.base.replace("http://", &format!("http://grace:{}@", server.token(role)))
            + "/git/shop.git"
    };
    let work = server.dir.path().join("work");
    std::fs::create_dir(&work).unwrap();
    ok(&work, &["init", "-q"]).await;
    std::fs::write(work.join("swell.toml"), "[build]\nrun = \"make\"\n").unwrap();
    ok(&work, &["add", "."]).await;
    ok(&work, &["commit", "-q", "-m", "first"]).await;
    let commit = ok(&work, &["rev-parse", "HEAD"]).await;

    let (pushed, said) = git(&work, &["push", "-q", &url(Role::Viewer), "HEAD:main"]).await;
    assert!(!pushed, "a viewer may not push");
    assert!(said.contains("to push, you need the role developer"), "{said}");
    let said = ok(&work, &["push", &url(Role::Developer), "HEAD:main"]).await;
    assert!(said.contains("no pipeline builds this repository yet"), "{said}");
    let (_, shown) = server.get("/v1/repositories/shop").await;
    assert_eq!(shown["refs"][0]["name"], "refs/heads/main");
    assert_eq!(shown["refs"][0]["commit"], commit);
    let (_, events) = server.get("/v1/events?subject=repository/shop").await;
    assert!(
        events["items"].as_array().unwrap().iter().any(|event| event["by"] == "developer:ada"),
        "{events}"
    );

    ok(server.dir.path(), &["clone", "-q", &url(Role::Viewer), "copy"]).await;
    assert_eq!(ok(&server.dir.path().join("copy"), &["rev-parse", "HEAD"]).await, commit);

    server.done("/v1/pipelines", json!({ "name": "shop", "source": { "hosted": "shop" } })).await;
    let build = server.done("/v1/builds", json!({ "pipeline": "shop", "ref": "main" })).await;
    assert_eq!((&build["commit"], &build["git_ref"]), (&json!(commit), &json!("refs/heads/main")));
    let (status, body) =
        server.post("/v1/builds", json!({ "pipeline": "shop", "ref": "nowhere" })).await;
    assert_problem(status, &body, "no_ref");
    assert_eq!(body["detail"], "there is no `nowhere` in repository shop");
    assert_eq!(status, StatusCode::NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_are_described_by_id_and_between_releases() {
    let server = Server::start().await;
    server.done("/v1/repositories", json!({ "name": "shop" })).await;
    server.done("/v1/pipelines", json!({ "name": "shop", "source": { "hosted": "shop" } })).await;
    let work = server.dir.path().join("work");
    let mut commits = Vec::new();
    ok(server.dir.path(), &["init", "-q", "work"]).await;
    for subject in ["Open the shop", "Add <b>coupons</b>\n\nWith a body", &"long ".repeat(1000)] {
        ok(&work, &["commit", "-q", "--allow-empty", "-m", subject]).await;
        commits.push(ok(&work, &["rev-parse", "HEAD"]).await);
    }

    let url =
        server.base.replace("http://", &format!("http://ada:{}@", server.token(Role::Developer)))
            + "/git/shop.git";
    ok(&work, &["push", "-q", &url, "HEAD:main"]).await;
    for commit in [&commits[0], &commits[2], &"1".repeat(40)] {
        let file = FILE;
        let body = [file.as_bytes(), &packed(server.dir.path(), commit)].concat();
        let path =
            format!("/v1/pipelines/shop/artifacts?commit={commit}&file_bytes={}", file.len());
        assert_eq!(
            answer(server.request(Method::POST, &path, Role::Developer).body(body)).await.0,
            StatusCode::CREATED
        );
    }

    let listed =
        async |query: &str| server.get(&format!("/v1/pipelines/shop/commits?{query}")).await.1;
    let between = listed("from=shop@1&to=shop@2").await["commits"].clone();
    assert_eq!(between[0]["subject"].as_str().map(str::len), Some(200));
    assert_eq!(
        [&between[1]["author"], &between[1]["subject"], &between[1]["id"]],
        ["ada", "Add <b>coupons</b>", &commits[1]]
    );
    assert_eq!(between[2], Value::Null);
    assert_eq!(
        listed(&format!("ids={:040x},{}", 1, commits[1])).await["commits"],
        json!([between[1]])
    );
    assert_eq!(
        listed(&format!("ids={:040x}", 1)).await["commits"],
        json!([]),
        "git must not fall back to HEAD"
    );
    assert!(
        listed("from=shop@1&to=shop@3").await["unavailable"]
            .as_str()
            .unwrap()
            .contains("lacks a commit")
    );
    assert_eq!(listed("ids=--all").await["status"], 422);
}
