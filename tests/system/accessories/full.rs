//! Follows the guide to accessories with Django, a worker, PostgreSQL and Redis on three targets,
//! and takes an accessory through a drain, a restore and a rename.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::SystemTime,
};

use super::{FILE, create_shop, deploy, first_accessory, migrations, swell, upload};
use crate::{
    backups::finish_despite_crashes,
    client::{Client, text},
    harness::{Repo, copy, example},
    site::Site,
    test_images,
    traffic::{Traffic, ask},
};

const HOST: &str = "web.shop.production";

/// The cluster's network reaches no package index, so the repository has the packages.
const BUILD: &str = "[build]\nrun = 'python3 -m venv .venv && .venv/bin/pip install wheels/*'\n";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn guide() -> String {
    fs::read_to_string(root().join("docs/guides/accessories.md")).unwrap()
}

/// The guide's file, without bakes.
pub fn pipeline_file() -> String {
    let guide = guide();
    let (file, _) = guide[guide.find("[package]").unwrap()..].split_once("```").unwrap();
    format!("{BUILD}{file}bake = '0s'\nwaves = [1, '100%']\n")
}

/// The arguments of the guide's command that contains `word`.
fn command_with(word: &str) -> String {
    let guide = guide();
    let mut commands = guide.lines().filter_map(|line| line.strip_prefix("swell "));
    commands.find(|line| line.contains(word)).unwrap().to_owned()
}

pub fn source() -> tempfile::TempDir {
    let source = tempfile::tempdir().unwrap();
    copy(&example("django"), source.path());
    copy(&root().join("tests/system/accessories/app"), source.path());
    fs::write(source.path().join("swell.toml"), pipeline_file()).unwrap();

    let tools = tempfile::tempdir().unwrap();
    let script =
        "/usr/bin/python3 -m venv $0 && $0/bin/pip download -qd wheels -r requirements.txt";
    let mut download = Command::new("sh");
    download.args(["-c", script]).arg(tools.path());
    assert!(download.current_dir(&source).status().unwrap().success());
    source
}

fn query(client: &Client, sql: &str) -> String {
    client.ok(&["run", "shop+db", "--", "psql", "-h", "db", "-Atc", sql]).trim().to_owned()
}

/// Values that change whenever PostgreSQL or Redis restarts.
fn lives(client: &Client) -> [String; 2] {
    let info = client.ok(&["run", "shop+redis", "--", "redis-cli", "-h", "redis", "info"]);
    let redis = info.lines().find(|line| line.starts_with("run_id")).unwrap();
    [query(client, "select pg_postmaster_start_time()"), redis.to_owned()]
}

fn wait_for_orders(client: &Client, count: u32) {
    client.wait_until(&format!("the shop has {count} orders"), |client| {
        ask(client.gateway, HOST, "/").is_ok_and(|(_, page)| page == format!("{count} orders"))
    });
}

/// Places an order, which goes through Redis and the worker to PostgreSQL.
fn order(client: &Client, total: u32) {
    assert_eq!(ask(client.gateway, HOST, "/order").unwrap().0, 200);
    wait_for_orders(client, total);
}

fn push(client: &Client, repo: &Repo, earlier: usize) {
    repo.push(client, "shop");
    let build = client.ended_build(&client.newest_build("shop", earlier));
    assert!(build["failure"].is_null(), "{build:#}");
    let rollout = client.ended_rollout("shop", earlier);
    assert_eq!(rollout["state"], "deployed", "{rollout:#}");
}

/// Runs the guide's block of shell commands that contains `word`.
#[track_caller]
fn run_block_with(client: &Client, word: &str) {
    let guide = guide();
    let mut blocks = guide.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let block = blocks.find(|block| block.contains(word)).unwrap();

    let as_admin = client.command();
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("swell() {{ \"$0\" \"$@\"; }}\n{block}")]).arg(&client.program);
    shell.env_clear().envs(as_admin.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let output = shell.current_dir(client.folder.path()).output().unwrap();
    assert!(output.status.success(), "{block}{}", text(&output.stderr));
}

fn save_and_load_a_dump(client: &Client, orders: u32) {
    run_block_with(client, "pg_dump");
    query(client, "delete from orders");
    wait_for_orders(client, 0);

    run_block_with(client, "ON_ERROR_STOP");
    wait_for_orders(client, orders);
}

#[test]
fn django_comes_up_from_one_push_and_no_deploy_restarts_its_databases() {
    let source = source();
    let site = Site::start(3);
    site.servers.add_runner(1, None);
    create_shop(&site);
    for (image, name) in [("postgres", "postgres:17"), ("redis", "redis:7")] {
        site.ok(&["image", "import", &test_images::layout(image), "--name", name]);
    }
    fs::write(site.folder.path().join("password"), "correct-horse-battery").unwrap();
    swell(&site, &command_with("secret set"));

    let repo = Repo::of(site.folder.path(), "shop", source.path());
    push(&site, &repo, 0);
    wait_for_orders(&site, 0);
    order(&site, 1);
    assert!(swell(&site, "status shop").contains("healthy 6/6"));
    swell(&site, "accessory ls shop");

    let before = lives(&site);
    let users = Traffic::start(site.gateway, HOST, 1);
    let changed = pipeline_file().replace("env.PGUSER", "limits.memory = '1GiB'\nenv.PGUSER");
    repo.write("swell.toml", &changed).commit("Limit the database");
    push(&site, &repo, 1);
    order(&site, 2);
    swell(&site, "reconfigure shop --set GREETING=hello");
    order(&site, 3);
    swell(&site, "rollback shop");
    order(&site, 4);

    let met = users.stop();
    assert!(met.requests() > 0 && met.failures.is_empty(), "{:?}", met.failures);
    assert_eq!(lives(&site), before);

    assert!(swell(&site, "status").contains("has a pending change: limits"));
    swell(&site, "accessory apply shop+db");
    let after = lives(&site);
    assert!(after[0] != before[0] && after[1] == before[1], "{before:?} {after:?}");
    order(&site, 5);
    save_and_load_a_dump(&site, 5);

    swell(&site, "undeploy shop --env production --yes");
    assert_eq!(first_accessory(&site)["state"], "unused");
    assert_eq!(lives(&site), after);
    assert!(swell(&site, "restart shop+db").contains("1 of 1"));
    assert_eq!(query(&site, "select count(*) from orders"), "5");
}

fn wait_for_status(client: &Client, expected: &str) {
    client.wait_until(expected, |client| client.ok(&["status"]).contains(expected));
    swell(client, "status");
}

/// The times at which `target` unpacked its layers, and the release of the accessory.
fn unpacked_files(site: &Site, target: &str) -> BTreeMap<PathBuf, SystemTime> {
    let mut all = BTreeMap::new();
    for folder in ["layers", "pipelines/shop+store~production/releases"] {
        for entry in fs::read_dir(site.servers.data(target).join(folder)).unwrap().flatten() {
            all.insert(entry.path(), entry.metadata().unwrap().created().unwrap());
        }
    }
    all
}

#[test]
fn accessory_keeps_its_data_through_a_drain_a_restore_and_a_second_environment() {
    let site = Site::start(2);
    test_images::import(&site, "redis");
    create_shop(&site);
    swell(&site, "backup keygen key");
    swell(&site, "backup create backup --to key.pub");
    deploy(&site, 1, FILE);

    let service = first_accessory(&site)["deployment"]["health"]["services"][0].clone();
    let home = service["data"]["names"][0].as_str().unwrap();
    let unpacked = unpacked_files(&site, home);
    assert!(!site.swell(&["fleet", "drain", home, "--yes"]).status.success());
    swell(&site, &format!("fleet drain {home} --allow-outage --yes"));
    wait_for_status(&site, "shop+store in production is down");
    site.reboot(home);
    swell(&site, &format!("fleet uncordon {home}"));
    deploy(&site, 2, FILE);
    assert_eq!(unpacked_files(&site, home), unpacked, "the database was fetched again");

    // The backup is older than the accessory.
    site.servers.empty(1);
    let restore = ["backup", "restore", "backup", "--key", "key", "--yes"];
    finish_despite_crashes(&site.servers, 1, &restore, &[]);
    wait_for_status(&site, &format!("shop+store@2 runs on {home}\n"));
    wait_for_status(&site, "shop@2 runs on web-1, web-2");
    test_images::import(&site, "redis");
    upload(&site, 3, FILE);
    swell(&site, "deploy shop --migration run");
    swell(&site, "accessory apply shop+store --allow-older");
    assert_eq!(migrations(&site, "production"), "3");

    swell(&site, "env create staging");
    upload(&site, 4, &FILE.replace("production", "staging"));
    swell(&site, "deploy shop --env staging");
    assert_eq!([migrations(&site, "staging"), migrations(&site, "production")], ["1", "3"]);

    upload(&site, 5, &FILE.replace("store", "renamed"));
    assert!(!site.swell(&["deploy", "shop", "--env", "production"]).status.success());
    let canceled = site.ended_rollout("shop", 0);
    let why = swell(&site, &format!("why {}", canceled["id"].as_str().unwrap()));
    assert!(
        why.contains("would start without data") && why.contains("--allow-empty-data"),
        "{why}"
    );
}

fn target_of_store(client: &Client) -> String {
    let service = first_accessory(client)["deployment"]["health"]["services"][0].clone();
    service["data"]["names"][0].as_str().unwrap_or_default().to_owned()
}

#[test]
fn accessory_that_moved_after_the_backup_is_found_and_says_that_its_dumps_have_stopped() {
    let site = Site::start(2);
    test_images::import(&site, "redis");
    create_shop(&site);
    let dump = "[task.dump]\nservice = 'store'\ncron = '* * * * *'\ncommand = ['true']\n";
    deploy(&site, 1, &format!("{FILE}{dump}"));
    swell(&site, "backup keygen key");
    swell(&site, "backup create backup --to key.pub");

    // The drained target does not hear of the move.
    let old = target_of_store(&site);
    let new = if old == "web-1" { "web-2" } else { "web-1" };
    swell(&site, &format!("fleet drain {old} --allow-outage --yes"));
    swell(&site, &format!("data reset shop+store --to {new} --yes"));

    site.servers.empty(1);
    let restore = ["backup", "restore", "backup", "--key", "key", "--yes"];
    finish_despite_crashes(&site.servers, 1, &restore, &[]);
    site.wait_for_agents(2);
    wait_for_status(
        &site,
        &format!("runs on {new}; it is missing on {old}; the data of store is on {new}, but"),
    );
    assert_eq!(target_of_store(&site), new);
    let stopped = "shop+store in production is detached, so its scheduled job `dump` does not run";
    assert!(swell(&site, "accessory ls shop").contains(stopped));
    site.wait_until("the doctor says so", |client| {
        text(&client.swell(&["doctor"]).stdout).contains("its scheduled job `dump` does not run")
    });

    swell(&site, "deploy shop --release 1 --allow-older");
    for target in [old.as_str(), new] {
        let ping = format!("run shop --target {target} -- redis-cli -h store ping");
        assert_eq!(swell(&site, &ping).trim(), "PONG");
    }

    swell(&site, &format!("data confirm shop+store --on {new} --yes"));
    swell(&site, "accessory apply shop+store --allow-older");
    site.wait_until("the dumps go on", |client| {
        let runs = client.get("/v1/pipelines/shop+store/tasks");
        runs["items"][0]["state"] == "succeeded" && runs["items"][0]["target"] == new
    });
}

#[test]
fn detached_accessory_makes_its_dumps_while_another_target_is_missing() {
    let site = Site::start(2);
    test_images::import(&site, "redis");
    create_shop(&site);
    let dump = "[task.dump]\nservice = 'store'\ncron = '* * * * *'\n\
        command = ['redis-cli', '-h', 'store', 'save']\n";
    deploy(&site, 1, &format!("{FILE}{dump}"));
    swell(&site, "backup keygen key");
    swell(&site, "backup create backup --to key.pub");

    let other = if target_of_store(&site) == "web-1" { "web-2" } else { "web-1" };
    site.servers.kill_machine(other);
    site.servers.empty(1);
    let restore = ["backup", "restore", "backup", "--key", "key", "--yes"];
    finish_despite_crashes(&site.servers, 1, &restore, &[]);

    // The runs of a restored cluster have much higher numbers.
    site.wait_until("a dump is made", |client| {
        let newest = &client.get("/v1/pipelines/shop+store/tasks")["items"][0];
        newest["state"] == "succeeded" && newest["id"].as_str().unwrap().len() > 6
    });
    let listed = swell(&site, "accessory ls shop");
    assert!(!listed.contains("does not run"), "{listed}");
    let store = &site.get("/v1/pipelines/shop/accessories")["items"][0];
    assert!(store["deployment"]["detached"].is_object(), "{store:#}");
}
