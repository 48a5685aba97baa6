//! Tests of which requests a gateway records, and of who can read them.

use std::collections::BTreeSet;

use hyper::StatusCode;
use swell_wire::{
    clone::RecordedRequest,
    routing::messages::{GatewayToServer, ServerToGateway},
};

use super::{
    state::{FakeServer, Session, gateway_of},
    support::*,
};

const DEPLOYMENT: &str = "shop/prod";

struct Site {
    gateway: Running,
    server: FakeServer,
    session: Session,
    _instance: Upstream,
}

impl Site {
    /// A gateway that was not told to record. Its instance serves all paths but `/gone?now`.
    async fn start() -> Self {
        let instance = Upstream::start(|request| async move {
            let mut answer = reply("page");
            if request.uri() == "/gone?now" {
                *answer.status_mut() = StatusCode::NOT_FOUND;
            }
            answer
        })
        .await;
        let (server, address) = FakeServer::start().await;
        let gateway = gateway_of(&[address]).await;
        let (mut session, _) = server.session().await;
        session.route(&to(1, &[instance.address])).await;
        Self { gateway, server, session, _instance: instance }
    }

    /// Tells the gateway what to record, and returns what it then has of the shop.
    async fn record(&mut self, deployments: &[&str]) -> Vec<RecordedRequest> {
        let deployments = deployments.iter().map(|name| name.parse().unwrap()).collect();
        self.session.send(ServerToGateway::Record(deployments)).await;
        self.recorded().await
    }

    async fn recorded(&mut self) -> Vec<RecordedRequest> {
        self.session.send(ServerToGateway::ReadRecorded(DEPLOYMENT.parse().unwrap())).await;
        match self.session.receive().await {
            GatewayToServer::Recorded { requests, .. } => requests,
            other => panic!("{other:?}"),
        }
    }

    async fn send(&self, line: &str, fields: &str) {
        let head = format!("{line} HTTP/1.1\r\nhost: {HOST}\r\n{fields}connection: close\r\n\r\n");
        self.gateway.raw(head).await;
    }

    /// Sends a request often enough for the judge to know its route.
    async fn repeat(&self, line: &str, fields: &str) {
        for _ in 0..6 {
            self.send(line, fields).await;
        }
    }

    /// Sends a request until it is recorded. Other routes may have used up its tries for a second.
    async fn recording_of(&mut self, line: &str, fields: &str) -> Vec<RecordedRequest> {
        within("a recording", async {
            loop {
                self.send(line, fields).await;
                let requests = self.recorded().await;
                if requests.iter().any(|request| line.ends_with(&request.target)) {
                    return requests;
                }
            }
        })
        .await
    }
}

#[tokio::test]
async fn request_is_recorded_as_its_instance_got_it_and_only_the_session_shows_it() {
    let mut site = Site::start().await;
    site.record(&[DEPLOYMENT]).await;
    let fields = "cookie: id=hunter\r\nauthorization: Bearer hunter\r\nif-none-match: \"a\"\r\n";
    let requests = site.recording_of("GET /orders/7?key=hunter", fields).await;

    let [request] = &requests[..] else { panic!("{requests:?}") };
    assert_eq!(request.route, "GET /orders/:id");
    assert!(request.is_well_formed());
    let field = |name: &str| {
        request.headers.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    };
    assert_eq!(field("host"), Some(HOST));
    assert_eq!(field("cookie"), Some("id=hunter"));
    assert_eq!(field("authorization"), Some("Bearer hunter"));
    assert_eq!(field("x-forwarded-for"), Some("127.0.0.1"));
    assert_eq!(field("if-none-match"), None);
    assert_eq!(field("connection"), None);

    for path in ["/routes", "/metrics"] {
        assert!(!site.gateway.admin(path).await.1.contains("hunter"), "{path}");
    }
    assert!(!format!("{:?}", site.gateway.table.recorder()).contains("hunter"));
}

#[tokio::test]
async fn passwords_writes_failures_and_rare_paths_are_not_recorded() {
    let mut site = Site::start().await;
    site.repeat("GET /gone", "").await;
    site.record(&[DEPLOYMENT]).await;

    site.repeat("GET /gone?now", "").await;
    site.repeat("POST /login", "content-length: 0\r\n").await;
    site.repeat("GET /admin", "authorization: Basic YTpi\r\n").await;
    site.repeat("GET /film", "range: bytes=0-1\r\n").await;
    site.repeat("GET /chat", "upgrade: websocket\r\nconnection: upgrade\r\n").await;
    site.repeat("GET /large", &format!("cookie: {}\r\n", "x".repeat(13_000))).await;
    site.repeat("GET /_next/static/app.js", "").await;
    site.send("GET /invite/sesame", "").await;

    let requests = site.recording_of("HEAD /cart", "").await;
    let routes = BTreeSet::from_iter(requests.iter().map(|request| request.route.as_str()));
    assert_eq!(routes, ["HEAD /cart"].into());
    assert!(requests[0].is_head);
}

#[tokio::test]
async fn gateway_records_only_while_its_server_says_so() {
    let mut site = Site::start().await;
    site.repeat("GET /early", "").await;
    assert_eq!(site.record(&[DEPLOYMENT]).await, []);
    let requests = site.recording_of("GET /cart", "").await;

    site.session.close().await;
    site.session = site.server.session().await.0;
    site.repeat("GET /meanwhile", "").await;
    assert_eq!(site.record(&[DEPLOYMENT]).await, requests, "they outlast a session");

    assert_eq!(site.record(&["shop/staging"]).await, []);
    site.repeat("GET /cart", "").await;
    assert_eq!(site.record(&[DEPLOYMENT]).await, []);
}
