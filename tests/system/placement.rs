//! Tests where instances run: counts, scaling, drains, labels, and data that stays on its target.

mod full;

use std::{collections::BTreeSet, fs};

use serde_json::Value;

use crate::{
    harness::{Client, Dev, require_root},
    servers::{Servers, Setup},
    traffic::{Traffic, ask},
};

const WEB: &str = "
[deploy.production]
bake = '0s'
[service.web]
command = ['python3', 'rows.py']
ports.http = 'auto'
health = { http = '/', interval = '500ms', timeout = '5s', min_healthy = '1s' }
stop.drain = '1s'
";

const WITH_DATA: &str = "instances = 1\ndata = ['rows']\nenv.ROWS = '${data}/rows'";

const HOST: &str = "web.store.production";

/// The pipeline `store` in `production`.
pub struct Store {
    client: Client,
}

impl Store {
    fn create(client: &Client) -> Self {
        let store = Self { client: client.clone() };
        store.ok("repo create store");
        store.ok("pipeline create store --repo store");
        store.write("rows.py", include_str!("placement/rows.py"));
        store
    }

    /// Deploys one instance that keeps numbered rows in its data directory.
    pub fn with_rows(client: &Client) -> Self {
        let store = Self::create(client);
        store.deploy(1, &format!("{WEB}{WITH_DATA}"));
        client.wait_until("the store answers", |_| store.rows().is_some());
        store
    }

    /// Stores a row, and returns whether the service acknowledged it.
    pub fn add(&self, row: u64) -> bool {
        self.page(&format!("/add/{row}")).is_some()
    }

    /// The stored rows in order. None if the service does not answer.
    pub fn rows(&self) -> Option<Vec<u64>> {
        Some(self.page("/rows")?.split_whitespace().map(|row| row.parse().unwrap()).collect())
    }

    /// The first target on which `service` is placed.
    pub fn target_of(&self, service: &str) -> String {
        self.service(service)["targets"]["names"][0].as_str().unwrap().to_owned()
    }

    fn page(&self, path: &str) -> Option<String> {
        let (status, body) = ask(self.client.gateway, HOST, path).ok()?;
        (status == 200).then_some(body)
    }

    /// Adds a file to the next release.
    fn write(&self, name: &str, text: &str) {
        let out = self.client.folder.path().join("store");
        fs::create_dir_all(&out).unwrap();
        fs::write(out.join(name), text).unwrap();
    }

    #[track_caller]
    fn deploy(&self, version: u32, file: &str) {
        self.write("VERSION", &version.to_string());
        self.write("swell.toml", file);
        self.ok(&format!(
            "artifact push store store --file=store/swell.toml --commit={version:040x}"
        ));
        // Only a restored cluster asks whether to run a migration.
        self.ok("deploy store --env=production --timeout=4m --migration=run");
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.client.ok(&Vec::from_iter(line.split(' ')))
    }

    #[track_caller]
    fn assert_refused(&self, line: &str, expected: &str) {
        let output = self.client.swell(&Vec::from_iter(line.split(' ')));
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(expected), "{line}: {said}");
    }

    fn health(&self) -> Value {
        self.client.get("/v1/deployments?pipeline=store")["items"][0]["health"].take()
    }

    fn service(&self, name: &str) -> Value {
        let health = self.health();
        let mut services = health["services"].as_array().unwrap().iter();
        services.find(|service| service["name"] == name).unwrap().clone()
    }

    #[track_caller]
    fn wait_for_health(&self, state: &str) {
        self.client
            .wait_until(&format!("the store is {state}"), |_| self.health()["state"] == state);
    }

    /// Waits until exactly `count` instances answer users, and returns their targets.
    #[track_caller]
    fn wait_for_instances(&self, count: usize) -> Vec<String> {
        let mut seen = BTreeSet::new();
        self.client.wait_until(&format!("{count} instances answer"), |_| {
            seen = (0..100).filter_map(|_| self.page("/")).collect();
            seen.len() == count
        });
        seen.iter().map(|page| page.split(' ').next().unwrap().to_owned()).collect()
    }
}

#[test]
fn eight_instances_are_eight_and_scaling_draining_and_relabeling_fail_no_request() {
    require_root();
    let dev = Dev::start(4);
    dev.ok(&["env", "create", "production", "--select", "role=web"]);
    let store = Store::create(&dev);
    let targets = ["web-1", "web-2", "web-3", "web-4"];
    for target in targets {
        store.ok(&format!("fleet label {target} role=web"));
    }
    store.deploy(1, &format!("{WEB}instances = 8"));
    assert_eq!(store.wait_for_instances(8), targets.map(|target| [target; 2]).concat());
    assert!(store.ok("status store").contains("healthy 8/8"));

    let users = Traffic::start(dev.gateway, HOST, 2);
    for count in [9, 3, 1] {
        store.ok(&format!("scale store web={count} --yes"));
        store.wait_for_instances(count);
    }

    let first = store.target_of("web");
    store.ok(&format!("fleet drain {first} --yes"));
    let second = store.wait_for_instances(1).remove(0);
    store.ok(&format!("fleet label {second} --remove role --yes"));
    let third = store.wait_for_instances(1).remove(0);
    assert_eq!(BTreeSet::from([first, second, third]).len(), 3);

    store.deploy(2, &format!("{WEB}instances = 8"));
    assert_eq!(store.service("web")["wanted"], 1, "the scale outlasts a deploy");
    let met = users.stop();
    assert!(met.requests() > 0 && met.failures.is_empty(), "{:?}", met.failures);
}

#[test]
fn only_instance_with_data_is_deployed_restarted_and_rolled_back_without_a_failed_request() {
    require_root();
    let dev = Dev::start(1);
    dev.ok(&["env", "create", "production", "--select", "role=web"]);
    dev.ok(&["fleet", "label", "web-1", "role=web"]);
    let store = Store::with_rows(&dev);
    assert!(store.add(1));

    let users = Traffic::start(dev.gateway, HOST, 2);
    store.deploy(2, &format!("{WEB}{WITH_DATA}"));
    store.ok("restart store");
    store.ok("rollback store");
    let met = users.stop();
    assert!(met.requests() > 0 && met.failures.is_empty(), "{:?}", met.failures);
    assert_eq!(store.rows(), Some(vec![1]));
}

#[test]
fn data_stays_on_a_drained_target_until_a_person_moves_it() {
    require_root();
    let servers =
        Servers::start(Setup { servers: 1, agents: 2, gateway: true, ..Setup::default() });
    let store = Store::with_rows(&servers.at(1));
    assert!(store.add(1) && store.add(2));
    let old = store.target_of("web");
    let new = if old == "web-1" { "web-2" } else { "web-1" };
    let moving = format!("data confirm store --service web --on {new} --yes");

    store.assert_refused(&format!("fleet drain {old} --yes"), "--allow-outage");
    store.assert_refused(&moving, "has not stopped");
    store.ok(&format!("fleet drain {old} --yes --allow-outage"));
    assert_eq!(store.rows(), None);
    let status = store.ok("status store");
    assert!(status.contains("down 0/1") && status.contains("which is drained"), "{status}");

    // The person is wrong about where the data is.
    store.assert_refused(&moving, "is missing");
    assert_eq!(store.rows(), None);

    // The data is still where it was, and a move takes it off the drained target.
    store.ok(&format!("fleet uncordon {old}"));
    store.ok(&format!("data confirm store --service web --on {old} --yes"));
    assert_eq!(store.wait_for_instances(1), [old.as_str()]);
    store.ok(&format!("fleet drain {old} --yes --allow-outage"));
    store.ok(&format!("data move store --to {new}"));
    assert_eq!(store.wait_for_instances(1), [new]);
    assert_eq!(store.rows(), Some(vec![1, 2]));
}
