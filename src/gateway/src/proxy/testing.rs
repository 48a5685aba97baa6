//! Helpers for testing one stage without a running gateway.

use std::sync::Arc;

use hyper::{
    Method, Request, Response, StatusCode, Version, body::Incoming, http::uri::PathAndQuery,
};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::Semaphore,
};

use super::{
    exchange::{Exchange, ProxyResponse},
    inbound::Inbound,
    problem::text,
    state::{Https, Proxy},
};
use crate::{
    GatewayConfig,
    capacity::{Capacity, slot::Slot},
    config::Limits,
    protocol::headers::{Host, Peer},
    routes::table::TableHandle,
    telemetry::measure::Meters,
    transport::{
        outgoing::{Outgoing, OutgoingBody},
        upgrade::Tunnels,
        upstream::Upstream,
    },
};
use swell_records::domain::Hosts;

/// A proxy without routes, and one plain connection to it.
pub struct Fixture {
    pub proxy: Proxy,
    pub inbound: Arc<Inbound>,
}

impl Fixture {
    /// A connection from the gateway's own machine.
    pub fn local() -> Self {
        Self::with_client("127.0.0.1:5000")
    }

    /// A connection from 10.0.0.1, in the trusted network 10.0.0.0/8.
    pub fn behind_proxy() -> Self {
        let mut fixture = Self::with_client("10.0.0.1:5000");
        fixture.proxy.trust.networks.push("10.0.0.0/8".to_owned().try_into().unwrap());
        Arc::get_mut(&mut fixture.inbound).unwrap().peer.is_trusted = true;
        fixture
    }

    pub fn with_client(address: &str) -> Self {
        let meters = Arc::<Meters>::default();
        let hosts = Hosts { all_environments: true, ..Hosts::default() };
        let proxy = Proxy {
            table: TableHandle::new(Default::default(), hosts, Arc::clone(&meters)),
            limits: Limits::default(),
            trust: Default::default(),
            capacity: Capacity::new(&GatewayConfig::default()),
            meters: Arc::clone(&meters),
            upstream: Upstream::new(Limits::default(), 1),
            tunnels: Tunnels::default(),
            https: Https { certificates: Arc::default(), redirects: Vec::new() },
            access_log: None,
        };

        let peer = Peer::new(address.parse().unwrap(), false);
        let slot = Slot::new(peer.ip);
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        Self { proxy, inbound: Arc::new(Inbound::new(peer, None, meters, slot, permit)) }
    }

    /// An HTTP/1.1 exchange that no stage has seen.
    pub fn exchange(&self) -> Exchange<'_> {
        Exchange::new(&self.proxy, &self.inbound, Version::HTTP_11)
    }

    pub fn host(&self, name: &str) -> Host {
        self.inbound.peer.host_of(&get("/", &[("host", name)])).unwrap().unwrap().into_owned()
    }
}

/// A GET request with an empty body.
pub fn get(path: &str, fields: &[(&str, &str)]) -> Request<String> {
    let mut request = Request::get(path);
    for (name, value) in fields {
        request = request.header(*name, *value);
    }
    request.body(String::new()).unwrap()
}

/// A request for an instance, without header fields or a body.
pub fn bare_outgoing(method: Method) -> Outgoing {
    Outgoing {
        method,
        path: PathAndQuery::from_static("/"),
        headers: Default::default(),
        body: OutgoingBody::Empty,
        is_grpc: false,
        has_host: false,
        timeout: None,
    }
}

/// A response with status 200 and a short body.
pub fn page() -> ProxyResponse {
    text(StatusCode::OK, "text/plain", "page".to_owned())
}

/// Parses a response with status 200, which continues with `rest` after its status line. Only a
/// connection can make an [`Incoming`] body, so this uses one in memory.
pub async fn received(rest: &str) -> Response<Incoming> {
    let (near, mut far) = tokio::io::duplex(4096);
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(near)).await.unwrap();
    tokio::spawn(connection);

    let response = sender.send_request(get("/", &[]));
    far.read_u8().await.unwrap();
    far.write_all(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes()).await.unwrap();
    response.await.unwrap()
}
