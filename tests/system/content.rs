//! Tests content and hosted git on three servers. Data that a server has acknowledged must survive
//! the loss of that server.

use std::{collections::BTreeSet, ffi::OsString};

use crate::{
    harness::{Repo, example, git, require_root, text},
    runners::{assert_built_once, push_build},
    servers::{Servers, Setup},
};

fn objects(servers: &Servers, server: u64) -> BTreeSet<OsString> {
    let files = walkdir::WalkDir::new(servers.data(server).join("content/objects")).min_depth(2);
    files.into_iter().flatten().map(|file| file.file_name().to_owned()).collect()
}

/// The number of missing replicas on each server that answers.
fn missing_counts(servers: &Servers, server: u64) -> Vec<u64> {
    let status = servers.at(server).get("/v1/cluster/servers");
    status["servers"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|member| member["content"]["missing_replicas"].as_u64())
        .collect()
}

#[test]
fn push_to_a_server_that_dies_is_built_and_cloned_elsewhere_and_its_copies_are_repaired() {
    require_root();
    let servers = Servers::start(Setup::default());
    let leader = servers.leader();
    let [victim, survivor] = servers.others(leader)[..] else { panic!("three servers run") };
    let client = servers.at(survivor);
    let folder = client.folder.path();
    let token = client.token("developer");
    let url = |server: u64, name: &str| {
        format!("http://ada:{token}@{}/git/{name}", servers.at(server).api)
    };
    let cloned = |server: u64, name: &str| {
        let clone = tempfile::tempdir().unwrap();
        let repo = Repo { path: clone.path().to_owned() };
        repo.git(&["clone", "--quiet", &url(server, name), "."]);
        repo.git(&["rev-parse", "HEAD"]).trim().to_owned()
    };
    client.ok(&["repo", "create", "shop"]);
    client.ok(&["pipeline", "create", "shop", "--repo", "shop"]);
    let repo = Repo::of(folder, "shop", &example("hello"));
    let first =
        repo.write("swell.toml", "[package]\nrun = 'echo 1 > $OUT/version'\n").commit("first");
    repo.push(&servers.at(victim), "shop");
    servers.kill(victim);
    assert_eq!([cloned(survivor, "shop"), cloned(leader, "shop")], [first.as_str(); 2]);
    servers.add_runner(1, Some(survivor));
    assert_built_once(&client, &client.newest_build("shop", 0));
    servers.wait_until("bundle, archive and manifest are owed", |servers| {
        missing_counts(servers, survivor).iter().any(|missing_replicas| *missing_replicas >= 3)
    });
    assert!(client.ok(&["cluster", "status"]).contains("lack a copy"));

    std::fs::remove_dir_all(servers.data(victim).join("content")).unwrap();
    servers.restart(victim);
    servers.wait_ready(victim);
    servers.wait_until("the copies are repaired", |servers| {
        objects(servers, victim) == objects(servers, survivor)
    });
    servers.wait_until("no debt is left", |servers| missing_counts(servers, survivor) == [0; 3]);

    // The push waits for the next leader. That leader reads the pipeline file, whether it received
    // the push itself or another server did.
    let second =
        repo.write("swell.toml", "[package]\nrun = 'echo 2 > $OUT/version'\n").commit("second");
    servers.kill(leader);
    repo.push(&servers.at(victim), "shop");
    assert_eq!(cloned(survivor, "shop"), second);
    assert_eq!(client.ended_build(&client.newest_build("shop", 1))["state"], "ready-to-deploy");

    let rivals = [victim, survivor].map(|server| {
        repo.git(&["reset", "--quiet", "--hard", &second]);
        (url(server, "shop"), repo.commit(&format!("to server {server}")))
    });
    let pushes = std::thread::scope(|scope| {
        let path = &repo.path;
        let threads = rivals.each_ref().map(|(url, commit)| {
            scope.spawn(move || git(path, &["push", url, &format!("{commit}:main")]))
        });
        threads.map(|thread| thread.join().unwrap())
    });
    assert_ne!(
        pushes[0].status.success(),
        pushes[1].status.success(),
        "{}{}",
        text(&pushes[0].stderr),
        text(&pushes[1].stderr)
    );
    let winner = rivals[usize::from(pushes[1].status.success())].1.as_str();
    assert_eq!([cloned(victim, "shop"), cloned(survivor, "shop")], [winner; 2]);

    client.ended_build(&client.newest_build("shop", 2));
    client.ok(&["repo", "rename", "shop", "store"]);
    servers.restart(leader);
    servers.wait_ready(leader);
    let has_cache = |server: u64| servers.data(server).join("repositories/shop.git").exists();
    servers.wait_until("no server has the old cache", |servers| {
        !servers.numbers().into_iter().any(has_cache)
    });
    assert_eq!(cloned(leader, "store"), winner);
}

#[test]
fn build_waits_at_the_high_water_mark_until_there_is_space() {
    require_root();
    let server_config = "[content]\nhigh_water = '400MiB'\n".to_owned();
    let servers = Servers::start(Setup {
        servers: 1,
        runners: 1,
        disk: Some("1g"),
        server_config,
        ..Setup::default()
    });

    let client = servers.at(1);
    let filler = servers.data(1).join("filler");
    let free = swell_system::disk_space::of(&servers.data(1)).unwrap().free;
    nix::fcntl::posix_fallocate(
        std::fs::File::create(&filler).unwrap(),
        0,
        free as i64 - (380 << 20),
    )
    .unwrap();

    client.wait_until("people are told", |client| {
        client.ok(&["events"]).contains("cluster.content-level-changed")
    });
    let build = push_build(&client, "shop", "run = 'true'");
    assert!(client.ok(&["why", &build]).contains("high water mark"));
    std::fs::remove_file(filler).unwrap();
    assert_built_once(&client, &build);
}

#[test]
fn silent_server_with_the_only_copy_of_a_push_is_not_removed() {
    let servers = Servers::start(Setup::default());
    let client = servers.at(1);
    client.ok(&["repo", "create", "shop"]);
    let repo = Repo::of(client.folder.path(), "shop", &example("hello"));
    repo.commit("first");
    repo.push(&client, "shop");
    for server in 1..=3 {
        servers.kill(server);
    }
    for server in [1, 2] {
        std::fs::remove_dir_all(servers.data(server).join("content")).unwrap();
        servers.restart(server);
    }
    servers.wait_until("the removal is refused for its content", |_| {
        let output = client.command().args(["cluster", "remove", "3"]).output().unwrap();
        assert!(!output.status.success(), "{}", text(&output.stdout));
        text(&output.stderr).contains("only copy")
    });

    let path = |name: &str| client.folder.path().join(name).display().to_string();
    client.ok(&["backup", "keygen", &path("key")]);
    assert!(
        client
            .fails(&["backup", "create", &path("backup"), "--to", &path("key.pub")], 1)
            .contains("lacks 1 object")
    );
}
