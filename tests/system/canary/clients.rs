//! Tests of canaries whose clients are hostile, or speak gRPC.

use std::process::{Child, Command};

use super::shop::{Behavior, CANARY, GOOD, Shop};
use crate::harness::{Dev, require_root};

/// A function of `clients.py`, which runs until this is dropped.
struct Clients(Child);

impl Clients {
    fn start(dev: &Dev, arguments: &[&str]) -> Self {
        let mut command = Command::new("/usr/bin/python3");
        command.args(["-c", include_str!("clients.py"), &dev.gateway.port().to_string()]);
        Self(command.args(arguments).spawn().unwrap())
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Waits until a figure of the last minute's traffic has reached `count`.
fn wait_for_traffic(dev: &Dev, figure: &str, count: u64) {
    dev.wait_until(&format!("the last minute has {count} {figure}"), |dev| {
        dev.get("/v1/deployments")["items"][0]["traffic"][figure].as_u64() >= Some(count)
    });
}

#[test]
fn stranger_can_neither_get_a_good_release_rolled_back_nor_hide_a_bad_one() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(1);
    let _crowd = Clients::start(&dev, &["crowd"]);
    wait_for_traffic(&dev, "requests", 50);

    // The stranger's errors hit the new release of one rollout, and the old release of the next.
    let _stranger = Clients::start(&dev, &["stranger", "shop 2"]);
    let good = shop.deploy(&dev, GOOD, "bake = '8s'\nwaves = ['100%']\ntraffic = ['25%']");
    assert!(good["state"] == "deployed" && good["not_judged"].is_null(), "{good:#}");
    wait_for_traffic(&dev, "errors", 200);
    assert_eq!(dev.get("/v1/deployments")["items"][0]["health"]["state"], "healthy");

    let bad = shop.deploy(
        &dev,
        Behavior { failing: 0.3, ..GOOD },
        "bake = '30s'\nwaves = ['100%']\ntraffic = ['25%']",
    );
    assert_eq!(bad["state"], "rolled-back", "{bad:#}");
}

mod full {
    use super::*;

    #[test]
    fn grpc_server_whose_calls_fail_is_rolled_back_and_a_good_one_is_deployed() {
        require_root();
        let (dev, mut shop) = Shop::on_targets(1);
        let program = format!("'-c', '''{}'''", include_str!("grpc_shop.py"));
        let mut deploy = |behavior, settings| {
            shop.push_changed(&dev, behavior, settings, |file| {
                file.replace(r#""shop.py""#, &program)
                    .replace(r#"http = "/healthz""#, "port = 'http'")
            });
            shop.ended(&dev)
        };
        assert_eq!(deploy(GOOD, "bake = '0s'")["state"], "deployed");
        let _clients = Clients::start(&dev, &["grpc_calls"]);
        wait_for_traffic(&dev, "requests", 50);

        let bad = deploy(Behavior { failing: 1.0, ..GOOD }, CANARY);
        assert_eq!(bad["state"], "rolled-back", "{bad:#}");
        let why = dev.ok(&["why", "r3"]);
        assert!(why.contains("/shop.Cart/Pay") && why.contains("INTERNAL"), "{why}");

        let good = deploy(GOOD, CANARY);
        assert!(good["state"] == "deployed" && good["not_judged"].is_null(), "{good:#}");
    }
}
