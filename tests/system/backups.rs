//! Tests the permanent loss of servers: backups, rehearsals, restore and recovery.

use std::{fs, os::unix::process::ExitStatusExt as _, process::Command};

use crate::{
    bucket::Bucket,
    faults::instances_below,
    harness::{Repo, SWELL, example, require_root, text},
    push::{HOST, hurry},
    runners::assert_built_once,
    servers::{Servers, Setup},
    traffic::{Traffic, ask},
};

/// A command that works on the data directory of `server`, and ignores any installed configuration
/// file.
fn offline(servers: &Servers, server: u64, arguments: &[&str]) -> Command {
    let mut command = servers.command(server, arguments);
    command.args(["--config", "/dev/null"]).args(servers.advertised(server));
    command
}

#[track_caller]
fn assert_says(command: &mut Command, code: i32, expected: &str) {
    let output = command.output().unwrap();
    let said = text(&output.stdout) + &text(&output.stderr);
    assert!(
        output.status.code() == Some(code) && said.contains(expected),
        "{command:?}: {}: {said}",
        output.status
    );
}

/// Kills the command at each of `points`, and checks each time that the server refuses to start.
/// Then lets the command finish.
pub fn finish_despite_crashes(servers: &Servers, server: u64, arguments: &[&str], points: &[&str]) {
    for point in points {
        let output =
            offline(servers, server, arguments).env("SWELL_CRASH_AT", point).output().unwrap();
        assert_eq!(output.status.signal(), Some(9), "{point}: {}", text(&output.stderr));
        assert_says(&mut servers.server_command(server), 2, "has not finished");
    }
    assert_says(&mut offline(servers, server, arguments), 0, "is the only one of generation");
    servers.restart(server);
    servers.wait_ready(server);
    servers.resume_access(server);
}

#[test]
fn fleet_follows_a_cluster_that_is_restored_from_one_file_and_one_key() {
    require_root();
    let servers = Servers::start(Setup { agents: 1, ..Setup::fleet() });
    let client = servers.at(1);
    let path = |name: &str| client.folder.path().join(name).display().to_string();
    let key = &path("key");
    let file = &path("backup");
    let flipped = &path("flipped");
    let here = &path("");
    client.ok(&["repo", "create", "hello"]);
    client.ok(&["pipeline", "create", "hello", "--repo", "hello"]);
    let repo = Repo::of(client.folder.path(), "hello", &example("hello"));
    hurry(&repo);
    let page = || {
        ask(client.gateway, HOST, "/")
            .ok()
            .filter(|(status, _)| *status == 200)
            .map(|(_, page)| page)
    };
    let deploy = |version: &str, rollouts_before: usize| {
        repo.write("VERSION", version).commit(version);
        repo.push_until_taken(&client, "hello");
        assert_eq!(client.ended_rollout("hello", rollouts_before)["state"], "deployed");
        client.wait_until("the version is served", |_| {
            page().is_some_and(|page| page.contains(version))
        });
    };
    deploy("1001", 0);

    let doctor = || text(&client.swell(&["doctor"]).stdout);
    assert!(doctor().contains("warn  seal key"), "{}", doctor());
    client.ok(&["backup", "keygen", key]);
    assert!(
        client
            .fails(&["backup", "create", file, "--to", key], 2)
            .contains("not a file of public keys")
    );
    let follower = servers.at(servers.others(servers.leader())[0]);
    follower.ok(&["backup", "create", file, "--to", &path("key.pub")]);
    let findings = doctor();
    let warnings = Vec::from_iter(findings.lines().filter(|line| line.starts_with("warn  ")));
    assert!(matches!(warnings[..], [only] if only.contains("destination")), "{findings}");
    follower.ok(&["backup", "rehearse", file, "--key", key, "--in", here]);
    let mut bytes = fs::read(file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(flipped, bytes).unwrap();
    assert!(
        client
            .fails(&["backup", "rehearse", flipped, "--key", key, "--in", here], 1)
            .contains("damaged")
    );
    let restore = ["backup", "restore", file, "--key", key, "--yes"];
    assert_says(&mut offline(&servers, 1, &restore), 1, "holds a server's data");

    // The fleet moves on to a release that the backup does not have.
    deploy("1002", 1);
    let traffic = Traffic::start(client.gateway, HOST, 1);
    for server in 1..=3 {
        servers.empty(server);
    }
    assert_says(
        &mut offline(&servers, 1, &["backup", "restore", flipped, "--key", key, "--yes"]),
        1,
        "damaged",
    );
    assert_says(&mut offline(&servers, 1, &restore[..5]), 2, "later revocations are undone");
    assert_eq!(fs::read_dir(servers.data(1)).unwrap().count(), 0);
    finish_despite_crashes(&servers, 1, &restore, &["recovery::generation_begun"]);
    let go_back_from = |running: &str| {
        client.wait_until("the target reports its release", |client| {
            text(&client.swell(&["status"]).stdout).contains(&format!("{running} runs on web-1"))
        });
        client.ok(&["deploy", "hello", "--allow-older"]);
        client.wait_until("the release of the backup is served", |_| {
            page().is_some_and(|page| page.contains("1001"))
        });
    };
    go_back_from("hello@2");
    client.ok(&["audit", "verify"]);
    deploy("1003", 2);
    assert_eq!(traffic.stop().failures.first(), None);

    // A second restore of the same file supersedes the first, and a new target gets the restored
    // artifact.
    servers.empty(1);
    finish_despite_crashes(&servers, 1, &restore, &[]);
    go_back_from("hello@1001");
    servers.add_agent(2, None);
    client.wait_until("the new target runs it", |client| {
        !instances_below(client, &servers.data("web-2")).is_empty()
    });
}

#[test]
fn restore_lets_nobody_back_in_until_an_administrator_has_reviewed_access() {
    let servers = Servers::start(Setup { servers: 1, ..Setup::default() });
    let mut root = servers.at(1);
    root.admin_token_file = servers.data(1).join("tokens/admin");
    let whoami = |name: &str| {
        let mut command = root.command();
        command.env("SWELL_TOKEN", root.create_token(&[name, "--role", "admin"])).arg("whoami");
        command
    };
    let [mut fired, mut on_call, mut other] = ["eve", "olga", "bob"].map(whoami);
    root.ok(&["backup", "keygen", "key"]);
    root.ok(&["backup", "create", "backup", "--to", "key.pub"]);
    root.ok(&["token", "revoke", "eve"]);

    servers.empty(1);
    let restore = ["backup", "restore", "backup", "--key", "key", "--yes"];
    assert_says(&mut offline(&servers, 1, &restore), 0, "is the only one");
    servers.restart(1);
    servers.wait_ready(1);
    assert_says(&mut fired, 8, "is suspended, because the cluster was restored");
    assert_says(root.command().arg("doctor"), 1, "swell cluster resume-access");

    root.ok(&["token", "renew", "olga"]);
    assert_says(&mut on_call, 0, "admin:olga");
    assert_says(&mut other, 8, "is suspended");

    root.ok(&["token", "revoke", "eve"]);
    root.ok(&["cluster", "resume-access", "--yes"]);
    assert_says(&mut other, 0, "admin:bob");
    assert_says(&mut fired, 8, "was revoked");
}

#[test]
fn survivor_recovers_all_that_it_acknowledged_and_refuses_stale_servers() {
    let servers = Servers::start(Setup::default());
    let leader = servers.leader();
    let [survivor, stale] = servers.others(leader)[..] else { panic!("there are three servers") };
    let client = servers.at(survivor);
    let recover = ["cluster", "recover", "--yes"];
    servers.add_gateway(None);
    servers.wait_until("the gateway has joined", |servers| {
        servers.log("gateway").contains("session opened")
    });
    assert_says(&mut offline(&servers, survivor, &recover), 1, "stop any server that is running");
    let exported = client.folder.path().join("seal.key");
    client.ok(&["cluster", "seal-key", "export", &exported.to_string_lossy()]);
    servers.kill(stale);
    servers.at(leader).ok(&["repo", "create", "last"]);
    servers.kill(survivor);
    servers.empty(leader);

    let seal_key = servers.data(survivor).join("identity/seal.key");
    fs::remove_file(&seal_key).unwrap();
    assert_says(&mut offline(&servers, survivor, &recover), 1, "seal key");
    fs::copy(exported, seal_key).unwrap();
    assert_says(
        &mut offline(&servers, survivor, &recover[..2]),
        2,
        "the former servers (1, 2, 3) are refused",
    );
    let sessions = servers.log("gateway").matches("session opened").count();
    finish_despite_crashes(
        &servers,
        survivor,
        &recover,
        &["storage::before_snapshot", "recovery::generation_begun"],
    );
    client.ok(&["repo", "show", "last"]);
    assert!(servers.id(survivor) > 3);
    servers.wait_until("the gateway follows", |servers| {
        servers.log("gateway").matches("session opened").count() > sessions
    });

    servers.restart(stale);
    servers.wait_until("the stale server is told why", |servers| {
        servers.log(stale).contains("generation")
    });
    client.ok(&["repo", "create", "next"]);
    assert_eq!(servers.at(stale).try_get("/v1/repositories/next"), None);
    servers.empty(stale);
    servers.join(stale);
    servers.assert_converged();
    client.ok(&["audit", "verify"]);
}

#[test]
fn push_to_servers_with_a_bucket_outlives_two_of_them_and_all_their_content() {
    require_root();
    let bucket = Bucket::start();
    let servers =
        Servers::start(Setup { server_config: bucket.server_config(), ..Setup::default() });
    let client = servers.at(3);
    client.ok(&["repo", "create", "shop"]);
    client.ok(&["pipeline", "create", "shop", "--repo", "shop"]);
    let repo = Repo::of(client.folder.path(), "shop", &example("hello"));
    repo.write("swell.toml", "[package]\nrun = 'echo 1 > $OUT/version'\n").commit("first");
    repo.push(&servers.at(1), "shop");
    let build = client.newest_build("shop", 0);
    for server in 1..=2 {
        servers.empty(server);
    }
    servers.kill(3);
    for folder in ["content/objects", "repositories"] {
        fs::remove_dir_all(servers.data(3).join(folder)).unwrap();
    }

    finish_despite_crashes(&servers, 3, &["cluster", "recover", "--yes"], &[]);
    servers.add_runner(1, None);
    assert_built_once(&client, &build);
    let path = |name: &str| client.folder.path().join(name).display().to_string();
    client.ok(&["backup", "keygen", &path("key")]);
    client.ok(&["backup", "create", &path("backup"), "--to", &path("key.pub")]);
    let rehearse =
        ["backup", "rehearse", &path("backup"), "--key", &path("key"), "--in", &path("")];
    client.ok(&rehearse);
    client.ok(&["cluster", "ca", "rotate"]);
    assert!(client.fails(&rehearse, 1).contains("the CA was rotated since"));
    assert!(text(&client.swell(&["doctor"]).stdout).contains("before the CA was rotated"));
}

#[test]
fn schedule_keeps_the_newest_backups() {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    let backups = folder.path().join("backups");
    assert_says(Command::new(SWELL).args(["backup", "keygen"]).arg(&key), 0, "key.pub");

    let public = key.with_extension("pub");
    let server_config = format!(
        "[backup]\nfolder = {backups:?}\nrecipients = [{public:?}]\nevery = \"1s\"\nkeep = 2\n"
    );
    let servers = Servers::start(Setup { servers: 1, server_config, ..Setup::default() });
    servers.wait_until("three backups were written", |servers| {
        servers.log(1).matches("backup written").count() >= 3
    });
    servers.stop(1);

    let files = fs::read_dir(backups).unwrap().map(|entry| entry.unwrap().path());
    let kept: Vec<_> = files.filter(|file| file.extension().is_some()).collect();
    assert_eq!(kept.len(), 2, "{kept:?}");
    assert_says(
        Command::new(SWELL).args(["backup", "verify", "--key"]).args([&key, &kept[0]]),
        0,
        "the backup is intact",
    );
}
