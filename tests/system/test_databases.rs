//! Accessories that start empty beside the test phase of a build.

mod full;

use std::{cell::Cell, fs, path::Path};

use serde_json::Value;
use swell_values::digest::Digest;

use crate::{
    harness::{Client, Repo, require_root, text},
    servers::{Servers, Setup},
    test_images,
};

const RUNNER: &str = "runner-1";

/// PostgreSQL with the probe that passes too early.
const DATABASE: &str = r#"
[accessory.db]
image = "postgres"
data.pg = "/var/lib/postgresql/data"
files."init.sql" = "/docker-entrypoint-initdb.d/init.sql"
env.POSTGRES_DB = "${pipeline}"
secrets.POSTGRES_PASSWORD = "db_password"
health.command = ["pg_isready"]
"#;

/// Keeps the temporary server busy, so that a script which starts too early fails.
const INIT: &str = "select pg_sleep(1); create table seen as select 'commit' as source;";

/// Defines the shell function `sql`, for a build without an image.
const SQL: &str = r#"sql() {
    PGPASSWORD=$DB_PASSWORD $(ls /usr/lib/postgresql/*/bin/psql | tail -1) \
        -h db -U postgres -d $SWELL_PIPELINE -Atc "$1"
}"#;

/// A file whose build has no image, and whose tests run `script` beside [`DATABASE`].
fn file_with(script: &str) -> String {
    format!(
        "[build]\ncpu = 0.9\nmemory = '512MiB'\nrun = 'ln -sf /etc/hostname init.sql'\n\
         [test]\naccessories = ['db']\nrun = '''\n{SQL}\n{script}\n'''\n\
         [package]\nrun = 'touch $OUT/web'\n\
         [service.web]\ncommand = ['./web']\nsecrets.DB_PASSWORD = 'db_password'\n{DATABASE}"
    )
}

fn start_cluster() -> Servers {
    require_root();
    let servers = Servers::start(Setup { servers: 1, runners: 1, ..Setup::default() });
    test_images::import(&servers.at(1), "postgres");
    servers
}

/// A pipeline with its repository.
struct Project {
    client: Client,
    name: &'static str,
    repo: Repo,
    builds: Cell<usize>,
}

impl Project {
    fn create(client: &Client, name: &'static str) -> Self {
        client.ok(&["repo", "create", name]);
        client.ok(&["pipeline", "create", name, "--repo", name]);
        let empty = tempfile::tempdir().unwrap();
        let repo = Repo::of(client.folder.path(), name, empty.path());
        repo.write("init.sql", INIT);
        Self { client: client.clone(), name, repo, builds: Cell::new(0) }
    }

    /// Pushes a commit with this pipeline file, and returns the id of its build.
    fn push(&self, file: &str) -> String {
        self.repo.write("swell.toml", file).commit("change");
        self.repo.push_until_taken(&self.client, self.name);
        self.client.newest_build(self.name, self.builds.replace(self.builds.get() + 1))
    }

    fn log(&self, id: &str) -> String {
        text(&self.client.swell(&["logs", id]).stdout)
    }

    /// Waits for a build to succeed with this number of attempts, and returns it.
    #[track_caller]
    fn assert_passes(&self, id: &str, attempts: usize) -> Value {
        let build = self.client.ended_build(id);
        assert_eq!(build["state"], "ready-to-deploy", "{build:#}\n{}", self.log(id));
        assert_eq!(build["attempts"].as_array().unwrap().len(), attempts, "{build:#}");
        build
    }

    /// Waits for a build to fail with all of `words` in its failure.
    #[track_caller]
    fn assert_fails(&self, id: &str, words: &[&str]) {
        let build = self.client.ended_build(id);
        let failure = build["attempts"][0]["failure"].to_string();
        println!("{failure}");
        assert!(words.iter().all(|it| failure.contains(it)), "{build:#}\n{}", self.log(id));
    }
}

/// Waits until the runner has no files of an attempt, and checks all else that one could leave.
#[track_caller]
fn assert_nothing_is_left(servers: &Servers) {
    let client = servers.at(1);
    let attempts = servers.data(RUNNER).join("attempts").canonicalize().unwrap();
    client.wait_until("the attempts are removed", |_| names_in(&attempts).is_empty());
    let path = attempts.to_str().unwrap();
    assert_eq!(client.processes(&["swell shim", path]), [0; 0], "shims are left");

    // A control group stays as long as it has a process.
    let tag = &Digest::of(path.as_bytes()).hex()[..8];
    for hierarchy in names_in(Path::new("/sys/fs/cgroup")).into_iter().chain([String::new()]) {
        let builds = Path::new("/sys/fs/cgroup").join(hierarchy).join("groundswell/builds");
        assert!(!names_in(&builds).iter().any(|name| name.starts_with(tag)), "{builds:?}");
    }

    let runners = client.processes(&["runner", client.folder.path().to_str().unwrap()]);
    assert!(!runners.is_empty());
    for pid in runners {
        let mounts = fs::read_to_string(format!("/proc/{pid}/mountinfo")).unwrap_or_default();
        assert!(!mounts.contains(path), "{mounts}");
        for entry in fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten() {
            let target = fs::read_link(entry.path()).unwrap_or_default();
            assert!(!target.to_string_lossy().starts_with("net:"), "a network is left");
        }
    }
}

fn names_in(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

#[test]
fn tests_reach_an_empty_database_by_name_with_a_throwaway_password_and_leave_nothing() {
    let servers = start_cluster();
    let shop = Project::create(&servers.at(1), "shop");
    let id = shop.push(&file_with(
        r#"test $(sql 'select source from seen') = commit
        test $DB_PASSWORD = $(cat /run/secrets/db_password)
        if (DB_PASSWORD=wrong; sql 'select 1'); then exit 1; fi
        echo "the password is $DB_PASSWORD""#,
    ));

    shop.assert_passes(&id, 1);
    let log = shop.log(&id);
    println!("{log}");
    assert!(log.contains("accessory db is ready") && !log.contains("Test_"), "{log}");
    assert_nothing_is_left(&servers);
}
