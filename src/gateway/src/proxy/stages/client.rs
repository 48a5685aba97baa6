//! Finds the address of the user behind any trusted proxies, and counts the request against it.

use std::net::{IpAddr, SocketAddr};

use hyper::{HeaderMap, Request, Version};

use crate::{config::trust::Trust, protocol::headers, proxy::exchange::Exchange};
use swell_values::service::ServiceKey;

/// Header fields up to this size are not charged to the memory budget.
const FREE_HEAD_BYTES: usize = 8 << 10;

/// The memory that a parsed field takes, besides its name and value.
const FIELD_BYTES: usize = 100;

/// Reads the address that a trusted proxy reports, and removes those that the user may have forged.
pub fn identify<B>(exchange: &mut Exchange<'_>, request: &mut Request<B>) {
    if !exchange.inbound.peer.is_trusted {
        return;
    }

    let trust = &exchange.proxy.trust;
    let reported = reported_client(request.headers(), trust);
    exchange.client = reported.unwrap_or(exchange.client);
    if !trust.any_peer {
        headers::name_only_client(request.headers_mut(), reported);
    }
}

/// Counts the request's connection or stream against its user and `service`.
pub fn charge(exchange: &Exchange<'_>, service: &ServiceKey) {
    exchange.slot.assign(exchange.client, Some(service));
    // A proxy's HTTP/2 connection carries many users at once, so it belongs to none of them.
    if exchange.version == Version::HTTP_2 && !exchange.inbound.peer.is_trusted {
        exchange.inbound.slot.assign(exchange.client, Some(service));
    }
}

/// Charges large HTTP/2 headers to the memory budget, since compression makes them cheap to send.
pub fn charge_head<B>(exchange: &Exchange<'_>, request: &Request<B>) {
    if exchange.version != Version::HTTP_2 {
        return;
    }

    let fields = request.headers().iter();
    let bytes: usize =
        fields.map(|(name, value)| FIELD_BYTES + name.as_str().len() + value.len()).sum();
    if bytes > FREE_HEAD_BYTES {
        exchange.slot.charge_memory(&exchange.proxy.capacity.memory, bytes as u64);
    }
}

/// Reads `X-Forwarded-For` from its end, for as long as a trusted proxy wrote the entry.
fn reported_client(fields: &HeaderMap, trust: &Trust) -> Option<IpAddr> {
    let lines = fields.get_all(headers::X_FORWARDED_FOR).into_iter().rev();
    let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));

    let mut client = None;
    for address in entries.map_while(parse_entry) {
        client = Some(address);
        if !trust.lists(address) {
            break;
        }
    }
    client
}

fn parse_entry(entry: &[u8]) -> Option<IpAddr> {
    let entry = str::from_utf8(entry).ok()?.trim();
    // Some load balancers append a port.
    let address = entry.parse().or_else(|_| entry.parse().map(|socket: SocketAddr| socket.ip()));
    Some(address.ok()?.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::testing::{Fixture, get};

    fn client_of(fixture: &Fixture, lines: &[&str]) -> String {
        let fields: Vec<_> = lines.iter().map(|line| ("x-forwarded-for", *line)).collect();
        let mut exchange = fixture.exchange();
        identify(&mut exchange, &mut get("/", &fields));
        exchange.client.to_string()
    }

    #[test]
    fn client_is_the_last_address_that_is_no_trusted_proxy() {
        let fixture = Fixture::behind_proxy();
        assert_eq!(client_of(&fixture, &["9.9.9.9, 192.0.2.7:80, 10.0.0.2"]), "192.0.2.7");
        assert_eq!(client_of(&fixture, &["9.9.9.9", "2001:db8::7"]), "2001:db8::7");
        assert_eq!(client_of(&fixture, &["9.9.9.9, unknown"]), "10.0.0.1");
        assert_eq!(client_of(&fixture, &[]), "10.0.0.1");
        assert_eq!(client_of(&Fixture::local(), &["9.9.9.9"]), "127.0.0.1");
    }

    #[test]
    fn forged_addresses_do_not_pass_through_a_trusted_proxy() {
        let fields = [
            ("x-forwarded-for", "9.9.9.9, 192.0.2.7"),
            ("x_forwarded_for", "9.9.9.9"),
            ("x-real-ip", "9.9.9.9"),
            ("x-forwarded-host", "9.9.9.9"),
            ("forwarded", "for=9.9.9.9"),
            ("x-forwarded-proto", "https"),
        ];
        let mut request = get("/", &fields);
        identify(&mut Fixture::behind_proxy().exchange(), &mut request);

        assert!(!format!("{request:?}").contains("9.9.9.9"), "{request:?}");
        assert_eq!(request.headers()["x-forwarded-for"], "192.0.2.7");
        assert_eq!(request.headers()["forwarded"], "for=192.0.2.7;proto=https");
        assert_eq!(request.headers()["x-forwarded-proto"], "https");
    }
}
