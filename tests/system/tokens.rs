//! Tests the misuse of tokens: machines that claim more than their token grants, revoked tokens,
//! and an administrator who is locked out.

use std::process::{Child, Stdio};

use serde_json::Value;

use crate::{
    harness::{Dev, free_port, require_root, text},
    push::{HOST, cluster, hurry},
    traffic::ask,
};

/// An agent or gateway in addition to those of `swell dev`. It runs until dropped.
struct Machine(Child);

impl Machine {
    fn start(dev: &Dev, token: &str, arguments: &str) -> Self {
        let data = tempfile::tempdir_in(dev.data()).unwrap().keep();
        let mut command = dev.command();
        command
            .args(words(arguments))
            .args(["--config", "/dev/null", "--server", &dev.api.to_string(), "--data"])
            .arg(data);
        Self(
            command
                .env("SWELL_TOKEN", token)
                .stdout(Stdio::null())
                .stderr(dev.log_file())
                .spawn()
                .unwrap(),
        )
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Waits until the audit has a line with all of `parts`.
#[track_caller]
fn audited(dev: &Dev, parts: &[&str]) {
    dev.wait_until(&format!("the audit has {parts:?}"), |dev| {
        dev.ok(&["audit", "-n", "100"])
            .lines()
            .any(|line| parts.iter().all(|part| line.contains(part)))
    });
}

fn is_connected(dev: &Dev, target: &str) -> bool {
    dev.try_get(&format!("/v1/targets/{target}"))
        .is_some_and(|target| target["state"] == "connected")
}

#[test]
fn agent_joins_only_as_its_token_says_and_is_cut_off_alone() {
    require_root();
    let dev = Dev::start(1);
    let token = dev.create_token(&words("lab-1 --role agent --zone lab"));
    let agent =
        |claims: &str| Machine::start(&dev, &token, &format!("agent --ports 9000-9009 {claims}"));
    for (claims, property, value) in [
        ("--name web-1 --zone lab", "name", "`web-1`"),
        ("--name lab-1 --zone a", "zone", "`a`"),
        ("--name lab-1 --zone lab --label tier=payments", "labels", "`tier=payments`"),
        ("--name lab-1 --zone lab --address 169.254.169.254", "address", "`169.254.169.254`"),
    ] {
        let _agent = agent(claims);
        dev.wait_until("the agent says why it is refused", |dev| {
            dev.log().contains(&format!("its token grants {property}"))
        });
        audited(&dev, &["agent:lab-1", "127.0.0.1", "access.denied", property, value]);
    }
    assert_eq!(dev.get("/v1/cluster")["targets"], 1, "nobody joined");

    let _agent = agent("--name lab-1 --zone lab");
    dev.wait_until("it joins as granted", |dev| is_connected(dev, "lab-1"));
    let doctor = || text(&dev.swell(&["doctor"]).stdout);
    dev.ok(&words("token renew lab-1 --lifetime 3d"));
    dev.wait_until("doctor fails", |_| doctor().contains("FAIL  tokens-expiring"));
    assert!(dev.fails(&words("token ls"), 0).contains("1 token will expire within 14 days"));
    assert!(dev.fails(&words("token revoke --role agent"), 2).contains("2 tokens match"));

    dev.ok(&words("token revoke lab-1 --why stolen"));
    dev.wait_until("its session is cut", |dev| !is_connected(dev, "lab-1"));
    audited(&dev, &["admin:admin", "token.revoked", "agent:lab-1", "stolen"]);
    audited(&dev, &["agent:lab-1", "access.denied", "token revoked"]);
    assert!(is_connected(&dev, "web-1") && dev.log().matches("agent disconnected").count() == 1);
    assert!(!doctor().contains("tokens-expiring"), "{}", doctor());
    let mut search = std::process::Command::new("grep");
    let found =
        search.args(["-rlF", "-D", "skip", &token]).arg(dev.folder.path()).output().unwrap();
    assert_eq!(text(&found.stdout), "", "the secret is in no state and no log");
}

#[test]
fn gateway_gets_only_the_routes_of_its_environments() {
    require_root();
    let (dev, repo) = cluster(1);
    hurry(&repo);
    repo.push(&dev, "hello");
    assert_eq!(dev.ended_rollout("hello", 0)["state"], "deployed");
    dev.wait_until("there are routes", |dev| matches!(ask(dev.gateway, HOST, "/"), Ok((200, _))));
    let gateway = |environment: &str, wish: &str| {
        let token = dev.create_token(&["edge", "--role", "gateway", "--env", environment]);
        let admin = free_port();
        (
            Machine::start(
                &dev,
                &token,
                &format!("gateway --name edge --listen {} --admin {admin}{wish}", free_port()),
            ),
            admin,
        )
    };
    for environment in ["production", "staging"] {
        let (_gateway, admin) = gateway(environment, " --all-envs");
        dev.wait_until("the gateway has its routes", |_| {
            matches!(ask(admin, "localhost", "/readyz"), Ok((200, _)))
        });
        let (_, routes) = ask(admin, "localhost", "/routes").unwrap();
        assert_eq!(routes.contains("hello"), environment == "production", "{routes}");
    }
    let _greedy = gateway("staging", " --service hello/production/web");
    audited(&dev, &["gateway:edge", "access.denied", "environment `production`"]);

    let entries: Vec<Value> = dev
        .ok(&["audit", "export"])
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let push = entries.iter().find(|entry| entry["kind"] == "repository.ref-moved").unwrap();
    assert!(
        push["by"] == "developer:ada"
            && push["address"] == "127.0.0.1"
            && push["token_id"].is_string(),
        "{push}"
    );
    assert!(
        entries.iter().all(|entry| !entry["kind"].as_str().unwrap().starts_with("fleet.")),
        "reports of machines stay apart"
    );
}

#[test]
fn revoked_first_token_is_replaced_on_the_disk_and_the_chain_holds_across_a_restart() {
    require_root();
    let mut dev = Dev::start(1);
    let verified = dev.ok(&["audit", "verify"]);
    let checkpoint = verified.split_whitespace().last().unwrap();
    let first = dev.token("admin");
    dev.ok(&words("token revoke admin"));
    dev.wait_until("the server has written another", |dev| dev.token("admin") != first);
    let tokens = dev.get("/v1/tokens")["items"].clone();
    dev.stop();
    dev.resume();
    dev.wait_until("the agent is back", |dev| dev.log().matches("agent connected").count() > 1);
    assert_eq!(dev.get("/v1/tokens")["items"], tokens, "a restart creates none");
    assert_eq!(
        dev.command().env("SWELL_TOKEN", first).arg("whoami").output().unwrap().status.code(),
        Some(8)
    );

    dev.ok(&["audit", "verify", "--checkpoint", checkpoint]);
    let (seq, hash) = checkpoint.split_once('@').unwrap();
    for other_history in [format!("{seq}@{}", "0".repeat(64)), format!("999999.0@{hash}")] {
        assert!(
            dev.fails(&["audit", "verify", "--checkpoint", &other_history], 1)
                .contains("the chain of events is broken")
        );
    }
}
