//! Tests that work continues when a server dies or is cut off, no matter which servers the runner,
//! agents, gateway and readers are connected to.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    process::{Child, Stdio},
};

use crate::{
    client::WAIT_MAX,
    harness::{Client, Dev, copy, require_root},
    pusher::{Pusher, Version},
    runners::{assert_built_once, gate, push_build, wait_for_gate},
    servers::{Servers, Setup},
    traffic::Traffic,
};

/// Starts a runner, a gateway and agents that connect to the given servers, and deploys the first
/// version of `shop`.
fn deploy(servers: &Servers, runner: u64, gateway: u64, agents: [u64; 3]) -> Pusher {
    let client = servers.at(runner);
    servers.add_runner(1, Some(runner));
    servers.add_gateway(Some(gateway));
    for (number, server) in (1..).zip(agents) {
        servers.add_agent(number, Some(server));
    }
    client.ok(&["env", "create", "production"]);
    client.wait_for_agents(3);

    let mut pusher = Pusher::new(&client, "shop");
    pusher.push(&client, 1, Version::Good);
    pusher.assert_right_ending(&client, &[client.gateway]);
    assert!(
        servers.log(runner).contains("runner connected")
            && servers.log(gateway).contains("gateway connected")
    );
    pusher
}

/// Counts the instances of `shop` that logged their start, and those that logged their stop.
fn started_and_stopped(client: &Client) -> (usize, usize) {
    let output = client.ok(&["logs", "shop"]);
    (output.matches("listens on").count(), output.matches("and stops").count())
}

/// Asks for the stream of events, and returns the answer's status with the connection.
fn follow_events(client: &Client, token: &str) -> EventStream {
    let mut stream = TcpStream::connect(client.api).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    write!(
        stream,
        "GET /v1/events HTTP/1.1\r\nHost: swell\r\nAccept: text/event-stream\r\nAuthorization: Bearer {token}\r\n\r\n"
    )
    .unwrap();
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    stream.read_line(&mut line).unwrap();
    EventStream { status: line.split(' ').nth(1).unwrap().parse().unwrap(), stream }
}

/// A response of which only the status line has been read.
struct EventStream {
    status: u16,
    stream: BufReader<TcpStream>,
}

#[track_caller]
fn assert_ends(client: &Client, events: EventStream) {
    let EventStream { status, mut stream } = events;
    assert_eq!(status, 200);
    client.wait_until("the stream of events has ended", |_| {
        !matches!(stream.read(&mut [0; 65536]), Ok(1..))
    });
}

/// Starts a second machine with the identity of `name`, and waits until `server` refuses it.
fn assert_copy_is_refused(servers: &Servers, name: &str, arguments: &[&str], server: u64) {
    let second = format!("copy-of-{name}");
    let second = second.as_str();
    copy(&servers.data(name).join("identity"), &servers.data(second).join("identity"));
    let mut command = servers.command(second, arguments);
    command
        .args(["--config", "/dev/null", "--server", &servers.at(server).api.to_string()])
        .env("SWELL_NAME", name);
    servers.spawn(second, command);
    servers.wait_until("the copy is refused", |_| {
        assert_eq!(servers.exit(second), None, "{}", servers.log(second));
        servers.log(server).lines().any(|line| line.contains("NameInUse") && line.contains(name))
    });
    servers.kill(second);
}

/// Asserts that no target was declared lost or joined again, and that no gateway's grace period ran
/// out.
fn assert_nobody_was_given_up(client: &Client, targets_before: &[u64]) {
    assert_eq!(target_revisions(client), targets_before);
    for sign in ["targets declared lost", "departures no longer wait"] {
        assert!(!client.log().contains(sign), "{sign}");
    }
}

fn target_revisions(client: &Client) -> Vec<u64> {
    (1..=3)
        .map(|number| {
            client.get(&format!("/v1/targets/web-{number}"))["revision"].as_u64().unwrap()
        })
        .collect()
}

/// The number of TCP ports on which `server` listens.
fn listening_ports(servers: &Servers, server: u64) -> usize {
    let pid =
        servers.at(server).processes(&[&format!("--peer-listen={}", servers.peer(server))])[0];
    let files: Vec<_> = fs::read_dir(format!("/proc/{pid}/fd"))
        .unwrap()
        .flatten()
        .flat_map(|file| fs::read_link(file.path()))
        .collect();
    let tables = ["tcp", "tcp6"]
        .map(|table| fs::read_to_string(format!("/proc/net/{table}")).unwrap_or_default())
        .concat();
    let listening = tables
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>())
        .filter(|fields| fields[3] == "0A");
    listening.filter(|fields| files.contains(&format!("socket:[{}]", fields[9]).into())).count()
}

/// A running `swell logs --follow`, stopped on drop.
struct LogReader(Child);

impl Drop for LogReader {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

#[test]
fn build_and_rollout_end_once_and_users_notice_nothing_though_the_leader_is_killed_in_each() {
    require_root();
    let servers = Servers::start(Setup::default());
    let leader = servers.leader();
    let [first, second] = servers.others(leader)[..] else { panic!("not three servers") };
    let mut pusher = deploy(&servers, first, first, [second; 3]);
    let client = servers.at(second);
    let users = Traffic::start(client.gateway, &pusher.host, 2);
    let targets = target_revisions(&client);
    assert_eq!(
        started_and_stopped(&servers.at(first)),
        (3, 0),
        "services' output is read through the agents' server"
    );

    client.wait_until("the mesh has no port beside those of API and peers", |_| {
        listening_ports(&servers, first) == 2
    });
    assert_copy_is_refused(&servers, "runner-1", &["runner"], second);
    let ports = format!("--ports={}-{}", client.first_port + 900, client.first_port + 999);
    let [service_data, ids] = ["service-data", "id-claims"]
        .map(|flag| format!("--{flag}={}/{flag}", client.data().display()));
    assert_copy_is_refused(&servers, "web-1", &["agent", &ports, &service_data, &ids], first);
    let events = follow_events(&client, &client.create_token(&["eve", "--role", "viewer"]));
    servers.at(leader).ok(&["token", "revoke", "eve"]);
    assert_ends(&client, events);

    let id = push_build(
        &client,
        "long",
        &format!("run = \"seq 40000; {} || seq 40001 40002\"", gate(&client)),
    );
    let waiting = wait_for_gate(&client);
    let mut reader = LogReader(
        client.command().args(["logs", &id, "--follow"]).stdout(Stdio::piped()).spawn().unwrap(),
    );
    let mut numbers = BufReader::new(reader.0.stdout.take().unwrap())
        .lines()
        .filter_map(|line| line.unwrap().parse::<u32>().ok());
    assert!(
        numbers.by_ref().take(40_000).eq(1..=40_000),
        "the live log comes through the runner's server"
    );
    servers.kill(leader);
    servers.leader();
    Dev::kill(waiting);
    assert_eq!(numbers.collect::<Vec<_>>(), [40_001, 40_002]);
    assert_built_once(&client, &id);
    assert_eq!(
        servers.log(second).matches("agent connected").count(),
        3,
        "an election ends no session"
    );
    servers.restart(leader);
    servers.wait_ready(leader);

    pusher.push(&client, 2, Version::Good);
    client.wait_until("users see the canary", |_| {
        users.so_far().pages.keys().any(|page| page.starts_with("hello 2 "))
    });
    servers.kill(servers.leader());
    let client = servers.at(servers.leader());
    pusher.assert_right_ending(&client, &[client.gateway]);
    client.wait_until("the old instances have drained", |client| {
        started_and_stopped(client) == (6, 3)
    });
    assert_eq!(users.stop().failures, Vec::<String>::new());
    assert_nobody_was_given_up(&client, &targets);
}

#[test]
fn server_that_is_cut_off_sends_everybody_away_and_instances_wait_for_its_gateway() {
    require_root();
    let servers = Servers::start(Setup { links: true, ..Setup::default() });
    let cut_off = servers.leader();
    let majority = servers.others(cut_off);
    deploy(&servers, majority[0], cut_off, [majority[0], majority[1], cut_off]);
    let client = servers.at(majority[0]);
    let minority = servers.at(cut_off);
    let token = client.token("admin");
    let targets = target_revisions(&client);
    let events = follow_events(&minority, &token);

    // While paused, the gateway and the agent cannot move to another server.
    servers.pause("gateway");
    servers.pause("web-3");
    servers.links().isolate(cut_off);
    servers.leader_among(&majority);
    client.ok(&["restart", "shop", "--target", "web-1", "--detach"]);
    assert_ends(&minority, events);
    assert_eq!(follow_events(&minority, &token).status, 503);
    client.wait_until("the agent of the silent server is away", |client| {
        client.get("/v1/targets/web-3")["state"] == "disconnected"
    });
    servers.resume("web-3");
    client.wait_for_agents(3);
    client.wait_until("the new instance runs", |client| started_and_stopped(client).0 == 4);
    assert_eq!(
        started_and_stopped(&client),
        (4, 0),
        "the gateway still routes to the old instance"
    );
    servers.resume("gateway");
    client
        .wait_until("the old instance has drained", |client| started_and_stopped(client) == (4, 1));

    servers.links().heal();
    minority.wait_until("the server serves streams again", |minority| {
        follow_events(minority, &token).status == 200
    });
    minority.wait_until("it finds all agents", |minority| started_and_stopped(minority) == (4, 1));
    assert_nobody_was_given_up(&client, &targets);
}
