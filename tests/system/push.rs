//! Tests the product's main path: from `git push` to a running fleet, and back by rollback.

use serde_json::Value;

use crate::{
    harness::{Conditions, Dev, Repo, example, require_root},
    traffic::Traffic,
};

pub const HOST: &str = "web.hello.production";

/// A cluster with `hello` registered and an environment for it.
pub fn cluster(agents: u16) -> (Dev, Repo) {
    cluster_under(agents, Conditions::default())
}

/// Like `cluster`, but under the given `conditions`.
pub fn cluster_under(agents: u16, conditions: Conditions) -> (Dev, Repo) {
    let dev = Dev::start_under(agents, conditions);
    dev.ok(&["env", "create", "production"]);
    let repo = sample_pipeline(&dev, "hello");
    (dev, repo)
}

/// Creates the pipeline `name` and its repository, and returns a copy of the sample to push to it.
pub fn sample_pipeline(dev: &Dev, name: &str) -> Repo {
    dev.ok(&["repo", "create", name]);
    dev.ok(&["pipeline", "create", name, "--repo", name]);
    Repo::of(dev.folder.path(), &format!("{name}-work"), &example("hello"))
}

/// Edits the sample's pipeline file so that a rollout takes only seconds.
pub fn hurry(repo: &Repo) {
    let file = std::fs::read_to_string(repo.path.join("swell.toml")).unwrap();
    let quick = file
        .replace("bake = \"5s\"", crate::pusher::QUICK_BAKE)
        .replace("start_timeout = \"15s\"", "start_timeout = \"15s\", min_healthy = \"1s\"");
    assert!(quick.contains("bake = \"1s\"") && quick.contains("min_healthy = \"1s\""));
    repo.write("swell.toml", &quick).commit("quicker");
}

fn sizes(rollout: &Value) -> Vec<u64> {
    rollout["waves"]
        .as_array()
        .unwrap()
        .iter()
        .map(|wave| wave["targets"]["count"].as_u64().unwrap())
        .collect()
}

#[test]
fn a_push_reaches_the_fleet_and_a_bad_push_is_turned_back_without_a_failed_request() {
    require_root();
    let (mut dev, repo) = cluster(6);
    let said = repo.push(&dev, "hello");
    assert!(said.contains("pipeline hello will build main ("), "{said}");

    // The first release: nothing ran before.
    let build = dev.ended_build(&dev.newest_build("hello", 0));
    assert_eq!(build["state"], "ready-to-deploy", "{build:#}");
    assert!(build["attempts"][0]["unisolated"].is_null(), "the build is isolated: {build:#}");
    let first = dev.ended_rollout("hello", 0);
    assert_eq!(first["state"], "deployed", "{first:#}");
    assert_eq!(sizes(&first), [1, 2, 3], "{first:#}");
    dev.wait_until("the gateway routes to the service", |dev| {
        matches!(crate::traffic::ask(dev.gateway, HOST, "/"), Ok((200, _)))
    });

    // The second release is deployed while users send requests.
    let traffic = Traffic::start(dev.gateway, HOST, 4);
    repo.write("VERSION", "2\n").commit("the second version");
    repo.push(&dev, "hello");
    let second = dev.ended_rollout("hello", 1);
    assert_eq!(second["state"], "deployed", "{second:#}");
    let verdicts: Vec<&str> = second["verdicts"]
        .as_array()
        .unwrap()
        .iter()
        .map(|v| v["verdict"].as_str().unwrap())
        .collect();
    assert_eq!(
        verdicts, ["pass"; 9],
        "a convergence, an analysis and a bake for each wave: {second:#}"
    );

    // A bad release fails its health check. It is stopped in its first wave and rolled back
    // automatically.
    repo.write("BROKEN", "").commit("a bad idea");
    repo.push(&dev, "hello");
    let bad = dev.ended_rollout("hello", 2);
    assert_eq!(bad["state"], "rolled-back", "{bad:#}");
    assert_eq!(bad["wave"], 1, "it never left its first wave: {bad:#}");
    let failure = &bad["failures"][0];
    assert!(
        !failure["output"].as_str().unwrap_or_default().is_empty(),
        "the instance's last output is shown: {bad:#}"
    );
    let why = dev.ok(&["why", bad["id"].as_str().unwrap()]);
    assert!(why.contains("500"), "what the probe answered is shown: {why}");

    // The quarantined release cannot come back by accident.
    let refused = dev.fails(
        &["deploy", "hello", "--env", "production", "--release", bad["release"].as_str().unwrap()],
        7,
    );
    assert!(refused.contains("quarantined"), "{refused}");

    // Back to the first release by hand: nothing is fetched.
    let fetched_before = fetched_bytes(&dev);
    assert!(fetched_before > 0);
    let rolled_back = dev.ok(&["rollback", "hello", "--why", "the second one is slow"]);
    assert!(
        rolled_back.contains("hello@1"),
        "it says which release it went back to: {rolled_back}"
    );
    assert_eq!(fetched_bytes(&dev), fetched_before, "rolling back moves no bytes");

    let met = traffic.stop();
    assert!(
        met.failures.is_empty(),
        "of {} requests, {} failed: {:?}",
        met.requests(),
        met.failures.len(),
        met.failures.first()
    );
    for version in ["hello 1.0.0 ", "hello 2 "] {
        assert!(
            met.pages.keys().any(|page| page.starts_with(version)),
            "users met `{version}`: {:?}",
            met.pages
        );
    }
    dev.stop();
    assert_eq!(dev.left_behind(), Vec::<String>::new());
}

/// The bytes of artifacts that the server has served so far.
fn fetched_bytes(dev: &Dev) -> u64 {
    let metrics = dev.get("/metrics");
    let mut lines = metrics.as_str().unwrap().lines();
    lines
        .find_map(|line| line.strip_prefix("swell_artifact_bytes_served_total "))
        .unwrap()
        .parse()
        .unwrap()
}

pub fn the_same_commit_built_twice_gives_the_same_digest(dev: &Dev) {
    let repo = sample_pipeline(dev, "twice");
    repo.push(dev, "twice");
    let first = dev.ended_build(&dev.newest_build("twice", 0));
    let output = dev.ok(&["--json", "build", "twice", "--ref", "main", "--again"]);
    let second = dev.ended_build(&dev.newest_build("twice", 1));
    assert_eq!(second["state"], "ready-to-deploy", "{output}\n{second:#}");
    assert!(first["artifact"].as_str().unwrap().starts_with("sha256:"));
    assert_eq!(first["artifact"], second["artifact"]);
}

#[test]
fn fast_forward_and_reset_are_deployed_and_the_reset_reuses_its_artifact() {
    require_root();
    let (dev, repo) = cluster(1);
    let url = format!("http://ada:{}@{}/git/hello", dev.token("developer"), dev.api);
    let push = |commit: &str, branch: &str| {
        repo.git(&["push", "--force", &url, &format!("{commit}:refs/heads/{branch}")])
    };
    hurry(&repo);
    let parent = repo.commit("the parent");
    let head = repo.write("VERSION", "2\n").commit("the head");
    push(&head, "feature");
    dev.ended_build(&dev.newest_build("hello", 0));
    push(&parent, "main");
    assert_eq!(dev.ended_rollout("hello", 0)["state"], "deployed");
    let first = dev.ended_build(&dev.newest_build("hello", 1));

    push(&head, "main");
    let build = dev.ended_build(&dev.newest_build("hello", 2));
    assert_eq!(build["commit"], head.as_str(), "{build:#}");
    let rollout = dev.ended_rollout("hello", 1);
    assert_eq!(rollout["state"], "deployed", "{rollout:#}");
    assert_eq!(rollout["release"], build["release"]);

    dev.ok(&["repo", "unprotect", "hello", "main"]);
    push(&parent, "main");
    let reset = dev.ended_build(&dev.newest_build("hello", 3));
    assert_eq!((&reset["unchanged_since"], &reset["artifact"]), (&first["id"], &first["artifact"]));
    let rollout = dev.ended_rollout("hello", 2);
    assert_eq!(
        (&rollout["release"], rollout["state"].as_str()),
        (&reset["release"], Some("deployed"))
    );
}
