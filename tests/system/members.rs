//! Tests that servers can join, lead, move, leave and be replaced, and restart one by one under
//! load.

use std::{
    process::Command,
    sync::{Mutex, mpsc},
};

use reqwest::Method;
use serde_json::{Value, json};

use crate::{
    harness::{SWELL, require_root, text},
    pusher::{Pusher, Version, host},
    servers::{Servers, Setup},
    traffic::Traffic,
};

fn members(servers: &Servers, at: u64) -> Vec<Value> {
    servers.at(at).get("/v1/cluster/servers")["servers"].as_array().unwrap().clone()
}

/// Waits until the server `at` reports that the members are exactly the healthy voters `ids`.
#[track_caller]
fn wait_for_voters(servers: &Servers, at: u64, ids: &[u64]) {
    servers.wait_until(&format!("{ids:?} are the members, and healthy"), |_| {
        let voter = |member: &Value| {
            if member["healthy"] == true && member["state"] == "voter" {
                member["id"].as_u64()
            } else {
                None
            }
        };
        members(servers, at).iter().map(voter).eq(ids.iter().copied().map(Some))
    });
}

#[track_caller]
fn assert_says(said: &str, words: &[&str]) {
    assert!(words.iter().all(|word| said.contains(word)), "not all of {words:?} in:\n{said}");
}

#[track_caller]
fn assert_refuses(command: &mut Command, words: &[&str]) {
    let output = command.output().unwrap();
    assert_says(&text(&output.stderr), words);
    assert_eq!(output.status.code(), Some(2));
}

#[track_caller]
fn assert_ends_as_removed(servers: &Servers, server: u64) {
    assert_eq!(servers.wait_exit(server).code(), Some(2));
    assert_says(&servers.log(server), &["was removed from its cluster"]);
}

/// The command of `server` without the arguments that begin with `dropped`.
fn changed(servers: &Servers, server: u64, dropped: &str) -> Command {
    let usual = servers.server_command(server);
    let mut command = Command::new(SWELL);
    command.args(usual.get_args().filter(|word| !word.to_string_lossy().starts_with(dropped)));
    command.envs(usual.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command
}

#[test]
fn cluster_grows_through_crashes_and_follows_a_server_that_moves() {
    let servers = Servers::start(Setup { servers: 1, ..Setup::default() });
    assert_refuses(
        &mut servers.server_command(2),
        &["belongs to no cluster", "--join", "swell cluster init"],
    );
    assert_says(&servers.at(1).fails(&["cluster", "leave", "--force"], 7), &["only voter"]);

    let mut init = servers.command(9, &["cluster", "init"]);
    servers.inject(9, "founding::recorded", 1);
    assert_eq!(init.output().unwrap().status.code(), None);
    assert_refuses(&mut servers.server_command(9), &["was interrupted"]);
    assert!(init.output().unwrap().status.success());
    assert_refuses(&mut init, &["belongs to a cluster already"]);

    // The joining server dies when it has an identity but no log. The leader dies when Raft counts
    // the new server as a voter, but the state still lists it as a learner.
    let mut join = servers.server_command(2);
    join.args(["--join", &servers.join_token(&["--role", "server"])]);
    servers.inject(2, "member::joined", 1);
    servers.inject(1, "membership::promoted", 1);
    servers.spawn(2, join);
    for server in [2, 1] {
        assert_eq!(servers.wait_exit(server).code(), None);
        servers.restart(server);
    }
    servers.wait_ready(1);
    wait_for_voters(&servers, 1, &[1, 2]);

    servers.kill(2);
    servers.kill(1);
    servers.restart(1);
    servers.wait_until("it answers without a leader", |_| {
        servers.at(1).try_get("/v1/cluster").is_some()
    });
    assert_says(
        &servers.at(1).fails(&["cluster", "status"], 9),
        &["does not answer", "1 of 2 voters", "swell cluster recover"],
    );

    // The cluster needs the vote of server 2 to commit that server's new address.
    let mut moved = changed(&servers, 2, "--peer-");
    let address = servers.peer(8).to_string();
    moved.args(["--peer-listen", &address]);
    servers.spawn(2, moved);
    servers.wait_until("the address is recorded", |_| {
        members(&servers, 1)[1]["peer_address"] == address
    });
    let mut third = servers.at(servers.add_server());
    wait_for_voters(&servers, 3, &[1, 2, 3]);
    third.admin_token_file = servers.data(3).join("tokens/admin");
    third.wait_until("it has an admin's token of its own", |third| {
        third.try_get("/v1/tokens").is_some()
    });
}

#[test]
fn servers_are_replaced_and_leave_but_never_at_the_cost_of_the_majority() {
    let servers = Servers::start(Setup::default());
    let first = servers.at(1);
    wait_for_voters(&servers, 1, &[1, 2, 3]);
    assert_says(&first.ok(&["cluster", "transfer-leader", "server-2"]), &["server 2 leads"]);
    servers.wait_until("it has led", |_| servers.log(2).contains("leadership began"));

    servers.kill(3);
    assert_says(
        &first.fails(&["cluster", "remove", "2"], 7),
        &["no majority", "server 3", "--force"],
    );
    assert_says(&first.fails(&["cluster", "leave"], 7), &["no majority"]);
    assert_says(&first.fails(&["cluster", "transfer-leader", "3"], 7), &["cannot lead"]);
    assert_says(&first.fails(&["doctor"], 1), &["server 3 (server-3) does not answer"]);

    std::fs::remove_dir_all(servers.data(3).join("raft")).unwrap();
    assert_refuses(&mut servers.server_command(3), &["has lost its log", "swell cluster remove 3"]);
    servers.empty(3);
    let token = servers.join_token(&["--role", "server"]);
    assert_refuses(servers.server_command(3).args(["--join", &token]), &["swell cluster remove 3"]);
    first.ok(&["cluster", "remove", "server-3"]);
    wait_for_voters(&servers, 1, &[1, 2]);
    servers.join(3);
    wait_for_voters(&servers, 1, &[1, 2, 4]);

    servers.inject(3, "survey::other_chain", 1);
    first.wait_until("the alarm is raised", |first| {
        first.get("/metrics").to_string().contains("swell_servers_diverged 1")
    });
    assert_says(
        &members(&servers, 1)[2].to_string(),
        &["has a different event history", "swell cluster remove 4"],
    );
    assert!(servers.stop(3).success());
    first.ok(&["cluster", "remove", "4"]);
    servers.restart(3);
    assert_ends_as_removed(&servers, 3);

    wait_for_voters(&servers, 1, &[1, 2]);
    let leader = servers.leader();
    let last = servers.others(leader)[0];
    servers.at(leader).ok(&["cluster", "leave"]);
    assert_ends_as_removed(&servers, leader);
    wait_for_voters(&servers, last, &[last]);
    servers.at(last).ok(&["repo", "create", "alone"]);
}

#[test]
fn server_is_not_removed_while_all_others_still_fetch_events() {
    let servers = Servers::start(Setup { servers: 2, ..Setup::default() });
    let first = servers.at(1);
    wait_for_voters(&servers, 1, &[1, 2]);
    servers.inject(2, "survey::fetching_events", 1);
    let (status, answer) =
        first.request(Method::DELETE, "/v1/cluster/servers/1", |request| request).unwrap();
    assert_eq!(status, 503, "{answer}");
    assert_says(&answer.to_string(), &["only copy of earlier events", "--force"]);
    servers.inject(2, "survey::fetching_events", 0);
    first.ok(&["cluster", "leave"]);
    assert_ends_as_removed(&servers, 1);
}

#[test]
fn leader_with_a_nearly_full_disk_steps_aside_and_returns() {
    require_root();
    let servers = Servers::start(Setup { disk: Some("512m"), ..Setup::default() });
    let full = servers.leader();
    let other = servers.others(full)[0];
    let data = servers.data(full);
    let filler = std::fs::File::create(data.join("filler")).unwrap();

    // Databases give back what they preallocated when they close, so the disk is filled repeatedly.
    let began = std::time::Instant::now();
    while !servers.log(full).contains("disk is full, stepping aside") {
        assert!(began.elapsed() < crate::client::WAIT_MAX, "it does not wait for space");
        let excess = swell_system::disk_space::of(&data).unwrap().free.saturating_sub(8 << 20);
        let length = filler.metadata().unwrap().len();
        nix::fcntl::posix_fallocate(&filler, length as i64, excess as i64).ok();
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    drop(filler);
    servers.at(other).ok(&["repo", "create", "meanwhile"]);
    assert_says(&json!(members(&servers, other)).to_string(), &["its disk is full"]);

    // It returns while the majority needs it, and then steps aside again.
    servers.kill(other);
    servers.wait_until("it returns", |_| servers.log(full).contains("returning with a full disk"));
    let leader = servers.leader_among(&servers.others(other));
    servers.at(leader).ok(&["repo", "create", "needed"]);
    servers.restart(other);
    servers.wait_until("it waits for space again", |_| {
        servers.log(full).matches("disk is full, stepping aside").count() > 1
    });

    servers.free_disk(full);
    wait_for_voters(&servers, other, &[1, 2, 3]);
    servers.assert_converged();
}

/// Writes to the server in `in_use` until `done` is closed, without retries. Returns the number of
/// writes.
fn write_until(servers: &Servers, in_use: &Mutex<u64>, done: &mpsc::Receiver<()>) -> usize {
    let mut written = 0;
    while done.recv_timeout(std::time::Duration::from_millis(20))
        == Err(mpsc::RecvTimeoutError::Timeout)
    {
        let server = in_use.lock().unwrap();
        let body = json!({ "name": format!("load-{written}") });
        let (status, answer) = servers
            .at(*server)
            .request(Method::POST, "/v1/repositories", |request| request.json(&body))
            .unwrap();
        assert_eq!(status, 201, "{answer}");
        written += 1;
    }
    written
}

#[test]
fn rolling_restart_fails_no_request_and_no_write() {
    require_root();
    let servers = &Servers::start(Setup::fleet());
    let first = servers.at(1);
    let mut pusher = Pusher::new(&first, "shop");
    pusher.push(&first, 1, Version::Good);
    pusher.assert_right_ending(&first, &[first.gateway]);
    let users = Traffic::start(first.gateway, &host("shop"), 1);
    let in_use = &Mutex::new(1);
    let written = std::thread::scope(|scope| {
        let (writing, done) = mpsc::channel();
        let writer = scope.spawn(move || write_until(servers, in_use, &done));
        pusher.push(&first, 2, Version::Good);
        for server in 1..=3_u64 {
            *in_use.lock().unwrap() = server % 3 + 1;
            assert!(servers.stop(server).success());
            servers.restart(server);
            servers.wait_ready(server);
            wait_for_voters(servers, server, &[1, 2, 3]);
        }
        pusher.assert_right_ending(&first, &[first.gateway]);
        drop(writing);
        writer.join().unwrap()
    });
    assert_eq!(users.stop().failures, Vec::<String>::new());
    pusher.assert_nothing_repeated(&first);
    assert!((1..=3_u64).any(|server| servers.log(server).contains("handed leadership over")));

    servers.assert_converged();
    assert!(written > 0);
    for number in 0..written {
        first.get(&format!("/v1/repositories/load-{number}"));
    }
}

#[test]
fn machines_two_protocol_versions_behind_are_refused_and_keep_serving() {
    require_root();
    let servers = &Servers::start(Setup { servers: 1, ..Setup::fleet() });
    let first = servers.at(1);
    let mut pusher = Pusher::new(&first, "shop");
    pusher.push(&first, 1, Version::Good);
    pusher.assert_right_ending(&first, &[first.gateway]);
    let users = Traffic::start(first.gateway, &host("shop"), 2);

    assert!(servers.stop(1).success());
    servers.inject(1, "session::further_versions", 2);
    servers.restart(1);

    let machines = ["runner-1", "web-1", "web-2", "web-3", "gateway"];
    let is_refused = |machine: &&str| servers.log(*machine).contains("of the session protocol");
    servers.wait_until("every machine is refused", |_| machines.iter().all(is_refused));
    let so_far = users.so_far().requests();
    servers.wait_until("users are still served", |_| users.so_far().requests() > so_far + 100);
    assert_eq!(users.stop().failures, Vec::<String>::new());
}

#[test]
fn server_without_a_majority_is_not_ready_until_it_has_one_again() {
    let servers = Servers::start(Setup::default());
    wait_for_voters(&servers, 1, &[1, 2, 3]);
    let last = servers.leader();
    let client = servers.at(last);
    let others = servers.others(last);
    for server in &others {
        servers.kill(*server);
    }
    client.wait_until("it is not ready", |client| {
        client.request(Method::GET, "/readyz", |request| request).unwrap().0 == 503
    });
    assert_says(&client.get("/metrics").to_string(), &["swell_leader_known 0"]);
    servers.restart(others[0]);
    servers.wait_ready(last);
}

#[test]
fn repeated_transfer_of_leadership_transfers_once() {
    let servers = Servers::start(Setup::default());
    wait_for_voters(&servers, 1, &[1, 2, 3]);
    let client = servers.at(1);
    let transfer = || {
        let repeatable = |request: reqwest::RequestBuilder| {
            request.header("idempotency-key", "transfer-once").json(&json!({}))
        };
        client.request(Method::POST, "/v1/cluster/leader", repeatable).unwrap()
    };

    let first = transfer();
    assert_eq!(first.0, 200, "{first:?}");
    wait_for_voters(&servers, 1, &[1, 2, 3]);
    assert_eq!(transfer(), first);
    assert_eq!(first.1["leader"], servers.id(servers.leader()));
}
