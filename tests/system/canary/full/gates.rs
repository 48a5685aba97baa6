//! HTTP gates, and Prometheus gates against a real Prometheus that finds the instances by service
//! discovery.

use std::{
    net::SocketAddr,
    process::{Child, Command, Stdio},
};

use serde_json::Value;

use crate::{
    canary::shop::{Behavior, FAILS_HALF, GOOD, Shop, id},
    harness::{Client, free_port, require_root},
    servers::{Servers, Setup},
};

/// A running Prometheus from the system's packages, stopped on drop.
struct Prometheus(Child);

impl Prometheus {
    fn start(client: &Client, listen: SocketAddr) -> Self {
        let folder = client.folder.path();
        let api = client.api;
        let token = client.create_token(&["prometheus", "--role", "viewer"]);
        let config = format!(
            "
scrape_configs:
  - job_name: swell
    scrape_interval: 1s
    http_sd_configs:
      - url: http://{api}/v1/discovery/prometheus
        refresh_interval: 1s
        authorization: {{ type: Bearer, credentials: {token} }}
"
        );

        std::fs::write(folder.join("prometheus.yml"), config).unwrap();
        let mut command = Command::new("prometheus");
        command
            .arg(format!("--web.listen-address={listen}"))
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=metrics"]);

        let child = command
            .current_dir(folder)
            .stdin(Stdio::null())
            .stderr(client.open_log("prometheus"))
            .spawn();
        Self(child.expect("prometheus is missing: run `cargo xtask setup`"))
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// The verdicts of the gates of the pipeline file, such as `http pass`.
fn verdicts(rollout: &Value) -> Vec<String> {
    let all = rollout["verdicts"].as_array().unwrap().iter();
    let of_file =
        all.filter(|verdict| verdict["gate"] == "http" || verdict["gate"] == "prometheus");
    of_file
        .map(|verdict| format!("{} {}", verdict["gate"], verdict["verdict"]).replace('"', ""))
        .collect()
}

#[test]
fn http_and_prometheus_gates_fail_and_pass_a_release_without_users() {
    require_root();
    let listen = free_port();
    let server_config = format!("prometheus = \"http://{listen}\"\n");
    let servers = Servers::start(Setup {
        servers: 1,
        runners: 1,
        agents: 1,
        gateway: true,
        server_config,
        ..Setup::default()
    });
    let client = servers.at(servers.leader());
    let _prometheus = Prometheus::start(&client, listen);
    let mut shop = Shop::deployed(&client);
    let with_gates = |bake: &str, gates: &str| {
        format!("waves = [\"100%\"]\nbake = \"{bake}\"\ngates = [{gates}]")
    };
    let query = r#"prometheus = 'max(queue_depth{release="${release}"})'"#;
    let http = r#"{ http = "/deep", success = "99%" }"#;
    let bound = format!("{{ {query}, below = 100 }}");
    let compare = format!("{{ {query}, compare = \"not-higher\" }}");
    let backlog = Behavior { queue: 500, ..GOOD };

    let rollout = shop.deploy(&client, FAILS_HALF, &with_gates("1h", http));
    assert_eq!(
        (rollout["state"].as_str(), verdicts(&rollout)),
        (Some("rolled-back"), vec!["http fail".to_owned()]),
        "{rollout:#}"
    );
    assert!(
        !client.ok(&["events"]).contains("traffic-shifted"),
        "it failed before it got any user"
    );

    let rollout = shop.deploy(&client, backlog, &with_gates("10s", &bound));
    assert_eq!(verdicts(&rollout), ["prometheus fail"], "{rollout:#}");
    assert!(
        rollout["state"] == "rolled-back" && client.ok(&["why", id(&rollout)]).contains("500."),
        "{rollout:#}"
    );

    shop.push(&client, backlog, &with_gates("20s", &compare));
    let rollout = shop.rollout_when(&client, "paused", |rollout| !rollout["paused"].is_null());
    assert_eq!(
        (verdicts(&rollout), rollout["traffic"]["share"].as_f64()),
        (vec!["prometheus suspect".to_owned()], Some(0.0))
    );
    client.ok(&["abort", id(&rollout), "--why", "a test"]);
    client.ok(&["hold", "lift", "shop"]);
    client.ended_rollout("shop", 3);

    let rollout =
        shop.deploy(&client, GOOD, &with_gates("20s", &format!("{http}, {bound}, {compare}")));
    let mut passed = verdicts(&rollout);
    passed.sort();
    assert_eq!(
        passed,
        ["http pass", "http pass", "prometheus pass", "prometheus pass"],
        "{rollout:#}"
    );
    assert_eq!(rollout["state"], "deployed");
}
