//! Tests what the person on call does around a canary, and what happens to its machines meanwhile.

use super::shop::{GOOD, Shop, assert_all_get, instances, users};
use crate::{
    harness::{Client, require_root},
    traffic::ask,
};

/// A bake that no test waits for.
const LONG_BAKE: &str = "bake = '1h'";

fn wait_for(shop: &Shop, client: &Client, code: &str) {
    shop.rollout_when(client, code, |rollout| rollout["wait_code"] == code);
}

#[test]
fn abort_holds_pushes_through_an_urgent_fix_until_a_person_lifts_the_hold() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(2);
    let users = users(dev.gateway);
    shop.push(&dev, GOOD, LONG_BAKE);
    wait_for(&shop, &dev, "bake");
    dev.ok(&["pause", "r2"]);
    shop.push(&dev, GOOD, LONG_BAKE);
    wait_for(&shop, &dev, "rollout");
    let why = dev.ok(&["why", "r3"]);
    assert!(why.contains("r2 is paused") && why.contains("swell abort r2"), "{why}");

    let said = dev.fails(&["abort", "r2"], 0);
    assert!(said.contains("swell hold lift shop"), "{said}");
    assert_eq!(shop.ended(&dev)["state"], "canceled");

    let said = dev.fails(&["deploy", "shop", "--now", "--why=an outage", "--timeout=2m"], 0);
    assert!(said.contains("swell hold lift shop"), "{said}");
    assert_all_get(&dev, &users, "shop 3");

    dev.ok(&["hold", "lift", "shop"]);
    shop.push(&dev, GOOD, LONG_BAKE);
    wait_for(&shop, &dev, "bake");
    dev.ok(&["promote", "r5", "--all", "--why=another outage"]);
    assert_eq!(shop.ended(&dev)["state"], "deployed");
    assert_all_get(&dev, &users, "shop 4");
    assert_eq!(users.stop().failures, Vec::<String>::new());
}

#[test]
fn rollout_pauses_while_both_releases_fail_their_probes() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(2);
    shop.push(&dev, GOOD, LONG_BAKE);
    wait_for(&shop, &dev, "bake");
    let mut all = instances(&dev);
    all.sort();
    let answer_probes_with = |status: u16| {
        for (_, address) in &all {
            ask(*address, "shop", &format!("/probe/{status}")).unwrap();
        }
    };

    answer_probes_with(503);
    wait_for(&shop, &dev, "paused");
    let why = dev.ok(&["why", "r2"]);
    assert!(why.contains("fails in both releases: shop@1 fails its probes too"), "{why}");

    answer_probes_with(200);
    dev.wait_until("both releases recover", |dev| instances(dev).len() == all.len());
    dev.ok(&["resume", "r2"]);
    wait_for(&shop, &dev, "bake");
    dev.ok(&["promote", "r2", "--all", "--why=the outage is over"]);
    assert_eq!(shop.ended(&dev)["state"], "deployed");
}

mod full {
    use std::{io::Write as _, net::TcpStream};

    use super::*;

    #[test]
    fn hung_instances_of_both_releases_are_restarted_during_a_paused_rollout() {
        require_root();
        let impatient = |file: String| {
            file.replace(r#"timeout = "5s""#, "timeout = '2s', restart_after = '2s'")
                .replace(r#"drain = "1s""#, "drain = '1s', timeout = '2s'")
        };
        let (dev, mut shop) = Shop::on_targets(1);
        shop.push_changed(&dev, GOOD, "bake = '0s'", impatient);
        shop.ended(&dev);
        shop.push_changed(&dev, GOOD, LONG_BAKE, impatient);
        wait_for(&shop, &dev, "bake");
        dev.ok(&["pause", "r3"]);

        let both = instances(&dev);
        assert_eq!(both.len(), 2);
        for (earlier, (release, address)) in both.iter().enumerate() {
            let mut visitor = TcpStream::connect(address).unwrap();
            write!(visitor, "GET /hang HTTP/1.0\r\n\r\n").unwrap();
            dev.wait_until(&format!("only {release} was restarted"), |dev| {
                let health = &dev.get("/v1/deployments")["items"][0]["health"];
                health["restarts"] == earlier + 1 && instances(dev) == both
            });
        }
    }

    #[test]
    fn why_names_the_failing_probe_long_before_its_timeout() {
        require_root();
        let (dev, mut shop) = Shop::on_targets(1);
        shop.push_changed(&dev, GOOD, LONG_BAKE, |file| {
            file.replace(r#""/healthz""#, "'/', start_timeout = '1h'")
                .replace(r#"FAILING = "0""#, "FAILING = '1'")
        });
        wait_for(&shop, &dev, "convergence");
        dev.wait_until("the probe's answer shows", |dev| {
            dev.ok(&["why", "r2"]).contains("answered 500")
        });
    }
}
