//! Restores that meet absent and unknown machines, reboots, open work and data.

use std::{fs, process::Stdio};

use super::{BLOG, DEPLOY, JOB, SHOP, Site};
use crate::{
    backups::finish_despite_crashes,
    harness::require_root,
    traffic::{Traffic, ask},
};

const STAGING: &str = "web.shop.staging";

/// Changes one target, and then waits.
const CANARY: &str = "[deploy.production]\nwaves = [1, '100%']\nbake = '1h'\n";

/// Starts a deploy of `shop`, and waits until users get `version`. Returns the rollout's id.
fn start_canary(site: &Site, version: u32) -> String {
    site.push("shop", version, CANARY);
    site.ok("deploy shop --detach");
    wait_for_some(site, version);
    site.deployment("shop")["rollout"].as_str().unwrap().to_owned()
}

fn wait_for_some(site: &Site, version: u32) {
    let expected = Some((200, version.to_string()));
    site.client.wait_until("some users get the version", |client| {
        (0..20).any(|_| ask(client.gateway, SHOP, "/").ok() == expected)
    });
}

#[test]
fn aborted_first_deploy_and_a_reboot_return_to_the_lost_release_with_its_secrets() {
    require_root();
    let site = Site::start();
    site.deploy("shop", 1, DEPLOY);
    site.back_up();
    site.set_password("shop", "second-password");
    site.deploy("shop", 2, DEPLOY);
    site.ok("flag set shop checkout -e production --on 100%");
    site.ok("env create staging");
    site.ok("deploy shop -e staging --now --why test");
    site.wait_for_version(STAGING, 2);
    let traffic = Traffic::start_on_all(site.client.gateway, &[SHOP.into(), STAGING.into()], 2);

    site.restore();
    site.wait_for_status("shop@2 runs on web-1, web-2; its flags were changed");
    site.set_password("shop", "second-password");
    let rollout = start_canary(&site, 3);
    site.client.wait_until("the canary's old instance is gone", |client| {
        let shown = ["web-1", "web-2"].map(|target| client.ok(&["fleet", "show", target]));
        // Two instances are left in staging, and one on the other target.
        shown.concat().matches("web shop@2 ").count() == 3
    });
    site.client.swell(&["abort", &rollout]);
    site.client.wait_until("the deploy is rolled back", |client| {
        client.get(&format!("/v1/rollouts/{rollout}"))["state"] == "rolled-back"
    });
    site.wait_for_version(SHOP, 2);

    site.restore();
    site.wait_for_status("shop@2 runs on web-1, web-2; its flags were changed");
    assert_eq!(traffic.stop().failures.first(), None);

    for machine in ["web-1", "web-2", "gateway"] {
        site.servers.kill_machine(machine);
        site.servers.restart(machine);
    }
    site.wait_for_version(STAGING, 2);
    site.wait_for_version(SHOP, 2);
}

#[test]
fn absent_and_unknown_targets_keep_their_traffic_and_their_data() {
    require_root();
    let site = Site::start();
    site.deploy("shop", 1, DEPLOY);
    site.back_up();
    site.servers.add_agent_with(3, &["--label=disk=large"], None);
    site.client.wait_for_agents(3);
    site.create("blog", "first-password");
    let with_data = format!("data = ['posts']\ninstances = 1\n{DEPLOY}");
    site.deploy("blog", 7, &format!("select.disk = 'large'\n{with_data}"));
    let traffic = Traffic::start_on_all(site.client.gateway, &[SHOP.into(), BLOG.into()], 2);

    site.servers.kill("web-2");
    site.restore();
    assert_eq!(site.client.get("/v1/targets/web-2")["state"], "disconnected");
    site.wait_for_status("no report yet from web-2; gateways route to web-3");
    site.servers.restart("web-2");
    site.wait_for_status("shop@1 runs on web-1, web-2; gateways route to web-3");
    site.client.wait_for_agents(2);
    site.create("blog", "first-password");
    site.push("blog", 8, &with_data);
    site.assert_refused("deploy blog", "--allow-empty-data");
    assert_eq!(traffic.stop().failures.first(), None);

    site.servers.restart("gateway");
    site.servers.kill_machine("web-3");
    for file in fs::read_dir(site.servers.data("web-3").join("identity")).unwrap().flatten() {
        if file.file_name() != "host.key" {
            fs::remove_file(file.path()).unwrap();
        }
    }
    site.servers.add_agent_with(3, &["--label=disk=large"], None);
    site.wait_for_status("blog@1 runs on web-1, web-2, web-3");
    site.wait_for_version(BLOG, 7);
    site.client.wait_until("the shop attaches", |_| site.deployment("shop")["stable"] == "shop@1");

    site.ok("deploy blog");
    site.wait_for_version(BLOG, 8);
    let has_data =
        |target| site.client.data().join("services").join(target).join("blog~production").exists();
    assert_eq!(["web-1", "web-2", "web-3"].map(has_data), [false, false, true]);
}

#[test]
fn unchanged_deployment_attaches_and_a_task_that_the_backup_lacks_may_finish() {
    require_root();
    let site = Site::start();
    site.deploy("shop", 1, &format!("{DEPLOY}{JOB}"));
    site.back_up();
    let migrations = || site.database.lock().unwrap().migrations.len();
    let script = "while python3 shop.py migrate; do sleep 1; done";
    let mut run = site.client.command();
    run.args(["run", "shop", "--", "sh", "-c", script]).stdin(Stdio::null());
    let mut run = run.spawn().unwrap();
    site.client.wait_until("the task runs", |_| migrations() > 0);
    run.kill().unwrap();
    run.wait().unwrap();
    let traffic = Traffic::start(site.client.gateway, SHOP, 1);

    site.restore();
    site.client.wait_until("the shop attaches", |_| site.deployment("shop")["stable"] == "shop@1");
    let jobs = site.database.lock().unwrap().jobs;
    site.client.wait_until("jobs run again", |_| site.database.lock().unwrap().jobs > jobs);

    site.servers.restart("web-1");
    site.servers.restart("web-2");
    let before = migrations();
    site.client.wait_until("the task goes on", |_| migrations() > before + 8);
    assert_eq!(traffic.stop().failures.first(), None);
}

#[test]
fn recovery_during_a_canary_ends_the_rollout_and_keeps_both_releases() {
    require_root();
    let site = Site::start();
    site.deploy("shop", 1, DEPLOY);
    let rollout = start_canary(&site, 2);
    let traffic = Traffic::start(site.client.gateway, SHOP, 1);

    site.servers.kill(1);
    finish_despite_crashes(&site.servers, 1, &["cluster", "recover", "--yes"], &[]);
    site.wait_for_status("shop@2 runs on");
    site.wait_for_status("shop@1 runs on");
    assert_eq!(site.client.get(&format!("/v1/rollouts/{rollout}"))["state"], "canceled");
    wait_for_some(&site, 2);

    site.ok("deploy shop --release 1 --allow-older");
    site.wait_for_version(SHOP, 1);
    assert_eq!(traffic.stop().failures.first(), None);
}
