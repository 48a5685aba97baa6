//! Tests that releases which pass their probes are judged by real requests. Bad releases roll back
//! automatically, and good ones proceed.

mod clients;
mod full;
mod incidents;
mod shared_data;
mod shop;
mod signals;
mod watch;

use self::shop::{CANARY, FAILS_HALF, Shop, assert_all_get, instances, users};
use crate::harness::require_root;

#[test]
fn release_that_fails_half_of_its_requests_goes_back_and_a_good_one_can_be_rolled_back_without_a_restart()
 {
    require_root();
    let (dev, mut shop) = Shop::on_targets(2);
    let users = users(dev.gateway);
    let first = instances(&dev);
    shop.assert_rolled_back(&dev, &users, FAILS_HALF, CANARY, "failed");
    let why = dev.ok(&["why", "r2"]);
    assert!(why.contains("requests") && why.contains("5%"), "{why}");
    let bake = dev.get("/v1/rollouts/r2/analysis")["rounds"][0].clone();
    assert!(
        bake["verdict"] == "fail"
            && bake["points"].as_array().is_some_and(|points| points.len() > 1),
        "{bake}"
    );

    shop.assert_deployed(&dev, &users, CANARY);
    let failures = users.so_far().failures.len();
    assert_eq!(instances(&dev).len(), 4, "the old release is warm on both targets");
    dev.ok(&["rollback", "shop", "--detach", "--why", "a test"]);
    let events = dev.get("/v1/why/r4")["events"].clone();
    let kinds: Vec<_> = events
        .as_array()
        .unwrap()
        .iter()
        .take(2)
        .map(|event| event["kind"].as_str().unwrap())
        .collect();
    assert_eq!(
        kinds,
        ["rollout.created", "rollout.traffic-shifted"],
        "traffic moves before the rollback is planned"
    );
    assert_all_get(&dev, &users, "shop 1");
    assert_eq!(dev.ended_rollout("shop", 3)["state"], "deployed");
    dev.wait_until("only the first instances are left", |dev| instances(dev) == first);
    assert_eq!(users.stop().failures[failures..], Vec::<String>::new());
}
