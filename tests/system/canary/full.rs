//! The slow tests of canaries: other defects, other fleets, blue-green, and faults of gateways and
//! servers.

mod gates;

use std::collections::BTreeMap;

use serde_json::Value;

use super::shop::{
    Behavior, CANARY, FAILS_HALF, GOOD, HOST, Shop, assert_all_get, assert_failed_first_bake,
    assert_rolled_back, id, instances, users,
};
use crate::{
    harness::{Client, free_port, require_root},
    servers::{Servers, Setup},
    traffic::{Traffic, ask, ask_with},
};

const BLUE_GREEN: &str = "strategy = \"blue-green\"\nbake = \"15s\"";

#[test]
fn releases_that_fail_a_tenth_or_take_three_times_as_long_go_back_in_the_first_step() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(2);
    let users = users(dev.gateway);
    shop.assert_rolled_back(
        &dev,
        &users,
        Behavior { failing: 0.1, ..GOOD },
        r#"bake = "20s""#,
        "failed",
    );
    shop.assert_rolled_back(&dev, &users, Behavior { delay_ms: 150, ..GOOD }, CANARY, " ms");
}

#[test]
fn one_target_is_enough_for_a_canary_and_the_old_release_stops_after_its_warm_time() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(1);
    let users = users(dev.gateway);
    shop.assert_rolled_back(&dev, &users, FAILS_HALF, CANARY, "failed");
    shop.assert_deployed(&dev, &users, &format!("{CANARY}\nkeep_warm = \"3s\""));

    let failures = users.so_far().failures.len();
    dev.wait_until(
        "the old release has stopped",
        |dev| matches!(&instances(dev)[..], [(release, _)] if release == "shop@3"),
    );
    dev.ok(&["rollback", "shop", "--why", "a test"]);
    assert_all_get(&dev, &users, "shop 1");
    assert_eq!(users.stop().failures[failures..], Vec::<String>::new());
}

#[test]
fn six_targets_behind_two_gateways_end_right_though_the_leader_is_killed_during_each_canary() {
    require_root();
    let servers = Servers::start(Setup::default());
    let [one, other] = servers.others(servers.leader())[..] else { panic!("not three servers") };
    let second = free_port();
    servers.add_runner(1, None);
    servers.add_gateway(Some(one));
    servers.add_gateway_at("second-gateway", second, Some(other));
    for number in 1..=6 {
        servers.add_agent(number, None);
    }
    let client = servers.at(one);
    client.wait_for_agents(6);
    let mut shop = Shop::deployed(&client);
    shop.wait_until_served(&client, second);
    let users = [client.gateway, second].map(|gateway| Traffic::start(gateway, HOST, 4));

    for behavior in [FAILS_HALF, GOOD] {
        let failures = users.each_ref().map(|users| users.so_far().failures.len());
        let leader = servers.leader();
        let client = servers.at(servers.others(leader)[0]);
        shop.push(&client, behavior, CANARY);
        shop.rollout_when(&client, "traffic", |rollout| {
            rollout["traffic"]["share"].as_f64() > Some(0.0)
        });
        servers.kill(leader);

        let rollout = shop.ended(&client);
        if behavior.failing > 0.0 {
            assert_failed_first_bake(&rollout, "failed");
            for users in &users {
                shop.assert_gone(&client, users);
            }
        } else {
            assert_eq!(
                (&rollout["state"], &rollout["not_judged"]),
                (&"deployed".into(), &Value::Null),
                "{rollout:#}"
            );
            for users in &users {
                assert_all_get(&client, users, &shop.page());
            }
            assert_eq!(users.each_ref().map(|users| users.so_far().failures.len()), failures);
        }
        servers.restart(leader);
        servers.wait_ready(leader);
    }
}

#[test]
fn blue_green_switches_back_by_itself_on_abort_and_on_rollback() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(2);
    let users = users(dev.gateway);
    assert_all_get(&dev, &users, "shop 1");
    let bad = shop.deploy(&dev, FAILS_HALF, "strategy = \"blue-green\"");
    // Nobody uses the old release, so only a withdrawal can blame the new one. After the first, the
    // bake begins again.
    let gates = "convergence pass, convergence pass, analysis fail";
    assert_rolled_back(&bad, gates, "and came back with it");
    let at = |place: usize| bad["verdicts"][place]["at"].as_u64().unwrap();
    println!("the bad release was rolled back after {} ms", at(2) - at(0));
    assert!(at(1) - at(0) < 30_000, "it is withdrawn long before the end of its bake");
    shop.assert_gone(&dev, &users);
    let failures = users.so_far().failures.len();

    shop.push(&dev, GOOD, "strategy = \"blue-green\"");
    let rollout = shop.on_trial(&dev);
    assert_all_get(&dev, &users, "shop 3");
    dev.ok(&["abort", id(&rollout), "--why", "a test"]);
    dev.ok(&["hold", "lift", "shop"]);
    assert_all_get(&dev, &users, "shop 1");
    assert_eq!(shop.ended(&dev)["state"], "rolled-back");

    shop.assert_deployed(&dev, &users, BLUE_GREEN);
    dev.ok(&["rollback", "shop", "--why", "a test"]);
    assert_all_get(&dev, &users, "shop 1");
    assert_eq!(users.stop().failures[failures..], Vec::<String>::new());
}

/// The page that the user `id` gets.
fn page_of(client: &Client, id: u32) -> String {
    let (status, page) =
        ask_with(client.gateway, HOST, "/healthz", &format!("X-User-Id: {id}\r\n")).unwrap();
    assert_eq!(status, 200, "{page}");
    page
}

#[test]
fn user_changes_release_once_and_only_testers_choose_theirs() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(2);
    shop.push(&dev, GOOD, "bake = '5m'\nsticky = { header = \"x-user-id\" }");

    let mut met: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    let mut on_new = Vec::new();
    for share in [5.0, 25.0, 50.0] {
        let is_baking = |rollout: &Value| {
            rollout["traffic"]["share"] == share && rollout["gate"]["gate"] == "bake"
        };
        let rollout = shop.rollout_when(&dev, &format!("{share}% of the traffic"), is_baking);
        for _ in 0..3 {
            for user in 0..200 {
                met.entry(user).or_default().push(page_of(&dev, user));
            }
        }
        on_new.push(met.values().filter(|pages| pages.last().unwrap() == "shop 2\n").count());

        let (user, _) = met.iter().find(|(_, pages)| pages.last().unwrap() == "shop 1\n").unwrap();
        let preview = dev.get(&format!("/v1/rollouts/{}/preview", id(&rollout)));
        let as_tester = |token: &str| {
            let fields = format!(
                "X-User-Id: {user}\r\n{}: {token}\r\n",
                preview["header"].as_str().unwrap()
            );
            ask_with(dev.gateway, HOST, "/healthz", &fields).unwrap().1
        };
        assert_eq!(
            [as_tester(preview["token"].as_str().unwrap()), as_tester("guess")],
            ["shop 2\n", "shop 1\n"]
        );
        dev.ok(&["promote", id(&rollout)]);
    }

    assert!(
        on_new.is_sorted() && on_new[0] < 30 && (60..140).contains(&on_new[2]),
        "of 200 users: {on_new:?}"
    );
    assert_eq!(shop.ended(&dev)["state"], "deployed");
    assert!(
        met.values().all(|pages| pages.is_sorted()),
        "a user went back to the old release: {met:?}"
    );
}

#[test]
fn silent_gateway_pauses_the_rollout_and_is_named() {
    require_root();
    let servers = Servers::start(Setup {
        servers: 1,
        runners: 1,
        agents: 1,
        gateway: true,
        ..Setup::default()
    });

    let client = servers.at(servers.leader());
    let second = free_port();
    servers.add_gateway_at("second-gateway", second, None);
    let mut shop = Shop::deployed(&client);
    shop.wait_until_served(&client, second);

    let users = users(client.gateway);
    servers.pause("second-gateway");
    shop.push(&client, GOOD, CANARY);
    let paused = shop.rollout_when(&client, "paused", |rollout| !rollout["paused"].is_null());
    assert!(
        paused["needs_person"] == true
            && paused["waits_for"].as_str().unwrap().contains("second-gateway"),
        "{paused:#}"
    );
    assert_eq!(paused["traffic"]["share"], 5.0);

    servers.resume("second-gateway");
    client.ok(&["resume", id(&paused)]);
    assert_eq!(shop.ended(&client)["state"], "deployed");
    assert_eq!(users.stop().failures, Vec::<String>::new());
}

#[test]
fn without_servers_the_split_holds_and_the_fuse_takes_users_from_a_broken_canary() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(2);
    let users = users(dev.gateway);
    shop.push(&dev, GOOD, "bake = '5m'");
    shop.on_trial(&dev);

    let (_, canary) = instances(&dev).into_iter().find(|(release, _)| release == "shop@2").unwrap();
    dev.without_server(|| {
        let before = users.so_far();
        let count = |met: &crate::traffic::Met| met.pages.get("shop 2").copied().unwrap_or(0);
        dev.wait_until("users have gone on asking", |_| {
            users.so_far().requests() >= before.requests() + 1000
        });
        let after = users.so_far();
        assert!(
            (20..100).contains(&(count(&after) - count(&before))),
            "5% of 1,000: {before:?} {after:?}"
        );
        assert_eq!(after.failures, Vec::<String>::new());

        ask(canary, HOST, "/break").unwrap();
        dev.wait_until("the fuse has blown", |_| users.so_far().failures.len() >= 20);
        assert_all_get(&dev, &users, "shop 1");
        shop.assert_gone(&dev, &users);
    });

    assert_failed_first_bake(&shop.ended(&dev), "gateway");
    let failures = users.stop().failures.len();
    assert!(failures < 30, "{failures} requests failed");
}

#[test]
fn releases_that_cannot_be_judged_deploy_and_say_so_and_one_that_fails_its_users_later_is_degraded()
{
    require_root();
    let (dev, mut shop) = Shop::on_targets(1);
    let assert_unjudged = |rollout: Value, why: &str| {
        assert!(
            rollout["state"] == "deployed"
                && rollout["not_judged"].as_str().is_some_and(|text| text.contains(why)),
            "{rollout:#}"
        );
    };
    assert_unjudged(shop.deploy(&dev, GOOD, r#"bake = "1s""#), "request");
    shop.push_changed(&dev, GOOD, CANARY, |file| {
        file.replace("http = \"/healthz\"", "port = \"tcp\"").replace("http", "tcp")
    });
    assert_unjudged(shop.ended(&dev), "HTTP");
    shop.push_changed(&dev, FAILS_HALF, CANARY, |file| {
        file.replace("stop = ", "start = \"in-place\"\nstop = ")
    });
    assert_unjudged(shop.ended(&dev), "in place");

    shop.wait_until_served(&dev, dev.gateway);
    let _users = users(dev.gateway);
    let is = |state| {
        move |dev: &Client| dev.get("/v1/deployments")["items"][0]["health"]["state"] == state
    };
    Client::wait_until(&dev, "the deployment is degraded", is("degraded"));
    let status = dev.ok(&["status", "shop"]);
    assert!(status.contains("degraded") && status.contains('%'), "{status}");
    assert!(dev.ok(&["events"]).contains("environment.requests-failing"));
    dev.ok(&["rollback", "shop", "--why", "a test"]);
    Client::wait_until(&dev, "the deployment is healthy again", is("healthy"));
}
