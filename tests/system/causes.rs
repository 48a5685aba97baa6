//! Tests that a rollout finds broken workers and the errors that began with it, and shows those
//! only to people who may read the service's logs.

mod full;

use serde_json::Value;

use crate::{
    client::text,
    harness::{Client, Dev, Repo, require_root},
};

const WORKER: &str = include_str!("causes/worker.py");

const WORKER_FILE: &str = r#"
[build]
run = "true"

[package]
run = "cp worker.py $OUT/"

[service.jobs]
command = ["/usr/bin/python3", "worker.py"]
start = "in-place"
health.min_healthy = "1s"

[deploy.production]
auto = ["main"]
"#;

/// Creates the pipeline `shop`, and returns its working copy.
fn create_shop(client: &Client) -> Repo {
    client.ok(&["env", "create", "production"]);
    client.ok(&["repo", "create", "shop"]);
    client.ok(&["pipeline", "create", "shop", "--repo", "shop"]);

    let source = client.folder.path().join("source");
    std::fs::create_dir(&source).unwrap();
    std::fs::write(source.join("worker.py"), WORKER).unwrap();
    Repo::of(client.folder.path(), "shop", &source)
}

/// Pushes the working copy, and returns the rollout `id` once it has ended or is paused.
fn deploy(client: &Client, repo: &Repo, id: &str) -> Value {
    repo.commit("another version");
    repo.push_until_taken(client, "shop");

    let mut rollout = Value::Null;
    client.wait_until("the rollout has ended or is paused", |client| {
        rollout = client.try_get(&format!("/v1/rollouts/{id}")).unwrap_or_default();
        rollout["ended"] == true || !rollout["paused"].is_null()
    });
    rollout
}

/// Waits until `swell why` shows a new error, and returns its output.
fn why_with_errors(client: &Client, id: &str) -> String {
    let mut why = String::new();
    client.wait_until("`swell why` shows a new error", |client| {
        why = text(&client.swell(&["why", id]).stdout);
        why.contains("printed this")
    });
    println!("{why}");
    why
}

/// Everything that a viewer can learn about the rollout `id`.
fn seen_by_viewer(client: &Client, id: &str) -> String {
    let token = client.create_token(&["vera", "--role", "viewer"]);
    let commands: [&[&str]; 4] = [
        &["why", id],
        &["why", id, "--json"],
        &["why", "shop", "--json"],
        &["events", "--after", "0.0", "--limit", "200", "--json"],
    ];
    let run = |arguments: &[&str]| {
        let output = client.command().env("SWELL_TOKEN", &token).args(arguments).output().unwrap();
        assert!(output.status.success(), "{}", text(&output.stderr));
        text(&output.stdout)
    };
    commands.map(run).concat()
}

#[test]
fn worker_that_raises_a_new_error_is_paused_and_explained_to_developers_only() {
    require_root();
    let dev = Dev::start(1);
    let repo = create_shop(&dev);
    repo.write("swell.toml", &format!("{WORKER_FILE}bake = '0s'"));
    assert_eq!(deploy(&dev, &repo, "r1")["state"], "deployed");

    repo.write("swell.toml", &format!("{WORKER_FILE}bake = '10s'"));
    repo.write("worker.py", &WORKER.replace("\"tax_region\": 19", "\n"));
    let rollout = deploy(&dev, &repo, "r2");
    assert!(rollout["paused"]["why"].to_string().contains("new error"), "{rollout:#}");

    let why = why_with_errors(&dev, "r2");
    assert!(why.contains("KeyError: 'tax_region'   (worker.py, line 15)"), "{why}");
    assert!(!why.contains("ValueError"), "the old release printed that too: {why}");

    let seen = seen_by_viewer(&dev, "r2");
    assert!(seen.contains("printed new errors") && !seen.contains("tax_region"), "{seen}");
}

/// A worker whose jobs take CPU time. It gets none if the file `queue` names another queue.
const BUSY_WORKER: &str = r#"
import time
while True:
    if open("queue").read() == "mail":
        until = time.process_time() + 0.02
        while time.process_time() < until:
            pass
        print("INFO job done", flush=True)
    time.sleep(0.25)
"#;

#[test]
fn worker_that_takes_no_jobs_is_paused() {
    require_root();
    let dev = Dev::start(1);
    let repo = create_shop(&dev);
    let file = WORKER_FILE.replace("cp worker.py", "cp worker.py queue");
    repo.write("worker.py", BUSY_WORKER).write("queue", "mail");
    repo.write("swell.toml", &format!("{file}bake = '0s'"));
    assert_eq!(deploy(&dev, &repo, "r1")["state"], "deployed");
    dev.wait_until("the old worker has worked for half a minute", |client| {
        let logs = client.ok(&["logs", "shop", "--env", "production", "--tail", "200"]);
        logs.matches("job done").count() >= 110
    });

    repo.write("swell.toml", &format!("{file}bake = '15s'")).write("queue", "mails");
    let rollout = deploy(&dev, &repo, "r2");
    let why = rollout["paused"]["why"].to_string();
    assert!(why.contains("service jobs of shop@2 has shown no work"), "{rollout:#}");
}
