//! Tests that users notice nothing while a whole cluster is upgraded, and that it works afterward.

use std::{
    collections::BTreeMap,
    fs,
    net::{SocketAddr, TcpListener},
    os::{fd::AsRawFd as _, unix::process::CommandExt as _},
    time::Duration,
};

use super::{assert_ends, awaits_upgrade, offline, previous_program, run, words};
use crate::{
    harness::{Client, Repo, SWELL, free_port, require_root, text},
    pusher::QUICK_BAKE,
    servers::{Servers, Setup},
    services::{
        Shop,
        acme::{Authority, NAME, visit},
    },
    traffic::{Traffic, ask},
};

const TARGETS: [&str; 3] = ["web-1", "web-2", "web-3"];

/// A gateway whose ports a service manager keeps open. Its users stay while it restarts.
const WITH_SOCKETS: &str = "gateway-1";
/// A gateway behind a load balancer, which sends it nobody while its ports are closed.
const BALANCED: &str = "gateway-2";
const GATEWAYS: [&str; 2] = [WITH_SOCKETS, BALANCED];

const WEB: &str = "web.shop.production";
const STORE: &str = "store.shop.production";
const API: &str = "api.shop.production";
const BLOG: &str = "web.blog.production";
const SECRET: &str = "the-key-of-the-shop";

/// A cluster with the pipelines `shop` and `blog`, and users at each of its gateways.
struct Site {
    servers: Servers,
    gateways: BTreeMap<&'static str, Ports>,
    sockets: [TcpListener; 2],
    /// The root certificate of the ACME authority, in PEM format.
    root: String,
    users: BTreeMap<&'static str, [Traffic; 2]>,
}

#[derive(Clone, Copy)]
struct Ports {
    http: SocketAddr,
    https: SocketAddr,
}

impl Site {
    /// Starts version 0.2.0, without any pipeline.
    fn start() -> Self {
        let setup = Setup { gateway: false, ..Setup::fleet() };
        let servers = Servers::start_program(setup, previous_program());
        let ports = |name| (name, Ports { http: free_port(), https: free_port() });
        let gateways = BTreeMap::from(GATEWAYS.map(ports));
        let kept = gateways[WITH_SOCKETS];
        let sockets = [kept.http, kept.https].map(|port| TcpListener::bind(port).unwrap());

        let site = Self { servers, gateways, sockets, root: String::new(), users: BTreeMap::new() };
        for gateway in GATEWAYS {
            let token = site.servers.join_token(&["--role=gateway", "--all-envs"]);
            site.start_gateway(gateway, &["--join", &token]);
        }
        site
    }

    fn client(&self) -> Client {
        self.servers.at(1)
    }

    /// Starts `gateway` with the program that is installed now.
    fn start_gateway(&self, gateway: &str, arguments: &[&str]) {
        let Ports { http, https } = self.gateways[gateway];
        let line = format!(
            "gateway --config=/dev/null --all-envs --admin=127.0.0.1:0 --listen={http} \
            --https={https} --host={NAME}=shop/production/web"
        );
        let mut command = self.servers.command(gateway, &words(&line));
        command.args(arguments);

        if gateway == WITH_SOCKETS {
            let descriptors = self.sockets.each_ref().map(|socket| socket.as_raw_fd());
            let pass = move || {
                for (descriptor, number) in descriptors.into_iter().zip(3..) {
                    // SAFETY: dup2 takes only numbers, and the child needs neither 3 nor 4.
                    nix::errno::Errno::result(unsafe { nix::libc::dup2(descriptor, number) })?;
                }
                Ok(())
            };
            // SAFETY: `pass` makes plain system calls, and allocates nothing.
            unsafe { command.env("LISTEN_FDS", "2").pre_exec(pass) };
        }
        self.servers.spawn(gateway, command);
    }

    /// Orders a certificate that outlasts the test.
    fn order_certificate(&mut self, shop: &Shop) {
        let http = self.gateways[WITH_SOCKETS].http;
        self.servers.wait_until("it routes", |_| matches!(ask(http, NAME, "/"), Ok((200, _))));

        let authority = Authority::with_lifetime(shop, http.port(), 86_400);
        authority.point_to(shop, http);
        run(&self.client(), &authority.order_command());
        self.root = authority.root(shop);
    }

    /// The argument by which the processes of `pipeline` are found.
    fn marker(&self, pipeline: &str) -> String {
        format!("{pipeline}-of-{}", self.client().folder.path().display())
    }

    fn shop_processes(&self) -> Vec<i32> {
        let mut found = self.client().processes(&["app.py", &self.marker("shop")]);
        found.sort_unstable();
        found
    }

    fn service(&self, pipeline: &str, name: &str, settings: &str) -> String {
        format!(
            "[service.{name}]\ncommand = ['/usr/bin/python3', 'app.py', '{}']\n\
            ports.http = 'auto'\nstop.drain = '1s'\n{settings}\n\
            health = {{ http = '/', interval = '1s', timeout = '10s', min_healthy = '1s' }}\n",
            self.marker(pipeline)
        )
    }

    /// Creates a pipeline with these services, and waits until its first push is deployed.
    fn create(&self, pipeline: &str, services: &str) -> Repo {
        let client = self.client();
        let source = client.folder.path().join("source");
        let file = format!(
            "[build]\nrun = 'true'\ncpu = 0.5\nmemory = '256MiB'\n\
            [package]\nrun = 'cp app.py VERSION $OUT'\n{services}\
            [deploy.production]\nauto = ['main']\nwaves = [1, '100%']\n{QUICK_BAKE}\n"
        );
        fs::create_dir_all(&source).unwrap();
        fs::write(source.join("swell.toml"), file).unwrap();
        fs::write(source.join("app.py"), include_str!("../app.py")).unwrap();
        fs::write(source.join("VERSION"), pipeline).unwrap();

        let repo = Repo::of(client.folder.path(), pipeline, &source);
        repo.push_until_taken(&client, pipeline);
        self.assert_deployed(pipeline, 0);
        repo
    }

    #[track_caller]
    fn assert_deployed(&self, pipeline: &str, rollouts_before: usize) {
        let rollout = self.client().ended_rollout(pipeline, rollouts_before);
        assert_eq!(rollout["state"], "deployed", "{rollout:#}");
    }

    #[track_caller]
    fn get(&self, host: &str, path: &str) -> String {
        let (status, body) = ask(self.gateways[WITH_SOCKETS].http, host, path).unwrap();
        assert_eq!(status, 200, "{body}");
        body
    }

    /// Waits until each gateway answers several times in a row with `release`, for each service.
    fn wait_until_all_serve(&self, release: u32) {
        let expected = format!("shop@{release} ");
        for Ports { http, .. } in self.gateways.values() {
            self.servers.wait_until(&format!("only {expected}serves"), |_| {
                let serves = |host: &&str| {
                    ask(*http, host, "/").is_ok_and(|(_, page)| page.starts_with(&expected))
                };
                [WEB, STORE, API].repeat(6).iter().all(serves)
            });
        }
    }

    fn status(&self) -> String {
        text(&self.client().swell(&["status"]).stdout)
    }

    fn send_users(&mut self, gateway: &'static str) {
        let Ports { http, https } = self.gateways[gateway];
        let root = self.root.clone();
        let hosts = [WEB, STORE, API, BLOG].map(str::to_owned);
        self.servers.wait_until("the gateway serves", |_| {
            hosts.iter().all(|host| ask(http, host, "/").is_ok_and(|answer| answer.0 == 200))
                && visit(&root, https).is_ok()
        });

        let plain = Traffic::start_on_all(http, &hosts, 1);
        let secure = Traffic::repeat(Duration::from_millis(100), move || visit(&root, https));
        self.users.insert(gateway, [plain, secure]);
    }

    #[track_caller]
    fn withdraw_users(&mut self, gateway: &str) {
        for met in self.users.remove(gateway).unwrap().map(Traffic::stop) {
            assert_eq!(met.failures.first(), None, "{} at {gateway}", met.failures.len());
            assert!(met.requests() > 0);
        }
    }

    fn upgrade_gateway(&mut self, gateway: &'static str) {
        if gateway == BALANCED {
            self.withdraw_users(gateway);
        }
        assert!(self.servers.stop(gateway).success());
        self.start_gateway(gateway, &[]);
        if gateway == BALANCED {
            self.send_users(gateway);
        }
    }

    /// Shows that the servers have the certificate and its key, by a gateway that has lost both.
    fn assert_servers_have_the_certificate(&mut self) {
        let https = self.gateways[BALANCED].https;
        let served = visit(&self.root, https).unwrap();
        self.withdraw_users(BALANCED);
        self.servers.stop(BALANCED);
        let kept = self.servers.data(BALANCED).join("certificates");
        fs::remove_dir_all(&kept).or_else(|_| fs::remove_file(&kept)).unwrap();

        self.start_gateway(BALANCED, &[]);
        self.send_users(BALANCED);
        assert_eq!(visit(&self.root, https).unwrap(), served);
    }

    fn upgrade_agent(&self, target: &str) {
        self.servers.stop(target);
        self.servers.upgrade(target);
        self.client().wait_until("the new agent is connected", |client| {
            let shown = client.get(&format!("/v1/targets/{target}"));
            shown["state"] == "connected" && shown["awaits_upgrade"] == false
        });
    }

    fn upgrade_servers(&mut self) {
        for server in 1..=3 {
            assert!(self.servers.stop(server).success());
        }

        self.servers.install(SWELL.into());
        for server in 1..=3 {
            self.servers.upgrade(server);
        }
        for server in 1..=3 {
            self.servers.wait_ready(server);
        }
    }

    #[track_caller]
    fn assert_keeps_data_and_secret(&self, holder: &str) {
        assert_eq!(self.get(STORE, "/rows"), "/1/2");
        assert!(self.get(STORE, "/").ends_with(holder));
        assert_eq!(self.get(WEB, "/secret"), SECRET);

        let drain = self.client().swell(&words(&format!("fleet drain {holder} --yes")));
        let said = text(&drain.stderr);
        assert!(!drain.status.success() && said.contains("--allow-outage"), "{said}");
    }
}

/// Starts version 0.2.0 and backs it up. Returns while a rollout of `blog` bakes, with the
/// repository of `shop`.
fn previous_version() -> (Site, Repo) {
    let mut site = Site::start();
    let client = site.client();
    let pipeline = Shop::create(&client);
    run(&client, "repo create blog");
    run(&client, "pipeline create blog --repo blog");
    fs::write(client.folder.path().join("secret"), SECRET).unwrap();
    run(&client, "secret set key --pipeline shop --services --file secret");

    let web = site.service("shop", "web", "secrets.KEY = 'key'");
    let with_data = "instances = 1\ndata = ['db']\nstart = 'beside'\nenv.ROWS = '${data}/db/rows'";
    let store = site.service("shop", "store", with_data);
    let api = site.service("shop", "api", "instances = 1");
    let shop = site.create("shop", &[web, store, api].concat());
    let blog = site.create("blog", &site.service("blog", "web", ""));
    site.order_certificate(&pipeline);
    for gateway in GATEWAYS {
        site.send_users(gateway);
    }
    site.get(STORE, "/rows/1");

    run(&client, "backup keygen key");
    run(&client, "backup create backup --to key.pub");

    let file = fs::read_to_string(blog.path.join("swell.toml")).unwrap();
    blog.write("swell.toml", &file.replace("bake = \"1s\"", "bake = \"20s\"")).commit("slower");
    blog.push_until_taken(&client, "blog");
    client.wait_until("the canary runs", |client| run(client, "fleet ls").contains("blog@2"));
    (site, shop)
}

/// Builds and deploys `version` of the shop, and rolls it back.
fn deploy_and_roll_back(site: &Site, shop: &Repo, version: u32, holder: &str) {
    let client = site.client();
    let rollouts = client.get("/v1/rollouts?pipeline=shop")["items"].as_array().unwrap().len();
    shop.write("VERSION", &version.to_string()).commit("change");
    shop.push_until_taken(&client, "shop");
    site.assert_deployed("shop", rollouts);
    site.wait_until_all_serve(version);
    site.assert_keeps_data_and_secret(holder);

    run(&client, "rollback shop");
    site.wait_until_all_serve(1);
    site.assert_keeps_data_and_secret(holder);
    run(&client, "hold lift shop -e production");
}

#[track_caller]
fn assert_all_machines_await_their_upgrade(site: &Site) {
    let fleet = run(&site.client(), "fleet ls");
    assert_eq!(fleet.matches("awaits upgrade").count(), 3, "{fleet}");

    let status = site.status();
    for machine in ["gateway gateway-1", "gateway gateway-2", "target web-3", "runner runner-1"] {
        assert!(status.contains(machine), "{machine}: {status}");
    }
}

fn restore_previous_backup(site: &Site) {
    for server in 1..=3 {
        site.servers.empty(server);
    }
    let restore = offline(&site.servers, 1, "backup restore backup --key key --yes");
    assert_ends(restore, 0, "is the only one of generation");

    site.servers.upgrade(1);
    site.servers.wait_ready(1);
    site.servers.resume_access(1);
    site.client().wait_for_agents(3);
}

fn wait_until_shop_is_attached(site: &Site) {
    site.client().wait_until("the shop is attached", |client| {
        let status = text(&client.swell(&["status", "shop"]).stdout);
        status.contains("healthy") && !status.contains("detached")
    });
    run(&site.client(), "audit verify");
}

#[test]
fn upgrade_fails_no_request_restarts_no_instance_and_keeps_the_data() {
    require_root();
    let (mut site, shop) = previous_version();
    let processes = site.shop_processes();
    assert_eq!(processes.len(), 5);
    let page = site.get(STORE, "/");
    let holder = TARGETS.into_iter().find(|target| page.ends_with(target)).unwrap();

    // Only the servers are new. The rollout that was open ends, and others follow.
    site.upgrade_servers();
    site.get(STORE, "/rows/2");
    site.assert_deployed("blog", 1);
    assert_eq!(site.shop_processes(), processes);
    deploy_and_roll_back(&site, &shop, 2, holder);
    assert_all_machines_await_their_upgrade(&site);

    // The release that was rolled back may still be stopping.
    site.servers.wait_until("only the first release runs", |_| site.shop_processes().len() == 5);
    let processes = site.shop_processes();
    site.upgrade_agent(TARGETS[0]);
    site.upgrade_gateway(WITH_SOCKETS);
    site.upgrade_agent(TARGETS[1]);
    site.upgrade_gateway(BALANCED);
    site.upgrade_agent(TARGETS[2]);
    site.servers.stop("runner-1");
    site.servers.upgrade("runner-1");
    site.client().wait_until("no machine awaits its upgrade", |client| !awaits_upgrade(client));
    site.assert_servers_have_the_certificate();
    assert_eq!(site.shop_processes(), processes);

    deploy_and_roll_back(&site, &shop, 3, holder);
    site.servers.compare_chains().unwrap();

    restore_previous_backup(&site);
    wait_until_shop_is_attached(&site);
    assert_eq!(site.get(STORE, "/rows"), "/1/2");
    assert_eq!(site.get(WEB, "/secret"), SECRET);
    for gateway in GATEWAYS {
        site.withdraw_users(gateway);
    }
}

#[test]
fn backup_of_the_previous_version_is_restored_before_its_fleet_is_upgraded() {
    require_root();
    let mut site = previous_version().0;
    let processes = site.shop_processes();

    site.servers.install(SWELL.into());
    restore_previous_backup(&site);
    wait_until_shop_is_attached(&site);
    site.upgrade_gateway(WITH_SOCKETS);
    for target in TARGETS {
        site.upgrade_agent(target);
    }
    site.upgrade_gateway(BALANCED);

    assert_eq!(site.shop_processes(), processes);
    assert_eq!(site.get(STORE, "/rows"), "/1");
    assert_eq!(site.get(WEB, "/secret"), SECRET);
    site.assert_servers_have_the_certificate();
    for gateway in GATEWAYS {
        site.withdraw_users(gateway);
    }
}
