//! Tests renaming, changing and removing environments, repositories and targets while users are
//! being served.

use std::process::{Child, Command, Stdio};

use nix::sys::signal::Signal;

use crate::{
    harness::{Dev, SWELL, git, require_root, signal, text},
    push::{HOST, cluster, hurry},
    traffic::{Traffic, ask},
};

/// A child process that is killed on drop.
pub struct Running(pub Child);

impl Running {
    /// Starts an agent in addition to those of `swell dev`, always on the same data directory.
    fn agent(dev: &Dev, name: &str, more: &[&str]) -> Self {
        let token = dev.create_token(&[name, "--role", "agent", "--label", "tier=spare"]);
        let ports = format!("{}-{}", dev.first_port + 1200, dev.first_port + 1299);
        let mut command = Command::new(SWELL);
        command.args([
            "agent",
            "--name",
            name,
            "--label",
            "tier=spare",
            "--ports",
            &ports,
            "--peer-port=0",
            "--config",
            "/dev/null",
        ]);

        command
            .arg("--service-data")
            .arg(dev.data().join("services/spare"))
            .arg("--id-claims")
            .arg(dev.data().join("ids"));
        command
            .args(["--server", &dev.api.to_string(), "--data"])
            .arg(dev.data().join("agents/spare"))
            .args(more);

        Self(
            command
                .env("SWELL_TOKEN", token)
                .stdin(Stdio::null())
                .stderr(dev.log_file())
                .spawn()
                .unwrap(),
        )
    }

    /// Waits until the agent has exited successfully, and the server knows that it is gone.
    fn ended(mut self, dev: &Dev, name: &str) {
        dev.wait_until("the agent has exited", |_| self.0.try_wait().unwrap().is_some());
        assert!(self.0.wait().unwrap().success());
        dev.wait_until("it is away", |dev| {
            dev.get(&format!("/v1/targets/{name}"))["state"] != "connected"
        });
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// The process ids of the shims that supervise the instances of `agent`.
pub fn shims(dev: &Dev, agent: &str) -> Vec<i32> {
    dev.processes(&[
        "shim",
        &dev.data().join("agents").join(agent).join("pipelines").to_string_lossy(),
    ])
}

fn wait_until_serving(dev: &Dev, target: &str) {
    dev.wait_until(&format!("{target} serves"), |dev| {
        let shown = dev.try_get(&format!("/v1/targets/{target}")).unwrap_or_default();
        shown["state"] == "connected" && shown["observations"][0]["serving"] == true
    });
}

#[test]
fn targets_come_go_and_are_renamed_without_a_failed_request() {
    require_root();
    let (mut dev, repo) = cluster(1);
    hurry(&repo);
    repo.push(&dev, "hello");
    assert_eq!(dev.ended_rollout("hello", 0)["state"], "deployed");
    dev.wait_until("the gateway routes to the service", |dev| {
        matches!(ask(dev.gateway, HOST, "/"), Ok((200, _)))
    });
    let traffic = Traffic::start(dev.gateway, HOST, 1);

    // The command first lists what depends on the target, and stops nothing without confirmation.
    assert!(dev.fails(&["fleet", "drain", "web-1", "--yes"], 7).contains("--allow-outage"));
    let said = dev.fails(&["fleet", "drain", "web-1", "--allow-outage"], 2);
    assert!(
        said.contains("web of hello/production stops 1 instance, and no other serves")
            && said.contains("--yes"),
        "{said}"
    );
    let said = dev.ok(&["undeploy", "hello", "-e", "production", "--dry-run"]);
    assert!(said.contains("a push deploys hello again"), "{said}");
    for refused in [
        &["env", "rm", "production"][..],
        &["pipeline", "rm", "hello"],
        &["env", "rename", "production", "live"],
    ] {
        let said = dev.fails(refused, 7);
        assert!(said.contains("swell undeploy hello --env production"), "{said}");
    }
    assert!(dev.fails(&["repo", "rm", "hello"], 7).contains("pipeline hello builds it"));
    let as_developer = ["pipeline", "edit", "hello", "--file", "other.toml"];
    let refused = dev
        .command()
        .env("SWELL_TOKEN", dev.token("developer"))
        .args(as_developer)
        .output()
        .unwrap();
    assert_eq!(refused.status.code(), Some(8), "{}", text(&refused.stderr));

    let token = dev.create_token(&["intruder", "--role", "agent"]);
    let refused = dev
        .command()
        .env("SWELL_TOKEN", token)
        .args(["fleet", "drain", "web-1", "--yes"])
        .output()
        .unwrap();
    assert!(text(&refused.stderr).contains("only its own target"), "{}", text(&refused.stderr));

    let spare = Running::agent(&dev, "spare", &[]);
    wait_until_serving(&dev, "spare");
    let before = shims(&dev, "spare");
    assert!(dev.fails(&["fleet", "rename", "spare", "web-9"], 7).contains("stop its agent first"));
    signal(&spare.0, Signal::SIGTERM);
    spare.ended(&dev, "spare");
    dev.ok(&["fleet", "rename", "spare", "web-9"]);
    let spare = Running::agent(&dev, "web-9", &[]);
    wait_until_serving(&dev, "web-9");
    assert!(!before.is_empty() && shims(&dev, "spare") == before, "the instance was not touched");

    dev.ok(&["env", "edit", "production", "--select", "tier=spare", "--yes"]);
    dev.wait_until("web-1 has stopped", |dev| shims(dev, "web-1").is_empty());
    dev.ok(&["env", "edit", "production", "--select-all"]);
    wait_until_serving(&dev, "web-1");
    dev.ok(&["fleet", "drain", "web-1", "--yes"]);
    assert!(shims(&dev, "web-1").is_empty() && dev.ok(&["fleet", "ls"]).contains("drained"));
    dev.ok(&["fleet", "uncordon", "web-1"]);
    wait_until_serving(&dev, "web-1");

    drop(spare);
    Running::agent(&dev, "web-9", &["--drain"]).ended(&dev, "web-9");
    assert!(shims(&dev, "spare").is_empty());
    dev.ok(&["fleet", "rm", "web-9"]);

    // A new repository with the name of a former one has none of its commits.
    let commit = repo.git(&["rev-parse", "HEAD"]);
    dev.ok(&["repo", "rename", "hello", "greeter"]);
    dev.ok(&["repo", "create", "hello"]);
    for (name, has_it) in [("hello", false), ("greeter", true)] {
        let url = format!("http://ada:{}@{}/git/{name}", dev.token("developer"), dev.api);
        git(dev.folder.path(), &["init", "--quiet", name]);
        assert_eq!(
            git(&dev.folder.path().join(name), &["fetch", &url, commit.trim()]).status.success(),
            has_it,
            "{name}"
        );
    }
    assert_eq!(traffic.stop().failures, Vec::<String>::new());

    // The history survives a rename of the environment that it refers to.
    dev.ok(&["undeploy", "hello", "-e", "production", "--yes"]);
    let said = dev.fails(&["env", "rename", "production", "live"], 2);
    assert!(said.contains("the sections for production in the pipeline file of hello"), "{said}");
    dev.ok(&["env", "rename", "production", "live", "--yes"]);
    let history = dev.ok(&["history", "hello"]);
    let why = dev.ok(&["why", "r1"]);
    assert!(
        history.contains("r1") && history.contains("production") && why.contains("deployed"),
        "{history}{why}"
    );
    dev.ok(&["deploy", "hello", "-e", "live"]);
    dev.wait_until("it answers under the new name", |dev| {
        matches!(ask(dev.gateway, "web.hello.live", "/"), Ok((200, _)))
    });
    dev.stop();
    assert_eq!(dev.left_behind(), Vec::<String>::new());
}
