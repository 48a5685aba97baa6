//! Tests what version 0.2.0 made and the new program must use again: releases that start, a
//! certificate that is renewed, and the backup that is the way back.

use std::fs;

use super::{assert_ends, offline, previous_program, run, words};
use crate::{
    harness::{Client, Dev, SWELL, free_port, require_root, text},
    network,
    servers::{Servers, Setup},
    services::{
        Shop,
        acme::{Authority, NAME, visit},
    },
    test_images,
    traffic::{Traffic, ask},
};

const TARGET: &str = "web-1";
const SECRET: &str = "the-key-of-the-shop";

/// One service runs in the artifact's directory, and one in an image whose files it changes.
const SERVICES: [(&str, &str); 2] = [("plain", ""), ("image", "image = 'nginx'")];

/// One server, one target and one gateway, with the pipeline `shop`.
struct Site {
    servers: Servers,
    shop: Shop,
}

impl Site {
    /// Starts version 0.2.0.
    fn previous_version() -> Self {
        require_root();
        // The image gets a private network, whose rules would outlive the agent.
        network::enter();
        let setup = Setup { servers: 1, gateway: true, ..Setup::default() };
        let servers = Servers::start_program(setup, previous_program());
        servers.add_agent(1, None);

        let client = servers.at(1);
        let shop = Shop::create(&client);
        client.wait_for_agents(1);
        test_images::import(&client, "nginx");
        fs::write(client.folder.path().join("secret"), SECRET).unwrap();
        run(&client, "secret set key --pipeline shop --services --file secret");

        let site = Self { servers, shop };
        site.deploy(1);
        site
    }

    fn client(&self) -> Client {
        self.servers.at(1)
    }

    /// The argument by which the instances are found.
    fn marker(&self) -> String {
        format!("instance-of-{}", self.client().folder.path().display())
    }

    fn service(&self, name: &str, image: &str) -> String {
        let prepare = if image.is_empty() { "true" } else { "touch /var/lib/nginx/started" };
        let serve = format!("sh serve.sh ${{data}}/{name} ${{address}}:${{port.http}}");
        format!(
            "[service.{name}]\n{image}\n\
            command = ['/bin/sh', '-ec', '{prepare}; exec {serve} {}']\n\
            data = ['{name}']\nsecrets.KEY = 'key'\nports.http = 'auto'\nstop.drain = '1s'\n\
            health = {{ http = '/', interval = '1s', timeout = '10s', min_healthy = '1s' }}\n",
            self.marker()
        )
    }

    #[track_caller]
    fn deploy(&self, release: u32) {
        let client = self.client();
        let folder = client.folder.path();
        let services = SERVICES.map(|(name, image)| self.service(name, image)).concat();
        let file = services + "[deploy.production]\nstrategy = 'rolling'\n";
        fs::write(folder.join("swell.toml"), file).unwrap();
        fs::create_dir_all(folder.join("out")).unwrap();
        fs::write(folder.join("out/serve.sh"), include_str!("../serve.sh")).unwrap();
        // A rollback skips a release with the same content.
        fs::write(folder.join("out/version"), release.to_string()).unwrap();

        run(&client, &format!("artifact push shop out --file=swell.toml --commit={release:040}"));
        run(&client, "deploy shop --env=production");
        self.wait_for_start(&Default::default(), release);
    }

    /// What each service answers, with a line for each of its starts. Empty if it does not answer.
    fn pages(&self) -> [String; 2] {
        SERVICES.map(|(name, _)| {
            match ask(self.client().gateway, &format!("{name}.shop.production"), "/") {
                Ok((200, page)) => page,
                _ => String::new(),
            }
        })
    }

    /// Waits until both services have started `release` with its secret, on the data that had the
    /// pages `before`. Returns the new pages.
    #[track_caller]
    fn wait_for_start(&self, before: &[String; 2], release: u32) -> [String; 2] {
        let last_line = format!("shop@{release} {SECRET}\n");
        let mut pages = before.clone();
        self.servers.wait_until(&format!("shop@{release} has started after {before:?}"), |_| {
            pages = self.pages();
            std::iter::zip(&pages, before).all(|(page, before)| {
                page.strip_prefix(before.as_str()).is_some_and(|added| added.ends_with(&last_line))
            })
        });
        pages
    }

    fn upgrade_server(&mut self) {
        assert!(self.servers.stop(1).success());
        self.servers.install(SWELL.into());
        self.servers.upgrade(1);
        self.servers.wait_ready(1);
    }

    fn upgrade_gateway(&self, name: &str) {
        self.servers.stop(name);
        self.servers.upgrade(name);
    }

    fn wait_until_all_are_upgraded(&self) {
        self.client().wait_until("all machines are upgraded", |client| {
            let target = client.get(&format!("/v1/targets/{TARGET}"));
            target["state"] == "connected" && !super::awaits_upgrade(client)
        });
    }
}

#[test]
fn releases_of_the_previous_version_start_again_after_a_crash_a_reboot_and_a_rollback() {
    let mut site = Site::previous_version();
    site.deploy(2);
    let mut pages = site.wait_for_start(&Default::default(), 2);

    site.upgrade_server();
    site.upgrade_gateway("gateway");
    site.servers.stop(TARGET);
    site.servers.upgrade(TARGET);
    site.wait_until_all_are_upgraded();
    let client = site.client();
    client.wait_until("the same instances serve", |_| site.pages() == pages);

    // Both instances crash.
    client.processes(&["busybox httpd", &site.marker()]).into_iter().for_each(Dev::kill);
    pages = site.wait_for_start(&pages, 2);

    // The target reboots while the server is down.
    site.servers.stop(1);
    site.servers.kill_machine(TARGET);
    site.servers.restart(TARGET);
    pages = site.wait_for_start(&pages, 2);
    site.servers.restart(1);
    site.servers.wait_ready(1);
    site.wait_until_all_are_upgraded();

    run(&client, "rollback shop");
    pages = site.wait_for_start(&pages, 1);

    // A new release of the same image still owns the data.
    site.deploy(3);
    site.wait_for_start(&pages, 3);
}

#[test]
fn target_that_reboots_into_the_new_program_starts_its_releases() {
    let mut site = Site::previous_version();
    let pages = site.wait_for_start(&Default::default(), 1);

    site.upgrade_server();
    site.servers.kill_machine(TARGET);
    site.servers.upgrade(TARGET);

    site.wait_for_start(&pages, 1);
}

#[test]
fn certificate_of_the_previous_version_is_renewed() {
    let mut site = Site::previous_version();
    let http = free_port();
    let https = free_port();
    let gateway = format!(
        "gateway --admin=127.0.0.1:0 --listen={http} --https={https} \
        --host={NAME}=shop/production/plain"
    );
    site.servers.add_machine("edge", &words(&gateway), &["--env", "production"], None);
    site.servers.wait_until("it routes", |_| matches!(ask(http, NAME, "/"), Ok((200, _))));

    let authority = Authority::start(&site.shop, http.port());
    authority.point_to(&site.shop, http);
    run(&site.client(), &authority.order_command());

    site.upgrade_server();
    site.upgrade_gateway("edge");
    let root = authority.root(&site.shop);
    let mut first = None;
    site.servers.wait_until("the gateway has served two certificates", |_| {
        visit(&root, https).is_ok_and(|served| *first.get_or_insert(served.clone()) != served)
    });
}

#[test]
fn backup_leads_back_to_the_previous_version_without_a_failed_request() {
    let mut site = Site::previous_version();
    let hosts = SERVICES.map(|(name, _)| format!("{name}.shop.production"));
    let users = Traffic::start_on_all(site.client().gateway, &hosts, 1);
    run(&site.client(), "backup keygen key");
    run(&site.client(), "backup create backup --to key.pub");

    site.upgrade_server();
    site.client().wait_for_agents(1);
    site.client().wait_until("the old machines are listed", super::awaits_upgrade);

    site.servers.empty(1);
    site.servers.install(previous_program());
    let restore = offline(&site.servers, 1, "backup restore backup --key key --yes");
    assert_ends(restore, 0, "is the only one of generation");
    site.servers.spawn(1, site.servers.server_command(1));
    site.servers.wait_ready(1);
    site.servers.resume_access(1);
    site.client().wait_until("the shop is attached", |client| {
        let status = text(&client.swell(&["status", "shop"]).stdout);
        status.contains("healthy") && !status.contains("detached")
    });
    assert_eq!(users.stop().failures, [""; 0]);

    // A restore skips the numbers that the lost releases may have had.
    site.deploy(1001);
}
