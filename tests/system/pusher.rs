//! A simulated developer who pushes one version after another to a pipeline, and knows the expected
//! outcome of each.

use std::{net::SocketAddr, path::Path};

use serde_json::Value;

use crate::{
    harness::{Client, Repo, example},
    traffic::ask,
};

/// Whether a pushed version works, and if not, how it fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// Starts, and passes its health check.
    Good,
    /// Starts, and fails its health check.
    Sick,
    /// Exits as soon as it is started.
    Crashing,
}

impl Version {
    /// Picks a version by `seed`. Four out of five are good.
    pub fn of(seed: u64) -> Self {
        match seed % 10 {
            4 => Self::Sick,
            9 => Self::Crashing,
            _ => Self::Good,
        }
    }

    /// The state in which its rollout must end.
    pub const fn ending(self) -> &'static str {
        match self {
            Self::Good => "deployed",
            Self::Sick | Self::Crashing => "rolled-back",
        }
    }
}

pub struct Pusher {
    name: String,
    pub host: String,
    repo: Repo,
    pipeline_file: String,
    /// The seed and the kind of the last pushed version.
    pushed: (u64, Version),
    /// How many pushes have ended.
    ended: usize,
    /// The seed and the release of the last good version.
    serving: (u64, Value),
}

impl Pusher {
    /// Creates the repository and the pipeline `name`.
    pub fn new(dev: &Client, name: &str) -> Self {
        dev.ok(&["repo", "create", name]);
        dev.ok(&["pipeline", "create", name, "--repo", name]);
        let repo = Repo::of(dev.folder.path(), &format!("{name}-work"), &example("hello"));
        let pipeline_file = quick(&repo.path);
        Self {
            name: name.to_owned(),
            host: host(name),
            repo,
            pipeline_file,
            pushed: (0, Version::Good),
            ended: 0,
            serving: (0, Value::Null),
        }
    }

    /// Commits a version, and retries the push until the server accepts it.
    #[track_caller]
    pub fn push(&mut self, dev: &Client, seed: u64, version: Version) {
        self.pushed = (seed, version);
        let command = if version == Version::Crashing { "/bin/false" } else { "bin/hello" };
        self.repo
            .write("swell.toml", &self.pipeline_file.replace("bin/hello", command))
            .write("VERSION", &format!("{seed}\n"));
        if version == Version::Sick {
            self.repo.write("BROKEN", "");
        } else {
            std::fs::remove_file(self.repo.path.join("BROKEN")).ok();
        }
        self.repo.commit("another version");
        self.repo.push_until_taken(dev, &self.name);
    }

    /// Waits for the outcome of the last push, and asserts that it is the expected one. There must
    /// be one successful build, and one rollout that ends as the version requires. Afterward every
    /// target and each of `gateways` must serve the last good version. Returns the final state of
    /// the rollout.
    #[track_caller]
    pub fn assert_right_ending(&mut self, dev: &Client, gateways: &[SocketAddr]) -> &'static str {
        let name = &self.name;
        let (seed, version) = self.pushed;
        // The server may still be killed repeatedly, so a missing answer is not a failure yet.
        dev.wait_until(&format!("seed {seed}: the push to {name} is built"), |dev| {
            let builds =
                dev.try_get(&format!("/v1/builds?pipeline={name}&limit=500")).unwrap_or_default();
            builds["items"]
                .as_array()
                .is_some_and(|builds| builds.len() > self.ended && builds[0]["ended"] == true)
        });

        let build = dev.ended_build(&dev.newest_build(name, self.ended));
        assert_eq!(build["state"], "ready-to-deploy", "seed {seed}: {build}");
        let rollout = dev.ended_rollout(name, self.ended);
        assert_eq!(rollout["state"], version.ending(), "seed {seed}, {version:?}: {rollout}");

        self.ended += 1;
        self.assert_nothing_repeated(dev);
        if version == Version::Good {
            self.serving = (seed, rollout["release"].clone());
        }

        let (serving, release) = &self.serving;
        assert_serves(dev, gateways, name, release, *serving);
        version.ending()
    }

    /// Asserts that each push led to exactly one build and one rollout. Call it after the last push
    /// has ended.
    #[track_caller]
    pub fn assert_nothing_repeated(&self, dev: &Client) {
        let name = &self.name;
        let (seed, _) = self.pushed;
        let count = |path: &str| dev.get(path)["items"].as_array().unwrap().len();
        assert_eq!(
            count(&format!("/v1/builds?pipeline={name}&limit=500")),
            self.ended,
            "seed {seed}: one build a push"
        );
        assert_eq!(
            count(&format!("/v1/rollouts?pipeline={name}&limit=500")),
            self.ended,
            "seed {seed}: one rollout a build"
        );
    }
}

/// The host of the sample's service.
pub fn host(pipeline: &str) -> String {
    format!("web.{pipeline}.production")
}

/// Waits until each of three targets runs `release` of `pipeline`, and `gateways` show that it is
/// `version`.
#[track_caller]
pub fn assert_serves(
    dev: &Client,
    gateways: &[SocketAddr],
    pipeline: &str,
    release: &Value,
    version: u64,
) {
    dev.wait_until(&format!("every target runs {release}"), |dev| {
        (1..=3).all(|number| {
            let target = dev.get(&format!("/v1/targets/web-{number}"));
            let mut observations = target["observations"].as_array().unwrap().iter();
            observations.any(|seen| seen["release"] == *release && seen["progress"] == "healthy")
        })
    });

    let host = host(pipeline);
    let page = format!("hello {version} ");
    for gateway in gateways {
        dev.wait_until(
            &format!("gateway {gateway} shows version {version} of {pipeline}"),
            |_| matches!(ask(*gateway, &host, "/"), Ok((200, shown)) if shown.starts_with(&page)),
        );
    }
}

/// Settings for a bake and a warm time of one second each.
///
/// Traffic is split and measured, but the judge runs in shadow mode. Otherwise it would wait for
/// more requests, and would rightly pause when a test cuts off a gateway. The tests in `canary` let
/// the judge decide.
pub const QUICK_BAKE: &str = "bake = \"1s\"\nkeep_warm = \"1s\"\nanalysis = { mode = \"shadow\" }";

/// The sample's pipeline file, edited so that rollouts take seconds and builds can run
/// concurrently. Probes get a longer timeout, because the machine is busy.
pub fn quick(repo: &Path) -> String {
    let mut file = std::fs::read_to_string(repo.join("swell.toml")).unwrap();
    for (usual, quick) in [
        ("cpu = 1.0", "cpu = 0.5"),
        ("[test]\nrun = \"make check\"\n", ""),
        (
            "timeout = \"1s\", start_timeout = \"15s\"",
            "timeout = \"3s\", start_timeout = \"8s\", min_healthy = \"1s\"",
        ),
        ("waves = [1, \"50%\", \"100%\"]", "waves = [1, \"100%\"]"),
        ("bake = \"5s\"", QUICK_BAKE),
    ] {
        assert!(file.contains(usual), "the sample has no `{usual}` any more");
        file = file.replace(usual, quick);
    }
    file
}
