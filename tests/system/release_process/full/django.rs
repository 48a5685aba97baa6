//! A Django project with PostgreSQL goes from a push to production, and a developer tries every way
//! around the approval.

use std::{io::Read as _, path::Path};

use super::*;
use crate::{
    harness::{copy, example, free_port},
    traffic::{Traffic, ask},
};

const HOST: &str = "web.shop.production";
const SETTINGS: &str = r#"
INSTALLED_APPS = ["shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "USER": "postgres",
                         "PORT": os.environ["DB_PORT"], "NAME": os.environ["SWELL_ENVIRONMENT"]}}
"#;
/// A migration command that records each of its starts in the database. Django's own table would
/// hide a repeated start.
const MIGRATE: &str = "from django.db import connection as c; from django.core.management import call_command as m; \
                       c.cursor().execute('insert into starts values (1)'); m('migrate')";

/// A PostgreSQL server that is stopped on drop.
struct Postgres {
    folder: tempfile::TempDir,
    port: u16,
}

impl Postgres {
    fn start() -> Self {
        let postgres = Self { folder: tempfile::tempdir().unwrap(), port: free_port().port() };
        assert!(
            Command::new("chown")
                .arg("postgres")
                .arg(postgres.folder.path())
                .status()
                .unwrap()
                .success()
        );

        postgres.sh(&format!(
            "initdb -A trust db && pg_ctl -D db -l log -o '-p {} -k .' -w start",
            postgres.port
        ));
        for name in ["staging", "production"] {
            postgres.query("postgres", &format!("create database {name}"));
            postgres.query(name, "create table starts (one int)");
        }
        postgres
    }

    fn sh(&self, script: &str) -> String {
        let script = format!("PATH=$(echo /usr/lib/postgresql/*/bin):$PATH; {script}");
        let output = Command::new("runuser")
            .args(["-u", "postgres", "--", "sh", "-c", &script])
            .current_dir(&self.folder)
            .output()
            .unwrap();
        assert!(
            output.status.success() || std::thread::panicking(),
            "{script}: {}",
            text(&output.stderr)
        );
        text(&output.stdout).trim().to_owned()
    }

    fn query(&self, database: &str, sql: &str) -> String {
        self.sh(&format!("psql -h 127.0.0.1 -p {} -Atc '{sql}' {database}", self.port))
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.sh("pg_ctl -D db -m immediate stop");
    }
}

fn migration(after: &str, sql: &str) -> String {
    format!(
        "from django.db import migrations\nclass Migration(migrations.Migration):\n    dependencies = [{after}]\n    operations = [migrations.RunSQL('{sql}')]\n"
    )
}

/// Starts a fake chat webhook. Returns its port and the messages that it receives.
fn chat() -> (u16, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (sender, messages) = mpsc::channel();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        listener.incoming().flatten().try_for_each(|mut stream| {
            let mut reader = BufReader::new(&stream);
            let head: Vec<String> = reader
                .by_ref()
                .lines()
                .map(Result::unwrap)
                .take_while(|line| !line.is_empty())
                .collect();
            let length = head
                .iter()
                .find_map(|line| line.strip_prefix("content-length: "))
                .unwrap()
                .parse()
                .unwrap();
            let body: Value = serde_json::from_reader(reader.take(length)).unwrap();
            stream
                .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
                .unwrap();
            sender.send(body["text"].as_str().unwrap().to_owned())
        })
    });
    (port, messages)
}

/// The example, with a database.
fn project(client: &Client, database: u16) -> Repo {
    let source = client.folder.path().join("source");
    copy(&example("django"), &source);
    fs::create_dir_all(source.join("shop/migrations")).unwrap();
    let repo = Repo::of(client.folder.path(), "shop", &source);
    fs::create_dir_all(repo.path.join("shop/migrations")).unwrap();

    let read = |file: &str| fs::read_to_string(repo.path.join(file)).unwrap();
    client.ok(&["package-host", "add", "public"]);

    let example = fs::read_to_string(example("django").join("swell.toml")).unwrap();
    let build = example.split("[service.").next().unwrap();
    let service = example.split("[service.web]").nth(1).unwrap().split("[deploy.").next().unwrap();
    let file = format!(
        "{build}[service.web]{service}health.min_healthy = '1s'\nenv.DB_PORT = '{database}'\n\
         [task.migrate]\ncommand = ['.venv/bin/python', 'manage.py', 'shell', '-c', \"{MIGRATE}\"]\n\
         [deploy.staging]\nauto = ['main']\nbefore = 'migrate'\nbake = '0s'\n\
         [deploy.production]\nfollows = 'staging'\nbefore = 'migrate'\nbake = '5s'\nwaves = [1, '100%']\n\
         gates = [{{ command = ['python3', '-c', 'import os, socket; socket.create_connection(os.environ[\"SWELL_URL\"][7:].split(\":\"))'] }}]\n"
    );

    repo.write("swell.toml", &file)
        .write("requirements.txt", &(read("requirements.txt") + "psycopg[binary]\n"));
    repo.write("shop/settings.py", &(read("shop/settings.py") + SETTINGS))
        .write("shop/migrations/__init__.py", "");
    repo
}

fn approve_in_the_dashboard(client: &Client, rollout: &str) {
    let token = client.create_token(&["bob", "--role", "developer"]);
    let said = text(&client.command().env("SWELL_TOKEN", token).arg("ui").output().unwrap().stdout);
    let link = said.split_whitespace().find(|word| word.starts_with("http")).unwrap();
    let script =
        Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("ui/tests/approve.mjs");
    assert!(Command::new("node").arg(script).args([link, rollout]).status().unwrap().success());
}

/// Asserts that Ada cannot get anything into production on her own, and that each refusal says what
/// is needed. `waiting` is her pending rollout of shop@2, while production runs shop@1.
fn assert_no_way_around(client: &Client, repo: &Repo, waiting: &str) {
    let refused = |line: &str, needed: &str| {
        let (status, said) = as_developer(client, "ada", line);
        assert!(
            [2, 7, 8].contains(&status) && said.contains(needed),
            "swell {line} ended with {status}: {said}"
        );
    };
    refused(&format!("approve {waiting}"), "ask another person");
    refused(&format!("promote {waiting} --force --why=now"), "its operators");
    refused("rollback shop -e production --to shop@2", "never ran shop@2");
    refused("run shop -e production -- id", "only administrators and its operators");
    refused("flag set shop new -e production --on", "only administrators and its operators");

    let own = format!("package.run = 'touch $OUT/x'\n{IDLE}[deploy.production]\nauto = ['*']\n");
    fs::create_dir_all(client.folder.path().join("out")).unwrap();
    fs::write(client.folder.path().join("out/swell.toml"), &own).unwrap();
    repo.git(&["switch", "--quiet", "--create", "feature"]);
    repo.write("swell.toml", &own).commit("mine");
    repo.git(&[
        "push",
        "--quiet",
        &format!("http://ada:{}@{}/git/shop", client.token("developer"), client.api),
        "feature",
    ]);
    repo.git(&["switch", "--quiet", "main"]);
    assert_eq!(client.ended_build(&client.newest_build("shop", 2))["release"], "shop@3");
    let import = format!(
        "artifact push shop out --file=out/swell.toml --commit={:040x} --ref=refs/heads/main",
        7
    );
    let (_, said) = as_developer(client, "ada", &import);
    assert!(said.contains("shop@4"), "{said}");
    for (release, needed) in [("shop@3", "push it to main"), ("shop@4", "--uploader ada")] {
        refused(
            &format!("deploy shop -e production --release={release} --force --why=now"),
            needed,
        );
    }
    assert_eq!(client.get("/v1/rollouts?environment=production")["items"][0]["id"], waiting);
}

#[test]
fn django_goes_through_staging_an_approval_one_migration_and_a_canary() {
    require_root();
    let postgres = Postgres::start();
    let (chat_port, messages) = chat();
    let webhook = format!(
        "name = 'chat'\nurl = 'http://127.0.0.1:{chat_port}/'\nformat = 'chat'\ndashboard_url = 'https://swell.test'"
    );
    let server_config = format!("[[webhook]]\n{webhook}\ntopics = ['approval']");
    let servers = Servers::start(Setup {
        servers: 1,
        runners: 1,
        gateway: true,
        server_config,
        ..Setup::default()
    });
    let client = servers.at(1);
    for (number, stage) in (0..).zip(["staging", "production", "production"]) {
        servers.add_agent_with(number, &[&format!("--label=stage={stage}")], None);
        client.swell(&["env", "create", stage, &format!("--select=stage={stage}")]);
    }
    client.wait_for_agents(3);
    client.ok(&[
        "env",
        "protect",
        "production",
        "--branch=main",
        "--from=staging",
        "--healthy-for=2s",
        "--approvals=1",
    ]);
    Project::create(&client, "shop");
    let repo = project(&client, postgres.port);
    let starts = |database| postgres.query(database, "select count(*) from starts");
    let push = |name: &str, content: &str, (staging, production): (&str, &str)| {
        repo.write(&format!("shop/migrations/{name}.py"), content).commit(name);
        repo.push(&client, "shop");
        let build = client.ended_build(&client.newest_build(
            "shop",
            client.get("/v1/builds")["items"].as_array().unwrap().len().saturating_sub(1),
        ));
        assert_eq!(build["failure"], Value::Null, "{:#}", build["failure"]);
        assert_reaches(&client, staging, "deployed");
        assert_reaches(&client, production, "approval");
    };

    push("0001_orders", &migration("", "create table orders (id int)"), ("r1", "r2"));
    let message = messages.recv_timeout(WAIT_MAX).unwrap();
    assert_eq!(
        message,
        "The rollout of shop@1 to production waits for approval. https://swell.test/ui/rollouts/r2"
    );
    assert_eq!(as_developer(&client, "bob", "approve r2").0, 0);
    assert_reaches(&client, "r2", "deployed");
    client.wait_until("the gateway routes", |client| {
        ask(client.gateway, HOST, "/").is_ok_and(|(status, _)| status == 200)
    });
    let (status, said) =
        as_developer(&client, "ada", "reconfigure shop -e production --set DEBUG=1");
    assert!(status == 7 && said.contains("push it to main"), "{said}");

    push(
        "0002_total",
        &migration("('shop', '0001_orders')", "alter table orders add total int"),
        ("r3", "r4"),
    );
    assert_no_way_around(&client, &repo, "r4");
    assert_eq!([starts("staging"), starts("production")], ["2", "1"]);
    let users = Traffic::start(client.gateway, HOST, 2);
    approve_in_the_dashboard(&client, "r4");
    let rollout = assert_reaches(&client, "r4", "deployed");
    let gates: Vec<&str> = rollout["verdicts"]
        .as_array()
        .unwrap()
        .iter()
        .map(|verdict| verdict["gate"].as_str().unwrap())
        .collect();
    assert!(
        gates.starts_with(&["before", "convergence"])
            && gates.contains(&"analysis")
            && gates.contains(&"command"),
        "{gates:?}"
    );
    assert_eq!(
        [starts("production"), postgres.query("production", "select count(total) from orders")],
        ["2", "0"]
    );

    // This migration works on the empty table of staging, and fails on the rows of production.
    postgres.query("production", "insert into orders values (1, null)");
    push(
        "0003_required",
        &migration("('shop', '0002_total')", "alter table orders alter total set not null"),
        ("r5", "r6"),
    );
    assert_eq!(as_developer(&client, "bob", "approve r6").0, 0);
    assert_eq!(changed(&assert_reaches(&client, "r6", "rolled-back")), 0);
    assert!(
        client.ok(&["why", "r6"]).contains("contains null values"),
        "{}",
        client.ok(&["why", "r6"])
    );
    let met = users.stop();
    assert!(met.requests() > 0 && met.failures.is_empty(), "{:?}", met.failures);

    let (status, said) = as_developer(&client, "ada", "rollback shop -e production");
    assert!(status == 0 && said.contains("are not undone: migrate of shop@2"), "{said}");
    assert_eq!(starts("production"), "3");
}
