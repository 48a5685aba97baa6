//! Tests the watch, and the bakes that a small site and a fix wait for.

use serde_json::Value;

use super::shop::{Behavior, GOOD, Shop, assert_all_get, instances, users};
use crate::{
    harness::{Client, require_root},
    traffic::ask,
};

const NO_BAKE: &str = "bake = '0s'";

fn deployment(client: &Client) -> Value {
    client.try_get("/v1/deployments").unwrap_or_default()["items"][0].clone()
}

fn wait_for_watch(client: &Client, state: &str) {
    client.wait_until(&format!("the watch is {state}"), |client| {
        deployment(client)["watch"]["state"] == state
    });
}

/// Waits until the site no longer counts as one without visitors.
fn wait_for_requests(client: &Client) {
    client.wait_until("the gateway has reported requests", |client| {
        deployment(client)["traffic"]["requests"].as_u64() >= Some(10)
    });
}

const BROKEN: Behavior = Behavior { failing: 1.0, ..GOOD };

fn in_place(file: String) -> String {
    file.replace("[service.web]", "[service.web]\nstart = 'in-place'")
}

/// Requests `path` from each instance whose release begins with `release`.
fn control(client: &Client, release: &str, path: &str) {
    for (_, address) in instances(client).iter().filter(|(name, _)| name.starts_with(release)) {
        ask(*address, "shop", path).unwrap();
    }
}

#[test]
fn release_that_breaks_after_its_rollout_goes_back_by_itself() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(1);
    let users = users(dev.gateway);
    shop.deploy(&dev, GOOD, NO_BAKE);
    control(&dev, "shop@2", "/break");

    dev.wait_until("it is rolled back", |dev| deployment(dev)["stable"] == "shop@1");
    assert_all_get(&dev, &users, "shop 1");
    wait_for_watch(&dev, "rolled-back");
    assert_eq!(dev.get("/v1/rollouts/r2")["quarantined"], true);
    for command in [["why", "r2"], ["status", "shop"]] {
        let said = dev.ok(&command);
        assert!(said.contains("shop@2 was rolled back after it had all users"), "{said}");
    }
    users.stop();
}

#[test]
fn release_in_place_that_fails_its_users_goes_back_by_itself() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(1);
    let users = users(dev.gateway);
    shop.push_changed(&dev, BROKEN, NO_BAKE, in_place);

    wait_for_watch(&dev, "rolled-back");
    dev.wait_until("it is rolled back", |dev| deployment(dev)["stable"] == "shop@1");
    assert_all_get(&dev, &users, "shop 1");
    let why = dev.ok(&["why", "r2"]);
    assert!(why.contains("failures jumped with shop@2"), "{why}");
    users.stop();
}

fn bakes_ms(rollout: &Value) -> Vec<u64> {
    let verdicts = rollout["verdicts"].as_array().unwrap();
    verdicts.iter().filter_map(|verdict| verdict["details"]["duration_ms"].as_u64()).collect()
}

#[test]
fn site_without_visitors_waits_for_no_bake_and_for_no_drain_of_a_warm_release() {
    require_root();
    let (dev, mut shop) = Shop::starting_with(GOOD);
    // The third of these releases needs the port of the first, which would drain for an hour.
    for _ in 0..3 {
        shop.push_changed(&dev, GOOD, "", |file| file.replace(r#"drain = "1s""#, "drain = '1h'"));
        let rollout = shop.ended(&dev);
        assert_eq!(rollout["state"], "deployed", "{rollout:#}");
        assert!(bakes_ms(&rollout).is_empty(), "{rollout:#}");
    }
    assert_eq!(deployment(&dev)["watch"]["state"], "watching");
}

#[test]
fn fix_for_an_outage_reaches_all_users_without_the_default_bakes() {
    require_root();
    let (dev, mut shop) = Shop::starting_with(Behavior { failing: 1.0, delay_ms: 0, ..GOOD });
    let users = users(dev.gateway);
    wait_for_requests(&dev);
    assert_eq!(shop.deploy(&dev, GOOD, "")["state"], "deployed");
    assert_all_get(&dev, &users, "shop 2");
    let why = dev.ok(&["why", "r2"]);
    assert!(
        why.contains("the old release fails far more") && !why.contains("swell rollback"),
        "{why}"
    );
    users.stop();
}

mod full {
    use std::{io::Write as _, net::TcpStream};

    use super::*;
    use crate::{
        canary::shop::HOST,
        servers::{Servers, Setup},
        traffic::Traffic,
    };

    #[test]
    fn bake_of_a_quiet_site_ends_once_nothing_speaks_against_the_release() {
        require_root();
        let (dev, mut shop) = Shop::starting_with(GOOD);
        shop.wait_until_served(&dev, dev.gateway);
        (0..10).for_each(|_| drop(ask(dev.gateway, HOST, "/").unwrap()));
        wait_for_requests(&dev);

        let bakes = bakes_ms(&shop.deploy(&dev, GOOD, ""));
        assert!(matches!(bakes[..], [30_000..60_000]), "{bakes:?}");
    }

    #[test]
    fn release_that_keeps_crashing_after_a_deploy_without_a_bake_goes_back() {
        require_root();
        let (dev, mut shop) = Shop::starting_with(GOOD);
        let dies =
            |file: String| file.replace(r#"["/usr/bin/p"#, r#"["timeout", "4", "/usr/bin/p"#);
        shop.push_changed(&dev, GOOD, "", dies);
        wait_for_watch(&dev, "rolled-back");
        dev.wait_until("it is rolled back", |dev| deployment(dev)["stable"] == "shop@1");
    }

    #[test]
    fn new_leader_finishes_a_withdrawal() {
        require_root();
        let servers =
            Servers::start(Setup { runners: 1, agents: 1, gateway: true, ..Setup::default() });
        let leader = servers.leader();
        let client = servers.at(servers.others(leader)[0]);
        let mut shop = Shop::deployed(&client);
        let users = users(client.gateway);
        shop.deploy(&client, GOOD, NO_BAKE);
        control(&client, "shop@2", "/break");

        wait_for_watch(&client, "comparing");
        servers.kill(leader);
        wait_for_watch(&client, "rolled-back");
        assert_eq!(deployment(&client)["watch"]["rechecks"], 2);
        assert_all_get(&client, &users, "shop 1");
        users.stop();
    }

    #[test]
    fn release_that_was_deployed_at_night_goes_back_when_its_first_users_fail() {
        require_root();
        let (dev, mut shop) = Shop::on_targets(1);
        shop.deploy(&dev, BROKEN, "bake = '0s'\nkeep_warm = '2s'");
        wait_for_watch(&dev, "probation");
        dev.wait_until("the old release has stopped", |dev| instances(dev).len() == 1);

        let users = users(dev.gateway);
        wait_for_watch(&dev, "rolled-back");
        assert_all_get(&dev, &users, "shop 1");
        users.stop();
    }

    #[test]
    fn two_broken_releases_at_night_go_back_to_the_last_one_that_had_users() {
        require_root();
        let (dev, mut shop) = Shop::starting_with(GOOD);
        shop.deploy(&dev, BROKEN, "");
        shop.deploy(&dev, BROKEN, "");

        let users = users(dev.gateway);
        dev.wait_until("it is rolled back", |dev| deployment(dev)["stable"] == "shop@1");
        assert_all_get(&dev, &users, "shop 1");
        users.stop();
    }

    #[test]
    fn shared_outage_does_not_stop_a_blue_green_deploy() {
        require_root();
        let (dev, mut shop) = Shop::on_targets(1);
        let users = users(dev.gateway);
        assert_all_get(&dev, &users, "shop 1");
        shop.push(&dev, GOOD, "strategy = 'blue-green'\nbake = '20s'");
        shop.on_trial(&dev);
        control(&dev, "shop", "/break");

        dev.wait_until("the release is cleared", |dev| {
            deployment(dev)["watch"]["finding"] == "elsewhere"
        });
        control(&dev, "shop", "/recover");
        assert_eq!(shop.ended(&dev)["state"], "deployed");
        assert_all_get(&dev, &users, "shop 2");
        users.stop();
    }

    #[test]
    fn release_in_place_is_deployed_again_if_the_old_one_does_no_better() {
        require_root();
        let (dev, mut shop) = Shop::starting_with(BROKEN);
        shop.push_changed(&dev, BROKEN, NO_BAKE, in_place);
        shop.ended(&dev);
        let users = users(dev.gateway);

        dev.wait_until("it is deployed again", |dev| {
            dev.try_get("/v1/rollouts/r4").is_some_and(|again| again["state"] == "deployed")
        });
        wait_for_watch(&dev, "not-at-fault");
        assert_eq!(deployment(&dev)["stable"], "shop@2");
        users.stop();
    }

    #[test]
    fn release_that_hangs_after_a_blue_green_switch_is_rolled_back() {
        require_root();
        let (dev, mut shop) = Shop::on_targets(1);
        let users = users(dev.gateway);
        shop.push(&dev, GOOD, "strategy = 'blue-green'\nbake = '1h'");
        shop.on_trial(&dev);
        let (_, newest) = instances(&dev).into_iter().max().unwrap();
        write!(TcpStream::connect(newest).unwrap(), "GET /hang HTTP/1.0\r\n\r\n").unwrap();

        assert_all_get(&dev, &users, "shop 1");
        shop.rollout_when(&dev, "a quarantine", |rollout| rollout["quarantined"] == true);
        users.stop();
    }

    #[test]
    fn release_with_a_queue_is_relieved_of_its_users_and_not_rolled_back() {
        require_root();
        let (dev, mut shop) = Shop::on_targets(1);
        let users = users(dev.gateway);
        // The gateway must know a route for a while before its requests can count as hung.
        shop.deploy(&dev, GOOD, "strategy = 'blue-green'\nbake = '20s'");
        control(&dev, "shop@2", "/queue/600");
        let crowd = Traffic::start(dev.gateway, HOST, 100);

        wait_for_watch(&dev, "comparing");
        assert_eq!(deployment(&dev)["split"]["share"], 0.0);
        assert!(dev.ok(&["why", "r2"]).contains("go back now with `swell rollback shop"));
        control(&dev, "shop@2", "/queue/0");
        crowd.stop();

        wait_for_watch(&dev, "not-at-fault");
        assert_all_get(&dev, &users, "shop 2");
        users.stop();
    }

    #[test]
    fn person_ends_a_withdrawal_that_has_outlasted_the_warm_time() {
        require_root();
        let (dev, mut shop) = Shop::on_targets(1);
        let users = users(dev.gateway);
        shop.deploy(&dev, GOOD, "bake = '0s'\nkeep_warm = '20s'");
        control(&dev, "shop", "/break");
        dev.wait_until("the old release runs in its place", |dev| {
            let running = instances(dev);
            running.len() == 1 && running[0].0.starts_with("shop@1")
        });
        let status = dev.ok(&["status", "shop"]);
        assert!(status.contains("shop@2 is withdrawn for a moment"), "{status}");
        dev.ok(&["promote", "r2"]);
        assert_all_get(&dev, &users, "shop 2");
        users.stop();
    }

    #[test]
    fn irreversible_release_a_command_and_a_flag_lead_only_to_an_alert() {
        require_root();
        let run = ["run", "shop", "-e", "production", "--", "/bin/true"];
        let flag = ["flag", "set", "shop", "cart", "--on=100%", "-e", "production"];
        for (keys, command, expected) in [
            ("irreversible = true", &["status"][..], "is irreversible"),
            ("", &run[..], "may have changed the schema"),
            ("", &flag[..], "swell flag undo shop cart"),
        ] {
            let (dev, mut shop) = Shop::on_targets(1);
            let users = users(dev.gateway);
            shop.deploy(&dev, GOOD, &format!("{NO_BAKE}\n{keys}"));
            dev.ok(command);
            control(&dev, "shop@2", "/break");

            wait_for_watch(&dev, "alerted");
            dev.wait_until(expected, |dev| dev.ok(&["status", "shop"]).contains(expected));
            assert_eq!(deployment(&dev)["split"]["share"], 100.0);
            users.stop();
        }
    }
}
