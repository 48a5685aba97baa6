//! Tests domains and maintenance pages on running gateways.

use super::{
    acme::{Authority, NAME, serving_shop, visit},
    *,
};
use crate::{harness::free_port, servers::Setup};

#[track_caller]
fn run(shop: &Shop, line: &str) -> String {
    let said = shop.client.ok(&Vec::from_iter(line.split(' ')));
    println!("$ swell {line}\n{said}");
    said
}

fn assert_no_spelling_takes_a_name(shop: &Shop) {
    run(shop, "pipeline create blog --repo shop");
    for (name, expected) in [
        ("SHOP.Example.test.", "domain_taken"),
        ("ｓｈｏｐ。example.test", "domain_taken"),
        ("xn--bcher-kva.test", "domain_taken"),
        ("shop.example.test/login", "domain_overlaps"),
        ("*.example.test", "domain_overlaps"),
        ("acme.tenants.test", "domain_overlaps"),
        ("web.shop.apps.test", "domain_overlaps"),
        ("web.shop.production.localhost", "domain_overlaps"),
        ("shop.example.test:443", "is not a domain"),
        ("%73hop.example.test", "is not a domain"),
    ] {
        let output = shop.client.swell(&["domain", "add", name, "blog/production/web"]);
        let said = text(&output.stderr);
        println!("$ swell domain add {name} blog/production/web\n{said}");
        assert!(!output.status.success() && said.contains(expected), "{name}: {said}");
    }
}

#[test]
fn domain_works_over_https_on_running_gateways_and_after_their_restart_without_servers() {
    require_root();
    let (servers, shop) = serving_shop(Setup { servers: 1, ..Setup::default() });
    let edges = ["edge-1", "edge-2"].map(|name| (name, free_port(), free_port()));
    for (name, http, https) in edges {
        let line =
            format!("gateway --admin=127.0.0.1:0 --name={name} --listen={http} --https={https}");
        servers.add_machine(name, &Vec::from_iter(line.split(' ')), &["--env", "production"], None);
        servers.wait_until("the gateway has routes, but serves no host", |_| {
            ask(http, HOST, "/").is_ok_and(|(status, _)| status == 404)
        });
    }

    run(&shop, "domain add *.tenants.test shop/production/web");
    run(&shop, "domain add Bücher.test/shop shop/production/web");
    run(&shop, "domain add apps.test --base production");
    run(&shop, "domain add bücher.test --redirect bücher.test/shop");

    let (_, http, https) = edges[0];
    let authority = Authority::with_lifetime(&shop, http.port(), 3600);
    authority.point_to(&shop, http);
    let said = run(&shop, &format!("domain add {NAME} shop/production/web {}", authority.flags()));
    assert!(said.contains(&format!("https://{NAME}:{}/", https.port())), "{said}");
    assert_no_spelling_takes_a_name(&shop);
    assert!(run(&shop, "domain list").contains("edge-1, edge-2"));

    let root = authority.root(&shop);
    let assert_served = || {
        for (_, http, https) in edges {
            servers.wait_until("the gateway serves HTTPS", |_| visit(&root, https).is_ok());
            let hosts = ["Acme.tenants.test:80", "web.shop.apps.test", "xn--bcher-kva.test", NAME];
            assert_eq!(hosts.map(|host| ask(http, host, "/").unwrap().0), [200, 200, 308, 308]);
        }
    };
    assert_served();

    servers.kill(1);
    for (name, ..) in edges {
        servers.stop(name);
        servers.restart(name);
    }
    assert_served();
}

mod full {
    use super::*;

    #[test]
    fn maintenance_pauses_a_canary_and_harms_neither_health_nor_the_release() {
        require_root();
        let (servers, shop) = serving_shop(Setup { servers: 1, ..Setup::default() });
        let wait_for = |status: u16| {
            shop.client.wait_until(&format!("users get {status}"), |client| {
                ask(client.gateway, NAME, "/shop").unwrap().0 == status
            });
        };
        run(&shop, &format!("domain add {NAME}/shop shop/production/web"));
        run(&shop, "maintenance on shop --message Soon");
        wait_for(503);
        assert!(ask(shop.client.gateway, HOST, "/").unwrap().1.contains("Soon"));

        let users = Traffic::start(shop.client.gateway, HOST, 2);
        shop.sh(
            r#"printf '\n[deploy.production]\nstrategy = "canary"\nbake = "3s"\n' >> swell.toml"#,
        );
        run(&shop, &format!("artifact push shop out --file=swell.toml --commit={:040x}", 2));
        run(&shop, "deploy shop --detach");
        shop.client.wait_until("the rollout pauses", |client| {
            client.ok(&["why", "r2"]).contains("users got the maintenance page")
        });
        run(&shop, "why r2");
        let status = run(&shop, "status");
        assert!(status.contains("is in maintenance") && status.contains("healthy 1/1"), "{status}");
        let deployments = shop.client.get("/v1/deployments");
        assert_eq!(deployments["items"][0]["traffic"]["errors"].as_u64().unwrap_or(0), 0);

        assert!(run(&shop, "why shop").contains("is in maintenance"));
        let ended = shop.client.swell(&["maintenance", "off", "shop"]);
        assert!(text(&ended.stderr).contains("swell resume r2"));
        wait_for(200);
        run(&shop, "resume r2");
        let said = run(&shop, "status r2 --watch");
        let port = shop.client.gateway.port();
        assert!(said.ends_with(&format!("web is at http://{NAME}:{port}/shop\n")), "{said}");
        users.stop();

        let behind_balancer =
            ["gateway", "--admin=127.0.0.1:0", "--listen=127.0.0.1:0", "--public-https-port=443"];
        servers.add_machine("edge", &behind_balancer, &["--env", "production"], None);
        shop.client.wait_until("the public address is shown", |client| {
            client.get("/v1/domains")["items"][0]["url"] == format!("https://{NAME}/shop")
        });

        run(&shop, "undeploy shop -e production --yes");
        wait_for(503);
        run(&shop, &format!("domain remove {NAME}/shop"));
        wait_for(404);
    }
}
