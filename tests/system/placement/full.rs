//! Takes a real PostgreSQL and a real Redis through everything that once restarted them empty.

use std::{
    collections::BTreeSet,
    process::Command,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use super::Store;
use crate::{
    harness::{require_root, text},
    servers::{Servers, Setup},
    workload::Finally,
};

const FILE: &str = "
[service.postgres]
command = ['sh', 'db.sh', 'serve']
ports.sql = POSTGRES
env = { PGDATA = '${data}/pg', PGPORT = 'POSTGRES' }
data = ['pg']
instances = 1
select.disk = 'ssd'
health = { port = 'sql', interval = '500ms', min_healthy = '1s' }
stop = { drain = '0s', signal = 'INT' }

[service.redis]
# Debian's redis-server is a link to this program, which acts on the name that it is given.
command = ['bash', '-c', 'exec -a redis-server redis-check-rdb --bind 127.0.0.1 --port REDIS --dir ${data}/redis']
ports.resp = REDIS
data = ['redis']
instances = 1
select.disk = 'ssd'
health = { port = 'resp', interval = '500ms', min_healthy = '1s' }
stop.drain = '0s'

[task.migrate]
service = 'postgres'
command = ['sh', 'db.sh', 'migrate']

[task.dump]
service = 'postgres'
command = ['sh', 'db.sh', 'dump']
cron = '*/15 * * * * *'

[deploy.production]
before = 'migrate'
bake = '0s'
";

/// All targets share one address, so a client reaches these ports wherever the databases run.
struct Databases {
    store: Store,
    postgres: String,
    redis: String,
    /// The number of rows that both have acknowledged.
    stored: AtomicU64,
}

impl Databases {
    fn deploy(&self, version: u32) {
        let file = FILE.replace("POSTGRES", &self.postgres).replace("REDIS", &self.redis);
        self.store.deploy(version, &file);
    }

    /// None if the server cannot be reached. Otherwise its answer, or its error.
    fn sql(&self, query: &str) -> Option<String> {
        let url = format!("postgresql://shop@127.0.0.1:{}/postgres", self.postgres);
        let output = Command::new("psql").args([&url, "-Atc", query]).output().unwrap();
        let said = text(&output.stdout) + &text(&output.stderr);
        (output.status.code() != Some(2)).then(|| said.trim().to_owned())
    }

    fn redis(&self, command: &[&str]) -> Option<u64> {
        let output = Command::new("redis-cli").args(["-p", &self.redis]).args(command).output();
        text(&output.unwrap().stdout).trim().parse().ok()
    }

    /// The number of rows in each database that answers.
    fn counts(&self) -> [Option<u64>; 2] {
        [self.postgres_count(), self.redis(&["llen", "rows"])]
    }

    /// An empty database lacks the table. Any other error says nothing about the rows.
    fn postgres_count(&self) -> Option<u64> {
        let answer = self.sql("select count(*) from rows")?;
        if answer.contains("does not exist") {
            return Some(0);
        }
        if answer.parse::<u64>().is_err() {
            println!("PostgreSQL answered {answer:?}");
        }
        answer.lines().next()?.parse().ok()
    }

    /// Asserts that both databases have every row, and adds one.
    #[track_caller]
    fn assert_intact(&self, after: &str) {
        self.store.wait_for_health("healthy");
        let stored = self.stored.load(Ordering::SeqCst);
        assert_eq!(self.counts(), [Some(stored); 2], "after {after}");

        assert_eq!(self.sql(&format!("insert into rows values ({stored})")).unwrap(), "INSERT 0 1");
        assert_eq!(self.redis(&["rpush", "rows", "row"]), Some(stored + 1));
        self.stored.fetch_add(1, Ordering::SeqCst);
    }

    /// A client that must never find a row missing.
    fn watch(&self, is_over: &AtomicBool) {
        while !is_over.load(Ordering::SeqCst) {
            let stored = self.stored.load(Ordering::SeqCst);
            let counts = self.counts();
            assert!(
                counts.iter().flatten().all(|count| *count >= stored),
                "{counts:?} of {stored}"
            );
            std::thread::sleep(Duration::from_millis(300));
        }
    }

    fn targets(&self) -> BTreeSet<String> {
        ["postgres", "redis"].map(|service| self.store.target_of(service)).into()
    }

    /// Stops both databases with `stop`, and starts them with `start`. Each names a `TARGET`.
    #[track_caller]
    fn interrupt(&self, stop: &str, start: &str) {
        let targets = self.targets();
        for target in &targets {
            let stop = stop.replace("TARGET", target);
            self.store.assert_refused(&stop, "has data on");
            self.store.ok(&format!("{stop} --allow-outage"));
        }
        self.store.client.wait_until("both have stopped", |_| self.counts() == [None, None]);
        assert_eq!(self.store.health()["state"], "down");

        for target in &targets {
            self.store.ok(&start.replace("TARGET", target));
        }
        self.store.client.wait_until("both answer", |_| !self.counts().contains(&None));
        self.assert_intact(stop);
    }

    fn lose_targets(&self, servers: &Servers) {
        let targets = self.targets();
        for target in &targets {
            servers.kill_machine(target);
        }
        servers.wait_until("both targets are lost", |_| {
            self.store.health()["summary"].as_str().unwrap().matches("which is lost").count() == 2
        });
        assert_eq!(self.store.health()["state"], "down");
        assert_eq!(self.counts(), [None, None]);

        for target in &targets {
            servers.restart(target.as_str());
        }
        servers.wait_until("both answer", |_| !self.counts().contains(&None));
        self.assert_intact("a loss");
    }

    fn assert_dump_has_the_newest_row(&self) {
        let row = format!("VALUES ({});", self.stored.load(Ordering::SeqCst) - 1);
        self.store.client.wait_until("a scheduled dump has the newest row", |client| {
            let runs = client.get("/v1/pipelines/store/tasks?environment=production");
            let mut runs = runs["items"].as_array().unwrap().iter();
            let dump = runs.find(|run| run["kind"] == "scheduled" && run["state"] == "succeeded");
            dump.is_some_and(|run| {
                client.ok(&["task", "logs", run["id"].as_str().unwrap()]).contains(&row)
            })
        });
    }
}

fn restore(servers: &Servers) {
    servers.empty(1);
    let arguments = ["backup", "restore", "backup", "--key=key", "--yes", "--config=/dev/null"];
    let output = servers.command(1, &arguments).args(servers.advertised(1)).output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    servers.restart(1);
    servers.wait_ready(1);
    servers.resume_access(1);
    servers.at(1).wait_for_agents(3);
    servers.at(1).wait_until("the deployment attaches", |client| {
        client.get("/v1/deployments?pipeline=store")["items"][0]["detached"].is_null()
    });
}

#[test]
fn postgres_and_redis_keep_their_rows_and_no_client_reaches_an_empty_one() {
    require_root();
    let servers = Servers::start(Setup { servers: 1, ..Setup::default() }.with_short_graces());
    let client = servers.at(1);
    let databases = Databases {
        store: Store::create(&client),
        postgres: (client.first_port + 90).to_string(),
        redis: (client.first_port + 91).to_string(),
        stored: AtomicU64::new(0),
    };
    let store = &databases.store;
    store.write("db.sh", include_str!("db.sh"));
    let grant = format!("policy.grant.store.ports = [{}, {}]", databases.postgres, databases.redis);
    for number in 1..=3 {
        std::fs::write(servers.machine_config(&format!("web-{number}")), &grant).unwrap();
        servers.add_agent(number, None);
        client.wait_for_agents(number);
    }
    store.ok("env create production");

    // The data goes to the last target, where no task would run by default. The others are ready
    // to take over from then on.
    store.ok("fleet label web-3 disk=ssd");
    databases.deploy(1);
    store.ok("fleet label web-1 disk=ssd");
    store.ok("fleet label web-2 disk=ssd");
    databases.assert_intact("the first deploy");

    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _end = Finally(|| is_over.store(true, Ordering::SeqCst));
        scope.spawn(|| databases.watch(&is_over));

        databases.deploy(2);
        databases.assert_intact("a deploy");
        assert_eq!(databases.sql("select count(*) from v1, v2").unwrap(), "0", "both migrations");
        databases.assert_dump_has_the_newest_row();
        store.ok("rollback store --why=test");
        databases.assert_intact("a rollback");

        databases.interrupt("fleet drain TARGET --yes", "fleet uncordon TARGET");
        databases.interrupt("fleet label TARGET disk=old --yes", "fleet label TARGET disk=ssd");

        store.ok("undeploy store --env=production --yes");
        databases.deploy(3);
        databases.assert_intact("an undeploy");

        store.ok("backup keygen key");
        store.ok("backup create backup --to key.pub");
        databases.assert_intact("a backup");
        restore(&servers);
        databases.assert_intact("a restore");
        databases.deploy(4);
        databases.assert_intact("a deploy by the restored cluster");
        databases.assert_dump_has_the_newest_row();

        databases.lose_targets(&servers);
    });
    assert_eq!(Vec::from_iter(databases.targets()), ["web-3"]);
}
