//! Tests that what some deployments ask of a target never keeps another from deploying and rolling
//! back there, and that a rollback says so if it has changed nothing.

use std::{fs, process::Output};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{
    harness::{Conditions, Dev, require_root, text},
    push::{HOST, cluster_under},
    traffic::{Traffic, ask},
};

/// No release stays warm, so only the agent can roll back.
const SITE: &str = r#"
[service.web]
static = { dir = "." }
health = { interval = "200ms", min_healthy = "200ms" }
stop = { drain = "0s" }
[deploy.production]
bake = "0s"
keep_warm = "0s"
"#;

/// A file whose services each get `variables` variables of 35,000 bytes.
fn wide(services: usize, variables: usize) -> String {
    let mut file = String::from("[deploy.production]\nbake = '0s'\n");
    for number in 0..services {
        file += &format!("[service.s{number}]\ncommand = ['/bin/sleep', '600']\n");
        file += "health = { min_healthy = '200ms' }\nstop = { drain = '0s' }\n";
    }
    file += "[environment.production.env]\n";
    for number in 0..variables {
        file += &format!("V{number} = '{}'\n", "x".repeat(35_000));
    }
    file
}

/// Uploads a release whose only page says `version`, which is one digit.
fn upload(dev: &Dev, pipeline: &str, version: &str, file: &str) -> Output {
    let out = dev.folder.path().join("out");
    fs::create_dir_all(&out).unwrap();
    fs::write(out.join("index.html"), version).unwrap();
    fs::write(dev.folder.path().join("upload.toml"), file).unwrap();
    let commit = version.repeat(40);
    dev.swell(&["artifact", "push", pipeline, "out", "--commit", &commit, "--file", "upload.toml"])
}

fn deploy(dev: &Dev, pipeline: &str, version: &str, file: &str) {
    let uploaded = upload(dev, pipeline, version, file);
    assert!(uploaded.status.success(), "{}", text(&uploaded.stderr));
    dev.ok(&["deploy", pipeline, "--env", "production"]);
}

fn wait_for_version(dev: &Dev, version: &str) {
    dev.wait_until(&format!("users get version {version}"), |dev| {
        ask(dev.gateway, HOST, "/").is_ok_and(|(_, page)| page == version)
    });
}

#[test]
fn deployment_deploys_and_rolls_back_beside_others_that_exceed_a_frame_together() {
    require_root();
    // A target is lost after 20 seconds.
    let env = vec![("SWELL_POLICY_SPEED", "3".to_owned())];
    let (mut dev, _repo) = cluster_under(1, Conditions { env, ..Conditions::default() });

    let refused = upload(&dev, "hello", "9", &wide(64, 2));
    let said = text(&refused.stderr);
    assert!(!refused.status.success());
    assert!(said.contains("services have 4") && said.contains("the limit is 2097152"), "{said}");

    // Each of these has 1.5 MB, and a frame has 4 MiB.
    for pipeline in ["big-1", "big-2", "big-3"] {
        dev.ok(&["pipeline", "create", pipeline, "--repo", "hello"]);
        deploy(&dev, pipeline, "1", &wide(4, 11));
    }

    deploy(&dev, "hello", "1", SITE);
    wait_for_version(&dev, "1");
    let traffic = Traffic::start(dev.gateway, HOST, 2);
    deploy(&dev, "hello", "2", SITE);
    dev.ok(&["rollback", "hello"]);
    wait_for_version(&dev, "1");
    deploy(&dev, "hello", "3", SITE);
    wait_for_version(&dev, "3");

    // Without its only agent, a rollback changes nothing, and fails.
    let agent = Pid::from_raw(dev.role("agent", "web-1").unwrap());
    kill(agent, Signal::SIGSTOP).unwrap();
    dev.wait_until("the agent is away", |dev| dev.get("/v1/targets/web-1")["state"] != "connected");
    let failed = dev.swell(&["rollback", "hello"]);
    kill(agent, Signal::SIGCONT).unwrap();
    let said = text(&failed.stdout) + &text(&failed.stderr);
    assert!(!failed.status.success(), "{said}");
    assert!(said.contains("no target was changed: web-1 could not be reached"), "{said}");

    // The returning agent is sent all deployments at once, and the rollback is among them.
    wait_for_version(&dev, "1");
    // The servers record connections once a second, so users can be faster.
    dev.wait_until("the agent is back", |dev| dev.get("/v1/targets/web-1")["state"] == "connected");
    assert!(dev.ok(&["rollback", "hello"]).contains("production runs hello@1"));
    assert_eq!(traffic.stop().failures, Vec::<String>::new());
    assert!(!dev.log().contains("exceeds the frame limit"));

    dev.stop();
    assert_eq!(dev.left_behind(), Vec::<String>::new());
}
