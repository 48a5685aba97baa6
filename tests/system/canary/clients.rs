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
    let not_judged = good["not_judged"].as_str().unwrap_or_default();
    assert!(good["state"] == "deployed" && !not_judged.contains("too few"), "{good:#}");
    wait_for_traffic(&dev, "errors", 200);
    assert_eq!(dev.get("/v1/deployments")["items"][0]["health"]["state"], "healthy");

    let bad = shop.deploy(
        &dev,
        Behavior { failing: 0.3, ..GOOD },
        "bake = '30s'\nwaves = ['100%']\ntraffic = ['25%']",
    );
    assert_eq!(bad["state"], "rolled-back", "{bad:#}");
}

#[test]
fn lost_cookie_pauses_until_it_is_accepted_and_a_route_without_users_warns() {
    require_root();
    let (dev, mut shop) = Shop::on_targets(1);
    let mut push = |cookie: &str, deploy: &str| {
        let variables = format!("COOKIE = '{cookie}'\nVERSION =");
        let quick = Behavior { delay_ms: 5, ..GOOD };
        shop.push_changed(&dev, quick, deploy, |file| file.replace("VERSION =", &variables));
        shop.rollout_when(&dev, "ended or paused", |rollout| {
            rollout["ended"] == true || !rollout["paused"].is_null()
        })
    };
    assert_eq!(push("session", "bake = '0s'")["state"], "deployed");
    let _shoppers = Clients::start(&dev, &["shoppers", "shop 3"]);
    wait_for_traffic(&dev, "requests", 50);

    push("sid", "bake = '10s'\nwaves = [1, '100%']\ntraffic = ['25%', '50%']");
    let why = dev.ok(&["why", "r3"]);
    assert!(why.contains("no longer gives the cookie `session` for GET /"), "{why}");

    dev.ok(&["promote", "r3"]);
    let rollout = shop.ended(&dev);
    assert_eq!(rollout["state"], "deployed", "{rollout:#}");
    assert_eq!(rollout["warnings"][0]["kind"], "route-use");
    for subject in ["r3", "shop"] {
        let why = dev.ok(&["why", subject]);
        assert!(why.contains("warning: the users of shop@3 no longer reach GET /cart"), "{why}");
    }
}

mod full {
    use serde_json::Value;

    use super::*;
    use crate::{canary::shop::HOST, traffic::ask};

    #[test]
    fn flood_from_one_address_neither_stops_a_good_release_nor_its_users() {
        require_root();
        let (dev, mut shop) = Shop::on_targets(1);
        let _crowd = Clients::start(&dev, &["crowd"]);
        wait_for_traffic(&dev, "requests", 50);

        let settings = "bake = '20s'\nwaves = ['100%']\ntraffic = ['25%']";
        shop.push_changed(&dev, Behavior { delay_ms: 0, ..GOOD }, settings, |file| {
            file.replace("VERSION =", "ONE_WORKER = '1'\nVERSION =")
        });
        shop.rollout_when(&dev, "users", |rollout| rollout["state"] == "canary-check");
        dev.wait_until("the new release has users", |dev| {
            ask(dev.gateway, HOST, "/healthz").is_ok_and(|answer| answer.1.trim() == shop.page())
        });
        let mut flood = Clients::start(&dev, &["flood", &shop.page()]);
        assert!(flood.0.wait().unwrap().success());

        let rollout = shop.ended(&dev);
        assert_eq!(rollout["state"], "deployed", "{rollout:#}");
    }

    fn wait_until_degraded(dev: &Dev) {
        dev.wait_until("the deployment is degraded", |dev| {
            dev.get("/v1/deployments")["items"][0]["health"]["state"] == "degraded"
        });
    }

    #[test]
    fn release_that_fails_only_a_big_customer_pauses_and_degrades_if_it_is_promoted() {
        require_root();
        let (dev, mut shop) = Shop::on_targets(1);
        let _crowd = Clients::start(&dev, &["crowd"]);
        let _customer = Clients::start(&dev, &["customer"]);
        let bake = "bake = '75s'\nwaves = ['100%']\ntraffic = ['10%']";
        // This bake lasts long enough for the gateway to learn who the main clients are.
        assert_eq!(shop.deploy(&dev, GOOD, bake)["state"], "deployed");

        shop.push_answering(&dev, "/export", 500, bake);
        let is_stopped = |rollout: &Value| !rollout["paused"].is_null() || rollout["ended"] == true;
        let rollout = shop.rollout_when(&dev, "stopped", is_stopped);
        assert!(!rollout["paused"].is_null(), "{rollout:#}");
        let why = dev.ok(&["why", "r3"]);
        println!("{why}");
        assert!(why.contains("from the busiest addresses") && why.contains("status: 500"));

        dev.ok(&["promote", "r3"]);
        wait_until_degraded(&dev);
    }

    #[test]
    fn deployment_that_answers_everybody_with_404_is_degraded() {
        require_root();
        let (dev, mut shop) = Shop::on_targets(1);
        let _crowd = Clients::start(&dev, &["crowd"]);
        wait_for_traffic(&dev, "requests", 50);

        shop.push_answering(&dev, "/", 404, "bake = '0s'");
        assert_eq!(shop.ended(&dev)["state"], "deployed");
        wait_until_degraded(&dev);
        println!("{}", dev.get("/v1/deployments")["items"][0]["health"]);
    }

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

        // At 5 %, one client on a slow machine would send too few calls for a verdict.
        let good = deploy(GOOD, "bake = '15s'\nwaves = ['100%']\ntraffic = ['50%']");
        assert!(good["state"] == "deployed" && good["not_judged"].is_null(), "{good:#}");
    }
}
