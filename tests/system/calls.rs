//! Tests that pipelines call each other by name, and that nobody else can.

use std::{fs, net::SocketAddr};

use crate::{
    network::{Machine, ROUTER},
    site::Site,
    traffic::ask,
};

const API: &str = "api.billing.swell.internal";

/// A private service that answers with `answer`.
fn service(name: &str, answer: &str, proxy: &str) -> String {
    format!(
        "[service.{name}]
        command = ['/usr/bin/python3', 'app.py']
        network = 'private'
        ports.http = 8000
        env.NAME = '{answer}'
        health = {{ http = '/up', interval = '500ms', timeout = '5s', min_healthy = '1s' }}
        stop.drain = '1s'
        proxy = {{ {proxy} }}
        "
    )
}

fn billing(answer: &str, callers: &str) -> String {
    service("api", answer, callers) + &service("vault", "vault", "internal = true")
}

fn start_deploy(site: &Site, pipeline: &str, services: &str, bake: &str) {
    let folder = site.folder.path();
    fs::create_dir_all(folder.join("out")).unwrap();
    fs::write(folder.join("out/app.py"), include_str!("calls/app.py")).unwrap();
    let file = format!("{services}[deploy.production]\nbake = '{bake}'\nkeep_warm = '0s'");
    fs::write(folder.join("swell.toml"), file).unwrap();

    let commit = format!("--commit={:040x}", fastrand::u64(..));
    site.ok(&["artifact", "push", pipeline, "out", "--file=swell.toml", &commit]);
    site.ok(&["deploy", pipeline, "--env=production", "--detach"]);
}

/// Deploys `billing`, which lets `shop` call its `api`.
fn with_pipelines(site: Site) -> Site {
    let pipelines =
        [("billing", billing("api", "callers = ['shop']")), ("shop", service("web", "shop", ""))];
    for (pipeline, services) in &pipelines {
        site.ok(&["repo", "create", pipeline]);
        site.ok(&["pipeline", "create", pipeline, "--repo", pipeline]);
        start_deploy(&site, pipeline, services, "0s");
    }
    for (pipeline, _) in pipelines {
        assert_eq!(site.ended_rollout(pipeline, 0)["state"], "deployed");
    }
    site.wait_until("shop reaches billing", |_| call(&site, API) == "api");
    site
}

/// What `shop` gets from `address`.
fn call(site: &Site, address: &str) -> String {
    let answer = ask(site.gateway, "web.shop.production", &format!("/call/{address}"));
    answer.map(|(_, body)| body).unwrap_or_default()
}

/// The gateways' internal ports for a service of `billing`.
fn internal_ports(site: &Site, service: &str) -> Vec<SocketAddr> {
    let addresses = site.get("/v1/rollouts/r1")["addresses"]["services"].clone();
    let found = addresses.as_array().unwrap().iter().find(|one| one["service"] == service);
    serde_json::from_value(found.unwrap()["calls"]["gateways"].clone()).unwrap()
}

#[test]
fn only_a_listed_pipeline_calls_an_internal_service_and_its_calls_roll_a_bad_release_back() {
    let site = with_pipelines(Site::start(1));
    let vault = internal_ports(&site, "vault")[0];
    let from_target = site.targets["web-1"].run(|| ask(vault, "any", "/call/api:8000"));
    assert_eq!(from_target.unwrap().1, "api", "a sibling has a short name, with its own port");

    assert_eq!(call(&site, &format!("{API}/vault.billing.production")), "api");
    assert_eq!(call(&site, &vault.to_string()), "unreachable");

    site.ok(&["domain", "add", "billing.test", "billing/production/api"]);
    start_deploy(&site, "billing", &billing("broken", "callers = ['shop']"), "10m");
    site.wait_until("the calls end the rollout", |client| {
        for _ in 0..50 {
            call(&site, API);
        }
        client.get("/v1/rollouts/r3")["ended"] == true
    });
    assert_eq!(site.get("/v1/rollouts/r3")["state"], "rolled-back");
    assert!(site.ok(&["why", "r3"]).contains("requests"));
    assert_eq!(call(&site, API), "api");

    let public = SocketAddr::from((ROUTER, site.gateway.port()));
    Machine::new(99).run(|| {
        for host in [API, "api.billing.production", "billing.test"] {
            assert_eq!(ask(public, host, "/").unwrap().0, 404, "{host}");
        }
        let status = ask(vault, "any", "/").map_or(0, |(status, _)| status);
        assert_eq!(status, 0, "the connection is closed without an answer");
    });
}

mod full {
    use super::*;
    use crate::backups::finish_despite_crashes;

    #[test]
    fn service_that_a_restored_backup_lacks_stays_callable_and_hidden() {
        let site = Site::start(1);
        site.ok(&["backup", "keygen", "key"]);
        site.ok(&["backup", "create", "backup", "--to", "key.pub"]);
        let site = with_pipelines(site);
        let assert_unchanged = || {
            assert_eq!(call(&site, API), "api");
            assert_eq!(ask(site.gateway, "api.billing.production", "/").unwrap().0, 404);
        };

        // At first only the gateway knows the service.
        site.servers.kill("web-1");
        site.servers.empty(1);
        let restore = ["backup", "restore", "backup", "--key", "key", "--yes"];
        finish_despite_crashes(&site.servers, 1, &restore, &[]);
        let path = "/v1/deployments";
        site.wait_until("the gateway has reported", |client| {
            client.get(path).to_string().contains("billing")
        });
        for _ in 0..100 {
            assert_unchanged();
        }

        site.servers.restart("web-1");
        let fresh = SocketAddr::from((ROUTER, 8080));
        site.servers.add_gateway_at("fresh", fresh, None);
        site.wait_until("a new gateway has the routes", |_| {
            assert_unchanged();
            ask(fresh, "web.shop.production", "/").is_ok_and(|(status, _)| status == 200)
        });
        assert_eq!(ask(fresh, "api.billing.production", "/").unwrap().0, 404);
    }

    #[test]
    fn calls_outlast_a_gateway_the_servers_and_a_reboot_and_end_with_the_permission() {
        let site = with_pipelines(Site::start(1));
        let flags =
            ["gateway", "--listen=127.0.0.1:0", "--admin=127.0.0.1:0", "--internal=0.0.0.0:3000"];
        site.servers.add_machine("second", &flags, &["--all-envs"], None);
        site.wait_until("the target uses the second gateway", |_| {
            let rules = site.targets["web-1"].shell("nft list ruleset");
            let ports = internal_ports(&site, "api");
            ports.len() == 2 && ports.iter().all(|one| rules.contains(&one.port().to_string()))
        });

        let all_calls_work = || (0..20).all(|_| call(&site, API) == "api");
        site.servers.kill(1);
        site.servers.kill("second");
        assert!(all_calls_work(), "no call fails with the gateway");
        site.servers.stop("gateway");
        site.servers.restart("gateway");
        site.reboot("web-1");
        site.wait_until("calls work from what is on the disks", |_| all_calls_work());

        site.servers.restart(1);
        site.servers.restart("second");
        site.servers.wait_ready(1);
        site.wait_for_agents(1);
        start_deploy(&site, "billing", &billing("api", "internal = true"), "0s");
        site.wait_until("shop is locked out", |_| call(&site, API) == "unreachable");
    }
}
