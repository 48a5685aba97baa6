//! Tests of how exchanges are classified and timed, with an instance that writes raw bytes.

use bytes::Bytes;
use http_body_util::StreamBody;
use hyper::{HeaderMap, body::Frame, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use swell_analysis::{Ending, Observation, Route};

use super::*;

const UPGRADE: &str = "connection: upgrade\r\nupgrade: websocket\r\n";
const CHUNKED: &str = "200 OK\r\ntransfer-encoding: chunked\r\n\r\n";

/// Both ends of one request to the new release.
struct Call {
    client: TcpStream,
    instance: TcpStream,
}

impl Call {
    async fn begin(scene: &Scene, line: &str, fields: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        scene.apply_at(&trial(100, 100), &[], &[listener.local_addr().unwrap()]);
        let mut client = TcpStream::connect(scene.gateway.address()).await.unwrap();
        let request = format!("{line} HTTP/1.1\r\nhost: {HOST}\r\n{fields}\r\n");
        client.write_all(request.as_bytes()).await.unwrap();

        let (mut instance, _) = within("a connection", listener.accept()).await.unwrap();
        read_some(&mut instance).await;
        Self { client, instance }
    }

    /// Sends the start of a response, and returns what the client receives first.
    async fn answer(&mut self, text: &str) -> String {
        self.instance.write_all(format!("HTTP/1.1 {text}").as_bytes()).await.unwrap();
        read_some(&mut self.client).await
    }
}

async fn read_some(stream: &mut TcpStream) -> String {
    let mut buffer = [0; 4096];
    let length = within("some bytes", stream.read(&mut buffer)).await.unwrap();
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

impl Scene {
    async fn until_counted(&self, requests: u64) {
        until("the requests being counted", || self.figures().requests == requests).await;
    }

    /// Makes `path` a route that the old release has served quickly for a long time.
    fn make_known(&self, path: &str) {
        let meters = self.gateway.table.meters();
        let old = meters.of(&SERVICE.parse().unwrap(), &"shop@1".parse().unwrap());
        let shape = Route::of("GET", path);
        for _ in 0..20 {
            old.count(
                0,
                None,
                &Observation { shape, ..Observation::of(Ending::Status(200), Some(1)) },
            );
        }
    }
}

#[tokio::test]
async fn refusals_redirects_and_empty_pages_are_unusual() {
    let scene = Scene::start(&trial(100, 100)).await;
    let cases = [
        ("GET", 404),
        ("GET", 302),
        ("GET", 200),
        ("PUT", 501),
        ("HEAD", 200),
        ("GET", 204),
        ("GET", 304),
    ];
    for (method, status) in cases {
        let mut call = Call::begin(&scene, &format!("{method} /"), "").await;
        call.answer(&format!("{status} X\r\ncontent-length: 0\r\n\r\n")).await;
    }
    Call::begin(&scene, "GET /", "").await.answer(&format!("{CHUNKED}0\r\n\r\n")).await;
    scene.until_counted(8).await;

    let once = |status| (Ending::Status(status), 1);
    assert_eq!(
        scene.report().report.unusual.endings(),
        [(Ending::Empty, 2), once(302), once(404), once(501)]
    );
    assert!(scene.gateway.admin("/metrics").await.1.contains("outcome=\"unusual\"} 5\n"));
}

#[tokio::test]
async fn failure_is_reported_with_its_route_and_id_but_without_its_path() {
    let scene = Scene::start(&trial(100, 100)).await;
    scene.make_known("/orders/1");
    let mut call = Call::begin(&scene, "GET /orders/secret7?key=secret", "").await;
    let response = call.answer("500 X\r\ncontent-length: 0\r\n\r\n").await;

    let report = scene.report().report;
    let (route, orders) = report.routes().next().unwrap();
    assert_eq!(route.as_str(), "GET /orders/:id");
    assert_eq!(orders.new.errors, 1);
    assert!(response.contains(orders.failures.request_ids().next().unwrap()));
    assert!(!format!("{report:?}").contains("secret"));
}

#[tokio::test]
async fn hang_counts_once_while_it_lasts_and_streams_and_new_long_polls_do_not() {
    let scene = Scene::start(&trial(100, 100)).await;
    scene.make_known("/");
    let _poll = Call::begin(&scene, "GET /poll", "").await;
    let mut stream = Call::begin(&scene, "GET /", "").await;
    stream.answer(&format!("{CHUNKED}1\r\na\r\n")).await;
    let mut in_body = Call::begin(&scene, "GET /", "").await;
    in_body.answer("200 OK\r\ncontent-length: 2\r\n\r\na").await;
    let mut unanswered = Call::begin(&scene, "GET /", "").await;

    scene.until_counted(3).await;
    assert_eq!(scene.report().report.failures.endings(), [(Ending::Hung, 2)]);
    assert_eq!(scene.gateway.table.meters().recent()[0].totals.errors, 2);
    unanswered.answer("500 X\r\ncontent-length: 0\r\n\r\n").await;
    assert_eq!(scene.counts()[0], (3, 2));

    drop(stream.instance);
    until("the broken stream counting", || scene.counts()[0] == (3, 3)).await;
}

#[tokio::test]
async fn body_is_timed_to_its_end() {
    let scene = Scene::start(&trial(100, 100)).await;
    let mut call = Call::begin(&scene, "GET /", "").await;
    call.answer("200 OK\r\ncontent-length: 2\r\n\r\na").await;
    sleep(Duration::from_secs(2)).await;
    call.instance.write_all(b"b").await.unwrap();
    scene.until_counted(1).await;
    assert!(scene.figures().p50_us > Some(900_000), "{:?}", scene.figures());
}

#[tokio::test]
async fn slow_reader_does_not_count_as_latency() {
    let mut config = config();
    config.limits.response_buffer_max.0 = 1 << 20;
    let scene = Scene::with(config, &trial(100, 100)).await;
    let large = Upstream::start(|_| async { reply(vec![0; 16 << 20]) }).await;
    scene.apply_at(&trial(100, 100), &[], &[large.address]);

    let began = std::time::Instant::now();
    let response = scene.request("/", &[]).await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(scene.figures().requests, 0, "the instance is still sending");
    response.collect().await.unwrap();
    let latency = Duration::from_micros(scene.figures().p50_us.unwrap());
    let whole = began.elapsed();
    assert!(latency + Duration::from_secs(1) < whole, "{latency:?} of {whole:?}");
}

#[tokio::test]
async fn websocket_is_unusual_only_if_the_instance_closes_it_at_once() {
    let scene = Scene::start(&trial(100, 100)).await;
    let switching = format!("HTTP/1.1 101 X\r\n{UPGRADE}\r\n");
    let open = async |frames: &[u8]| {
        let mut call = Call::begin(&scene, "GET /", UPGRADE).await;
        call.instance.write_all(&[switching.as_bytes(), frames].concat()).await.unwrap();
        call
    };

    let _lasting = open(b"\x81\x02hi").await;
    let mut left = open(b"").await;
    read_some(&mut left.client).await;
    left.client.write_all(b"\x88\x80mask").await.unwrap();
    read_some(&mut left.instance).await;
    drop(left.instance);

    let _closed = open(b"\x81\x02hi\x88\x00").await;
    let dropped = open(b"").await;
    drop(dropped.instance);
    scene.until_counted(4).await;
    assert_eq!(scene.report().report.unusual.endings(), [(Ending::ClosedAtOnce, 2)]);
}

#[tokio::test]
async fn grpc_status_counts_in_headers_and_in_trailers() {
    let scene = Scene::start(&trial(100, 100)).await;
    let server = Upstream::start(|request| async move {
        let (place, code) = request.uri().path().rsplit_once('/').unwrap();
        let mut status = HeaderMap::new();
        status.insert("grpc-status", code.parse().unwrap());
        let mut response = reply("");
        if place == "/headers" {
            *response.headers_mut() = status;
        } else {
            let frames = [Frame::data(Bytes::from("message")), Frame::trailers(status)];
            *response.body_mut() = StreamBody::new(futures::stream::iter(frames.map(Ok))).boxed();
        }
        response
    })
    .await;
    scene.apply_at(&trial(100, 100), &[], &[server.address]);

    let stream = TokioIo::new(TcpStream::connect(scene.gateway.address()).await.unwrap());
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    for path in ["headers/13", "trailers/13", "headers/5", "trailers/0"] {
        let request = Request::post(format!("http://{HOST}/{path}"))
            .header("content-type", "application/grpc");
        let response = sender.send_request(request.body(Full::<Bytes>::default()).unwrap());
        text(within("an answer", response).await.unwrap()).await;
    }

    let report = scene.report().report;
    assert_eq!(report.failures.endings(), [(Ending::Grpc(13), 2)]);
    assert_eq!(report.unusual.endings(), [(Ending::Grpc(5), 1)]);
}

#[tokio::test]
async fn stranger_among_many_addresses_cannot_blow_the_fuse() {
    let split = Split { has_fuse: true, ..trial(50, 50) };
    let scene = Scene::with(GatewayConfig { trust_forwarded: true, ..config() }, &split).await;
    let regular = user(&split, Arm::Rest);
    for host in 0..20 {
        scene.ask("/", &[(USER, &regular), ("x-forwarded-for", &format!("10.0.0.{host}"))]).await;
    }
    scene.fail_new_users(&split).await;
    assert!(!scene.report().is_fuse_blown);
    assert_eq!(scene.figures().errors, 1);
}
