//! Tests of the gates' clients against real sockets on loopback.

use std::io::Write as _;

use reqwest::Url;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream},
    task::JoinHandle,
};

use super::*;
use swell_system::clock::unix_ms;

const ONE_NUMBER: &str =
    r#"{"status":"success","data":{"resultType":"scalar","result":[7,"0.5"]}}"#;

/// Answers one request with `answer`. The task returns the head of that request, and keeps the
/// connection open.
async fn serve(answer: String) -> (SocketAddr, JoinHandle<(String, TcpStream)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let task = tokio::spawn(async move {
        let mut stream = listener.accept().await.unwrap().0;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap().into());
        }
        // The client may leave before the end of a long answer.
        stream.write_all(answer.as_bytes()).await.ok();
        (head, stream)
    });
    (address, task)
}

fn answer(status: u16, body: &str) -> String {
    format!(
        "HTTP/1.1 {status} X\r\nlocation: /elsewhere\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn gates(url: String) -> Gates {
    Gates::open(Some(&PrometheusSettings { url, token_file: None })).unwrap()
}

fn failed(why: &str) -> Result<f64, QueryError> {
    Err(QueryError::Failed(why.to_owned()))
}

#[tokio::test]
async fn check_judges_the_status_without_waiting_for_the_body_or_following_a_redirect() {
    for (status, expected) in
        [(200, Ok(())), (302, Ok(())), (400, Err("status 400")), (503, Err("status 503"))]
    {
        let (address, server) = serve(answer(status, "unsent").replace("unsent", "")).await;
        assert_eq!(
            Gates::open(None).unwrap().check(address, "web.shop.production", "/ready?deep=1").await,
            expected.map_err(str::to_owned)
        );
        assert!(server.await.unwrap().0.starts_with("GET /ready?deep=1 HTTP/1.1\r\n"));
    }
}

#[tokio::test]
async fn path_of_a_check_cannot_name_another_host() {
    let (address, server) = serve(answer(200, "")).await;
    assert_eq!(
        Gates::open(None).unwrap().check(address, "web.shop.production", "@other.invalid/").await,
        Ok(())
    );
    assert!(server.await.unwrap().0.starts_with("GET /@other.invalid/ "));
}

#[tokio::test]
async fn closed_port_is_reported_without_the_url() {
    // Bound but not listening, so that no other test gets the port.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    let gates = gates(format!("http://ada:hush@{address}"));
    assert_eq!(
        gates.check(address, "web.shop.production", "/").await.unwrap_err(),
        "connection refused"
    );
    assert_eq!(gates.query("up", Millis(0)).await, failed("connection refused"));
}

#[tokio::test]
async fn silent_server_ends_in_a_timeout() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let gates = gates(format!("http://{address}"));
    let (check, query) = tokio::join!(
        gates.check(address, "web.shop.production", "/"),
        gates.query("up", Millis(0))
    );
    assert_eq!(check, Err("no answer within 5s".to_owned()));
    assert_eq!(query, failed("no answer within 10s"));
}

#[tokio::test]
async fn query_is_sent_below_the_prefix_with_its_time_and_the_current_token() {
    let (address, server) = serve(answer(200, ONE_NUMBER)).await;
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"first").unwrap();
    let settings = PrometheusSettings {
        url: format!("http://{address}/metrics/"),
        token_file: Some(file.path().into()),
    };
    let gates = Gates::open(Some(&settings)).unwrap();
    std::fs::write(&file, "second\n").unwrap();

    let query = r#"a{b=~"c&d#"} + 1"#;
    let before = unix_ms();
    assert_eq!(gates.query(query, Millis(60_000)).await, Ok(0.5));
    let head = server.await.unwrap().0;
    assert!(head.contains("authorization: Bearer second\r\n"), "{head}");

    let url = Url::parse(&format!("http://host{}", head.split(' ').nth(1).unwrap())).unwrap();
    let parameter = |name| url.query_pairs().find(|(key, _)| key == name).unwrap().1;
    assert_eq!(url.path(), "/metrics/api/v1/query");
    assert_eq!(&*parameter("query"), query);
    let at_ms: u64 = parameter("time").replace('.', "").parse().unwrap();
    assert!((before..=unix_ms()).contains(&(at_ms + 60_000)));
}

#[tokio::test]
async fn error_of_prometheus_is_quoted_short_and_without_credentials() {
    let error = format!("bad\nYWRhOmh1QHNo hu@sh {}", "é".repeat(500));
    let (address, server) =
        serve(answer(401, &json!({ "status": "error", "error": error }).to_string())).await;
    let result = gates(format!("http://ada:hu%40sh@{address}")).query("up", Millis(0)).await;
    assert_eq!(result, failed(&format!("status 401: bad *** *** {}", "é".repeat(138))));
    assert!(server.await.unwrap().0.contains("authorization: Basic YWRhOmh1QHNo\r\n"));
}

#[tokio::test]
async fn query_fails_on_a_redirect_an_oversized_answer_or_a_missing_setting() {
    let long = format!("{ONE_NUMBER}{}", " ".repeat(1 << 20));
    for (status, body, why) in [
        (307, ONE_NUMBER, "status 307"),
        (200, &long, "status 200 with an answer longer than 1 MiB"),
    ] {
        let (address, _server) = serve(answer(status, body)).await;
        assert_eq!(gates(format!("http://{address}")).query("up", Millis(0)).await, failed(why));
    }
    assert_eq!(
        Gates::open(None).unwrap().query("up", Millis(0)).await,
        Err(QueryError::NotConfigured)
    );
}

#[test]
fn wrong_settings_are_refused_without_showing_the_password() {
    for (url, token_file, words) in [
        ("ada:hush@host:9090", None, "not a valid URL"),
        ("http://ada:hush#@host", None, "not a valid URL"),
        ("http://ada:hush@host", Some("token"), "remove one"),
        ("http://host", Some("no-such-file"), "no-such-file is missing"),
    ] {
        let settings =
            PrometheusSettings { url: url.to_owned(), token_file: token_file.map(Into::into) };
        let error = Gates::open(Some(&settings)).err().unwrap();
        let shown = format!("{error} {error:?} {settings:?}");
        assert!(shown.contains(words) && !shown.contains("hush"), "{shown}");
    }
}
