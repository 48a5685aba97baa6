//! Each test injects one fault into a cluster of three servers, in the middle of a rollout and a
//! build, and runs all checks of `Workload`. docs/internals/testing.md has the table of faults.
//!
//! A server stays away until the others have finished the work, and for at least `AWAY_S` seconds.

use std::time::{Duration, Instant};

use reqwest::Method;
use serde_json::Value;

use crate::{
    faults::{instances_below, number_from},
    harness::{Client, Dev, require_root},
    pusher::Version,
    runners::{gate, gate_processes, push_build, wait_for_gate},
    servers::{CLOCK_JUMPS_MS, Servers, Setup},
    workload::Workload,
};

fn row(setup: Setup, disturb: impl FnOnce(&Workload, &Servers)) {
    require_root();
    Workload::run(setup, &[], |work| disturb(work, &work.servers));
}

/// Waits until a target is switching to a new version of one pipeline, then pushes to the other
/// pipeline. Returns the leader, which has just acknowledged that push.
fn begin_work(work: &Workload) -> u64 {
    let client = work.servers.at(1);
    let before = instances_below(&client, &client.data());
    work.push(0, work.servers.leader(), Version::Good);
    client.wait_until("a new instance runs", |client| {
        instances_below(client, &client.data()).iter().any(|pid| !before.contains(pid))
    });
    work.push(1, work.servers.leader(), Version::Good);
    work.servers.leader()
}

fn stay_away(meanwhile: impl FnOnce()) {
    let began = Instant::now();
    meanwhile();
    std::thread::sleep(
        Duration::from_secs(number_from("AWAY_S", 5)).saturating_sub(began.elapsed()),
    );
}

#[test]
fn work_goes_on_when_the_leader_is_killed() {
    row(Setup::fleet(), |work, servers| {
        let leader = begin_work(work);
        servers.kill(leader);
        work.assert_right_endings(servers.leader());
        servers.restart(leader);
        servers.wait_ready(leader);
    });
}

#[test]
fn work_goes_on_when_the_leader_is_paused_and_its_late_commands_change_nothing() {
    row(Setup::fleet(), |work, servers| {
        let leader = begin_work(work);
        servers.pause(leader);
        stay_away(|| work.assert_right_endings(servers.leader()));
        let records = |server| {
            ["/v1/builds", "/v1/releases"].map(|path| servers.at(server).get(path)["items"].take())
        };
        let before = records(servers.leader());
        servers.resume(leader);
        work.register.write_until_acknowledged(&servers.at(leader));
        work.register.read_until_answered(&servers.at(leader));
        assert_eq!(records(leader), before);
    });
}

#[test]
fn isolated_leader_acknowledges_nothing_and_returns_without_an_election() {
    row(Setup::fleet(), |work, servers| {
        begin_work(work);
        let returns_quietly = |round| {
            let leader = servers.leader();
            let minority = servers.at(leader);
            let majority = servers.others(leader);
            servers.links().isolate(leader);
            assert!(!work.register.write(&minority, None), "a minority acknowledged a write");
            assert!(
                work.register.read(&minority).is_none(),
                "a minority answered a linearizable read"
            );
            if round == 0 {
                stay_away(|| work.assert_right_endings(majority[0]));
            }
            let term =
                servers.at(servers.leader_among(&majority)).get("/v1/cluster")["term"].take();
            servers.links().heal();
            work.register.write_until_acknowledged(&minority);
            minority.get("/v1/cluster")["term"] == term
        };
        // A busy machine can cause an unrelated election, but not on all three tries.
        assert!((0..3).any(returns_quietly), "each return caused an election");
    });
}

#[test]
fn fleet_serves_while_all_servers_are_down_in_the_middle_of_a_switch() {
    row(Setup::fleet(), |work, servers| {
        begin_work(work);
        stay_away(|| {
            for server in 1..=3 {
                servers.kill(server);
            }
        });
        for server in 1..=3 {
            servers.restart(server);
        }
        work.assert_right_endings(servers.leader());
    });
}

#[test]
fn build_is_adopted_by_its_killed_runner_and_finished_elsewhere_when_the_machine_dies() {
    row(Setup::fleet(), |_, servers| {
        let client = servers.at(servers.others(servers.leader())[0]);
        let id = push_build(&client, "slow", &format!("run = \"{} || true\"", gate(&client)));
        let first = wait_for_gate(&client);
        let sessions = || servers.log("runner-1").matches("runner is ready").count();
        let before = sessions();
        servers.restart("runner-1");
        servers.wait_until("the runner is back", |_| sessions() > before);
        servers.add_runner(2, None);
        assert_eq!(gate_processes(&client), [first]);

        servers.kill_machine("runner-1");
        assert!(!gate_processes(&client).contains(&first));
        Dev::kill(wait_for_gate(&client));
        servers.restart("runner-1");
        let build = client.ended_build(&id);
        let runners: Vec<_> = build["attempts"]
            .as_array()
            .unwrap()
            .iter()
            .map(|attempt| attempt["runner"].clone())
            .collect();
        assert!(
            build["state"] == "ready-to-deploy" && runners == ["runner-1", "runner-2"],
            "{build:#}"
        );
        assert_eq!(client.get("/v1/releases?pipeline=slow")["items"].as_array().unwrap().len(), 1);
    });
}

#[test]
fn leader_with_a_full_disk_steps_aside_and_returns_with_space() {
    row(Setup { disk: Some("1g"), ..Setup::fleet() }, |work, servers| {
        let leader = begin_work(work);
        let others = servers.others(leader);
        servers.fill_disk(leader);
        work.assert_right_endings(servers.leader_among(&others));
        servers.wait_until("the server says why", |_| servers.log(leader).contains("disk is full"));
        servers.free_disk(leader);
        servers.wait_ready(leader);
    });
}

/// The verdicts of the second rollout of the first pipeline.
fn verdicts(client: &Client) -> Vec<Value> {
    let rollouts = client.get("/v1/rollouts?pipeline=shop");
    let [newest, _] = &rollouts["items"].as_array().unwrap()[..] else { return Vec::new() };
    client.get(&format!("/v1/rollouts/{}", newest["id"].as_str().unwrap()))["verdicts"]
        .as_array()
        .unwrap()
        .clone()
}

#[test]
fn jumps_of_the_leaders_clock_shorten_no_bake_revive_no_token_and_delete_nothing() {
    row(Setup::fleet(), |work, servers| {
        let leader = servers.leader();
        let jumping = servers.at(leader);
        let steady = servers.at(servers.others(leader)[0]);
        let secret = jumping.create_token(&["brief", "--role", "viewer", "--lifetime", "1s"]);
        let bearer = || {
            [(reqwest::header::AUTHORIZATION, format!("Bearer {secret}").parse().unwrap())]
                .into_iter()
                .collect()
        };
        let status = || {
            jumping
                .request(Method::GET, "/v1/whoami", |request| request.headers(bearer()))
                .unwrap()
                .0
        };
        steady.ok(&["env", "edit", "production", "--min-bake", "6s"]);
        let mut before_bake = Instant::now();
        work.push(0, leader, Version::Good);
        servers.wait_until("the first wave bakes", |_| {
            let asked = Instant::now();
            work.register.read_until_answered(&steady);
            let bakes = !verdicts(&steady).is_empty();
            before_bake = if bakes { before_bake } else { asked };
            bakes
        });
        servers.wait_until("the token has expired", |_| status() == 401);

        for jump in CLOCK_JUMPS_MS {
            servers.set_clock(leader, jump);
            work.register.write_until_acknowledged(&steady);
            assert_eq!(status(), 401, "an expired token, with a clock that is {jump} ms ahead");
        }
        servers.wait_until("the bake is judged", |_| verdicts(&steady).len() > 1);
        assert!(
            before_bake.elapsed() >= Duration::from_secs(6),
            "baked for {:?} at most",
            before_bake.elapsed()
        );
        let ahead = verdicts(&steady)[1]["at"]
            .as_u64()
            .unwrap()
            .saturating_sub(swell_system::clock::unix_ms());
        assert!(ahead < 3_600_000, "one clock moved the cluster's time by {ahead} ms");
        servers.set_clock(leader, 0);
        work.assert_right_ending(0, leader);
        for release in steady.get("/v1/releases")["items"].as_array().unwrap() {
            steady
                .get(&format!("/v1/artifacts/{}/manifest", release["artifact"].as_str().unwrap()));
        }
    });
}
