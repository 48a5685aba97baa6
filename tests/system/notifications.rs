//! Tests webhooks from the receiver's side, across a crash of the server.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    process::Command,
    sync::mpsc,
};

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::{
    harness::{Repo, WAIT_MAX, example, require_root, text},
    lone_server::LoneServer,
};

/// The signing key. The next constant is the same key in the format of its file.
const KEY: &str = "abcabcabcabcabcabcabcabc";
pub const SECRET: &str = "whsec_YWJjYWJjYWJjYWJjYWJjYWJjYWJjYWJj";

/// A message as it arrived.
#[derive(Debug, PartialEq)]
pub struct Delivery {
    pub id: String,
    pub body: Value,
}

/// Reads a request, verifies its signature with another implementation, and answers `status`.
pub fn receive(stream: &TcpStream, status: u16) -> Delivery {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().skip(1).map(Result::unwrap);
    let headers: BTreeMap<String, String> = lines
        .map_while(|line| line.split_once(": ").map(|(name, value)| (name.into(), value.into())))
        .collect();
    let body =
        std::io::read_to_string(reader.by_ref().take(headers["content-length"].parse().unwrap()))
            .unwrap();
    reader
        .into_inner()
        .write_all(
            format!("HTTP/1.1 {status} -\r\nlocation: /\r\ncontent-length: 0\r\n\r\n").as_bytes(),
        )
        .unwrap();

    let signed = format!("{}.{}.{body}", headers["webhook-id"], headers["webhook-timestamp"]);
    let script = "print 'v1,', Digest::SHA::hmac_sha256_base64($ARGV[0], $ARGV[1]), '='";
    let expected =
        Command::new("perl").args(["-MDigest::SHA", "-e", script, &signed, KEY]).output().unwrap();
    assert_eq!(headers["webhook-signature"], text(&expected.stdout));
    Delivery { id: headers["webhook-id"].clone(), body: serde_json::from_str(&body).unwrap() }
}

#[test]
fn failed_builds_reach_a_receiver_across_a_crash_while_another_never_answers() {
    require_root();
    let [silent, chat] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, SECRET).unwrap();
    let webhooks = [("silent", &silent), ("chat", &chat)].map(|(name, listener)| {
        let address = listener.local_addr().unwrap();
        let file = secret.path().display();
        format!(
            "[[webhook]]\nname = '{name}'\nurl = 'http://{address}/hush'\nsecret_file = '{file}'\n"
        )
    });
    let mut server = LoneServer::start(&format!("runner = true\n{}", webhooks.concat()));
    let (accepted, connections) = mpsc::sync_channel(100);
    std::thread::spawn(move || {
        chat.incoming().flatten().try_for_each(|stream| accepted.send(stream))
    });
    let next = |status| receive(&connections.recv_timeout(WAIT_MAX).unwrap(), status);

    server.ok(&["repo", "create", "shop"]);
    server.ok(&["pipeline", "create", "shop", "--repo", "shop"]);
    let repo = Repo::of(server.folder.path(), "shop", &example("hello"));
    repo.write("swell.toml", "[build]\nrun = 'exit 7'\n[package]\nrun = 'true'\n")
        .commit("break it");
    repo.git(&[
        "push",
        &format!("http://admin:{}@{}/git/shop", server.token(), server.api),
        "main",
    ]);
    let first = next(500);
    assert_eq!(
        (&first.body["type"], &first.body["data"]["events"][0]["subject"]),
        (&"failed_build".into(), &"build/b1".into())
    );
    assert_eq!(next(302), first, "a retry");
    server.wait_for_log("the receiver answered 302");
    for build in ["b1", "b2"] {
        let output = server.command().args(["retry", build]).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{}", text(&output.stderr));
    }
    assert!(!server.log().contains("hush"), "{}", server.log());

    server.end(Signal::SIGKILL);
    connections.try_iter().for_each(drop);
    server.resume();
    assert_eq!(next(204), first, "the same message, although more has happened since");
    let second = next(204);
    assert_ne!(second.id, first.id);
    assert_eq!(
        (&second.body["data"]["count"], &second.body["data"]["events"][0]["subject"]),
        (&2.into(), &"build/b2".into())
    );
}
