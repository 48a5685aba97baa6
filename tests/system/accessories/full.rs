//! Follows the guide to accessories with Django, a worker, PostgreSQL and Redis on three targets.

use std::{fs, path::Path, process::Command};

use super::{create_shop, first_accessory, swell};
use crate::{
    client::Client,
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

/// The guide's file, without bakes and with a dump every minute.
fn pipeline_file() -> String {
    let guide = guide();
    let (file, _) = guide[guide.find("[package]").unwrap()..].split_once("```").unwrap();
    let file = file.replace("0 3 * * *", "* * * * *");
    format!("{BUILD}{file}bake = '0s'\nwaves = [1, '100%']\n")
}

/// The arguments of the guide's command that contains `word`.
fn command_with(word: &str) -> String {
    let guide = guide();
    let mut commands = guide.lines().filter_map(|line| line.strip_prefix("swell "));
    commands.find(|line| line.contains(word)).unwrap().to_owned()
}

fn source() -> tempfile::TempDir {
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

fn restore_the_scheduled_dump(client: &Client, orders: u32) {
    let runs = || client.get("/v1/pipelines/shop+db/tasks")["items"].as_array().unwrap().clone();
    let earlier = runs()[0]["id"].clone();
    client.wait_until("the schedule has made another dump", |_| {
        let newest = runs().remove(0);
        newest["id"] != earlier && newest["state"] == "succeeded"
    });

    // The next minute's dump must not replace this one.
    client.ok(&[
        "run",
        "shop+db",
        "--",
        "sh",
        "-c",
        "cd /dumps; cp $(ls -t [A-Z]* | head -1) kept",
    ]);
    query(client, "delete from orders");
    wait_for_orders(client, 0);

    swell(client, &command_with("pg_restore").replace("Mon", "kept"));
    wait_for_orders(client, orders);
    swell(client, &command_with("--task"));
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
    swell(&site, "secret set db_password --pipeline shop --file password");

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
    restore_the_scheduled_dump(&site, 5);

    swell(&site, "undeploy shop --env production --yes");
    assert_eq!(first_accessory(&site)["state"], "unused");
    assert_eq!(lives(&site), after);
    swell(&site, "restart shop+db");
    assert_eq!(query(&site, "select count(*) from orders"), "5");
}
