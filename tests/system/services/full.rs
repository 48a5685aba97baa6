//! The slow tests of services: those that wait for healing or a lost target, and those that need
//! other programs.

mod https;
mod images;
mod init;

use std::collections::BTreeSet;

use super::*;
use crate::servers::{Servers, Setup};

/// The targets on which `service` serves.
fn targets_of(client: &Client, service: &str) -> Vec<String> {
    let serves = |name: &String| {
        let target = client.get(&format!("/v1/targets/{name}"));
        let instances =
            target["observations"][0]["instances"].as_array().cloned().unwrap_or_default();
        target["state"] == "connected"
            && instances.iter().any(|one| one["service"] == service && one["state"] == "serving")
    };
    client.get("/v1/targets")["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|target| target["name"].as_str().unwrap().to_owned())
        .filter(serves)
        .collect()
}

#[test]
fn frozen_instances_serve_again_without_a_person_and_one_after_the_other() {
    require_root();
    let dev = Dev::start(3);
    let shop = Shop::create(&dev);
    let quick = QUICK.replace("timeout = '5s'", "timeout = '2s', restart_after = '5s'");
    shop.assert_deployed(&shop.deploy(&format!(
        "[service.web]\ncommand = ['python3', 'app.py']\n{quick}\n[deploy.production]\nbake = '0s'"
    )));

    for name in ["web-1", "web-2"] {
        let port = dev.get(&format!("/v1/targets/{name}"))["observations"][0]["instances"][0]["ports"]["http"].as_u64().unwrap();
        write!(
            TcpStream::connect(("127.0.0.1", port as u16)).unwrap(),
            "GET /freeze HTTP/1.0\r\nHost: {HOST}\r\n\r\n"
        )
        .unwrap();
    }

    for serving in 1..=3 {
        dev.wait_until(&format!("{serving} serve"), |dev| targets_of(dev, "web").len() == serving);
    }
    assert_eq!(BTreeSet::from_iter((0..60).map(|_| shop.get("/"))).len(), 3);
    let events = dev.ok(&["events", "--subject", "environment/production"]);
    assert_eq!(events.matches("environment.restart-requested").count(), 2, "{events}");
}

#[test]
fn frozen_program_behind_a_wrapper_is_replaced_although_its_probe_only_connects() {
    require_root();
    let dev = Dev::start(1);
    let shop = Shop::create(&dev);
    let quick = QUICK.replace("http = '/up'", "port = 'http', restart_after = '2s'");
    shop.assert_deployed(&shop.deploy(&format!(
        "[service.web]\ncommand = ['sh', '-c', 'python3 app.py; true']\n{quick}"
    )));

    let mut visitor = TcpStream::connect(dev.gateway).unwrap();
    write!(visitor, "GET /freeze HTTP/1.0\r\nHost: {HOST}\r\n\r\n").unwrap();
    for serving in [0, 1] {
        dev.wait_until(&format!("{serving} serve"), |dev| targets_of(dev, "web").len() == serving);
    }
    dev.wait_until("it answers", |dev| matches!(ask(dev.gateway, HOST, "/"), Ok((200, _))));
}

#[test]
fn web_servers_and_one_worker_have_their_own_targets_and_the_worker_leaves_a_lost_one() {
    require_root();
    let servers =
        Servers::start(Setup { servers: 1, gateway: true, ..Setup::default() }.with_short_graces());
    for number in 1..=4 {
        servers.add_agent_with(
            number,
            &[if number <= 2 { "--label=role=jobs" } else { "--label=role=web" }],
            None,
        );
    }
    let client = servers.at(1);
    let shop = Shop::create(&servers.at(1));
    client.wait_for_agents(4);
    let file = format!(
        "[service.web]\ncommand = ['python3', 'app.py']\nselect.role = 'web'\n{QUICK}\n\
         [service.worker]\ncommand = ['sleep', 'infinity']\nselect.role = 'jobs'\ninstances = 1\nhealth.min_healthy = '1s'\n\
         [deploy.production]\nbake = '0s'\nwaves = [1, '100%']"
    );
    shop.assert_deployed(&shop.deploy(&file));
    let users = Traffic::start(client.gateway, HOST, 1);
    let worker = targets_of(&client, "worker");
    assert!(
        targets_of(&client, "web") == ["web-3", "web-4"]
            && matches!(&worker[..], [one] if one.as_str() < "web-3"),
        "{worker:?}"
    );
    for _ in 0..3 {
        let rollout = shop.deploy(&file);
        shop.assert_deployed(&rollout);
        assert!(
            rollout["waves"][0]["targets"]["names"][0].as_str() >= Some("web-3"),
            "the canary has no users: {rollout:#}"
        );
        assert_eq!(targets_of(&client, "worker"), worker);
    }

    servers.kill(worker[0].as_str());
    client.wait_until(
        "another target has the worker",
        |client| matches!(&targets_of(client, "worker")[..], [one] if *one != worker[0]),
    );
    let moved = targets_of(&client, "worker");
    servers.restart(worker[0].as_str());
    client.wait_for_agents(4);
    client.wait_until("the first one has stopped its worker", |client| {
        targets_of(client, "worker") == moved
    });
    assert_undisturbed(users);

    fs::write(client.folder.path().join("swell.toml"), file.replace("'jobs'", "'nobody'")).unwrap();
    let refused = text(&client.swell(&["reconfigure", "shop", "--file=swell.toml"]).stderr);
    assert!(refused.contains("service worker needs a target with role=nobody"), "{refused}");
}

#[test]
fn test_phase_starts_a_database() {
    require_root();
    let dev = Dev::start(1);
    let shop = Shop::create(&dev);
    let test = "PATH=$(echo /usr/lib/postgresql/*/bin):$PATH; initdb -D /tmp/db -A trust && pg_ctl -D /tmp/db -o '-k /tmp' -w start && \
                psql -h 127.0.0.1 -c 'select 1' postgres";
    let file = format!(
        "test.run = \"{test}\"\npackage.run = 'cp app.py $OUT'\n[service.web]\ncommand = ['python3', 'app.py']\n{QUICK}\n[deploy.production]\nauto = ['main']"
    );
    shop.push(&shop.repo(&[("app.py", APP), ("swell.toml", &file)]));
}
