//! Tests attacks on joining and on certificates, and machines that come back after a rotation of
//! the CA.

use std::{net::SocketAddr, process::Command};

use reqwest::{Method, RequestBuilder};
use rustls::ClientConfig;
use serde_json::Value;
use swell_records::identity::Applicant;
use swell_security::{Identity, JoinToken, MachineKey, ServerIdentity};
use swell_values::{digest::Digest, ids::TokenId};

use crate::{
    harness::{WAIT_MAX, text},
    servers::{Servers, Setup},
};

const DAY_MS: i64 = 86_400_000;

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

/// Sends one request by HTTP/2 over `tls`. Returns status and body as one line, or the error.
pub fn ask(
    mut tls: ClientConfig,
    to: SocketAddr,
    method: Method,
    path: &str,
    complete: impl FnOnce(RequestBuilder) -> RequestBuilder,
) -> String {
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let answer: reqwest::Result<String> = block_on(async {
        let http = reqwest::Client::builder()
            .no_proxy()
            .timeout(WAIT_MAX)
            .tls_backend_preconfigured(tls)
            .build()?;
        let answer = complete(http.request(method, format!("https://{to}{path}"))).send().await?;
        Ok(format!("{} {}", answer.status().as_u16(), text(&answer.bytes().await?)))
    });
    answer.unwrap_or_else(|error| format!("{error:?}"))
}

fn whoami(tls: ClientConfig, to: SocketAddr) -> String {
    ask(tls, to, Method::GET, "/v1/whoami", |request| request)
}

/// Joins as the agent `name`, with a key in memory.
pub fn join(token: &JoinToken, name: &str) -> Identity {
    let applicant = Applicant::Agent {
        name: name.to_owned(),
        region: None,
        zone: None,
        labels: Default::default(),
        address: None,
    };
    block_on(swell_session::join(MachineKey::in_memory().unwrap(), token, applicant)).unwrap()
}

pub fn server_identity(servers: &Servers, server: u64) -> ServerIdentity {
    ServerIdentity::load(&servers.data(server)).unwrap().unwrap()
}

#[track_caller]
fn assert_has(said: String, part: &str) {
    assert!(said.contains(part), "`{part}` is not in: {said}");
}

#[track_caller]
fn wait_for_denial(servers: &Servers, reason: &str, request: &str) {
    let is_it = |event: &Value| {
        event["data"]["reason"] == reason
            && event["data"]["request"].as_str().unwrap().contains(request)
    };
    servers.at(1).wait_until(&format!("the audit has {reason} for {request}"), |client| {
        client.get("/v1/events?only=audit&limit=500")["items"].as_array().unwrap().iter().any(is_it)
    });
}

/// Starts an agent on the data directory of `machine`.
fn start_agent(servers: &Servers, machine: &str, arguments: &[&str]) {
    let mut command = servers
        .command(machine, &["agent", "--config=/dev/null", "--allow-unisolated", "--peer-port=0"]);
    command
        .arg("--service-data")
        .arg(servers.data("services"))
        .arg("--id-claims")
        .arg(servers.data("ids"))
        .args(arguments);
    servers.spawn(machine, command);
}

#[track_caller]
fn wait_for_log(servers: &Servers, machine: &str, part: &str) {
    servers.wait_until(&format!("{machine} is told `{part}`"), |_| {
        servers.exit(machine).is_some() || servers.log(machine).contains(part)
    });
    assert_has(servers.log(machine), part);
}

#[test]
fn wrong_joiners_and_claims_are_refused_told_why_and_recorded() {
    let servers = Servers::start(Setup { servers: 1, ..Setup::default() });
    let token = |more: &[&str]| servers.join_token(&[&["--role=agent"], more].concat());
    let expired = token(&["--ttl=1s"]);
    let once = token(&[]);
    let many = token(&["--uses=9", "--label=role=web"]);
    let revoked = token(&[]);
    let id = |token: &str| {
        TokenId::of(&swell_security::tokens::hash(token.split('.').next().unwrap())).to_string()
    };
    servers.at(1).ok(&["token", "revoke", &id(&revoked)]);
    start_agent(&servers, "web-1", &["--name=web-1", "--join", &once]);
    servers.at(1).wait_for_agents(1);
    servers.at(1).wait_until("the token has expired", |client| {
        client.get(&format!("/v1/tokens/{}", id(&expired)))["state"] == "expired"
    });
    let wrong = many.replacen("agent_", "agent_0", 1);
    let of_runner = servers.join_token(&["--role=runner"]);
    let attempts = [
        (
            &wrong,
            "--name=web-2",
            "join token does not belong to this cluster",
            "unknown-token",
            "/v1/join",
        ),
        (&expired, "--name=web-2", "has expired", "token-expired", "expired"),
        (&once, "--name=web-2", "is used up", "token-used-up", "used up"),
        (&revoked, "--name=web-2", "was revoked", "token-revoked", "/v1/join"),
        (
            &of_runner,
            "--name=web-2",
            "does not allow the role `agent`",
            "forbidden",
            "role `agent`",
        ),
        (&many, "--name=web-1", "belongs to another machine", "forbidden", "`web-1`"),
        (&many, "--label=role=db", "does not allow the label", "forbidden", "role=db"),
        (&many, "--zone=b", "does not allow the zone", "forbidden", "zone `b`"),
        (&many, "--address=192.0.2.7", "does not allow the address", "forbidden", "192.0.2.7"),
    ];
    for (token, claim, told, reason, request) in attempts {
        start_agent(&servers, "intruder", &[claim, "--join", token]);
        assert!(!servers.wait_exit("intruder").success());
        assert_has(servers.log("intruder"), told);
        wait_for_denial(&servers, reason, request);
    }
    assert!(!servers.at(1).log().contains("swell_agent_"), "a secret is in a log");
    assert_has(servers.at(1).ok(&["token", "ls", "join"]), "uses=9 labels=role=web");

    // Simulates a lost answer to the join. The used-up token still gets the same key its
    // certificate.
    servers.kill("web-1");
    std::fs::remove_file(servers.data("web-1").join("identity/credentials.json")).unwrap();
    start_agent(&servers, "web-1", &["--name=web-1", "--join", &once]);
    servers.wait_until("it has joined again", |_| {
        Identity::load(&servers.data("web-1")).unwrap().is_some()
    });
    for (claims, property) in [
        (["--name=web-1", "--label=role=db"], "labels"),
        (["--name=web-1", "--address=192.0.2.7"], "address"),
        (["--name=web-2", "--zone=default"], "name"),
    ] {
        start_agent(&servers, "web-1", &claims);
        wait_for_log(&servers, "web-1", &format!("grants {property}"));
        wait_for_denial(&servers, "forbidden", &format!("session with {property}"));
    }
}

#[test]
fn wrong_certificates_are_refused_on_both_ports_told_why_and_recorded() {
    let servers = Servers::start(Setup { servers: 2, ..Setup::default() });
    let api = servers.at(1).api;
    let peer = servers.peer(1);
    let own = server_identity(&servers, 1);
    let token = servers.join_token(&["--role=agent", "--uses=2"]);
    start_agent(&servers, "web-1", &["--name=web-1", "--join", &token]);
    let agent = join(&token.parse().unwrap(), "web-2");
    assert_has(whoami(agent.client_config(), servers.at(2).api), "web-2");

    let foreign = ServerIdentity::found(&servers.data("foreign"), 2).unwrap();
    assert_has(whoami(foreign.identity.client_config(), api), "UnknownIssuer");
    for tls in [foreign.peer_configs().1, own.peer_configs().1] {
        assert_has(
            whoami(tls, api),
            "does not belong to an agent, runner or gateway of this cluster",
        );
    }
    wait_for_denial(&servers, "unknown-certificate", "/v1/whoami");
    assert_has(
        ask(agent.client_config(), api, Method::GET, "/v1/runners/session", |request| request),
        "needs the role runner",
    );
    wait_for_denial(&servers, "forbidden", "/v1/runners/session");

    let authority = own.first_authority().unwrap().unwrap();
    let stale = ServerIdentity::certify_offline(
        &servers.data("stale"),
        &authority,
        own.seal_key.clone(),
        2,
        own.generation - 1,
    )
    .unwrap();
    let removed = server_identity(&servers, 2).peer_configs().1;
    let call = || ask(removed.clone(), peer, Method::GET, "/3/unknown", |request| request);
    assert_has(call(), "404");
    servers.at(1).ok(&["cluster", "remove", "2", "--force"]);
    servers.wait_until("server 2 is refused", |_| call().starts_with("403"));
    for (tls, told, reason) in [
        (foreign.peer_configs().1, "does not belong to this cluster", "unknown-certificate"),
        (agent.client_config(), "has the role agent", "forbidden"),
        (stale.peer_configs().1, "server 2 is of generation", "other-generation"),
        (removed, "server 2 was removed", "token-revoked"),
    ] {
        assert_has(whoami(tls, peer), told);
        wait_for_denial(&servers, reason, told);
    }

    servers.at(1).wait_for_agents(1);
    let certificate = servers.data("web-1").join("identity/certificate.pem");
    let serial = text(
        &Command::new("openssl")
            .args(["x509", "-noout", "-serial", "-in"])
            .arg(certificate)
            .output()
            .unwrap()
            .stdout,
    );
    servers.at(1).ok(&["token", "revoke", serial.trim().trim_start_matches("serial=")]);
    wait_for_log(&servers, "web-1", "was revoked");
    let revoked = Identity::load(&servers.data("web-1")).unwrap().unwrap();
    assert_has(
        ask(revoked.client_config(), api, Method::POST, "/v1/renew", |request| request),
        "was revoked",
    );
    wait_for_denial(&servers, "token-revoked", "/v1/renew");
    assert_has(whoami(agent.client_config(), api), "200");
}

#[test]
fn machines_that_missed_two_rotations_return_after_all_were_off_for_40_days() {
    let servers = Servers::start(Setup::default());
    let token = servers.join_token(&["--role=agent", "--uses=2", "--ttl=60d"]);
    start_agent(&servers, "web-1", &["--name=web-1", "--join", &token]);
    servers.at(1).wait_for_agents(1);
    servers.kill("web-1");
    // Server 3 is silent during the first rotation, and refuses connections during the second.
    servers.pause(3);
    for _ in 0..2 {
        let rotated = servers.at(1).swell(&["cluster", "ca", "rotate"]);
        let warnings = text(&rotated.stderr);
        assert!(rotated.status.success() && !warnings.contains("server 2"), "{warnings}");
        assert_has(warnings, "server 3 (server-3) may still trust the former CA");
        servers.kill(3);
    }
    let authority: Digest =
        servers.at(1).get("/v1/cluster/ca")["hash"].as_str().unwrap().parse().unwrap();
    let root = servers.data("ca.pem");
    assert_ne!(server_identity(&servers, 3).identity.authority(), authority);
    std::fs::write(&root, servers.at(1).ok(&["cluster", "ca", "show", "--pem"])).unwrap();
    for root in [root, servers.data("web-1").join("identity/ca.pem")] {
        let url = format!("https://{}/livez", servers.at(1).api);
        let curl = Command::new("curl")
            .args(["-fsS", "--noproxy", "*", &url, "--cacert"])
            .arg(root)
            .output()
            .unwrap();
        assert!(curl.status.success(), "{}", text(&curl.stderr));
    }

    // With server 2 down, there is a majority only if servers 1 and 3 accept each other's
    // certificates.
    servers.kill(1);
    servers.kill(2);
    for process in ["server-1", "server-3", "web-1"] {
        servers.set_clock(process, 40 * DAY_MS);
        servers.restart(process);
    }
    for process in ["server-3", "web-1"] {
        servers.wait_until(&format!("{process} has the new CA"), |_| {
            Identity::load(&servers.data(process)).unwrap().unwrap().authority() == authority
        });
    }
    start_agent(&servers, "web-2", &["--name=web-2", "--join", &token]);
    wait_for_log(&servers, "web-2", "before the CA was rotated");
    assert_eq!(
        join(&servers.join_token(&["--role=agent"]).parse().unwrap(), "web-3").authority(),
        authority
    );
    servers.at(3).wait_for_agents(1);

    let before = server_identity(&servers, 1).identity.credentials();
    servers.set_clock(1, 41 * DAY_MS);
    servers.wait_until("the server has renewed after a day", |_| {
        server_identity(&servers, 1).identity.credentials() != before
    });
}
