//! Tests that a service with data is split and judged if it starts beside its old instance.

use super::shop::{CANARY, FAILS_HALF, GOOD, Shop, assert_failed_first_bake, id, instances, users};
use crate::harness::require_root;

fn with_shared_data(file: String) -> String {
    let keys = "instances = 1\ndata = ['uploads']\nstart = 'beside'";
    file.replace("[service.web]", &format!("[service.web]\n{keys}"))
}

#[test]
fn bad_release_that_shares_its_data_goes_back_while_the_old_instance_keeps_running() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(1);
    shop.push_changed(&dev, GOOD, r#"bake = "0s""#, with_shared_data);
    assert_eq!(shop.ended(&dev)["state"], "deployed");
    dev.wait_until("the data is listed", |dev| dev.get("/v1/volumes")["items"][0].is_object());
    let old = instances(&dev).into_iter().find(|(release, _)| release == "shop@2").unwrap();

    let users = users(dev.gateway);
    shop.push_changed(&dev, FAILS_HALF, CANARY, with_shared_data);
    let rollout = shop.ended(&dev);
    assert_failed_first_bake(&rollout, "failed");
    shop.assert_gone(&dev, &users);
    assert!(instances(&dev).contains(&old));

    let cause = format!("before {}", id(&rollout));
    dev.wait_until("the deploy's snapshot is listed", |dev| {
        dev.ok(&["data", "show", "shop"]).contains(&cause)
    });
}
