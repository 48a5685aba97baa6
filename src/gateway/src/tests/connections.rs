//! Connections to instances: they are reused, bounded in number, and closed when idle.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use http_body_util::Full;
use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::support::*;
use swell_values::units::Millis;

#[derive(Default)]
struct Connections {
    opened: AtomicUsize,
    closed: AtomicUsize,
}

/// An instance that answers `/N` with N bytes.
async fn counting() -> (SocketAddr, Arc<Connections>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let connections = Arc::<Connections>::default();
    let counted = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            counted.opened.fetch_add(1, SeqCst);
            let counted = Arc::clone(&counted);
            tokio::spawn(async move {
                let answer = async |request: Request<Incoming>| {
                    request.uri().path()[1..].parse().map(|bytes| reply("x".repeat(bytes)))
                };
                http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service_fn(answer))
                    .await
                    .ok();
                counted.closed.fetch_add(1, SeqCst);
            });
        }
    });
    (address, connections)
}

/// Requests responses of the given sizes over one connection, through a gateway with the given
/// limits on idle connections.
async fn ask(
    sizes: &[usize],
    idle_max: usize,
    idle_timeout: Millis,
) -> (Running, Arc<Connections>) {
    let (address, connections) = counting().await;
    let mut config = config();
    config.limits.upstream_idle_max = idle_max;
    config.limits.upstream_idle_timeout = idle_timeout;

    let gateway = Running::with(config).await;
    let client = client();
    gateway.table.apply(&to(1, &[address])).unwrap();
    for size in sizes {
        let request =
            Request::post(format!("http://{}/{size}", gateway.address())).header("host", HOST);
        let (status, body) = fetch(&client, request.body(Full::default()).unwrap()).await;
        assert_eq!(status, 200);
        assert_eq!(body.len(), *size);
    }
    (gateway, connections)
}

#[tokio::test]
async fn connection_is_reused_after_short_and_long_answers() {
    let (gateway, connections) =
        ask(&[0, 10, 1 << 20].repeat(10), 256, Millis::from_secs(60)).await;
    // The client may open a second connection, which another thread serves.
    assert!(connections.opened.load(SeqCst) <= 4);
    gateway.stop().await;
    until("all connections being closed", || {
        connections.closed.load(SeqCst) == connections.opened.load(SeqCst)
    })
    .await;
}

#[tokio::test]
async fn idle_connection_is_closed_after_its_timeout_or_beyond_the_bound() {
    for (idle_max, idle_timeout) in [(256, Millis(200)), (0, Millis::from_secs(60))] {
        let (_gateway, connections) = ask(&[10], idle_max, idle_timeout).await;
        until("the connection being closed", || connections.closed.load(SeqCst) == 1).await;
    }
}

#[tokio::test]
async fn request_target_reaches_the_instance_in_origin_form() {
    let instance =
        Upstream::start(|request| async move { reply(format!("<{}>", request.uri())) }).await;
    let gateway = Running::start(to(1, &[instance.address])).await;
    for (sent, seen) in [
        (format!("http://{HOST}"), "</>"),
        (format!("http://{HOST}?a"), "</?a>"),
        ("*".into(), "<*>"),
    ] {
        let answer = gateway
            .raw(format!("OPTIONS {sent} HTTP/1.1\r\nhost: {HOST}\r\nconnection: close\r\n\r\n"))
            .await;
        assert!(answer.ends_with(seen), "{answer}");
    }
}
