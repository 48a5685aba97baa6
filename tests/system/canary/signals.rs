//! Tests releases whose faults do not show in the overall error rate.

use super::shop::{CANARY, HOST, Shop, assert_all_get, id, users};
use crate::{
    harness::{Dev, require_root},
    traffic::Traffic,
};

/// Pushes a version that answers all paths that begin with `prefix` with `status`.
fn push_answering(dev: &Dev, shop: &mut Shop, prefix: &str, status: u16) {
    let deploy = format!("{CANARY}\nwaves = [1, '100%']\ntraffic = ['25%', '50%']");
    shop.push_answering(dev, prefix, status, &deploy);
}

#[test]
fn broken_route_is_rolled_back_and_named_despite_other_errors() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(1);
    let hosts = [HOST.to_owned()];
    let _users = users(dev.gateway);
    let _errors = Traffic::start_at(dev.gateway, &hosts, "/?fail", 2);
    let _buyers = Traffic::start_at(dev.gateway, &hosts, "/orders/4711/pay?card=secret", 1);

    push_answering(&dev, &mut shop, "/orders/", 503);
    let rollout = shop.ended(&dev);
    assert_eq!(rollout["state"], "rolled-back", "{rollout:#}");

    let why = dev.ok(&["why", id(&rollout)]);
    println!("{why}");
    assert!(why.contains("for GET /orders/:id/pay") && why.contains("status: 503, as in request"));
    assert!(!why.contains("/4711") && !why.contains("card="));
}

#[test]
fn release_that_answers_everybody_with_404_pauses_until_a_person_accepts_it() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(1);
    let users = users(dev.gateway);

    push_answering(&dev, &mut shop, "/", 404);
    let rollout = shop.rollout_when(&dev, "paused", |rollout| !rollout["paused"].is_null());
    assert_all_get(&dev, &users, "shop 1");
    let why = dev.ok(&["why", id(&rollout)]);
    println!("{why}");
    assert!(why.contains("status: 404") && why.contains("swell promote r2"));

    dev.ok(&["promote", id(&rollout)]);
    assert_eq!(shop.ended(&dev)["state"], "deployed");
    let bakes = dev.get("/v1/rollouts/r2/analysis")["rounds"].clone();
    assert_eq!(bakes[1]["verdict"], "pass", "the next bake was judged: {bakes:#}");
}
