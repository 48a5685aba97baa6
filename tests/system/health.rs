//! Tests what the person on call sees after a rollout: health that degrades and recovers, the
//! output of services, restarts and cordons.

use std::{collections::BTreeSet, fs, process::Child};

use serde_json::Value;

use crate::{
    harness::{Dev, Repo, example, require_root},
    pusher::quick,
    traffic::{Traffic, ask},
};

const HOST: &str = "web.shop.production";

/// A worker that is replaced in place, prints escape sequences that must not reach a terminal, and
/// crashes while its release has a file `crash`.
const WORKER: &str = r#"#!/bin/sh
printf '\033]0;title\007\033[31mworker is up\rforged\n'
until [ -e crash ]; do sleep 0.2; done
echo last words >&2
exit 7
"#;

const WORKER_SERVICE: &str = r#"
[service.worker]
command = ["bin/worker"]
start = "in-place"
health = { min_healthy = "1s" }
stop = { drain = "0s" }
"#;

/// A running command that is killed when the test ends.
struct Follower(Child);

impl Drop for Follower {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

fn deployed() -> Dev {
    let dev = Dev::start(2);
    dev.ok(&["env", "create", "production"]);
    dev.ok(&["repo", "create", "shop"]);
    dev.ok(&["pipeline", "create", "shop", "--repo", "shop"]);

    let repo = Repo::of(dev.folder.path(), "shop", &example("hello"));
    let file = quick(&repo.path)
        .replace("prefix=$OUT", "prefix=$OUT && install worker $OUT/bin && seq 300000");
    repo.write("worker", WORKER)
        .write("swell.toml", &(file + WORKER_SERVICE))
        .commit("add a worker");
    repo.push(&dev, "shop");
    assert_eq!(dev.ended_build(&dev.newest_build("shop", 0))["failure"], Value::Null);

    let rollout = dev.ended_rollout("shop", 0);
    assert_eq!(rollout["state"], "deployed", "{rollout:#}");
    dev
}

fn health(dev: &Dev) -> Value {
    dev.get("/v1/deployments")["items"][0]["health"].take()
}

/// The port of the web service that takes traffic on `target`.
fn port(dev: &Dev, target: &str) -> u16 {
    let target = dev.get(&format!("/v1/targets/{target}"));
    let mut instances = target["observations"][0]["instances"].as_array().unwrap().iter();
    instances.find(|one| one["service"] == "web" && one["state"] == "serving").unwrap()["ports"]["http"].as_u64().unwrap() as u16
}

#[track_caller]
fn assert_says(said: &str, phrases: &[&str]) {
    for phrase in phrases {
        assert!(said.contains(phrase), "`{phrase}` is not in:\n{said}");
    }
}

#[test]
fn service_that_breaks_after_its_rollout_is_seen_read_and_restarted() {
    require_root();
    let dev = deployed();
    assert_says(&dev.ok(&["status", "r1"]), &["on 2 targets, all healthy"]);
    let all = dev.ok(&["logs", "b1"]);
    let last = dev.ok(&["logs", "b1", "--tail", "100"]);
    assert!(
        all.lines().count() > 300_000 && last.lines().count() == 100 && all.ends_with(&last),
        "{last}"
    );

    let followed = dev.folder.path().join("followed");
    let output = fs::File::create(&followed).unwrap();
    let _follower = Follower(
        dev.command().args(["logs", "shop", "-f", "--json"]).stdout(output).spawn().unwrap(),
    );
    let times = |text: &str| fs::read_to_string(&followed).unwrap().matches(text).count();
    let logs = dev.ok(&["logs", "shop/worker", "--since", "1h"]);
    assert_says(&logs, &["web-1 worker | worker is up", "web-2 worker | forged"]);
    assert!(
        !logs.contains('\u{1b}') && !logs.contains("title") && !logs.contains("listens"),
        "{logs}"
    );
    assert_says(&dev.fails(&["logs", "shop/wroker"], 2), &["no service wroker", "web, worker"]);

    // A second `swell dev` must stop no instance, which the count of starts below verifies. It gets
    // the first one's port, so that it exits even if the directory's lock does not work.
    let data = dev.data().display().to_string();
    let api = dev.api.to_string();
    assert_says(
        &dev.fails(&["dev", "--data", &data, "--listen", &api], 2),
        &["another `swell dev` is running"],
    );

    outage_is_said_everywhere_and_mended(&dev);
    restart_fails_no_request(&dev);
    dev.wait_until("each start of each instance was followed, once", |_| {
        times("listens on") == 6 && times("lost the connection") == 2
    });
    crashes_are_counted_and_stop_a_restart(&dev);

    let instances =
        || (0..40).map(|_| ask(dev.gateway, HOST, "/").unwrap()).collect::<BTreeSet<_>>();
    let other = ask(([127, 0, 0, 1], port(&dev, "web-2")).into(), HOST, "/").unwrap();
    dev.wait_until("both targets take traffic", |_| instances().len() == 2);
    dev.ok(&["fleet", "cordon", "web-1", "--why", "its disk is replaced"]);
    dev.wait_until("only the other one does", |_| instances() == [other.clone()].into());
}

fn outage_is_said_everywhere_and_mended(dev: &Dev) {
    for (target, state) in [("web-1", "degraded"), ("web-2", "down")] {
        ask(([127, 0, 0, 1], port(dev, target)).into(), HOST, "/break").unwrap();
        dev.wait_until(&format!("it is {state}"), |dev| health(dev)["state"] == state);
    }
    for arguments in [
        &["status"][..],
        &["status", "shop"],
        &["env", "show", "production"],
        &["why", "shop"],
        &["why", "r1"],
    ] {
        assert_says(&dev.ok(arguments), &["down: 0 of 2 targets healthy", "503"]);
    }

    assert_says(&dev.fails(&["doctor"], 1), &["shop in production is down"]);
    assert_says(&dev.ok(&["fleet", "ls"]), &["shop@1 unhealthy"]);
    assert_says(&dev.ok(&["restart", "shop"]), &["2 of 2 targets restarted"]);
    assert_says(&dev.ok(&["status"]), &["healthy 4/4"]);
}

fn restart_fails_no_request(dev: &Dev) {
    dev.wait_until("the gateway routes", |dev| matches!(ask(dev.gateway, HOST, "/"), Ok((200, _))));
    let users = Traffic::start(dev.gateway, HOST, 2);
    let before = ["web-1", "web-2"].map(|target| port(dev, target));
    dev.ok(&["restart", "shop", "--detach"]);
    dev.wait_until("the restart has ended", |dev| {
        let deployment = dev.get("/v1/deployments")["items"][0].take();
        assert_ne!(
            deployment["health"]["healthy"], 0,
            "one worker stops at a time: {deployment:#}"
        );
        deployment["restart"]["state"] != "restarting"
    });
    assert!(port(dev, "web-1") != before[0] && port(dev, "web-2") != before[1]);
    assert_eq!(users.stop().failures, [""; 0]);
}

fn crashes_are_counted_and_stop_a_restart(dev: &Dev) {
    // Only instances that start later are sure to see a change of the release.
    let release = dev.data().join("agents/web-1/current/shop~production").canonicalize().unwrap();
    fs::write(release.join("crash"), "").unwrap();
    for pid in dev.processes(&[&release.to_string_lossy(), "worker"]) {
        fs::write(format!("/proc/{pid}/cwd/crash"), "").ok();
    }
    dev.wait_until("it was restarted", |dev| health(dev)["restarts"] != 0);
    assert_says(
        &dev.ok(&["events", "--subject", "target/web-1"]),
        &["instance.restarted: shop/worker: exit 7, restart 1"],
    );
    assert_says(&dev.ok(&["logs", "shop", "--target", "web-1"]), &["web-1 worker | last words"]);

    let untouched = port(dev, "web-2");
    assert_says(
        &dev.fails(&["restart", "shop"], 1),
        &["0 of 2 targets restarted; web-1 did not become healthy", "exit 7"],
    );
    assert_eq!(port(dev, "web-2"), untouched);
}
