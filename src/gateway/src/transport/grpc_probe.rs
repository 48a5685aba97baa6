//! Finds out whether a service speaks gRPC. Any client can label a request as gRPC, so only an
//! instance's own answer may turn buffering off.

use bytes::Bytes;
use hyper::{
    HeaderMap, Method,
    header::{self, HeaderValue},
    http::uri::PathAndQuery,
};
use tokio::time::Instant;

use super::{
    outgoing::{Outgoing, OutgoingBody},
    upstream::Upstream,
};
use crate::{
    clock::now_ms,
    instances::retry::Failure,
    instances::{balance::Choice, pools::Pools},
    protocol::headers,
    split::tally::Tally,
};

/// The most instances that are asked on behalf of one request.
const ATTEMPTS_MAX: usize = 3;

/// Asks an instance, unless its answer is already known. Any gRPC status counts, so the service
/// need not implement the method. Returns `None` if no instance can be reached.
pub async fn speaks_grpc(upstream: &Upstream, pools: &Pools) -> Option<bool> {
    let mut verdict = None;
    let mut tried = Vec::new();
    while tried.len() < ATTEMPTS_MAX
        && let Some(candidate) =
            pools.pick(pools.settled(), Choice { tried: &tried, affinity: None, now_ms: now_ms() })
    {
        let endpoint = &candidate.endpoint;
        if let Some(is_spoken) = endpoint.speaks_grpc() {
            return Some(is_spoken);
        }

        let mut tally = Tally::for_metrics_only();
        match upstream.send(endpoint, &mut health_check(), &mut tally, None, Instant::now()).await {
            Ok(response) if !response.status().is_server_error() => {
                let is_spoken = headers::is_grpc(response.headers());
                endpoint.note_grpc(is_spoken);
                return Some(is_spoken);
            }
            Err(Failure::NotConnected | Failure::TimedOut) => {}
            _ if endpoint.speaks_only_http1() == Some(true) => return Some(false),
            _ => verdict = Some(false),
        }
        tried.push(endpoint.address);
    }
    verdict
}

fn health_check() -> Outgoing {
    let empty_message = Bytes::from_static(&[0; 5]);
    Outgoing {
        method: Method::POST,
        path: PathAndQuery::from_static("/grpc.health.v1.Health/Check"),
        headers: HeaderMap::from_iter([
            (header::CONTENT_TYPE, HeaderValue::from_static("application/grpc")),
            (header::TE, HeaderValue::from_static("trailers")),
        ]),
        body: OutgoingBody::Buffered(empty_message),
        is_grpc: true,
        has_host: false,
        timeout: None,
    }
}
