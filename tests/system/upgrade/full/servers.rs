//! Tests the conversion of the state on servers that are mixed, behind, late or killed.

use std::fs;

use super::{assert_ends, offline, previous_program, run};
use crate::{
    harness::{SWELL, copy},
    servers::{Servers, Setup},
};

const MIXED: &str = "cannot be mixed";

#[track_caller]
fn assert_has(servers: &Servers, server: u64, repositories: &[&str]) {
    servers.wait_ready(server);
    let listed = run(&servers.at(server), "repo ls");
    assert!(repositories.iter().all(|name| listed.contains(name)), "{listed}");
}

/// Creates the repository `unapplied`, and kills `server`. The change is then only in its log, as
/// after a power cut.
fn kill_with_unapplied_entries(servers: &Servers, server: u64) {
    let state = servers.data(server).join("state");
    let earlier = servers.data(server).join("earlier");
    servers.stop(server);
    copy(&state, &earlier);
    servers.restart(server);
    servers.wait_ready(server);

    run(&servers.at(server), "repo create unapplied");
    servers.kill(server);
    fs::remove_dir_all(&state).unwrap();
    fs::rename(&earlier, &state).unwrap();
}

#[test]
fn mixed_servers_refuse_each_other_and_a_majority_converts_despite_crashes() {
    let mut servers = Servers::start_program(Setup::default(), previous_program());
    servers.stop(3);
    servers.upgrade(3);
    servers.wait_until("both versions say why they refuse the other", |servers| {
        let status = servers.at(1).swell(&["cluster", "status"]);
        servers.log(3).contains(MIXED) && format!("{status:?}").contains(MIXED)
    });

    // Server 3 misses these changes, and server 2 has applied more than server 1.
    run(&servers.at(1), "repo create missed");
    kill_with_unapplied_entries(&servers, 1);
    servers.kill(2);

    for point in ["upgrade::before_commit", "upgrade::after_commit"] {
        servers.inject(1, point, 0);
        servers.upgrade(1);
        assert_eq!(servers.wait_exit(1).code(), None, "{}", servers.log(1));
    }
    assert_ends(servers.server_command(1), 1, "a version later than 0.2.0 has used this directory");

    servers.install(SWELL.into());
    servers.inject(3, "raft::snapshot_adopted", 0);
    servers.restart(1);
    assert_eq!(servers.wait_exit(3).code(), None, "{}", servers.log(3));
    servers.restart(3);
    assert_has(&servers, 3, &["missed", "unapplied"]);

    // Server 2 returns with its old program first.
    servers.restart(2);
    servers.wait_until("the status names the old server", |servers| {
        format!("{:?}", servers.at(1).swell(&["cluster", "status"])).contains(MIXED)
    });
    run(&servers.at(1), "repo create later");
    servers.upgrade(2);
    assert_has(&servers, 2, &["missed", "unapplied", "later"]);
    servers.compare_chains().unwrap();

    servers.kill(1);
    servers.leader();
    run(&servers.at(2), "repo create without-the-first");
}

#[test]
fn only_server_converts_by_itself_and_takes_in_another() {
    let setup = Setup { servers: 1, ..Setup::default() };
    let mut servers = Servers::start_program(setup, previous_program());
    kill_with_unapplied_entries(&servers, 1);

    servers.install(SWELL.into());
    servers.upgrade(1);
    assert_has(&servers, 1, &["unapplied"]);
    assert_has(&servers, servers.add_server(), &["unapplied"]);
    servers.compare_chains().unwrap();
}

#[test]
fn survivor_of_the_previous_version_is_recovered() {
    let setup = Setup { servers: 2, ..Setup::default() };
    let mut servers = Servers::start_program(setup, previous_program());
    kill_with_unapplied_entries(&servers, 2);
    servers.kill(1);

    servers.install(SWELL.into());
    assert_ends(offline(&servers, 2, "cluster recover --yes"), 0, "is the only one of generation");
    servers.upgrade(2);
    servers.resume_access(2);
    assert_has(&servers, 2, &["unapplied"]);
    run(&servers.at(2), "audit verify");
}
