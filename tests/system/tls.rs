//! Tests TLS on the API port. Machines and people reach the cluster through TLS alone, and fail
//! over when their server dies.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    path::PathBuf,
    process::{Child, Command},
};

use nix::sched::{CloneFlags, unshare};
use serde_json::Value;
use swell_security::{Identity, JoinToken, ServerIdentity};

use crate::{
    harness::{Client, Dev, Repo, SWELL, WAIT_MAX, example, git, require_root, text},
    pusher::{host, quick},
    runners::{assert_built_once, gate, wait_for_gate},
    servers::{Servers, Setup},
    traffic::ask,
};

const MACHINES: [&str; 3] = ["web-1", "runner-1", "gateway"];

/// A person who has only what `swell login` stored.
struct Person {
    client: Client,
    addr: String,
}

/// A running command that follows a stream of output. Killed when dropped.
struct Follower {
    child: Child,
    output: PathBuf,
}

impl Follower {
    fn lines(&self) -> Vec<Value> {
        fs::read_to_string(&self.output)
            .unwrap()
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect()
    }

    /// The lines of a log that are numbers.
    fn numbers(&self) -> Vec<u32> {
        let lines = self.lines();
        lines
            .iter()
            .filter_map(|line| line["text"].as_str())
            .flat_map(str::lines)
            .filter_map(|line| line.parse().ok())
            .collect()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

impl Person {
    fn command(&self, words: &str) -> Command {
        let mut command = self.client.command();
        command.env_remove("SWELL_TOKEN").env("SWELL_ADDR", &self.addr).args(words.split(' '));
        command
    }

    #[track_caller]
    fn runs(&self, words: &str, code: i32, says: &str) -> String {
        ends(self.command(words), code, says)
    }

    fn follows(&self, words: &str) -> Follower {
        let file = self.client.folder.path().join(words);
        let mut command = self.command(&format!("{words} --follow --json"));
        let child = command
            .stdout(fs::File::create(&file).unwrap())
            .stderr(self.client.open_log(words))
            .spawn()
            .unwrap();
        Follower { child, output: file }
    }

    /// Pushes to the first server with the git settings in `said`, the output of
    /// `swell repo create`.
    fn pushes(&self, repo: &Repo, said: &str) {
        let swell = format!("!HOME={} {SWELL}", self.client.folder.path().display());
        for setting in said.split('`').filter_map(|part| part.strip_prefix("git config ")) {
            let (key, value) = setting.split_once(' ').unwrap();
            repo.git(&["config", key, &value.trim_matches('\'').replace("!swell", &swell)]);
        }

        let url = said
            .split_whitespace()
            .find(|word| word.starts_with("https://") && word.contains("/git/"))
            .unwrap();
        self.client.wait_until("a push is taken", |_| {
            let output = git(&repo.path, &["push", url, "main"]);
            assert!(
                !["certificate", "Username"].iter().any(|word| text(&output.stderr).contains(word)),
                "{output:?}"
            );
            output.status.success()
        });
    }
}

#[track_caller]
fn ends(mut command: Command, code: i32, says: &str) -> String {
    let output = command.output().unwrap();
    let said = text(&output.stdout) + &text(&output.stderr);
    assert!(
        output.status.code() == Some(code) && said.contains(says),
        "{command:?}: {}: {said}",
        output.status
    );
    said
}

fn identity(servers: &Servers, process: &str) -> Identity {
    Identity::load(&servers.data(process)).unwrap().unwrap()
}

fn wait_until_served(client: &Client, version: &str) {
    let is_shown = |client: &Client| {
        ask(client.gateway, &host("shop"), "/").is_ok_and(|(_, page)| page.contains(version))
    };
    client.wait_until(&format!("the {version} version is served"), is_shown);
}

#[test]
fn machines_and_people_work_over_tls_and_move_to_servers_that_came_later() {
    require_root();
    let servers = Servers::start(Setup { servers: 1, agents: 1, ..Setup::fleet() });
    let first = servers.at(1);
    let second = servers.at(2);
    let addr = [1, 2, 3].map(|server| format!("https://{}", servers.at(server).api)).join(",");
    let ada = Person { client: first.clone(), addr };
    let hash = identity(&servers, "web-1").authority();
    assert!(first.ok(&["cluster", "ca", "show"]).contains(&hash.to_string()));
    ada.runs(&format!("login --token-file admin-token --ca-hash {hash}"), 0, "logged in");
    let events = ada.follows("events");
    let said = ada.runs(&format!("repo create shop --addr https://{}", first.api), 0, "sslCAInfo");
    ada.runs("pipeline create shop --repo shop", 0, "");
    let repo = Repo::of(first.folder.path(), "shop", &example("hello"));
    let counter = "\n[service.counter]\ncommand = ['/bin/sh', '-c', 'while echo $((n += 1)); do sleep 0.1; done']\n";
    let file = quick(&repo.path) + counter + "health = { min_healthy = '1s' }\n";
    repo.write("swell.toml", &file).write("VERSION", "first\n").commit("serve");
    ada.pushes(&repo, &said);
    assert_built_once(&first, &first.newest_build("shop", 0));
    servers.add_server();
    servers.add_server();
    assert_eq!(first.ended_rollout("shop", 0)["state"], "deployed");
    wait_until_served(&first, "first");

    let test = format!("[test]\nrun = 'seq 100; {} || seq 101 200'\n", gate(&first));
    repo.write("swell.toml", &(file.clone() + &test)).write("VERSION", "second\n").commit("wait");
    ada.pushes(&repo, &said);
    let build = first.newest_build("shop", 1);
    let waiting = wait_for_gate(&first);
    let built = ada.follows(&format!("logs {build}"));
    let counted = ada.follows("logs shop");
    first.wait_until("both logs are followed", |_| {
        built.numbers().len() == 100 && !counted.numbers().is_empty()
    });
    let known = |name: &str| {
        fs::read_to_string(servers.data(name).join("identity/servers"))
            .unwrap_or_default()
            .lines()
            .count()
    };
    first.wait_until("all machines know all servers", |_| MACHINES.map(known) == [3; 3]);

    servers.kill(1);
    let before = counted.numbers().len();
    second.wait_until("the log of the service goes on", |_| counted.numbers().len() > before + 20);
    assert!(
        counted.numbers().is_sorted_by(|one, next| one + 1 == *next),
        "{:?}",
        counted.numbers()
    );
    Dev::kill(waiting);
    assert_built_once(&second, &build);
    wait_until_served(&second, "second");
    second.wait_until("the log of the build ends", |_| built.numbers().contains(&200));
    assert!(built.numbers().into_iter().eq(1..=200), "{:?}", built.numbers());
    assert!(MACHINES.iter().all(|name| servers.exit(*name).is_none()));

    // The runner's join token is used up and names a dead server, and its certificate is due for
    // renewal.
    let old = identity(&servers, "runner-1").credentials().chain;
    servers.set_clock("runner-1", 2 * 86_400_000);
    servers.restart("runner-1");
    second.wait_until("the runner has renewed", |_| {
        identity(&servers, "runner-1").credentials().chain != old
    });
    repo.write("swell.toml", &file).commit("fetch from another server");
    repo.push_until_taken(&second, "shop");
    assert_built_once(&second, &second.newest_build("shop", 2));

    ada.runs("repo create last", 0, "");
    second.wait_until("the events go on", |_| {
        events.lines().iter().any(|event| event["subject"] == "repository/last")
    });
    let followed: Vec<Value> =
        events.lines().iter().filter_map(|event| event.get("seq").cloned()).collect();
    let path =
        format!("/v1/events?after={}&limit={}", followed[0].as_str().unwrap(), followed.len() - 1);
    second.wait_until("all that was followed is applied", |client| {
        client.get(&path)["items"][followed.len() - 2].is_object()
    });
    assert!(
        second.get(&path)["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|event| &event["seq"])
            .eq(&followed[1..])
    );
}

#[test]
fn api_port_serves_others_than_loopback_only_over_tls_with_the_right_certificate() {
    require_root();
    // This thread and its processes get their own network namespace, so that a non-loopback address
    // cannot reach another machine.
    let alone = std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        for words in ["link set lo up", "address add 192.0.2.1/32 dev lo"] {
            assert!(Command::new("ip").args(words.split(' ')).status().unwrap().success());
        }
        let servers = Servers::start(Setup { servers: 1, ..Setup::default() });
        try_the_port(&servers, &format!("192.0.2.1:{}", servers.at(1).api.port()));
    });
    alone.join().unwrap();
}

fn try_the_port(servers: &Servers, outside: &str) {
    // Another cluster's CA plays the part of a public CA.
    let public = ServerIdentity::found(&servers.data("public"), 1).unwrap();
    public.renew(&public.first_authority().unwrap().unwrap(), &["localhost".to_owned()]).unwrap();
    let server = |key: &str| {
        let files = [
            "--tls-cert=data/public/identity/certificate.pem",
            &format!("--tls-key=data/{key}/identity/key.pem"),
        ];
        servers.command(
            1,
            &[&["server", "--config=/dev/null", "--listen", outside][..], &files].concat(),
        )
    };
    servers.kill(1);
    ends(server("server-1"), 2, "belong together");
    servers.spawn(1, server("public"));
    // This asks on loopback, where the server listens too.
    servers.wait_ready(1);

    let answer = |request: &[u8]| {
        let mut stream = TcpStream::connect(outside).unwrap();
        let mut answer = Vec::new();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        stream.write_all(request).unwrap();
        stream.read_to_end(&mut answer).unwrap();
        text(&answer)
    };
    let refusal = answer(b"GET /livez HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    assert!(refusal.contains("tls_required") && refusal.contains("write https://"), "{refusal}");

    let at = |addr: String| Person { client: servers.at(1), addr };
    let whoami = |authority: &str| {
        format!("whoami --token-file admin-token --ca-file data/{authority}/identity/ca.pem")
    };
    let by_name = at(format!("https://localhost:{}", servers.at(1).api.port()));
    let by_address = at(format!("https://{outside}"));
    by_name.runs(&whoami("public"), 0, "admin");
    by_name.runs(&whoami("server-1"), 8, "swell login --ca-hash");
    by_address.runs(&whoami("server-1"), 0, "admin");
    by_address.runs(
        &format!("login --token-file admin-token --ca-hash {}", public.identity.authority()),
        8,
        "untrusted",
    );
    at(format!("http://{outside}")).runs(&whoami("server-1"), 2, "write https://");

    let token: JoinToken =
        servers.join_token(&["--role", "gateway", "--all-envs"]).parse().unwrap();
    let gateway = |more: &[&str]| {
        servers
            .command("gateway", &[&["gateway", "--all-envs", "--config=/dev/null"], more].concat())
    };
    let joining = |token: JoinToken| {
        gateway(&[
            "--server",
            by_name.addr.trim_start_matches("https://"),
            "--join",
            &token.to_string(),
        ])
    };
    ends(gateway(&[]), 2, "swell cluster token --role gateway");
    ends(gateway(&["--server", outside, "--token-file", "admin-token"]), 2, "is not on loopback");
    ends(
        joining(JoinToken { authority: public.identity.authority(), ..token.clone() }),
        2,
        "another cluster",
    );
    ends(
        joining(JoinToken { secret: "swell_wrong".to_owned(), ..token.clone() }),
        2,
        "refused this machine",
    );
    servers.spawn("gateway", joining(token));
    servers.wait_until("the gateway has a session", |servers| {
        servers.log("gateway").contains("session opened")
    });
}
