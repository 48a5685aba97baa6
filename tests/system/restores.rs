//! A restore changes nothing on the fleet, under traffic.

mod full;
mod new_machine;

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex},
    time::Duration,
};

use serde_json::Value;

use crate::{
    backups::finish_despite_crashes,
    harness::{Client, require_root, text},
    servers::{Servers, Setup},
    traffic::{Traffic, ask},
};

const SHOP: &str = "web.shop.production";
const BLOG: &str = "web.blog.production";

const DEPLOY: &str = "[deploy.production]\nbake = '0s'\n";
const MIGRATION: &str = "before = 'migrate'\nirreversible = true\n\
    [task.migrate]\nservice = 'web'\ncommand = ['python3', 'shop.py', 'migrate']\n";
const JOB: &str = "[task.job]\nservice = 'web'\ncommand = ['python3', 'shop.py', 'job']\ncron = '*/3 * * * * *'\n";

/// A stand-in for a database. It refuses releases from before its last migration.
#[derive(Default)]
struct Database {
    password: String,
    /// The versions whose migrations have run.
    migrations: Vec<u32>,
    /// The number of scheduled jobs that have run.
    jobs: usize,
}

impl Database {
    fn answer(&mut self, mut stream: &TcpStream) -> Option<()> {
        stream.set_read_timeout(Some(Duration::from_secs(10))).ok()?;
        let lines = BufReader::new(stream).lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let path: Vec<&str> = head.first()?.split(' ').nth(1)?.split('/').collect();
        let version: u32 = path.get(2)?.parse().ok()?;

        match path[1] {
            "migrate" => self.migrations.push(version),
            "job" => self.jobs += 1,
            _ => {}
        }
        let knows_schema = self.migrations.iter().all(|migrated| *migrated <= version);
        let is_accepted = knows_schema && path.get(3) == Some(&self.password.as_str());
        write!(stream, "HTTP/1.0 200 OK\r\n\r\n{}", if is_accepted { "ok" } else { "no" }).ok()
    }
}

/// One server, two targets, a gateway, a database and the pipeline `shop`.
struct Site {
    servers: Servers,
    client: Client,
    database: Arc<Mutex<Database>>,
    database_port: u16,
}

impl Site {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let database_port = listener.local_addr().unwrap().port();
        let database = Arc::new(Mutex::new(Database::default()));
        let served = Arc::clone(&database);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                served.lock().unwrap().answer(&stream);
            }
        });

        let servers = Servers::start(Setup { servers: 1, runners: 0, agents: 1, ..Setup::fleet() });
        // The targets join one after the other, so that they are listed in the order of their names.
        servers.add_agent(2, None);
        servers.at(1).wait_for_agents(2);

        let site = Self { client: servers.at(1), servers, database, database_port };
        site.create("shop", "first-password");
        site.ok("backup keygen key");
        site
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.client.ok(&Vec::from_iter(line.split(' ')))
    }

    #[track_caller]
    fn assert_refused(&self, line: &str, expected: &str) {
        let output = self.client.swell(&Vec::from_iter(line.split(' ')));
        let said = text(&output.stderr);
        println!("$ swell {line}\n{said}");
        assert!(!output.status.success() && said.contains(expected), "{line}: {said}");
    }

    fn create(&self, pipeline: &str, password: &str) {
        self.ok(&format!("repo create {pipeline}"));
        self.ok(&format!("pipeline create {pipeline} --repo {pipeline}"));
        self.set_password(pipeline, password);
    }

    fn set_password(&self, pipeline: &str, password: &str) {
        fs::write(self.client.folder.path().join("password"), password).unwrap();
        self.ok(&format!("secret set {pipeline} --file password --pipeline {pipeline} --services"));
        self.database.lock().unwrap().password = password.to_owned();
    }

    /// Imports a release. Its file has `rest` after the settings of the service `web`.
    fn push(&self, pipeline: &str, version: u32, rest: &str) {
        let file = format!(
            "[service.web]\ncommand = ['python3', 'shop.py']\n\
             ports = {{ admin = 'auto', http = 'auto' }}\nsecrets.PASSWORD = '{pipeline}'\n\
             env = {{ PORT = '${{port.http}}', DATABASE = 'http://127.0.0.1:{}' }}\n\
             health = {{ port = 'http', http = '/health', min_healthy = '1s', timeout = '5s' }}\n\
             stop.drain = '2s'\n{rest}",
            self.database_port
        );

        let folder = self.client.folder.path();
        fs::create_dir_all(folder.join("out")).unwrap();
        fs::write(folder.join("out/VERSION"), version.to_string()).unwrap();
        fs::write(folder.join("out/shop.py"), include_str!("restores/shop.py")).unwrap();
        fs::write(folder.join("swell.toml"), file).unwrap();
        self.ok(&format!("artifact push {pipeline} out --file=swell.toml --commit={version:040x}"));
    }

    fn deploy(&self, pipeline: &str, version: u32, rest: &str) {
        self.push(pipeline, version, rest);
        self.ok(&format!("deploy {pipeline} -e production"));
        self.wait_for_version(&format!("web.{pipeline}.production"), version);
    }

    fn back_up(&self) {
        self.ok("backup create backup --to key.pub");
    }

    fn restore(&self) {
        self.servers.empty(1);
        let restore = ["backup", "restore", "backup", "--key", "key", "--yes"];
        finish_despite_crashes(&self.servers, 1, &restore, &[]);
    }

    fn deployment(&self, pipeline: &str) -> Value {
        self.client.get(&format!("/v1/deployments?pipeline={pipeline}"))["items"][0].clone()
    }

    #[track_caller]
    fn wait_for_status(&self, expected: &str) -> String {
        let mut status = String::new();
        self.client.wait_until(&format!("the status says: {expected}"), |client| {
            let now = text(&client.swell(&["status"]).stdout);
            if now != status {
                println!("$ swell status\n{now}");
            }
            status = now;
            status.contains(expected)
        });
        status
    }

    #[track_caller]
    fn wait_for_version(&self, host: &str, version: u32) {
        let expected = Some((200, version.to_string()));
        self.client.wait_until(&format!("{host} serves only version {version}"), |client| {
            (0..10).all(|_| ask(client.gateway, host, "/").ok() == expected)
        });
    }
}

#[test]
fn restore_fails_no_request_removes_no_pipeline_and_asks_before_a_migration() {
    require_root();
    let site = Site::start();
    site.deploy("shop", 1, &format!("{DEPLOY}{JOB}"));
    site.ok("maintenance on shop");
    site.back_up();
    site.ok("maintenance off shop");

    // After the backup come a domain, a password, an irreversible migration, and another pipeline.
    site.ok("domain add shop.test shop/production/web");
    let migrating = format!("{DEPLOY}{MIGRATION}");
    site.set_password("shop", "second-password");
    site.deploy("shop", 2, &migrating);
    site.create("blog", "second-password");
    site.deploy("blog", 7, DEPLOY);
    let jobs = site.database.lock().unwrap().jobs;
    let hosts = [SHOP, BLOG, "shop.test"].map(str::to_owned);
    let traffic = Traffic::start_on_all(site.client.gateway, &hosts, 3);

    site.restore();
    site.wait_for_status("the backup says shop@1; shop@2 runs on web-1, web-2");
    let status = site.wait_for_status("that nothing runs; blog@1 runs on web-1, web-2");
    assert!(!status.contains("swell rollback"), "{status}");
    site.wait_for_status("The restored backup lacks 1 domain of shop");
    site.servers.restart("web-1");
    site.assert_refused("deploy shop", "shop@1 is older than shop@2");
    site.assert_refused("rollback shop", "is detached");
    site.assert_refused("fleet drain web-2 --yes", "is detached");

    site.push("shop", 3, &migrating);
    site.assert_refused("deploy shop", "the secret shop/shop was changed after the backup");
    site.set_password("shop", "second-password");
    site.assert_refused("deploy shop", "--migration skip");
    site.ok("deploy shop --migration skip");
    site.wait_for_version(SHOP, 3);
    site.wait_for_version(BLOG, 7);
    site.wait_for_version("shop.test", 3);
    site.ok("domain add shop.test shop/production/web");
    assert_eq!(site.deployment("shop")["kept_domains"], 0);

    let met = traffic.stop();
    assert!(met.requests() > 0);
    assert_eq!(met.failures.first(), None);
    assert_eq!(site.database.lock().unwrap().migrations, [2]);
    assert_eq!(site.database.lock().unwrap().jobs, jobs, "a job of the backup's release ran");
    let shop = site.deployment("shop");
    assert_eq!(shop["stable"], "shop@1001");
    assert!(shop["detached"].is_null() && shop["former"].is_null(), "{shop}");

    site.ok("undeploy blog -e production --yes");
    site.client.wait_until("the blog is gone", |client| {
        ask(client.gateway, BLOG, "/").is_ok_and(|(status, _)| status == 404)
    });
}
