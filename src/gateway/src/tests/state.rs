//! Tests of how tables are received from servers, saved on disk, and shown by the admin endpoints.

use std::net::SocketAddr;

use futures::{SinkExt, StreamExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::{
    WebSocketStream, accept_hdr_async,
    tungstenite::{Message, handshake::server},
};

use super::support::*;
use crate::routes::table_file;
use swell_session::Servers;
use swell_values::{service::ServedServices, units::Millis};
use swell_wire::{
    protocol::{PROTOCOL_VERSION, Refusal},
    routing::{
        messages::{GatewayHello, GatewayToServer, ServerToGateway},
        table::{RouteTable, RoutesHash},
        update::RouteUpdate,
    },
};

#[tokio::test]
async fn admin_endpoints_show_readiness_routes_and_metrics() {
    let upstream = Upstream::named("x").await;
    let gateway = Running::with(config()).await;
    assert_eq!(gateway.admin("/livez").await.0, 200);
    assert_eq!(gateway.admin("/readyz").await.0, 503);

    let routes = to(7, &[upstream.address]);
    gateway.table.apply(&routes).unwrap();
    assert_eq!(gateway.admin("/readyz").await.0, 200);
    let (_, json) = gateway.admin("/routes").await;
    assert_eq!(serde_json::from_str::<RouteTable>(&json).unwrap(), routes);

    for _ in 0..3 {
        assert_eq!(gateway.get("/").await.0, 200);
    }
    let (_, metrics) = gateway.admin("/metrics").await;
    for line in [
        "swell_gateway_table_index 7",
        "swell_gateway_requests_total{service=\"shop/prod/web\",release=\"shop@1\",class=\"2xx\"} 3",
        "swell_gateway_request_seconds_count{service=\"shop/prod/web\",release=\"shop@1\"} 3",
    ] {
        assert!(metrics.lines().any(|has| has == line), "{line} is not in {metrics}");
    }
    assert_eq!(gateway.admin("/nothing").await.0, 404);
}

#[tokio::test]
async fn gateway_serves_after_restart_without_any_server() {
    let upstream = Upstream::named("still here").await;
    let folder = tempfile::tempdir().unwrap();
    let mut config = config();
    config.table_file = Some(folder.path().join("routes"));
    let before = Running::with(config.clone()).await;
    before.table.apply(&to(1, &[])).unwrap();
    before.table.apply(&to(5, &[upstream.address])).unwrap();
    before.stop().await;

    let after = Running::with(config.clone()).await;
    assert_eq!(after.get("/").await, (200, "still here".into()));
    assert!(after.table.apply(&to(4, &[])).is_err(), "the saved table is held like any other");
    after.stop().await;

    let path = config.table_file.clone().unwrap();
    std::fs::write(&path, b"SWELLRT2 and then nothing that was ever saved, long enough").unwrap();
    let damaged = Running::with(config).await;
    assert_eq!(damaged.admin("/readyz").await.0, 503);
    damaged.table.apply(&to(9, &[upstream.address])).unwrap();
    assert_eq!(damaged.get("/").await.0, 200);
    damaged.stop().await;
    assert_eq!(table_file::load(&path).unwrap().unwrap().table.state_version.index, 9);
}

#[tokio::test]
async fn routes_count_as_saved_when_they_are_on_disk() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("state/routes");
    let (server, address) = FakeServer::start().await;
    let mut config = config();
    config.table_file = Some(path.clone());
    config.servers = Some(Servers::local(vec![address.to_string()], "secret").unwrap());
    // Put a file where the table's directory should be, so that saving fails.
    std::fs::write(folder.path().join("state"), "").unwrap();
    let gateway = Running::with(config.clone()).await;
    let (mut session, hello) = server.session().await;
    assert_eq!(hello.saved, None);
    let first = to(3, &[]);
    session.route(&first).await;
    session.route(&to(4, &[])).await;
    std::fs::remove_file(folder.path().join("state")).unwrap();
    let GatewayToServer::Saved { state_version } = session.receive().await else {
        panic!("its routes are not saved")
    };
    assert_eq!(state_version.index, 4, "tried again, with the newest routes");
    assert_eq!(table_file::load(&path).unwrap().unwrap().table.state_version, state_version);
    gateway.stop().await;
    session.closed().await;

    let again = Running::with(config).await;
    let (_session, hello) = server.session().await;
    assert_eq!(hello.state_version, state_version);
    assert_eq!(hello.saved, Some(state_version));
    again.stop().await;
}

pub(super) struct FakeServer(TcpListener);

type Socket = WebSocketStream<TcpStream>;

/// The server's side of a session.
pub(super) struct Session(Socket);

impl FakeServer {
    pub async fn start() -> (Self, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (Self(listener), address)
    }

    /// Accepts the next session and its hello.
    pub async fn session(&self) -> (Session, GatewayHello) {
        let (stream, _) = within("a session", self.0.accept()).await.unwrap();
        #[allow(clippy::result_large_err)]
        let check = |request: &server::Request, response: server::Response| {
            assert_eq!(request.uri().path(), "/v1/gateways/session");
            assert_eq!(request.headers()["authorization"], "Bearer secret");
            Ok(response)
        };
        let mut session = Session(accept_hdr_async(stream, check).await.unwrap());
        match session.receive().await {
            GatewayToServer::Hello(hello) => (session, hello),
            other => panic!("{other:?}"),
        }
    }
}

impl Session {
    pub async fn send(&mut self, message: ServerToGateway) {
        self.0.send(Message::binary(rmp_serde::to_vec_named(&message).unwrap())).await.unwrap();
    }

    pub async fn next(&mut self) -> GatewayToServer {
        let Message::Binary(bytes) = within("a message", self.0.next()).await.unwrap().unwrap()
        else {
            panic!("not binary")
        };
        rmp_serde::from_slice(&bytes).unwrap()
    }

    /// The next message, skipping the periodic ones.
    pub async fn receive(&mut self) -> GatewayToServer {
        loop {
            match self.next().await {
                GatewayToServer::Heartbeat
                | GatewayToServer::Trials(_)
                | GatewayToServer::Recent(_)
                | GatewayToServer::Traffic(_)
                | GatewayToServer::Expiring(_)
                | GatewayToServer::Holds(_) => {}
                message => return message,
            }
        }
    }

    /// Sends all of `routes` and waits until the gateway has applied them.
    pub async fn route(&mut self, routes: &RouteTable) {
        self.send(ServerToGateway::Routes(RouteUpdate::snapshot(routes))).await;
        assert_eq!(
            self.receive().await,
            GatewayToServer::Routed { state_version: routes.state_version }
        );
    }

    /// Ends the session from the server's side.
    pub async fn close(&mut self) {
        tokio::io::AsyncWriteExt::shutdown(self.0.get_mut()).await.unwrap();
    }

    async fn closed(mut self) {
        let ended = within("the end of the session", async {
            while let Some(Ok(_)) = self.0.next().await {}
        });
        ended.await;
    }
}

pub(super) async fn gateway_of(addresses: &[SocketAddr]) -> Running {
    let mut config = config();
    config.name = "edge-1".into();
    let servers = addresses.iter().map(SocketAddr::to_string).collect();
    config.servers = Some(Servers::local(servers, "secret").unwrap());
    assert!(!format!("{config:?}").contains("secret"));
    Running::with(config).await
}

#[tokio::test]
async fn routes_come_from_whichever_server_answers() {
    let upstream = Upstream::named("x").await;
    let (server, address) = FakeServer::start().await;
    // The first server refuses connections. Its socket stays bound, so that no other test's server
    // gets the port.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let gateway = gateway_of(&[closed.local_addr().unwrap(), address]).await;

    let (mut session, hello) = server.session().await;
    assert_eq!(hello.version, PROTOCOL_VERSION);
    assert_eq!(hello.name.as_str(), "edge-1");
    assert_eq!(hello.zone.as_str(), "a");
    assert_eq!(hello.state_version.index, 0);
    assert_eq!(hello.hash, RoutesHash::default());
    assert_eq!(&hello.serves, &ServedServices::All);
    assert_eq!(hello.addresses, gateway.addresses);
    let third = to(3, &[upstream.address]);
    session.route(&third).await;
    assert_eq!(gateway.get("/").await.0, 200);

    drop(session);
    let (session, again) = server.session().await;
    assert_eq!(again.state_version, third.state_version);
    assert_eq!(again.hash, third.hash());
    assert_eq!(again.gateway, hello.gateway);
    assert_eq!(gateway.get("/").await.0, 200, "the gateway serves between sessions");
    drop(session);
    let (mut session, _) = server.session().await;
    session.0.send(Message::binary(&b"\xc1 nonsense"[..])).await.unwrap();
    session.closed().await;
    let (mut session, hello) = server.session().await;
    assert_eq!(hello.state_version, third.state_version);
    session.route(&to(5, &[])).await;
    gateway.stop().await;
}

#[tokio::test]
async fn update_that_does_not_fit_is_answered_with_a_wish_for_all_routes() {
    let (server, address) = FakeServer::start().await;
    let gateway = gateway_of(&[address]).await;
    let (mut session, _) = server.session().await;
    session.route(&to(3, &[])).await;

    let latest = to(5, &["127.0.0.1:9".parse().unwrap()]);
    let delta = |from: &RouteTable| RouteUpdate {
        from: Some(from.state_version),
        ..RouteUpdate::snapshot(&latest)
    };
    session.send(ServerToGateway::Routes(delta(&to(4, &[])))).await;
    assert_eq!(session.receive().await, GatewayToServer::SnapshotWanted);

    session.send(ServerToGateway::Routes(delta(&to(3, &[])))).await;
    assert_eq!(
        session.receive().await,
        GatewayToServer::Routed { state_version: latest.state_version }
    );
    assert_eq!(gateway.table.routes(), latest);
    gateway.stop().await;
}

#[tokio::test]
async fn server_that_is_behind_is_left() {
    let (server, address) = FakeServer::start().await;
    let gateway = gateway_of(&[address]).await;
    let (mut session, _) = server.session().await;
    let newest = to(5, &["127.0.0.1:9".parse().unwrap()]);
    session.route(&newest).await;
    session.send(ServerToGateway::Routes(RouteUpdate::snapshot(&to(4, &[])))).await;
    session.closed().await;
    assert_eq!(gateway.table.state_version(), newest.state_version);
    let (_session, hello) = server.session().await;
    assert_eq!(hello.state_version, newest.state_version);
    gateway.stop().await;
}

#[tokio::test]
async fn busy_or_refusing_server_is_left_for_another() {
    let (busy, busy_address) = FakeServer::start().await;
    let (old, old_address) = FakeServer::start().await;
    let (server, address) = FakeServer::start().await;
    let gateway = gateway_of(&[busy_address, address, old_address]).await;
    let (mut session, _) = busy.session().await;
    session.send(ServerToGateway::Busy { retry_after: Millis::from_secs(3600) }).await;
    session.closed().await;

    let (mut session, _) = server.session().await;
    session.route(&to(3, &[])).await;
    drop(session);
    let (mut session, _) = old.session().await;
    session.send(ServerToGateway::Refused(Refusal::Version { server: PROTOCOL_VERSION + 1 })).await;
    session.closed().await;
    assert_eq!(gateway.table.state_version(), to(3, &[]).state_version);
    gateway.stop().await;
}
