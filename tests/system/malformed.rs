//! Sends malformed bytes, generated from a seed, to both ports of a server: instead of the TLS
//! handshake, as a certificate within it, and after it. Set `SEED` and `ROUNDS` to try other
//! inputs.

use std::{
    io::{self, Write as _},
    net::{Shutdown, SocketAddr, TcpStream},
    sync::Arc,
    time::Duration,
};

use fastrand::Rng;
use reqwest::Method;
use rustls::{ClientConfig, ClientConnection, sign::SingleCertAndKey};
use swell_security::{JoinToken, MachineKey, ServerIdentity};

use crate::{
    identities::{ask, join, server_identity},
    servers::{Servers, Setup},
};

/// The preface of HTTP/2, its settings, and `GET /`.
const HTTP2: &[u8] =
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x03\x01\x05\0\0\0\x01\x82\x87\x84";
const UPGRADE: &[u8] =
    b"GET /v1/agents/session HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\
    Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
/// A binary frame of a WebSocket with `{"Hello": {}}`.
const FRAME: &[u8] = b"\x82\x88\0\0\0\0\x81\xa5Hello\x80";
/// A message of the peer port with `{"term": 1}`.
const MESSAGE: &[u8] = b"\0\0\0\x07\x81\xa4term\x01";
const APPLICANT: &[u8] = br#"{"agent":{"name":"web","region":null,"zone":"a","labels":{"role":"web"},"address":"127.0.0.1"}}"#;

/// Changes, cuts or lengthens `bytes` in a few places.
fn mutated(random: &mut Rng, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..random.usize(1..4) {
        let at = random.usize(..bytes.len());
        match random.u8(..8) {
            0 => bytes.truncate(at + 1),
            1 => drop(bytes.splice(at..at, (0..random.usize(..20_000)).map(|_| random.u8(..)))),
            2 => bytes[at] = 0xff,
            _ => bytes[at] ^= 1 << random.u8(..8),
        }
    }
    bytes
}

fn connect(to: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(to).unwrap();
    socket.set_nodelay(true).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    socket
}

/// Sends the last bytes, and waits until the server closes its side too.
fn finish(mut socket: TcpStream, bytes: &[u8]) {
    socket.write_all(bytes).ok();
    socket.shutdown(Shutdown::Write).ok();
    let ended = io::copy(&mut socket, &mut io::sink());
    assert!(
        !ended.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock),
        "the server keeps the connection"
    );
}

fn client(tls: &ClientConfig, protocol: &str) -> ClientConnection {
    let mut tls = tls.clone();
    tls.alpn_protocols = vec![protocol.into()];
    ClientConnection::new(Arc::new(tls), "localhost".try_into().unwrap()).unwrap()
}

/// Completes the handshake, then sends `encrypted` within TLS and `raw` below it.
fn send(to: SocketAddr, mut client: ClientConnection, encrypted: &[u8], raw: &[u8]) {
    let mut socket = connect(to);
    client.complete_io(&mut socket).unwrap();
    rustls::Stream::new(&mut client, &mut socket).write_all(encrypted).ok();
    finish(socket, raw);
}

fn with_mutated_certificate(random: &mut Rng, tls: &ClientConfig) -> ClientConfig {
    let mut own = Arc::unwrap_or_clone(tls.client_auth_cert_resolver.resolve(&[], &[]).unwrap());
    let which = random.usize(..own.cert.len());
    own.cert[which] = mutated(random, &own.cert[which]).into();
    let mut tls = tls.clone();
    tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(own));
    tls
}

/// Asserts that a request succeeds on `connection`, which stays open.
fn assert_served(connection: &mut (impl io::Read + io::Write)) {
    connection.write_all(b"HEAD /v1/whoami HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    let mut head = Vec::new();
    let mut byte = [0];
    while !head.ends_with(b"\r\n\r\n") {
        connection.read_exact(&mut byte).unwrap();
        head.extend(byte);
    }
    assert!(head.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&head));
}

#[test]
fn malformed_bytes_end_only_their_own_connection() {
    let setting = |variable: &str, default: u64| {
        std::env::var(variable).map_or(default, |text| text.parse().unwrap())
    };
    let random = &mut Rng::with_seed(setting("SEED", 1));
    let servers = Servers::start(Setup { servers: 2, ..Setup::default() });
    let api = servers.at(1).api;
    let peer = servers.peer(1);
    let own = server_identity(&servers, 1);
    let token: JoinToken = servers
        .join_token(&["--role=agent", "--uses=99999", "--zone=*", "--label=role=*"])
        .parse()
        .unwrap();
    let agent = join(&token, "fuzzer").client_config();
    let authority = own.first_authority().unwrap().unwrap();

    let server = ServerIdentity::certify_offline(
        &servers.data("fuzzer"),
        &authority,
        own.seal_key,
        9,
        own.generation,
    )
    .unwrap()
    .peer_configs()
    .1;

    let mut bystander = rustls::StreamOwned::new(client(&agent, "http/1.1"), connect(api));
    let mut hello = Vec::new();
    client(&agent, "h2").write_tls(&mut hello).unwrap();
    for _ in 0..setting("ROUNDS", 60) {
        assert_served(&mut bystander);
        for (port, tls) in [(api, &agent), (peer, &server)] {
            finish(connect(port), &mutated(random, &hello));
            finish(connect(port), &mutated(random, UPGRADE));
            ask(
                with_mutated_certificate(random, tls),
                port,
                Method::GET,
                "/v1/whoami",
                |request| request,
            );
            send(port, client(tls, "h2"), HTTP2, &mutated(random, &hello));
            send(port, client(tls, "h2"), &mutated(random, HTTP2), &[]);
        }

        send(api, client(&agent, "http/1.1"), &mutated(random, UPGRADE), &[]);
        send(api, client(&agent, "http/1.1"), &[UPGRADE, &mutated(random, FRAME)].concat(), &[]);
        send(peer, client(&server, "swell-consensus"), &mutated(random, HTTP2), &[]);
        send(peer, client(&server, "swell-mesh-3"), &mutated(random, MESSAGE), &[]);

        let method = random
            .choice(["/3/raft/vote", "/3/raft/append", "/3/raft/forward", "/3/raft/snapshot"])
            .unwrap();
        let answer = ask(server.clone(), peer, Method::POST, method, |request| {
            request.body(mutated(random, MESSAGE))
        });

        // On `/raft/append` the message only opens a replication stream. The malformed bytes then
        // count as its entries, so the status need not be 400.
        assert!(answer.starts_with("400") || method == "/3/raft/append", "{method}: {answer}");
        let joiner = MachineKey::in_memory().unwrap().client_config(token.authority).unwrap();
        let answer = ask(joiner, api, Method::POST, "/v1/join", |request| {
            request
                .bearer_auth(&token.secret)
                .header("content-type", "application/json")
                .body(mutated(random, APPLICANT))
        });
        assert!(!answer.starts_with("500"), "{answer}");
    }

    assert_served(&mut bystander);
    servers.at(2).ok(&["env", "create", "after"]);
    assert_eq!(servers.running(), [1, 2]);
    assert!(!servers.at(1).log().contains("panicked"));
}
