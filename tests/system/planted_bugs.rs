//! Tests three properties that consensus must have, each with a fault that exercises it on real
//! servers. Each test then switches on a planted bug, and must detect it. That second part needs
//! the cargo feature `planted-bugs`.

use std::fs;

use reqwest::Method;
use serde_json::json;
use swell_raft::PlantedBug;

use crate::{
    harness::{WAIT_MAX, copy},
    register::Register,
    servers::{Servers, Setup},
};

/// A disk delay that is longer than any test.
const STALLED_MS: i64 = 3_600_000;

/// Switches a planted bug on or off on all servers. It does nothing in the run that is expected to
/// pass.
struct Bug<'a> {
    servers: &'a Servers,
    planted: Option<PlantedBug>,
}

impl Bug<'_> {
    fn switch(&self, is_on: bool) {
        let Some(bug) = self.planted else { return };
        for server in 1..=3 {
            self.servers.inject(server, &format!("planted-bug::{bug:?}"), is_on.into());
        }
    }
}

/// Asserts that `scenario` passes without `bug`, and fails with one of `symptoms` when the bug is
/// on. An election at the wrong moment can hide a bug, so the scenario gets five tries.
fn assert_catches(
    bug: PlantedBug,
    symptoms: &[&str],
    scenario: fn(&Servers, &Register, &Bug<'_>) -> Result<(), String>,
) {
    let servers = Servers::start(Setup { links: true, ..Setup::default() });
    let register = Register::create(&servers.at(1));
    let run = |planted| scenario(&servers, &register, &Bug { servers: &servers, planted });
    run(None).unwrap_or_else(|why| panic!("{why}"));

    let why = (0..5)
        .find_map(|_| run(Some(bug)).err())
        .unwrap_or_else(|| panic!("{bug:?} is not noticed"));
    assert!(symptoms.iter().any(|symptom| why.contains(symptom)), "{why}");
}

/// Makes a write, waits until all servers have it, and returns the leader.
fn settle(servers: &Servers, register: &Register) -> u64 {
    for server in 1..=3 {
        servers.wait_ready(server);
    }
    register.write_until_acknowledged(&servers.at(1));
    for server in 1..=3 {
        register.read_until_answered(&servers.at(server));
    }
    servers.leader()
}

#[test]
#[cfg_attr(not(feature = "planted-bugs"), ignore = "needs the feature `planted-bugs`")]
fn power_loss_of_all_servers_loses_no_acknowledged_write() {
    assert_catches(
        PlantedBug::AcknowledgeBeforeSync,
        &["not linearizable"],
        |servers, register, bug| {
            // A kill keeps the data in the kernel's page cache, but a power loss does not. Only the
            // log is synced, so a power loss may reset everything else to the copies that are made
            // here.
            let synced = tempfile::tempdir().unwrap();
            let folders = |server: u64| {
                ["state", "events"].map(|name| {
                    (
                        servers.data(server).join(name),
                        synced.path().join(format!("{name}-{server}")),
                    )
                })
            };

            for server in 1..=3 {
                servers.kill(server);
                for (live, kept) in &folders(server) {
                    copy(live, kept);
                }
                servers.restart(server);
            }

            let leader = settle(servers, register);
            // The bug is on for this write only. If a single server lost data that it had
            // acknowledged, the others would detect that and the server would stop.
            bug.switch(true);
            for server in 1..=3 {
                servers.delay_disk(server, STALLED_MS);
            }
            register.write(&servers.at(leader), None);
            for server in 1..=3 {
                servers.kill(server);
            }
            bug.switch(false);

            for server in 1..=3 {
                for (live, kept) in folders(server) {
                    fs::remove_dir_all(&live).unwrap();
                    copy(&kept, &live);
                }
                servers.delay_disk(server, 0);
                servers.restart(server);
            }
            for server in 1..=3 {
                register.read_until_answered(&servers.at(server));
            }
            register.check().and_then(|()| servers.compare_chains())
        },
    );
}

#[test]
#[cfg_attr(not(feature = "planted-bugs"), ignore = "needs the feature `planted-bugs`")]
fn leader_killed_before_its_own_sync_writes_no_second_entry_in_that_place() {
    assert_catches(PlantedBug::RestoreLeader, &["event chain"], |servers, register, bug| {
        bug.switch(true);
        let leader = settle(servers, register);
        let [holder, away] = servers.others(leader)[..] else { panic!("a server has ended") };
        servers.links().isolate(away);
        servers.delay_disk(leader, STALLED_MS);
        assert!(
            !register.write(&servers.at(leader), None),
            "a write that one disk has is acknowledged"
        );
        servers.kill(leader);
        servers.delay_disk(leader, 0);

        // Only the former leader can ask for votes. It forms a majority with the server that lacks
        // the entry.
        servers.pause(holder);
        servers.links().heal_but(&[
            (holder, leader),
            (holder, away),
            (away, leader),
            (away, holder),
        ]);
        servers.restart(leader);
        servers.at(leader).get("/v1/cluster");
        register.write(&servers.at(leader), None);
        servers.links().heal();
        servers.resume(holder);
        register.write_until_acknowledged(&servers.at(leader));
        servers.compare_chains().and_then(|()| register.check())
    });
}

#[test]
#[cfg_attr(not(feature = "planted-bugs"), ignore = "needs the feature `planted-bugs`")]
fn write_to_a_follower_succeeds_across_the_death_of_the_leader() {
    assert_catches(PlantedBug::ForwardOnce, &["the write failed"], |servers, register, bug| {
        bug.switch(true);
        let leader = settle(servers, register);
        let follower = servers.at(servers.others(leader)[0]);
        let body = json!({ "name": format!("term-{}", follower.get("/v1/cluster")["term"]) });
        servers.kill(leader);
        // This endpoint writes at once. One that reads first would wait for the new leader.
        let answer = follower.request(Method::POST, "/v1/environments", |request| {
            request.json(&body).timeout(WAIT_MAX)
        });
        servers.restart(leader);
        match answer.unwrap() {
            (201, _) => Ok(()),
            (status, problem) => Err(format!("the write failed with {status}: {problem}")),
        }
    });
}
