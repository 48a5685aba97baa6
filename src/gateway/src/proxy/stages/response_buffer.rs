//! Decides which responses are read ahead of their client, so that a slow reader holds no worker.

use std::sync::Arc;

use hyper::{body::Body, header};

use crate::{
    protocol::headers,
    proxy::exchange::{Exchange, ProxyResponse, Routed},
    transport::{read_ahead::ReadAhead, response_body::ResponseBody, worker_hold::WorkerHold},
};

/// A body up to this size fits into the kernel's socket buffers, so its instance never waits.
const SHORT_BYTES_MAX: u64 = 32 << 10;

/// Buffers a response unless it is short, is gRPC, or its service has turned buffering off.
pub fn apply(exchange: &Exchange<'_>, routed: &Routed, response: ProxyResponse) -> ProxyResponse {
    let length = response.body().size_hint().exact();
    let is_short = length.is_some_and(|length| length <= SHORT_BYTES_MAX);
    if is_short || !routed.service.proxy.buffering || headers::is_grpc(response.headers()) {
        return response;
    }

    let Some(instance) = &exchange.instance else { return response };
    let host = routed.outgoing.headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let hold = WorkerHold::new(Arc::clone(&instance.endpoint), host.map(str::to_owned));

    let proxy = exchange.proxy;
    let slot = Arc::clone(exchange.slot);
    response.map(|body| {
        ResponseBody::Buffered(ReadAhead::start(body, hold, slot, &proxy.capacity, &proxy.limits))
    })
}
