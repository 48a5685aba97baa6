//! Tests of buffering, and of who gives way when a budget runs out.

use std::sync::Arc;

use bytes::Bytes;
use futures::channel::mpsc;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::{
    Request, Response,
    body::{Body, Frame},
    client::conn::http2,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
};

use super::support::*;
use crate::{GatewayConfig, Limits, protocol::body::BoxError};
use swell_values::units::{ByteSize, Millis};

/// The last bytes of loopback addresses.
const ATTACKER: u8 = 2;
const USER: u8 = 3;
const PROXY: u8 = 4;

/// Bytes in which a misplaced block shows.
fn pattern(length: usize) -> Bytes {
    Bytes::from(Vec::from_iter(0..251_u8).repeat(length / 251 + 1)).slice(..length)
}

struct Scene {
    gateway: Running,
    instance: Upstream,
}

impl Scene {
    /// The instance answers `/N` with N bytes, and echoes the body of any other request.
    async fn start(limits: Limits) -> Self {
        let instance = Upstream::start(|request| async move {
            let length = request.uri().path()[1..].parse();
            let body = request.into_body().collect().await.unwrap_or_default().to_bytes();
            reply(length.map_or(body, pattern))
        })
        .await;
        let trusted_proxies = vec![format!("127.0.0.{PROXY}").try_into().unwrap()];
        let gateway = Running::with(GatewayConfig { limits, trusted_proxies, ..config() }).await;
        gateway.table.apply(&to(1, &[instance.address])).unwrap();
        Self { gateway, instance }
    }

    async fn connect(&self, host: u8) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        socket.connect(self.gateway.address()).await.unwrap()
    }

    /// Sends a POST without the last byte of its body.
    async fn begin_upload(&self, host: u8, fields: &str, length: usize) -> TcpStream {
        let mut stream = self.connect(host).await;
        let head =
            format!("POST / HTTP/1.1\r\nhost: {HOST}\r\n{fields}content-length: {length}\r\n\r\n");
        stream.write_all(&[head.as_bytes(), &pattern(length - 1)].concat()).await.unwrap();
        stream
    }

    async fn http2<B>(&self, host: u8, window: u32) -> http2::SendRequest<B>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin + Send + 'static,
    {
        let stream = TokioIo::new(self.connect(host).await);
        let mut builder = http2::Builder::new(TokioExecutor::new());
        let (sender, connection) =
            builder.initial_stream_window_size(window).handshake(stream).await.unwrap();
        tokio::spawn(connection);
        sender
    }

    async fn until_metric(&self, name: &str, budget: &str, condition: impl Fn(u64) -> bool) {
        let series = format!("swell_gateway_{name}{{budget=\"{budget}\"}} ");
        let read = async || {
            let (_, text) = self.gateway.admin("/metrics").await;
            text.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).unwrap()
        };
        within(&series, async {
            while !condition(read().await) {
                tokio::time::sleep(Millis(10).as_duration()).await;
            }
        })
        .await;
    }
}

async fn status(stream: &mut TcpStream) -> String {
    let mut start = [0; 12];
    within("a status", stream.read_exact(&mut start)).await.unwrap();
    String::from_utf8_lossy(&start[9..]).into_owned()
}

async fn finish_upload(mut stream: TcpStream) -> String {
    stream.write_all(b"x").await.unwrap();
    status(&mut stream).await
}

fn download(length: usize) -> Request<Full<Bytes>> {
    Request::get(format!("http://{HOST}/{length}")).body(Full::default()).unwrap()
}

#[tokio::test]
async fn no_header_takes_an_unfinished_body_to_an_instance() {
    let scene = Scene::start(Limits { body_read_timeout: Millis(300), ..Limits::default() }).await;
    for fields in
        ["", "connection: upgrade\r\nupgrade: websocket\r\n", "content-type: application/grpc\r\n"]
    {
        assert_eq!(status(&mut scene.begin_upload(ATTACKER, fields, 9).await).await, "408");
    }
    assert_eq!(scene.instance.hits(), 0);

    let mut sender = scene.http2(ATTACKER, 65_535).await;
    for _ in 0..2 {
        let endless = StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, BoxError>>());
        let request =
            Request::post(format!("http://{HOST}/")).header("content-type", "application/grpc");
        let response = within("an answer", sender.send_request(request.body(endless).unwrap()));
        assert_eq!(response.await.unwrap().status(), 408);
    }
    assert_eq!(scene.instance.hits(), 1, "the instance speaks HTTP/2, and gets only one probe");
}

#[tokio::test]
async fn service_without_buffering_gets_a_body_as_it_arrives() {
    let scene = Scene::start(Limits::default()).await;
    let (key, mut route) = route(SERVICE, vec![instance(scene.instance.address, "a")]);
    Arc::make_mut(&mut route).proxy.buffering = false;
    scene.gateway.table.apply(&table(2, vec![(key, route)])).unwrap();

    let upload = scene.begin_upload(USER, "", 9).await;
    until("the request arriving", || scene.instance.hits() == 1).await;
    assert_eq!(finish_upload(upload).await, "200");
}

#[tokio::test]
async fn grpc_service_streams_in_both_directions() {
    let scene = Scene::start(Limits::default()).await;
    let echo = Upstream::start(|request| async move {
        let body = request.into_body().map_err(|error| panic!("{error}")).boxed();
        Response::builder().header("content-type", "application/grpc").body(body).unwrap()
    })
    .await;
    scene.gateway.table.apply(&to(2, &[echo.address])).unwrap();

    let (frames, body) = mpsc::unbounded::<Result<Frame<Bytes>, BoxError>>();
    frames.unbounded_send(Ok(Frame::data("ping".into()))).unwrap();
    let request =
        Request::post(format!("http://{HOST}/")).header("content-type", "application/grpc");
    let mut sender = scene.http2(USER, 65_535).await;
    let response = sender.send_request(request.body(StreamBody::new(body)).unwrap());
    let mut response = within("an answer", response).await.unwrap();
    let frame = within("the echo", response.frame()).await.unwrap().unwrap();
    assert_eq!(frame.into_data().unwrap(), "ping");
}

#[tokio::test]
async fn bodies_pass_through_memory_and_disk_unchanged() {
    let scene =
        Scene::start(Limits { response_buffer_max: ByteSize(300_007), ..Limits::default() }).await;
    let mut sender = scene.http2(USER, 5000).await;
    for length in [1, 65_536, 65_537, 3_000_000] {
        let request = Request::post(format!("http://{HOST}/")).body(Full::new(pattern(length)));
        let response = within("an answer", sender.send_request(request.unwrap())).await.unwrap();
        let echo = within("the body", response.collect()).await.unwrap().to_bytes();
        assert!(echo == pattern(length), "{length}");
    }

    for budget in ["memory", "disk", "streams"] {
        scene.until_metric("budget_used", budget, |used| used == 0).await;
    }
}

#[tokio::test]
async fn slow_reader_frees_the_instance_and_still_gets_everything() {
    let scene = Scene::start(Limits::default()).await;
    let mut sender = scene.http2(USER, 65_535).await;
    let response = sender.send_request(download(8 << 20)).await.unwrap();
    scene.gateway.drained(scene.instance.address).await;
    scene.instance.close().await;
    assert!(response.collect().await.unwrap().to_bytes() == pattern(8 << 20));
}

#[tokio::test]
async fn download_needs_no_disk() {
    let scene = Scene::start(Limits { buffer_disk_max: ByteSize(0), ..Limits::default() }).await;
    let mut sender = scene.http2(USER, 5000).await;
    let response = sender.send_request(download(1 << 20)).await.unwrap();
    assert!(response.collect().await.unwrap().to_bytes() == pattern(1 << 20));
}

#[tokio::test]
async fn slow_reader_that_fills_the_disk_is_cut_off_and_holds_no_instance() {
    let scene =
        Scene::start(Limits { buffer_disk_max: ByteSize(4 << 20), ..Limits::default() }).await;
    let mut sender = scene.http2(ATTACKER, 1).await;
    let mut unread = Vec::new();
    for _ in 0..4 {
        unread.push(sender.send_request(download(2 << 20)).await);
    }
    scene.gateway.drained(scene.instance.address).await;
    scene.until_metric("evictions_total", "disk", |count| count > 0).await;
}

#[tokio::test]
async fn largest_holder_of_the_disk_gives_way_also_behind_a_proxy() {
    let scene =
        Scene::start(Limits { buffer_disk_max: ByteSize(2_000_000), ..Limits::default() }).await;
    let mut hostile = Vec::new();
    for host in 1..=4 {
        let field = format!("x-forwarded-for: 2001:db8::{host}\r\n");
        hostile.push(scene.begin_upload(PROXY, &field, 480_000).await);
    }
    scene.until_metric("budget_used", "disk", |used| used > 1_600_000).await;

    let honest = scene.begin_upload(PROXY, "x-forwarded-for: 192.0.2.7\r\n", 700_000).await;
    assert_eq!(finish_upload(honest).await, "200");
    let statuses = futures::future::join_all(hostile.into_iter().map(finish_upload)).await;
    assert!(statuses.contains(&"507".to_owned()), "{statuses:?}");

    let mut oversized = scene.begin_upload(USER, "expect: 100-continue\r\n", 2_000_001).await;
    assert_eq!(status(&mut oversized).await, "507");
}

#[tokio::test]
async fn largest_holder_of_memory_gives_way() {
    let scene =
        Scene::start(Limits { buffer_memory_max: ByteSize(1 << 20), ..Limits::default() }).await;
    let honest = scene.begin_upload(USER, "", 60_000).await;
    let mut hostile = Vec::new();
    for _ in 0..20 {
        hostile.push(scene.begin_upload(ATTACKER, "", 60_000).await);
    }
    scene.until_metric("evictions_total", "memory", |count| count >= 5).await;
    assert_eq!(finish_upload(honest).await, "200");
}

#[tokio::test]
async fn address_with_the_most_connections_gives_way() {
    let scene = Scene::start(Limits { connections_max: 20, ..Limits::default() }).await;
    let early = scene.begin_upload(USER, "", 9).await;
    let mut silent = Vec::new();
    for _ in 0..200 {
        silent.push(scene.connect(ATTACKER).await);
    }

    assert_eq!(finish_upload(scene.begin_upload(USER, "", 9).await).await, "200");
    assert_eq!(finish_upload(early).await, "200");
    assert_eq!(within("the eviction", silent[0].read(&mut [0])).await.unwrap(), 0);
}

#[tokio::test]
async fn streams_with_closed_windows_count_and_give_way() {
    let scene = Scene::start(Limits { streams_max: 8, ..Limits::default() }).await;
    let mut user = scene.http2(USER, 5000).await;
    let honest = user.send_request(download(20_000)).await.unwrap();

    let mut attacker = scene.http2(ATTACKER, 1).await;
    let requests = (0..30).map(|_| attacker.send_request(download(1000)));
    let _unread = futures::future::join_all(requests).await;
    scene.until_metric("evictions_total", "streams", |count| count > 0).await;
    assert_eq!(honest.collect().await.unwrap().to_bytes().len(), 20_000);
}

#[tokio::test]
async fn parked_upload_does_not_turn_off_the_buffering_of_responses() {
    let scene =
        Scene::start(Limits { buffer_disk_max: ByteSize(8 << 20), ..Limits::default() }).await;
    let _parked = scene.begin_upload(ATTACKER, "", 7 << 20).await;
    scene.until_metric("budget_used", "disk", |used| used > 6 << 20).await;

    let mut sender = scene.http2(USER, 65_535).await;
    let response = sender.send_request(download(2 << 20)).await.unwrap();
    scene.gateway.drained(scene.instance.address).await;
    assert!(response.collect().await.unwrap().to_bytes() == pattern(2 << 20));
}

#[tokio::test]
async fn large_http2_headers_count_as_memory() {
    let scene =
        Scene::start(Limits { buffer_memory_max: ByteSize(1 << 20), ..Limits::default() }).await;
    let mut sender = scene.http2(ATTACKER, 65_535).await;
    let mut waiting = Vec::new();
    for _ in 0..40 {
        let endless = StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, BoxError>>());
        let request = Request::post(format!("http://{HOST}/")).header("cookie", "a".repeat(40_000));
        waiting.push(sender.send_request(request.body(endless).unwrap()));
    }
    scene.until_metric("evictions_total", "memory", |count| count > 0).await;
}
