//! Tests the policy of targets from the side of a developer who pushes.

use std::os::unix::fs::MetadataExt;

use crate::{harness::require_root, push::cluster};

const WORKER: &str = r#"
[build]
run = "true"
[package]
run = "cp VERSION $OUT"
[deploy.production]
auto = ["main"]
waves = ["100%"]
bake = "1s"
[service.worker]
command = ["sh", "-c", "touch ${data}/state/up; exec sleep 600"]
data = ["state"]
health = { command = ["test", "-e", "${data}/state/up"], interval = "500ms", min_healthy = "1s" }
"#;

#[test]
fn agents_of_one_machine_give_out_different_ids_and_status_names_a_refusal() {
    require_root();
    let (mut dev, repo) = cluster(2);
    repo.write("swell.toml", WORKER).commit("a worker");
    repo.push(&dev, "hello");
    let build = dev.ended_build(&dev.newest_build("hello", 0));
    assert_eq!(build["state"], "ready-to-deploy", "{build:#}");
    let rollout = dev.ended_rollout("hello", 0);
    assert_eq!(rollout["state"], "deployed", "{rollout:#}");
    let owner = |target: &str| {
        dev.data()
            .join(format!("services/{target}/hello~production/state/up"))
            .metadata()
            .unwrap()
            .uid()
    };
    assert_ne!(owner("web-1"), owner("web-2"));

    repo.write("swell.toml", &format!("{WORKER}user = \"root\"\n")).commit("as root");
    repo.push(&dev, "hello");
    let rollout = dev.ended_rollout("hello", 1);
    assert_eq!(rollout["state"], "rolled-back", "{rollout:#}");
    let said = dev.ok(&["status", rollout["id"].as_str().unwrap()]);
    assert!(
        said.contains("policy refuses service worker of hello the user `root`")
            && said.contains("[policy.grant."),
        "{said}"
    );
    dev.stop();
    assert_eq!(dev.left_behind(), Vec::<String>::new());
}
