//! Tests with many requests from one address: a flood, an office, long polls and a benchmark.

use std::sync::atomic::AtomicUsize;

use bytes::Bytes;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    net::TcpSocket,
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, timeout},
};

use super::*;

const PAGE_TIME: Duration = Duration::from_millis(50);

/// The requests on one connection, which are fewer than the gateway allows.
const STREAMS: usize = 100;

/// An HTTP/2 connection from 127.0.1.`host`, for a user of the new release.
#[derive(Clone)]
struct Caller {
    sender: http2::SendRequest<Full<Bytes>>,
    user: String,
}

impl Caller {
    async fn at(gateway: &Running, host: u8) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 1, host], 0).into()).unwrap();
        let stream = socket.connect(gateway.address()).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        Self { sender, user: user(&trial(50, 100), Arm::New) }
    }

    async fn get(mut self, path: &'static str) -> u16 {
        let request = Request::get(format!("http://{HOST}{path}")).header(USER, &self.user);
        let answer = self.sender.send_request(request.body(Full::default()).unwrap());
        let response = answer.await.unwrap();
        let status = response.status().as_u16();
        response.into_body().collect().await.unwrap();
        status
    }
}

async fn get_from(gateway: &Running, host: u8, path: &'static str) -> u16 {
    within("an answer", Caller::at(gateway, host).await.get(path)).await
}

/// Sends `count` requests at once from 127.0.1.1. Dropping the result resets them.
async fn burst(gateway: &Running, count: usize, path: &'static str) -> JoinSet<u16> {
    let mut requests = JoinSet::new();
    for first in (0..count).step_by(STREAMS) {
        let caller = Caller::at(gateway, 1).await;
        for _ in first..count.min(first + STREAMS) {
            requests.spawn(caller.clone().get(path));
        }
    }
    requests
}

async fn statuses(requests: JoinSet<u16>) -> Vec<u16> {
    within("all answers", requests.join_all()).await
}

/// An instance that works off every request, even if its client has gone. `/page` takes
/// [`PAGE_TIME`], and only one is made at a time. `/stuck` never ends.
struct Server {
    address: SocketAddr,
    pages: Arc<AtomicUsize>,
}

impl Server {
    async fn with_workers(workers: usize) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = Arc::new(socket.listen(2048).unwrap());
        let server = Self { address: listener.local_addr().unwrap(), pages: Arc::default() };
        let database = Arc::new(Semaphore::new(1));
        for _ in 0..workers {
            tokio::spawn(Self::work(listener.clone(), database.clone(), server.pages.clone()));
        }
        server
    }

    async fn work(listener: Arc<TcpListener>, database: Arc<Semaphore>, pages: Arc<AtomicUsize>) {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = vec![0; 4096];
            if !matches!(stream.read(&mut head).await, Ok(1..)) {
                continue;
            }
            if head.starts_with(b"GET /page") {
                let _connection = database.acquire().await;
                sleep(PAGE_TIME).await;
                pages.fetch_add(1, SeqCst);
            } else if head.starts_with(b"GET /stuck") {
                std::future::pending::<()>().await;
            }
            stream.write_all(b"HTTP/1.0 200 OK\r\ncontent-length: 2\r\n\r\nok").await.ok();
        }
    }

    fn pages(&self) -> usize {
        self.pages.load(SeqCst)
    }
}

impl Scene {
    /// A trial whose new release runs at `canary`, and has had users from ten addresses.
    async fn with_crowd(config: GatewayConfig, canary: SocketAddr) -> Self {
        let split = Split { has_fuse: true, ..trial(50, 100) };
        let scene = Self::with(config, &split).await;
        scene.apply_at(&withdrawn(), &[scene.old.address], &[canary]);
        for host in 10..20 {
            assert_eq!(get_from(&scene.gateway, host, "/").await, 200);
        }
        scene.apply_at(&split, &[scene.old.address], &[canary]);
        scene
    }

    async fn until_in_flight(&self, address: SocketAddr, count: usize) {
        until("the requests arriving", || self.gateway.table.in_flight(address) >= count).await;
    }
}

#[tokio::test]
async fn flood_waits_in_the_gateway_and_costs_nothing_once_it_is_abandoned() {
    let server = Server::with_workers(1).await;
    let scene = Scene::with_crowd(config(), server.address).await;
    let flood = burst(&scene.gateway, 1000, "/page").await;
    scene.until_in_flight(server.address, 900).await;

    // Pages are counted instead of seconds, which a busy machine would stretch. 40 take 2 seconds.
    let before = server.pages();
    assert_eq!(get_from(&scene.gateway, 10, "/").await, 200);
    assert!(server.pages() - before < 40, "another address passes the flood");

    drop(flood);
    scene.gateway.drained(server.address).await;
    let before = server.pages();
    assert_eq!(get_from(&scene.gateway, 1, "/").await, 200);
    assert!(server.pages() - before < 40, "abandoned requests are not sent");

    assert_eq!(scene.figures().errors, 0);
    assert!(scene.report().report.is_flooded);
}

#[tokio::test]
async fn reset_frees_no_place_while_the_instance_has_the_request() {
    let server = Server::with_workers(1).await;
    let gateway = Running::start(to(1, &[server.address])).await;
    let caller = Caller::at(&gateway, 1).await;
    for _ in 0..200 {
        timeout(PAGE_TIME / 10, caller.clone().get("/page")).await.ok();
    }

    let before = server.pages();
    assert_eq!(get_from(&gateway, 2, "/").await, 200);
    assert!(server.pages() - before < 40);
}

#[tokio::test]
async fn resets_cannot_keep_filling_a_queue_behind_the_workers() {
    let server = Server::with_workers(1000).await;
    let gateway = Running::start(to(1, &[server.address])).await;
    for _ in 0..10 {
        let _flood = burst(&gateway, 40, "/page").await;
        sleep(2 * PAGE_TIME).await;
    }

    let before = server.pages();
    assert_eq!(get_from(&gateway, 2, "/page").await, 200);
    assert!(server.pages() - before < 150);
}

#[tokio::test]
async fn office_has_all_its_slow_pages_served_side_by_side() {
    const PEOPLE: usize = 500;
    // No page ends until all have begun, so one that waits for another's turn never ends.
    let everybody = Arc::new(tokio::sync::Barrier::new(PEOPLE));
    let instance = Upstream::start(move |request| {
        let everybody = everybody.clone();
        async move {
            if request.uri() == "/slow" {
                everybody.wait().await;
            }
            reply("page")
        }
    })
    .await;
    let gateway = Running::start(to(1, &[instance.address])).await;

    let office = burst(&gateway, PEOPLE, "/slow").await;
    assert_eq!(get_from(&gateway, 2, "/").await, 200);
    assert_eq!(statuses(office).await, [200; PEOPLE]);
    assert_eq!(instance.hits(), PEOPLE + 1, "probes are no requests");
}

#[tokio::test]
async fn long_polls_do_not_hold_up_their_address_and_end_when_it_leaves() {
    let instance = release("shop").await;
    let gateway = Running::start(to(1, &[instance.address])).await;
    let polls = burst(&gateway, 300, "/hang").await;
    until("all polls being open", || instance.hits() == 300).await;
    assert_eq!(statuses(burst(&gateway, 50, "/").await).await, [200; 50]);

    drop(polls);
    gateway.drained(instance.address).await;
    let left = Instant::now();
    assert_eq!(get_from(&gateway, 1, "/").await, 200);
    assert!(left.elapsed() < Duration::from_secs(8), "the instance saw that the client left");
}

#[tokio::test]
async fn lone_address_is_served_in_full_and_its_queue_counts_for_the_release() {
    let server = Server::with_workers(1).await;
    let scene = Scene::start(&trial(50, 100)).await;
    scene.apply_at(&trial(50, 100), &[scene.old.address], &[server.address]);
    assert_eq!(get_from(&scene.gateway, 1, "/").await, 200);

    assert_eq!(statuses(burst(&scene.gateway, 60, "/page").await).await, [200; 60]);
    assert!(scene.figures().p50_us.unwrap() > 1_000_000);
    assert!(!scene.report().report.is_flooded);
}

#[tokio::test]
async fn request_that_gets_no_turn_is_no_failure_of_the_release() {
    let server = Server::with_workers(1).await;
    let mut config = config();
    config.limits.response_timeout = Millis(2000);
    let scene = Scene::with_crowd(config, server.address).await;

    let answers = statuses(burst(&scene.gateway, 100, "/stuck").await).await;
    let count = |status| answers.iter().filter(|answer| **answer == status).count();
    assert_eq!(count(503) + count(504), 100);
    assert!(count(503) >= 50);

    let recent = scene.gateway.table.meters().recent();
    let errors: u64 = recent.iter().map(|one| one.totals.unweighted().errors).sum();
    assert_eq!(errors, count(504) as u64);
}

#[tokio::test]
async fn waiting_requests_follow_new_routes() {
    let server = Server::with_workers(1).await;
    let scene = Scene::with_crowd(config(), server.address).await;
    let _requests = burst(&scene.gateway, 100, "/stuck").await;
    scene.until_in_flight(server.address, 100).await;

    let before = scene.old.hits();
    scene.apply_at(&withdrawn(), &[scene.old.address], &[server.address]);
    until("the old release getting them", || scene.old.hits() == before + 96).await;
}

#[tokio::test]
async fn failures_blow_the_fuse_unless_one_address_floods_the_release() {
    for is_flooded in [false, true] {
        let canary = release("new").await;
        let scene = Scene::with_crowd(config(), canary.address).await;
        if is_flooded {
            statuses(burst(&scene.gateway, 600, "/").await).await;
        }

        for (host, old_user) in (10..50).zip(users(&trial(50, 100), Arm::Paired)) {
            get_from(&scene.gateway, host, "/fail").await;
            scene.serves(&old_user).await;
        }
        assert_eq!(scene.report().is_fuse_blown, !is_flooded);
    }
}
