//! The addresses of a service: its domain, its name on any port, and the ports that it publishes.

use std::io::Read as _;

use super::*;

/// The section of a service that runs the site of `post.py`.
fn site_section(name: &str, keys: &str) -> String {
    format!(
        "[service.{name}]
        command = ['python3', '-S', 'post.py', 'site']
        network = 'private'
        ports.http = 80
        health = {{ http = '/', interval = '200ms', timeout = '5s', min_healthy = '0s' }}
        stop.drain = '1s'
        {keys}
        "
    )
}

const DEPLOY: &str = "[deploy.production]\nbake = '0s'\nkeep_warm = '0s'\n";

fn page_at(client: &Client, host: &str, path: &str) -> Option<String> {
    let (status, body) = ask(client.gateway, host, path).ok()?;
    (status == 200).then_some(body)
}

#[test]
fn site_that_accepts_only_its_domain_stays_healthy_and_links_to_it_after_a_change_too() {
    let site = Site::start(1);
    let port = site.gateway.port();
    let wait_for_links = |host: &str| {
        let link = Some(format!("http://{host}:{port}/about"));
        site.wait_until(&format!("links lead to {host}"), |_| {
            page_at(&site, host, "/link") == link
        });
    };
    let told = site_section("web", "env = { URL = '${url}', DOMAIN = '${domain}' }") + DEPLOY;
    start_deploy(&site, "shop", 1, &told);
    start_deploy(&site, "cloud", 1, &(site_section("web", "") + DEPLOY));
    for pipeline in ["shop", "cloud"] {
        assert_eq!(site.ended_rollout(pipeline, 0)["state"], "deployed");
    }

    // This site learns its domain from an installer, while it runs.
    site.ok(&["domain", "add", "cloud.test", "cloud/production/web"]);
    site.wait_until("it is installed", |_| page_at(&site, "cloud.test", "/install").is_some());
    let cloud_users = Traffic::start(site.gateway, "cloud.test", 1);

    site.ok(&["domain", "add", "old.test", "shop/production/web"]);
    wait_for_links("old.test");
    site.ok(&["domain", "add", "new.test", "shop/production/web"]);
    site.ok(&["domain", "rm", "old.test"]);
    wait_for_links("new.test");

    let users = Traffic::start(site.gateway, "new.test", 1);
    start_deploy(&site, "shop", 2, &told);
    assert_eq!(site.ended_rollout("shop", 1)["state"], "deployed");
    wait_for_links("new.test");
    for users in [users, cloud_users] {
        assert_eq!(users.stop().failures, Vec::<String>::new());
    }
    assert_eq!(
        ask(site.gateway, "web.cloud.production", "/").unwrap().0,
        400,
        "it never restarted"
    );
}

fn post_office(release: u8) -> String {
    let mail = format!(
        "[service.mail]
        command = ['python3', '-S', 'post.py', 'mail']
        network = 'private'
        ports = {{ smtp = 25, admin = 9000 }}
        publish = ['2525:25', '5514:514/udp']
        proxy.internal = true
        health = {{ port = 'smtp', interval = '200ms', min_healthy = '0s' }}
        env.RELEASE = '{release}'
        "
    );
    site_section("web", "") + &site_section("api", "proxy.internal = true") + &mail + DEPLOY
}

fn greeting(machine: &Machine, address: SocketAddr) -> Option<String> {
    let mut said = String::new();
    let stream = machine.run(|| TcpStream::connect_timeout(&address, Duration::from_secs(2)));
    stream.ok()?.read_to_string(&mut said).ok()?;
    Some(said)
}

#[test]
fn service_is_reached_by_name_on_any_port_and_by_strangers_only_where_it_may_publish() {
    let mut site = Site::start(0);
    site.add_target("[policy.grant.shop]\nports = [2525, 5514]");
    let target = &site.targets["web-1"];
    let stranger = Machine::new(99);

    start_deploy(&site, "unasked", 1, &post_office(1));
    let refused = why(&site, &site.ended_rollout("unasked", 0));
    assert!(refused.contains("ports = [2525, 5514]"), "{refused}");
    let smtp = SocketAddr::from((target.address, 2525));
    assert_eq!(greeting(&stranger, smtp), None);

    // Like syslog, the sender keeps its own port while the instances change.
    let sender = stranger.run(|| UdpSocket::bind("0.0.0.0:0").unwrap());
    sender.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    let is_answered_by = |release: u8| {
        let mut answer = [0];
        sender.send_to(b"?", (target.address, 5514)).unwrap();
        sender.recv(&mut answer).is_ok() && answer == [b'0' + release]
    };
    for release in [1, 2] {
        start_deploy(&site, "shop", release.into(), &post_office(release));
        let rollout = site.ended_rollout("shop", usize::from(release) - 1);
        assert_eq!(rollout["state"], "deployed", "{}", why(&site, &rollout));
        let said = Some(release.to_string());
        site.wait_until("the site reaches its mail", |_| page(&site, "shop", "mail") == said);
        assert_eq!(greeting(&stranger, smtp), said);
        site.wait_until("datagrams arrive", |_| is_answered_by(release));
    }

    let [admin, _] = addresses_of(target, 9000);
    assert!(connects(target, admin));
    assert!(!connects(&stranger, admin));
    assert_eq!(page(&site, "shop", "api").unwrap(), "https", "its own proxy names the scheme");
}

#[test]
fn internal_service_is_public_once_its_deploy_has_ended_and_strangers_never_reach_the_warm_release()
{
    let site = Site::start(1);
    let deploy = |number: usize, keys: &str| {
        let file =
            site_section("web", keys) + &DEPLOY.replace("keep_warm = '0s'", "keep_warm = '1h'");
        start_deploy(&site, "shop", number, &file);
        let rollout = site.ended_rollout("shop", number - 1);
        assert_eq!(rollout["state"], "deployed", "{}", why(&site, &rollout));
    };
    let status = || ask(site.gateway, "web.shop.production", "/link").unwrap().0;
    deploy(1, "proxy.internal = true\nenv.URL = 'hidden'");
    assert_eq!(status(), 404);

    deploy(2, "env.URL = 'public'");
    site.wait_until("strangers are served", |_| status() == 200);
    let target = site.get("/v1/targets/web-1");
    let instances = target["observations"][0]["instances"].as_array().unwrap();
    assert_eq!(instances.len(), 2, "the old release still runs: {target:#}");

    site.ok(&["rollback", "shop", "--why", "a test", "--detach"]);
    site.wait_until("it is hidden again", |_| {
        let page = page_at(&site, "web.shop.production", "/link");
        assert!(page.is_none_or(|page| page == "public/about"));
        status() == 404
    });
}

#[test]
fn timeout_above_the_limit_of_a_gateway_is_reported_by_the_plan_and_by_the_deploy() {
    let site = Site::start(1);
    let granted = site_section("api", "proxy.timeout = '15m'");
    start_deploy(
        &site,
        "shop",
        1,
        &(site_section("web", "proxy.timeout = '1h'") + &granted + DEPLOY),
    );
    let rollout = site.ended_rollout("shop", 0);
    site.ok(&["env", "create", "staging"]);

    let planned = String::from_utf8(site.swell(&["plan", "shop", "--env=staging"]).stdout).unwrap();
    let deployed = site.ok(&["status", rollout["id"].as_str().unwrap(), "--watch"]);
    let shown = site.ok(&["status", rollout["id"].as_str().unwrap()]);
    for said in [planned, deployed, shown] {
        assert!(said.contains("web has a `proxy.timeout` of 1h, but gateway"), "{said}");
        assert!(said.contains("at most 15m") && !said.contains("api has a"), "{said}");
    }
}
