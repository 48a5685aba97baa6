//! When and where builds run: priorities, labels, drains, pools, cron, dependencies in a monorepo,
//! and verification on a second runner.

use std::{collections::BTreeSet, fs, os::unix::fs::PermissionsExt as _};

use serde_json::Value;

use crate::{
    harness::{Client, Repo, example, mount, require_root, text},
    runners::{assert_built_once, push_build},
    servers::{Servers, Setup},
};

/// A pipeline file that writes into its artifact everything that commonly differs between machines.
const REPRODUCIBLE: &str = r#"
[build]
cpu = 1
memory = "256MiB"
run = """
echo 'char *built = __DATE__ __TIME__ __FILE__; int main() {}' > probe.c
cc -g "$PWD/probe.c" -o probe
(pwd; uname -n; id -u; umask; echo $HOME $LANG; date -d @$SOURCE_DATE_EPOCH) > machine
"""
[package]
run = "cp probe machine $OUT; mkdir $OUT/many; cd $OUT/many; seq 50 | shuf | xargs touch"
"#;

/// A pipeline file whose artifact is the output of `command`.
fn file(head: &str, command: &str) -> String {
    format!(
        "{head}\n[build]\ncpu = 1\nmemory = '128MiB'\n[package]\nrun = '{command} > $OUT/result'\n"
    )
}

/// The repository `code` with pipelines, each with the file `NAME.toml`.
fn monorepo(client: &Client, pipelines: &[(&str, String)]) -> Repo {
    client.ok(&["repo", "create", "code"]);
    let repo = Repo::of(client.folder.path(), "code", &example("hello"));
    for (name, content) in pipelines {
        client.ok(&[
            "pipeline",
            "create",
            name,
            "--repo",
            "code",
            "--file",
            &format!("{name}.toml"),
        ]);
        repo.write(&format!("{name}.toml"), content);
    }
    repo
}

fn builds(client: &Client, pipeline: &str) -> Vec<Value> {
    client.get(&format!("/v1/builds?pipeline={pipeline}&limit=500"))["items"]
        .as_array()
        .unwrap()
        .clone()
}

#[track_caller]
fn wait_for(client: &Client, path: &str, field: &str, value: &str) {
    client.wait_until(&format!("{field} of {path} is {value}"), |_| {
        client.get(&format!("/v1/{path}"))[field] == value
    });
}

#[test]
fn second_runner_reproduces_an_artifact_or_says_that_it_differs_and_dependents_are_built() {
    require_root();
    let servers = Servers::start(Setup { servers: 1, runners: 2, ..Setup::default() });
    let client = servers.at(1);
    let random =
        file("paths = ['dice.toml']\ndepends_on = ['money.toml']", "head -c 16 /dev/urandom");
    let repo = monorepo(
        &client,
        &[("shop", format!("paths = ['shop.toml']{REPRODUCIBLE}")), ("dice", random)],
    );
    repo.write("money.toml", "paths = ['money/**']\ndepends_on = ['base.toml']")
        .write("base.toml", "paths = ['base/**']");
    repo.commit("two pipelines");
    repo.push(&client, "code");
    let [first, rolled] = ["shop", "dice"]
        .map(|pipeline| assert_built_once(&client, &client.newest_build(pipeline, 0)));
    for runner in ["runners/runner-1", "runners/runner-2"].iter() {
        wait_for(&client, runner, "state", "ready");
    }

    let differs = client.swell(&["build", "dice", "--verify"]);
    assert!(
        differs.status.code() == Some(1) && text(&differs.stdout).contains("not reproducible"),
        "{differs:?}"
    );
    assert!(
        client
            .ok(&["why", &client.newest_build("dice", 1)])
            .contains(rolled["artifact"].as_str().unwrap())
    );
    client.wait_until("a second has passed", |_| {
        swell_system::clock::unix_ms() > first["ended_at"].as_u64().unwrap() + 1000
    });
    let said = client.ok(&["build", "shop", "--verify"]);
    assert!(said.contains("passed: reproducible"), "{said}");
    let second = client.ended_build(&client.newest_build("shop", 1));
    assert_ne!(second["attempts"][0]["runner"], first["attempts"][0]["runner"]);
    assert_eq!((&second["artifact"], &second["release"]), (&first["artifact"], &Value::Null));

    let last = client.ended_build(&client.newest_build("dice", 1));
    repo.write("base/lib.c", "").commit("change the dependency of a dependency");
    repo.push(&client, "code");
    let dependent = assert_built_once(&client, &client.newest_build("dice", 2));
    assert_eq!(
        dependent["attempts"][0]["runner"], last["attempts"][0]["runner"],
        "it goes where the caches are"
    );
    let unrelated = repo.write("README", "").commit("change something else");
    repo.push(&client, "code");
    for (pipeline, count) in [("shop", 2), ("dice", 3)] {
        let skipped = || {
            client.get(&format!("/v1/pipelines/{pipeline}"))["skipped_pushes"][0]["commit"]
                == unrelated
        };
        client.wait_until("the push is skipped", |_| skipped());
        assert_eq!(builds(&client, pipeline).len(), count);
    }
}

#[test]
fn pool_serves_its_label_with_the_hotfix_first_and_grows_and_shrinks_with_the_queue() {
    require_root();
    let servers = Servers::start(Setup { servers: 1, runners: 1, ..Setup::default() });
    let client = servers.at(1);
    let repo = monorepo(&client, &[("early", file("", "echo")), ("urgent", file("", "sleep 900"))]);
    client.ok(&["pipeline", "edit", "early", "--runner-labels", "pool=small,os=linux"]);
    client.ok(&["pipeline", "edit", "urgent", "--runner-labels", "pool=small", "--hotfix", "ma*"]);
    for flag in ["--hotfix=*", "--runner-labels"] {
        let edit = client
            .command()
            .env("SWELL_TOKEN", client.token("developer"))
            .args(["pipeline", "edit", "early", flag])
            .output();
        assert_eq!(edit.unwrap().status.code(), Some(8), "{flag} takes an admin");
    }
    repo.git(&["add", "early.toml"]);
    repo.git(&["commit", "-m", "early"]);
    repo.push(&client, "code");
    let early = client.newest_build("early", 0);
    repo.git(&["rm", "early.toml"]);
    repo.commit("urgent");
    repo.push(&client, "code");
    let urgent = client.newest_build("urgent", 0);
    wait_for(&client, &format!("builds/{urgent}"), "wait_code", "no-matching-runner");
    assert!(
        client
            .get("/metrics")
            .as_str()
            .unwrap()
            .contains("swell_build_cpus{what=\"demanded\"} 2\n")
    );

    let hook = client.folder.path().join("scale");
    fs::write(&hook, "#!/bin/sh\necho $SWELL_NAME $* >> $0.calls\n").unwrap();
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o700)).unwrap();
    let calls = || fs::read_to_string(hook.with_extension("calls")).unwrap_or_default();
    let token = servers.join_token(&["--role", "runner", "--uses", "2", "--label", "pool=small"]);
    let start = |name: &str| {
        let mut runner = servers.command(
            name,
            &["runner", "--config=/dev/null", "--join", &token, "--cpu=1", "--scale-idle=3s"],
        );
        runner.arg("--scale-hook").arg(&hook);
        servers.spawn(name, runner);
    };
    start("small-1");
    wait_for(&client, &format!("builds/{urgent}"), "state", "packaging");
    wait_for(&client, &format!("builds/{early}"), "wait_code", "runners-busy");
    client.wait_until("the pool is to grow", |_| calls().starts_with("small-1 grow 2\n"));
    start("small-2");
    assert_eq!(assert_built_once(&client, &early)["attempts"][0]["runner"], "small-2");
    client.wait_until("the idle runner leaves", |_| calls().ends_with("small-2 shrink\n"));
    wait_for(&client, "runners/small-2", "state", "unavailable");
    servers.stop("small-2");
    client.ok(&["runner", "rm", "small-2"]);

    assert!(client.ok(&["runner", "drain", "small-1", "--detach"]).contains("draining"));
    assert!(client.fails(&["runner", "rm", "small-1"], 7).contains("swell runner drain small-1"));
    client.swell(&["abort", &urgent]);
    assert!(client.ok(&["runner", "drain", "small-1"]).contains("drained"));
    client.ok(&[
        "build",
        "early",
        "--again",
        "--detach",
        "--commit",
        repo.git(&["rev-parse", "HEAD^"]).trim(),
    ]);
    let again = client.newest_build("early", 1);
    wait_for(&client, &format!("builds/{again}"), "wait_code", "no-matching-runner");
    client.ok(&["runner", "label", "runner-1", "pool=small"]);
    assert_eq!(assert_built_once(&client, &again)["attempts"][0]["runner"], "runner-1");
    let listed = client.ok(&["runner", "ls"]);
    assert!(listed.contains("small-1") && !listed.contains("small-2"), "{listed}");
}

#[test]
fn scheduled_times_start_one_build_each_also_across_a_change_of_leader() {
    let servers = Servers::start(Setup::default());
    let leader = servers.leader();
    let client = servers.at(servers.others(leader)[0]);
    monorepo(&client, &[("shop", String::new())]).push_until_taken(&client, "code");
    assert!(
        client
            .fails(&["pipeline", "edit", "shop", "--cron=@daily", "--cron-zone=Europe/Berlim"], 2)
            .contains("time zone")
    );

    client.ok(&[
        "pipeline",
        "edit",
        "shop",
        "--cron",
        "*/2 * * * * *",
        "--cron-zone",
        "Asia/Kathmandu",
    ]);

    for count in 0..4 {
        // Cancels each build. A queued build would be reused at the next scheduled time, which
        // would hide a time that fires twice.
        let id = client.newest_build("shop", count);
        client.wait_until("the build is canceled", |_| {
            client.swell(&["abort", &id]);
            client.get(&format!("/v1/builds/{id}"))["ended"] == true
        });
        if count == 1 {
            servers.kill(leader);
        }
    }

    client.ok(&["pipeline", "edit", "shop", "--cron"]);
    assert_eq!(client.get("/v1/pipelines/shop")["scheduling"]["cron"], Value::Null);
    let all = builds(&client, "shop");
    let times: BTreeSet<u64> =
        all.iter().map(|build| build["created_at"].as_u64().unwrap() / 2000).collect();
    assert!(
        times.len() == all.len() && all.iter().all(|build| build["cause"] == "schedule"),
        "{all:#?}"
    );
}

#[test]
fn runner_with_a_full_disk_frees_what_it_can_and_gets_no_build_until_it_has_space() {
    require_root();
    let servers = Servers::start(Setup { servers: 1, ..Setup::default() });
    let client = servers.at(1);
    let disk = servers.data("runner-1");
    fs::create_dir(&disk).unwrap();
    mount(&["-t", "tmpfs", "-o", "size=128m,mode=700", "tmpfs", &disk.to_string_lossy()]);
    fs::write(disk.join("others"), vec![1_u8; 116 << 20]).unwrap();
    let unused = [disk.join("caches/unused"), disk.join("images/layers").join("1".repeat(64))];
    for folder in &unused {
        fs::create_dir_all(folder).unwrap();
        fs::write(folder.join("size"), "100000000").unwrap();
    }
    servers.add_runner(1, None);
    client
        .wait_until("the runner has joined", |_| client.try_get("/v1/runners/runner-1").is_some());

    let id = push_build(&client, "shop", "cpu = 1\nmemory = '128MiB'\nrun = 'true'");
    client.wait_until("the unused cache and layer are removed", |_| {
        let build = client.get(&format!("/v1/builds/{id}"));
        assert!(
            build["waits_for"].as_str().is_some_and(|waits| waits.contains("full disk")),
            "{build:#}"
        );
        unused.iter().all(|folder| !folder.exists())
    });
    assert_eq!(client.get("/v1/runners/runner-1")["state"], "unavailable");
    assert!(servers.log("runner-1").contains("disk is full, accepting no builds"));
    fs::remove_file(disk.join("others")).unwrap();
    assert_built_once(&client, &id);
}

#[test]
fn schedule_that_cannot_run_says_why_until_it_works_again() {
    let servers = Servers::start(Setup { servers: 1, ..Setup::default() });
    let client = servers.at(1);
    monorepo(&client, &[("shop", String::new())]).push_until_taken(&client, "code");
    client.ok(&["pipeline", "edit", "shop", "--cron", "* * * * * *", "--cron-ref", "nightly"]);
    let says_why = |command: &[&str]| client.ok(command).contains("there is no `nightly`");
    client.wait_until("the pipeline says why", |_| says_why(&["pipeline", "show", "shop"]));
    assert!(says_why(&["status", "shop"]));

    client.ok(&["pipeline", "edit", "shop", "--cron", "* * * * * *", "--cron-ref", "main"]);
    client.newest_build("shop", 0);
    client.wait_until("the reason is gone", |_| !says_why(&["pipeline", "show", "shop"]));
    let events = client.ok(&["--json", "events", "--subject", "pipeline/shop"]);
    assert_eq!(
        ["actor.failed", "actor.recovered"].map(|kind| events.matches(kind).count()),
        [1, 1],
        "{events}"
    );
}
