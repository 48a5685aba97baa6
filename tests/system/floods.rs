//! Tests clients that flood a server. The configured limits apply, the command line waits for its
//! turn, and the log stays quiet.

use std::{
    io::{Read as _, Write as _},
    net::{Shutdown, TcpStream},
};

use nix::sys::signal::Signal;

use crate::{harness::WAIT_MAX, lone_server::LoneServer};

fn send(server: &LoneServer, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(server.api).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    stream.write_all(bytes).unwrap();
    stream
}

/// A frame of HTTP/2.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, payload.len() as u8, kind, flags][..], &stream.to_be_bytes(), payload].concat()
}

#[test]
fn floods_are_limited_and_neither_they_nor_a_stop_alarm_the_log() {
    let mut server = LoneServer::start("token_rate = 1");
    let request =
        format!("GET /v1/pipelines HTTP/1.0\r\nauthorization: Bearer {}\r\n\r\n", server.token());
    let is_refused = || {
        std::io::read_to_string(send(&server, request.as_bytes()))
            .unwrap()
            .starts_with("HTTP/1.0 429")
    };
    assert!((0..500).any(|_| is_refused()));
    server.ok(&["repo", "create", "shop"]);

    let headers = 1;
    let reset = 3;
    let settings = 4;
    let ping = 6;
    let mut bytes =
        [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(settings, 0, 0, &[])].concat();
    for stream in (1..200).step_by(2) {
        // Sends an acknowledgment of a ping that was never sent, and a `GET /` that is canceled at
        // once.
        bytes.extend(frame(ping, 1, 0, &[7; 8]));
        bytes.extend(frame(headers, 5, stream, &[0x82, 0x86, 0x84]));
        bytes.extend(frame(reset, 0, stream, &8_u32.to_be_bytes()));
    }
    let mut stream = send(&server, &bytes);
    // The server may have reset the connection.
    stream.shutdown(Shutdown::Write).and_then(|()| stream.read_to_end(&mut Vec::new())).ok();

    server.end(Signal::SIGTERM);
    let log = server.log();
    assert!(!log.contains("WARN") && !log.contains("ERROR"), "{log}");
}
