//! Tests the runner as a separate process. Builds survive the death of the runner and of its
//! server, are followed and canceled through its session, and end exactly once.

use std::{
    io::{BufRead as _, BufReader},
    process::{Child, Stdio},
};

use serde_json::Value;

use crate::harness::{Client, Dev, Repo, example, require_root, text};

/// Asks for more than the runner of `swell dev` has, so that the build goes to a runner of the
/// test.
pub const TOO_LARGE_FOR_DEV: &str = "cpu = 1000";

/// A `swell runner` with its own directory, configuration and token, as on another machine. Killed
/// when dropped.
struct OwnRunner(Child);

impl OwnRunner {
    fn start(dev: &Dev, name: &str) -> Self {
        let data = dev.data().join(name);
        let config = data.with_extension("toml");
        let token = data.with_extension("token");
        std::fs::write(&token, dev.create_token(&[name, "--role", "runner"])).unwrap();
        std::fs::write(
            &config,
            format!("server = '{}'\ntoken_file = {token:?}\ndata = {data:?}\ncpu = 1000", dev.api),
        )
        .unwrap();

        let mut command = dev.command();
        Self(
            command
                .env_remove("SWELL_TOKEN")
                .args(["runner", "--config"])
                .arg(config)
                .stderr(dev.log_file())
                .spawn()
                .unwrap(),
        )
    }
}

impl Drop for OwnRunner {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Creates the repository and the pipeline `name`, and pushes a commit with this `[build]`. Returns
/// the id of its build.
pub fn push_build(dev: &Client, name: &str, build: &str) -> String {
    dev.ok(&["repo", "create", name]);
    dev.ok(&["pipeline", "create", name, "--repo", name]);
    let repo = Repo::of(dev.folder.path(), name, &example("hello"));
    repo.write(
        "swell.toml",
        &format!("[build]\n{build}\n[package]\nrun = \"echo {name} > $OUT/name\"\n"),
    )
    .commit("build this");
    repo.push_until_taken(dev, name);
    dev.newest_build(name, 0)
}

/// A gate: a command that blocks a build until the test kills it. It contains the cluster's port,
/// which distinguishes it from the gates of other tests.
pub fn gate(dev: &Client) -> String {
    format!("sleep 900.{}", dev.api.port())
}

pub fn gate_processes(dev: &Client) -> Vec<i32> {
    // Matches only the end of the command line. A forked child of the script's shell also has the
    // gate in its arguments, until it executes another command.
    let arguments = gate(dev).replace(' ', "\0") + "\0";
    let is_gate = |pid: &i32| {
        std::fs::read_to_string(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|line| line.ends_with(&arguments))
    };
    dev.processes(&[&gate(dev)]).into_iter().filter(is_gate).collect()
}

pub fn wait_for_gate(dev: &Client) -> i32 {
    dev.wait_until("the build stands at its gate", |dev| !gate_processes(dev).is_empty());
    gate_processes(dev)[0]
}

#[track_caller]
pub fn assert_built_once(dev: &Client, id: &str) -> Value {
    let build = dev.ended_build(id);
    assert!(
        build["state"] == "ready-to-deploy" && build["attempts"].as_array().unwrap().len() == 1,
        "{build:#}"
    );
    build
}

#[test]
fn build_beside_a_server_is_followed_through_kills_of_runner_and_server_and_ends_once() {
    require_root();
    let mut dev = Dev::start(1);
    let id = push_build(
        &dev,
        "shop",
        &format!("run = \"seq 40000; {} || seq 40001 40002\"", gate(&dev)),
    );
    let waiting = wait_for_gate(&dev);
    let mut follower =
        dev.command().args(["logs", &id, "--follow"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut numbers = BufReader::new(follower.stdout.take().unwrap())
        .lines()
        .filter_map(|line| line.unwrap().parse::<u32>().ok());
    assert!(
        numbers.by_ref().take(40_000).eq(1..=40_000),
        "the live log has each line once, in order"
    );

    for role in ["runner", "server"] {
        let sessions = |dev: &Dev| dev.log().matches("runner is ready").count();
        let before = sessions(&dev);
        Dev::kill(dev.role(role, "").unwrap());
        dev.wait_until("the runner is back", |dev| sessions(dev) > before);
        assert_eq!(gate_processes(&dev), [waiting], "the phase outlives the {role}");
    }
    Dev::kill(waiting);
    assert_eq!(
        numbers.collect::<Vec<_>>(),
        [40_001, 40_002],
        "{}",
        dev.ok(&["logs", &id, "--tail", "12"])
    );
    assert!(follower.wait().unwrap().success());
    assert_built_once(&dev, &id);

    let id = push_build(&dev, "endless", &format!("run = \"{}\"", gate(&dev)));
    wait_for_gate(&dev);
    let said = dev.swell(&["abort", &id]);
    assert_eq!(dev.ended_build(&id)["state"], "canceled", "{}", text(&said.stderr));
    assert_eq!(gate_processes(&dev), [0; 0]);
    let attempts = dev.data().join("server/runner/attempts");
    dev.wait_until("nothing is left of the attempts", |_| {
        std::fs::read_dir(&attempts).unwrap().next().is_none()
    });
    dev.stop();
    assert_eq!(dev.left_behind(), Vec::<String>::new());
}

#[test]
fn build_of_a_lost_runner_is_finished_by_another_which_waits_for_a_server_that_is_away() {
    require_root();
    let mut dev = Dev::start(1);
    let first = OwnRunner::start(&dev, "first");
    let id = push_build(
        &dev,
        "shop",
        &format!("{TOO_LARGE_FOR_DEV}\nrun = \"{} || echo $((6 * 7)) done\"", gate(&dev)),
    );
    let orphan = wait_for_gate(&dev);
    drop(first);
    let mut second = OwnRunner::start(&dev, "second");
    dev.wait_until("the second attempt stands at its gate", |dev| gate_processes(dev).len() == 2);

    let first = OwnRunner::start(&dev, "first");
    dev.wait_until("the runner that returned has killed what was fenced", |dev| {
        !gate_processes(dev).contains(&orphan)
    });
    dev.without_server(|| {
        Dev::kill(wait_for_gate(&dev));
        dev.wait_until("the artifact waits for a server", |dev| {
            dev.log().contains("failed to upload, trying again")
        });
    });
    let build = dev.ended_build(&id);
    let runners: Vec<_> = build["attempts"]
        .as_array()
        .unwrap()
        .iter()
        .map(|attempt| attempt["runner"].clone())
        .collect();
    assert!(build["state"] == "ready-to-deploy" && runners == ["first", "second"], "{build:#}");
    assert_eq!(dev.get("/v1/releases?pipeline=shop")["items"].as_array().unwrap().len(), 1);
    assert_eq!(dev.ok(&["logs", &id]).matches("42 done").count(), 1);
    for name in ["first", "second"] {
        let attempts = dev.data().join(name).join("attempts");
        dev.wait_until("nothing is left of the attempts", |_| {
            std::fs::read_dir(&attempts).unwrap().next().is_none()
        });
    }

    dev.ok(&["token", "revoke", "second"]);
    dev.wait_until("the runner whose token was revoked has ended", |_| {
        second.0.try_wait().unwrap().is_some()
    });
    assert_eq!(second.0.wait().unwrap().code(), Some(2));
    drop(first);
    dev.stop();
    assert_eq!(dev.left_behind(), Vec::<String>::new());
}

#[test]
fn build_replaces_the_manifest_that_the_content_store_lost() {
    require_root();
    let dev = Dev::start(1);
    let first = assert_built_once(&dev, &push_build(&dev, "shop", ""));
    let artifact = format!("/v1/artifacts/{}", first["artifact"].as_str().unwrap());
    let lost = dev.get(&artifact)["manifest"].as_str().unwrap().replace("sha256:", "");
    std::fs::remove_file(
        dev.data().join("server/content/objects").join(&lost[..2]).join(&lost[2..]),
    )
    .unwrap();
    assert_eq!(dev.try_get(&format!("{artifact}/manifest")), None);

    dev.ok(&["build", "shop", "--ref", "main", "--again"]);
    assert_eq!(
        assert_built_once(&dev, &dev.newest_build("shop", 1))["artifact"],
        first["artifact"]
    );
    assert!(dev.try_get(&format!("{artifact}/manifest")).is_some());
}
