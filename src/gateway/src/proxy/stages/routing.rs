//! Finds the service that a request is for.

use std::sync::Arc;

use hyper::{Request, StatusCode};

use crate::{
    protocol::headers::{Host, Peer},
    proxy::{exchange::Exchange, own_answer::OwnAnswer},
    routes::table::{LiveService, LiveTable},
};
use swell_wire::desired::StateVersion;

/// Returns the listener's pinned service, or else the service of the request's host and path.
pub fn find_service<B>(
    exchange: &Exchange<'_>,
    request: &Request<B>,
    host: Option<&Host>,
) -> Result<Arc<LiveService>, OwnAnswer> {
    let inbound = exchange.inbound;
    let table = exchange.proxy.table.load();
    let path = request.uri().path();
    let wanted = inbound.pinned.as_deref().or_else(|| table.key_for(&host?.name, path));
    if let Some(service) = wanted.and_then(|key| table.service(key)) {
        return Ok(Arc::clone(service));
    }

    if table.state_version == StateVersion::default() {
        let detail =
            "the gateway has no routes yet and is waiting for a server; try again in a second";
        return Err(OwnAnswer::refusal(StatusCode::SERVICE_UNAVAILABLE, detail));
    }
    if let Some(key) = wanted {
        let detail = format!("the service {key} is not deployed; deploy it");
        return Err(OwnAnswer::refusal(StatusCode::SERVICE_UNAVAILABLE, detail));
    }

    let name = host.map_or("", |host| host.name.as_str());
    Err(OwnAnswer::refusal(StatusCode::NOT_FOUND, unknown_host(name, &table, &inbound.peer)))
}

/// The error text for an unknown host. It does not reveal whether the cluster has such a service.
/// Only a developer's own gateway lists its hosts, and only to clients on the same machine.
fn unknown_host(host: &str, table: &LiveTable, peer: &Peer) -> String {
    match &table.examples {
        Some(known) if peer.ip.is_loopback() => {
            if known.is_empty() {
                format!("no service has the host {host}; nothing is deployed yet")
            } else {
                format!("no service has the host {host}; known hosts: {}", known.join(", "))
            }
        }
        _ => format!("no service matches the host {host} and the requested path"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        proxy::testing::{Fixture, get},
        tests::support,
    };

    fn find(fixture: &Fixture, host: &str) -> Result<Arc<LiveService>, OwnAnswer> {
        find_service(&fixture.exchange(), &get("/", &[]), Some(&fixture.host(host)))
    }

    #[test]
    fn service_is_unavailable_until_the_first_routes_arrive() {
        let fixture = Fixture::local();
        assert_eq!(find(&fixture, support::HOST).unwrap_err().status(), 503);

        fixture.proxy.table.apply(&support::to(1, &[])).unwrap();
        assert_eq!(find(&fixture, support::HOST).unwrap().key.to_string(), support::SERVICE);
    }

    #[test]
    fn known_hosts_are_listed_only_to_local_clients() {
        for (client, is_listed) in [("127.0.0.1:5000", true), ("192.0.2.7:5000", false)] {
            let fixture = Fixture::with_client(client);
            fixture.proxy.table.apply(&support::to(1, &[])).unwrap();

            let answer = find(&fixture, "nobody.example").unwrap_err();
            assert_eq!(answer.status(), 404);
            assert_eq!(format!("{answer:?}").contains(support::HOST), is_listed);
        }
    }
}
