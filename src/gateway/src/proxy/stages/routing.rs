//! Finds the service that a request is for. Redirects and maintenance pages are answered here,
//! before anything counts the request for a release.

use std::sync::Arc;

use hyper::{Request, StatusCode, http::uri::Authority};

use crate::{
    protocol::headers::{self, Host, Peer},
    proxy::{exchange::Exchange, own_answer::OwnAnswer},
    routes::{
        names::Destination,
        table::{LiveService, LiveTable},
    },
};
use swell_records::domain::DomainName;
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
    let destination = match inbound.pinned.as_deref() {
        Some(pinned) => Some(Destination::Named(pinned)),
        None => host.and_then(|host| table.names.find(&host.name, path)),
    };
    let wanted = match &destination {
        Some(Destination::Named(key)) => Some(*key),
        Some(Destination::Spelled(key)) => Some(key),
        Some(Destination::Redirect { from, to }) => {
            return Err(redirect(&inbound.peer, request, host, from, to));
        }
        None => None,
    };

    let service = wanted.and_then(|key| table.service(key));
    if !inbound.is_internal && service.is_some_and(|service| service.proxy.internal) {
        return Err(not_found(host, &table, &inbound.peer));
    }
    if let Some(message) = wanted.and_then(|key| table.names.maintenance_of(key)) {
        return Err(OwnAnswer::Maintenance { message: message.clone() });
    }
    if let Some(service) = service {
        return Ok(Arc::clone(service));
    }

    if table.state_version == StateVersion::default() {
        let detail =
            "the gateway has no routes yet and is waiting for a server; try again in a second";
        return Err(OwnAnswer::refusal(StatusCode::SERVICE_UNAVAILABLE, detail));
    }
    if let Some(Destination::Named(key)) = destination {
        let detail = format!("the service {key} is not deployed; deploy it");
        return Err(OwnAnswer::refusal(StatusCode::SERVICE_UNAVAILABLE, detail));
    }

    Err(not_found(host, &table, &inbound.peer))
}

fn not_found(host: Option<&Host>, table: &LiveTable, peer: &Peer) -> OwnAnswer {
    let name = host.map_or("", |host| host.name.as_str());
    OwnAnswer::refusal(StatusCode::NOT_FOUND, unknown_host(name, table, peer))
}

/// Redirects from one domain to another. The scheme, port, query and rest of the path stay.
fn redirect<B>(
    peer: &Peer,
    request: &Request<B>,
    host: Option<&Host>,
    from: &DomainName,
    to: &DomainName,
) -> OwnAnswer {
    // Any client may ask to be sent to HTTPS, so the header needs no trust.
    let is_secure = peer.is_secure || headers::is_forwarded_https(request.headers());
    let scheme = if is_secure { "https" } else { "http" };
    let port = host.and_then(|host| Authority::try_from(host.header.as_bytes()).ok()?.port_u16());
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();

    let rest = request.uri().path().strip_prefix(from.path()).filter(|rest| rest.starts_with('/'));
    let rest = rest.unwrap_or(if to.path().is_empty() { "/" } else { "" });
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();

    match format!("{scheme}://{}{port}{}{rest}{query}", to.host(), to.path()).try_into() {
        Ok(location) => OwnAnswer::Redirect { location },
        Err(_) => OwnAnswer::refusal(StatusCode::BAD_REQUEST, "the request has an invalid path"),
    }
}

/// The error text for an unknown host. It does not reveal whether the cluster has such a service.
/// Only a developer's own gateway lists its hosts, and only to clients on the same machine.
fn unknown_host(host: &str, table: &LiveTable, peer: &Peer) -> String {
    match &table.examples {
        Some(known) if peer.ip.is_loopback() && !table.serves(host) => {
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
    fn redirect_replaces_the_domain_and_never_leaves_its_destination() {
        let fixture = Fixture::local();
        let host = fixture.host("old.test:81");
        let from = "old.test/shop".parse().unwrap();
        let to = "new.test".parse().unwrap();
        for (path, url) in [
            ("/shop?a", "http://new.test:81/?a"),
            ("/shop//evil.test/@b", "http://new.test:81//evil.test/@b"),
        ] {
            let answer = redirect(&fixture.inbound.peer, &get(path, &[]), Some(&host), &from, &to);
            assert_eq!(answer, OwnAnswer::Redirect { location: url.parse().unwrap() });
        }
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
