//! Negotiates an upgrade, such as to WebSocket, between the client and the instance.
//! `transport::upgrade` then carries the bytes.

use std::{ops::Range, sync::Arc, time::Duration};

use hyper::{
    Request, Response, StatusCode, Version,
    header::{self, HeaderValue},
};

use crate::{
    protocol::headers,
    proxy::exchange::{Answered, Exchange, ProxyResponse, Routed, Upgrade},
    transport::{outgoing::Outgoing, response_body::ResponseBody, upgrade},
};

/// Milliseconds between two checks for whether a tunnel's user has moved. The time is random, so
/// that the clients do not all reconnect at once.
const MOVE_CHECK_MS: Range<u64> = 1000..5000;

/// Notes an upgrade that the client asks for, before the hop-by-hop fields are removed.
pub fn note_wanted<B>(exchange: &mut Exchange<'_>, request: &mut Request<B>) {
    if let Some(protocol) = headers::upgrade_wanted(request) {
        exchange.upgrade = Some(Upgrade { protocol, client_side: hyper::upgrade::on(request) });
    }
}

/// Asks the instance for the same upgrade.
pub fn offer(exchange: &Exchange<'_>, outgoing: &mut Outgoing) {
    if let Some(upgrade) = &exchange.upgrade {
        outgoing.headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        outgoing.headers.insert(header::UPGRADE, upgrade.protocol.clone());
    }
}

/// Returns the client's upgrade if the instance has agreed to it.
pub fn accepted<B>(exchange: &mut Exchange<'_>, response: &Response<B>) -> Option<Upgrade> {
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        exchange.upgrade.take()
    } else {
        None
    }
}

/// Starts the tunnel, and returns the response that tells the client to switch protocols.
pub fn open(
    exchange: &Exchange<'_>,
    routed: &Routed,
    upgrade: Upgrade,
    answered: Answered,
) -> ProxyResponse {
    let Answered { mut response, in_flight, tally } = answered;
    let instance_side = hyper::upgrade::on(&mut response);
    let idle = exchange.proxy.limits.idle();
    // The request and the client's connection stay counted until the tunnel ends.
    let tunnel =
        Box::pin(upgrade::tunnel(upgrade.client_side, instance_side, idle, tally, in_flight));
    let inbound = Arc::clone(exchange.inbound);
    let connections = Arc::clone(&exchange.proxy.capacity.connections);
    let moved = until_user_moves(exchange, routed).map(Box::pin);
    exchange.proxy.tunnels.spawn(async move {
        let held = inbound.slot.hold(&connections, tunnel);
        match moved {
            Some(moved) => tokio::select! {
                _ = held => {}
                () = moved => tracing::debug!("tunnel closed, its user moved to another instance"),
            },
            None => {
                held.await;
            }
        }
    });

    let fields = response.headers_mut();
    let protocol = fields.get(header::UPGRADE).cloned();
    headers::strip_hop_by_hop(fields);
    fields.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    if let Some(protocol) = protocol {
        fields.insert(header::UPGRADE, protocol);
    }

    *response.version_mut() = Version::HTTP_11;
    response.map(|_| ResponseBody::Own(None))
}

/// For a service with affinity, waits until new routes send the user to another instance. The
/// client must then reconnect, or its tunnel and its requests would reach different sessions.
fn until_user_moves(
    exchange: &Exchange<'_>,
    routed: &Routed,
) -> Option<impl Future<Output = ()> + Send + use<>> {
    if !routed.service.proxy.affinity {
        return None;
    }

    let address = exchange.instance.as_ref()?.endpoint.address;
    let table = exchange.proxy.table.clone();
    let fields = routed.outgoing.headers.clone();
    let mut visitor = exchange.visitor.clone();
    let mut service = Arc::clone(&routed.service);

    Some(async move {
        loop {
            tokio::time::sleep(Duration::from_millis(fastrand::u64(MOVE_CHECK_MS))).await;
            if !service.is_replaced() {
                continue;
            }

            let (_, chosen) = table.begin(&mut service, &mut visitor, &fields, &[]);
            let has_moved =
                chosen.is_some_and(|(instance, _)| instance.endpoint.address != address);
            if has_moved && service.proxy.affinity {
                return;
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use hyper::Method;

    use super::*;
    use crate::proxy::testing::{Fixture, bare_outgoing, get, page};

    #[test]
    fn upgrade_is_offered_to_the_instance_and_needs_its_agreement() {
        let fixture = Fixture::local();
        let mut exchange = fixture.exchange();
        let mut request = get("/", &[("connection", "upgrade"), ("upgrade", "websocket")]);
        let mut outgoing = bare_outgoing(Method::GET);
        note_wanted(&mut exchange, &mut request);
        offer(&exchange, &mut outgoing);
        assert_eq!(outgoing.headers["connection"], "upgrade");
        assert_eq!(outgoing.headers["upgrade"], "websocket");

        let mut response = page();
        assert!(accepted(&mut exchange, &response).is_none());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        assert!(accepted(&mut exchange, &response).is_some());
    }
}
