//! The pipeline `shop` for the canary tests. Its releases pass their probes, and serve their users
//! either well or badly.

use std::net::SocketAddr;

use serde_json::Value;

use crate::{
    harness::{Client, Dev, Repo},
    traffic::{Traffic, ask},
};

pub const HOST: &str = "web.shop.production";

/// Deploy settings with a short bake, and the defaults for traffic and analysis.
pub const CANARY: &str = r#"bake = "5s""#;

/// The behavior of a release toward its users.
#[derive(Debug, Clone, Copy)]
pub struct Behavior {
    /// Share of the requests that get 500.
    pub failing: f64,
    pub delay_ms: u32,
    /// Value of the metric `queue_depth`.
    pub queue: u32,
}

pub const GOOD: Behavior = Behavior { failing: 0.0, delay_ms: 50, queue: 10 };
pub const FAILS_HALF: Behavior = Behavior { failing: 0.5, ..GOOD };

/// The repository of `shop`. The version of a release is the number of its push, from 1.
pub struct Shop {
    repo: Repo,
    pushes: usize,
}

impl Shop {
    /// Starts `swell dev` with this many `targets`, and deploys a good first version to them.
    pub fn on_targets(targets: u16) -> (Dev, Self) {
        let dev = Dev::start(targets);
        let shop = Self::deployed(&dev);
        (dev, shop)
    }

    /// Creates the pipeline and its environment, and deploys a good first version.
    pub fn deployed(client: &Client) -> Self {
        let mut shop = Self::created(client);
        let first = shop.deploy(client, GOOD, r#"bake = "0s""#);
        assert_eq!(first["state"], "deployed", "{first:#}");
        shop.wait_until_served(client, client.gateway);
        shop
    }

    /// Starts `swell dev` with one target, and deploys a first version with all defaults. Sends no
    /// request.
    pub fn starting_with(behavior: Behavior) -> (Dev, Self) {
        let dev = Dev::start(1);
        let mut shop = Self::created(&dev);
        assert_eq!(shop.deploy(&dev, behavior, "")["state"], "deployed");
        (dev, shop)
    }

    fn created(client: &Client) -> Self {
        if client.try_get("/v1/environments/production").is_none() {
            client.ok(&["env", "create", "production"]);
        }
        client.ok(&["repo", "create", "shop"]);
        client.ok(&["pipeline", "create", "shop", "--repo", "shop"]);

        let source = client.folder.path().join("shop-source");
        std::fs::create_dir(&source).unwrap();
        std::fs::write(source.join("shop.py"), include_str!("shop.py")).unwrap();
        Self { repo: Repo::of(client.folder.path(), "shop-work", &source), pushes: 0 }
    }

    /// Waits until `gateway` answers with the latest version.
    pub fn wait_until_served(&self, client: &Client, gateway: SocketAddr) {
        client.wait_until("the gateway routes", |_| {
            ask(gateway, HOST, "/healthz").is_ok_and(|answer| answer.1 == self.page() + "\n")
        });
    }

    /// The page that the latest version serves.
    pub fn page(&self) -> String {
        format!("shop {}", self.pushes)
    }

    /// Pushes the next version with these lines in its `[deploy.production]`.
    pub fn push(&mut self, client: &Client, behavior: Behavior, deploy: &str) {
        self.push_changed(client, behavior, deploy, |file| file);
    }

    /// Pushes a version that answers all paths that begin with `prefix` with `status`.
    pub fn push_answering(&mut self, dev: &Dev, prefix: &str, status: u16, deploy: &str) {
        let variables = format!("PREFIX = '{prefix}'\nSTATUS = '{status}'\nVERSION =");
        self.push_changed(dev, GOOD, deploy, |file| file.replace("VERSION =", &variables));
    }

    /// Like `push`, but `change` edits the pipeline file first.
    pub fn push_changed(
        &mut self,
        client: &Client,
        behavior: Behavior,
        deploy: &str,
        change: impl FnOnce(String) -> String,
    ) {
        self.pushes += 1;
        let version = self.pushes;
        let Behavior { failing, delay_ms, queue } = behavior;
        let file = format!(
            r#"
[build]
run = "true"
cpu = 0.5
memory = "128MiB"

[package]
run = "cp shop.py $OUT/"

[service.web]
command = ["/usr/bin/python3", "shop.py"]
ports = {{ http = "auto" }}
health = {{ http = "/healthz", interval = "500ms", timeout = "5s", min_healthy = "500ms" }}
stop = {{ drain = "1s" }}

[service.web.env]
ADDRESS = "${{address}}"
PORT = "${{port.http}}"
VERSION = "{version}"
FAILING = "{failing}"
DELAY_MS = "{delay_ms}"
QUEUE = "{queue}"

[deploy.production]
auto = ["main"]
{deploy}
"#
        );
        self.repo.write("swell.toml", &change(file)).commit("another version");
        self.repo.push_until_taken(client, "shop");
    }

    /// Pushes the next version, and returns its rollout once that has ended.
    #[track_caller]
    pub fn deploy(&mut self, client: &Client, behavior: Behavior, deploy: &str) -> Value {
        self.push(client, behavior, deploy);
        self.ended(client)
    }

    /// Waits until the rollout of the latest version has ended, and returns it. A paused rollout
    /// fails the test, because nobody would resume it.
    #[track_caller]
    pub fn ended(&self, client: &Client) -> Value {
        let rollout = self.rollout_when(client, "ended or paused", |rollout| {
            rollout["ended"] == true || !rollout["paused"].is_null()
        });
        assert!(rollout["paused"].is_null(), "{rollout:#}");
        rollout
    }

    /// Waits until the rollout of the latest version satisfies `condition`, and returns it. Fails
    /// if the rollout ends first.
    #[track_caller]
    pub fn rollout_when(
        &self,
        client: &Client,
        what: &str,
        condition: impl Fn(&Value) -> bool,
    ) -> Value {
        let release = format!("shop@{}", self.pushes);
        let mut rollout = Value::Null;
        client.wait_until(&format!("the rollout of {release} has {what}"), |client| {
            let listed = client.try_get("/v1/rollouts?pipeline=shop&limit=1").unwrap_or_default();
            let newest = &listed["items"][0];
            if newest["release"] != release {
                return false;
            }
            let id = newest["id"].as_str();
            let Some(shown) = id.and_then(|id| client.try_get(&format!("/v1/rollouts/{id}")))
            else {
                return false;
            };
            rollout = shown;
            assert!(
                condition(&rollout) || rollout["ended"] == false,
                "it ended before it had {what}: {rollout:#}"
            );
            condition(&rollout)
        });
        rollout
    }

    /// Waits until the latest version has served users, and returns its rollout.
    #[track_caller]
    pub fn on_trial(&self, client: &Client) -> Value {
        self.rollout_when(client, "served users", |rollout| {
            rollout["traffic"]["new"]["requests"].as_u64() > Some(0)
        })
    }

    /// Pushes a bad version while `users` send requests. Asserts that it is rolled back in its
    /// first bake, for a reason that contains `evidence`.
    #[track_caller]
    pub fn assert_rolled_back(
        &mut self,
        client: &Client,
        users: &Traffic,
        behavior: Behavior,
        deploy: &str,
        evidence: &str,
    ) {
        let rollout = self.deploy(client, behavior, deploy);
        assert_failed_first_bake(&rollout, evidence);
        self.assert_gone(client, users);
    }

    /// Asserts that the latest version no longer answers any user.
    #[track_caller]
    pub fn assert_gone(&self, client: &Client, users: &Traffic) {
        let before = users.so_far();
        client.wait_until("users have gone on asking", |_| {
            users.so_far().requests() > before.requests() + 100
        });
        let after = users.so_far();
        assert_eq!(
            (after.pages.get(&self.page()), after.failures.len()),
            (before.pages.get(&self.page()), before.failures.len())
        );
    }

    /// Pushes a good version. Asserts that it is judged, and that it reaches all `users` without a
    /// failed request.
    #[track_caller]
    pub fn assert_deployed(&mut self, client: &Client, users: &Traffic, deploy: &str) {
        let failures = users.so_far().failures.len();
        let rollout = self.deploy(client, GOOD, deploy);
        assert_eq!(
            (&rollout["state"], &rollout["not_judged"]),
            (&"deployed".into(), &Value::Null),
            "{rollout:#}"
        );
        assert_all_get(client, users, &self.page());
        assert_eq!(users.so_far().failures[failures..], Vec::<String>::new());
    }
}

/// Starts about 130 requests a second, without cookies.
pub fn users(gateway: SocketAddr) -> Traffic {
    Traffic::start(gateway, HOST, 8)
}

/// Waits until `users` get nothing but `page`.
#[track_caller]
pub fn assert_all_get(client: &Client, users: &Traffic, page: &str) {
    let count = || {
        let met = users.so_far();
        (met.pages.get(page).copied().unwrap_or(0), met.requests())
    };
    let (mut matching_before, mut all_before) = count();
    client.wait_until(&format!("100 answers in a row are `{page}`"), |_| {
        let (matching, all) = count();
        if matching - matching_before != all - all_before {
            matching_before = matching;
            all_before = all;
        }
        matching - matching_before >= 100
    });
}

/// Asserts that the analysis failed the rollout in its first bake, for a reason that contains
/// `evidence`.
#[track_caller]
pub fn assert_failed_first_bake(rollout: &Value, evidence: &str) {
    assert_rolled_back(rollout, "convergence pass, analysis fail", evidence);
}

/// Asserts that the rollout was rolled back after these verdicts, the last with this `evidence`.
#[track_caller]
pub fn assert_rolled_back(rollout: &Value, expected: &str, evidence: &str) {
    let verdicts = rollout["verdicts"].as_array().unwrap();
    let gates: Vec<_> = verdicts
        .iter()
        .map(|verdict| format!("{} {}", verdict["gate"], verdict["verdict"]).replace('"', ""))
        .collect();
    assert_eq!(
        (rollout["state"].as_str(), gates.join(", ").as_str()),
        (Some("rolled-back"), expected),
        "{rollout:#}"
    );
    assert!(
        verdicts.last().unwrap()["evidence"].as_str().unwrap().contains(evidence),
        "{rollout:#}"
    );
    assert_eq!(rollout["quarantined"], true);
}

/// The id of a rollout.
pub fn id(rollout: &Value) -> &str {
    rollout["id"].as_str().unwrap()
}

/// The release and the address of each instance of `shop` that passes its probes, as listed by
/// service discovery.
pub fn instances(client: &Client) -> Vec<(String, SocketAddr)> {
    let groups = client.get("/v1/discovery/prometheus?pipeline=shop");
    let instance = |group: &Value| {
        (
            group["labels"]["release"].as_str().unwrap().to_owned(),
            group["targets"][0].as_str().unwrap().parse().unwrap(),
        )
    };
    groups.as_array().unwrap().iter().map(instance).collect()
}
