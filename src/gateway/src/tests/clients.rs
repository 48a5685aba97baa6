//! Tests with clients that stall or use a protocol that the instance does not speak. They must not
//! get an instance blamed, or hold resources forever.

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{Request, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

use super::support::*;
use crate::instances::endpoint::FAILURES_BEFORE_EJECTION;
use swell_values::units::Millis;

/// Opens an HTTP/2 connection with a flow-control window of `window` bytes per response. Also
/// returns the connection's task.
async fn connect(
    gateway: &Running,
    window: u32,
) -> (http2::SendRequest<Full<Bytes>>, JoinHandle<()>) {
    let stream = TokioIo::new(TcpStream::connect(gateway.address()).await.unwrap());
    let mut builder = http2::Builder::new(TokioExecutor::new());
    let (sender, connection) =
        builder.initial_stream_window_size(window).handshake(stream).await.unwrap();
    (sender, tokio::spawn(async move { drop(connection.await) }))
}

fn request(content_type: &str) -> Request<Full<Bytes>> {
    Request::post(format!("http://{HOST}/"))
        .header("content-type", content_type)
        .body(Full::default())
        .unwrap()
}

async fn assert_none_is_blamed(gateway: &Running) {
    let (_, metrics) = gateway.admin("/metrics").await;
    let mut blame = metrics
        .lines()
        .filter(|line| line.contains("_ejected{") || line.contains("\"unanswered\""));
    assert!(blame.clone().count() > 0 && blame.all(|line| line.ends_with(" 0")), "{metrics}");
}

#[tokio::test]
async fn stalled_upload_is_not_the_fault_of_the_instance() {
    let upstream = Upstream::start(|request| async move {
        request.into_body().collect().await.ok();
        reply("read")
    })
    .await;
    let mut config = config();
    config.limits.response_timeout = Millis(1500);
    config.limits.idle_timeout = Millis(3000);

    let gateway = Running::with(config).await;
    gateway.table.apply(&to(1, &[upstream.address])).unwrap();
    let answer = gateway
        .raw(format!(
            "POST / HTTP/1.1\r\nhost: {HOST}\r\nconnection: close\r\ncontent-length: 8\r\n\r\nhalf"
        ))
        .await;
    assert!(answer.starts_with("HTTP/1.1 408"), "{answer}");
    assert_none_is_blamed(&gateway).await;
}

#[tokio::test]
async fn grpc_does_not_eject_an_instance_that_speaks_http1() {
    let instance = async || {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                if matches!(stream.read(&mut [0; 4096]).await, Ok(1..)) {
                    stream
                        .write_all(
                            b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
                        )
                        .await
                        .ok();
                }
            }
        });
        address
    };

    // One of the two instances never answers a request, like a canary that has just started.
    let gateway = Running::start(to(1, &[instance().await, instance().await])).await;
    let (mut sender, _connection) = connect(&gateway, 65_535).await;
    let mut status = async |content_type| {
        within("an answer", sender.send_request(request(content_type))).await.unwrap().status()
    };
    assert_eq!(status("application/grpc-web+proto").await, 200, "gRPC-Web needs no HTTP/2");

    for _ in 0..10 * FAILURES_BEFORE_EJECTION {
        assert_eq!(status("application/grpc+proto").await, 502);
    }
    assert_none_is_blamed(&gateway).await;
}

#[tokio::test]
async fn http2_connection_is_closed_once_it_has_no_request() {
    let slow = Upstream::start(|_| async {
        tokio::time::sleep(Millis(1500).as_duration()).await;
        reply("late")
    })
    .await;
    let mut config = config();
    config.limits.header_read_timeout = Millis(400);

    let gateway = Running::with(config).await;
    gateway.table.apply(&to(1, &[slow.address])).unwrap();
    let (mut sender, connection) = connect(&gateway, 65_535).await;
    for _ in 0..2 {
        let answer = within("an answer", sender.send_request(request("text/plain"))).await.unwrap();
        assert_eq!(answer.into_body().collect().await.unwrap().to_bytes(), "late");
    }
    within("the end of the connection", connection).await.unwrap();
}

#[tokio::test]
async fn http2_client_that_reads_no_answer_lets_go_of_the_instance() {
    let large = Upstream::start(|_| async { reply(vec![0; 16 << 20]) }).await;
    let mut config = config();
    config.limits.idle_timeout = Millis(2000);
    config.limits.response_buffer_max.0 = 1 << 20;
    let gateway = Running::with(config).await;
    gateway.table.apply(&to(1, &[large.address])).unwrap();
    let (mut sender, _connection) = connect(&gateway, 1).await;
    let _unread = within("an answer", sender.send_request(request("text/plain"))).await.unwrap();
    assert_eq!(gateway.table.in_flight(large.address), 1);
    gateway.drained(large.address).await;
}

/// Starts an instance with so many `workers`. It answers a POST with an endless body.
async fn instance_with_workers(workers: usize) -> std::net::SocketAddr {
    let listener = std::sync::Arc::new(TcpListener::bind("127.0.0.1:0").await.unwrap());
    for _ in 0..workers {
        let listener = listener.clone();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut buffer = vec![0; 1 << 16];
                let length = stream.read(&mut buffer).await.unwrap_or(0);
                let head = &buffer[..length];
                if head.starts_with(b"GET /slow") {
                    tokio::time::sleep(Millis(4000).as_duration()).await;
                }
                stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n").await.ok();
                while head.starts_with(b"POST") && stream.write_all(&buffer).await.is_ok() {}
            }
        });
    }
    listener.local_addr().unwrap()
}

#[tokio::test]
async fn slow_readers_beyond_the_buffer_give_way_only_when_no_worker_is_left() {
    let instance = instance_with_workers(4).await;
    let mut config = config();
    config.limits.response_buffer_max.0 = 1 << 20;
    let gateway = Running::with(config).await;
    gateway.table.apply(&to(1, &[instance])).unwrap();
    let (mut sender, _connection) = connect(&gateway, 1).await;
    let mut download = || sender.send_request(request("text/plain"));

    let _honest = [download().await.unwrap(), download().await.unwrap()];
    assert_eq!(gateway.get("/slow").await.0, 200);
    assert!(gateway.table.in_flight(instance) >= 2);

    let _hostile: Vec<_> = (0..20).map(|_| download()).collect();
    until("all workers being held", || gateway.table.in_flight(instance) == 22).await;
    assert_eq!(gateway.get("/").await.0, 200);
    until("half of the workers being free", || gateway.table.in_flight(instance) <= 2).await;
}
