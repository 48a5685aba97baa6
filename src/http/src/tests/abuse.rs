//! Tests a sender that sends too many requests, too many at once, or requests that cost the server
//! more than the sender. That sender is refused by name, and others are still served.

use std::num::NonZeroU32;

use futures::future::join_all;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::*;
use crate::{Limits, Quota, app::read_blocking};
use swell_records::{cluster::Cluster, command::ClusterAction};

/// Sends `request`, and returns everything that the server sends until it closes the connection.
async fn raw(server: &Server, request: &str) -> String {
    let mut stream = TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    // If the server leaves part of the request unread, it resets the connection after its response.
    timeout(SOON, stream.read_to_end(&mut answer)).await.unwrap().ok();
    String::from_utf8(answer).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn token_beyond_its_rate_is_refused_and_others_are_served() {
    let server = Server::with(Options {
        quota: Quota { rate: NonZeroU32::new(1), concurrency: None },
        ..Options::default()
    })
    .await;
    let answers = join_all(
        (0..50).map(|_| server.request(Method::GET, "/v1/pipelines", Role::Viewer).send()),
    )
    .await;
    let refused = answers
        .into_iter()
        .map(Result::unwrap)
        .find(|answer| answer.status() != StatusCode::OK)
        .unwrap();
    assert_eq!(refused.headers()["retry-after"], "1");
    assert_problem(StatusCode::TOO_MANY_REQUESTS, &refused.json().await.unwrap(), "rate_limited");
    server.pipeline("shop").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_of_one_token_leave_others_their_places() {
    let quota = Quota { rate: None, concurrency: NonZeroU32::new(64) };
    let limits = Limits { watches: 16, ..Limits::default() };
    let server = Server::with(Options { quota, limits, ..Options::default() }).await;
    let stream = |role| {
        server
            .request(Method::GET, "/v1/events?after=0.0", role)
            .header("accept", "text/event-stream")
            .send()
    };

    let streams = join_all((0..100).map(|_| stream(Role::Viewer))).await;
    let count =
        |status| streams.iter().flatten().filter(|answer| answer.status() == status).count();
    assert_eq!((count(StatusCode::OK), count(StatusCode::TOO_MANY_REQUESTS)), (4, 96));
    assert_eq!(stream(Role::Developer).await.unwrap().status(), StatusCode::OK);
    assert_eq!(server.get("/v1/pipelines").await.0, StatusCode::OK, "another class");

    drop(streams);
    timeout(SOON, async {
        while stream(Role::Viewer).await.unwrap().status() != StatusCode::OK {}
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn request_is_refused_for_its_hosts_its_head_or_its_chunks() {
    let server = Server::start().await;
    for hosts in ["", "host: a\r\nhost: b\r\n"] {
        let answer =
            raw(&server, &format!("GET /livez HTTP/1.1\r\n{hosts}connection: close\r\n\r\n")).await;
        assert!(
            answer.starts_with("HTTP/1.1 400") && answer.contains("`Host` headers"),
            "{answer}"
        );
    }
    assert!(
        raw(&server, "GET /livez HTTP/1.0\r\n\r\n").await.starts_with("HTTP/1.0 200"),
        "as load balancers ask"
    );
    let answer =
        raw(&server, &format!("GET /livez HTTP/1.1\r\nhost: a\r\nx: {}", "x".repeat(64 << 10)))
            .await;
    assert!(answer.starts_with("HTTP/1.1 431"), "{answer}");

    server.pipeline("shop").await;
    let import = format!("/v1/pipelines/shop/artifacts?commit={}&file_bytes=9999", "a".repeat(40));
    for path in ["/v1/pipelines", &import] {
        let token = server.token(Role::Developer);
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {token}\r\ntransfer-encoding: chunked\r\n\r\n"
        );
        let answer = raw(&server, &(head + &"1\r\n \r\n".repeat(1100))).await;
        assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("tiny_chunks"), "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stranger_holds_no_place_with_a_body_that_never_comes() {
    let server = Server::start().await;
    let answer = raw(
        &server,
        "GET /livez HTTP/1.1\r\nhost: a\r\nidempotency-key: k\r\ncontent-length: 9\r\n\r\n",
    )
    .await;
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cordon_without_a_reason_and_empty_blob_are_refused() {
    let server = rollouts::fleet_with(Options::default(), 2).await;
    let cordon = || server.request(Method::POST, "/v1/targets/web-1/cordon", Role::Admin);
    let blob = server.request(Method::POST, "/v1/blobs", Role::Agent);
    for request in
        [cordon(), cordon().json(&json!({ "why": " " })), cordon().json(&json!(["disk"])), blob]
    {
        let (status, body) = answer(request).await;
        assert_problem(status, &body, "invalid");
    }
}

#[test]
fn endless_read_delays_no_command_and_stops_when_its_request_is_gone() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .max_blocking_threads(1)
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let server = Server::start().await;
        let (began, has_begun) = tokio::sync::oneshot::channel();
        let request = tokio::spawn(read_blocking::<()>(server.node.view(), |view| {
            began.send(()).unwrap();
            loop {
                Cluster::load(view)?;
            }
        }));
        has_begun.await.unwrap();
        server.apply(ClusterAction::BeginBackup).await;
        request.abort();
        assert_eq!(
            server.get("/v1/pipelines").await.0,
            StatusCode::OK,
            "the only thread for reads is free again"
        );
    });
}
