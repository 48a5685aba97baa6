//! Gives each request an id, which the instance, the client and the access log all receive.

use std::cell::RefCell;

use bytes::BytesMut;
use hyper::{
    HeaderMap, Request,
    header::{HeaderName, HeaderValue},
};

use crate::{
    proxy::exchange::{Exchange, ProxyResponse},
    transport::outgoing::Outgoing,
};

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Length of the gateway's own ids, and maximum length of a trusted proxy's.
const OWN_BYTES: usize = 32;
const FOREIGN_BYTES_MAX: usize = 128;

/// Number of ids that share one allocation.
const IDS_PER_BLOCK: usize = 32;

thread_local! {
    static BLOCK: RefCell<BytesMut> = RefCell::default();
}

/// Keeps the id that a trusted proxy sent, or makes one. Other clients cannot choose their id,
/// because they could pose as another request in the logs.
pub fn assign<B>(exchange: &mut Exchange<'_>, request: &Request<B>) {
    let given = if exchange.inbound.peer.is_trusted { given_id(request.headers()) } else { None };
    exchange.request_id = given.or_else(new_id);
}

/// Passes the id to the instance.
pub fn tell_instance(exchange: &Exchange<'_>, outgoing: &mut Outgoing) {
    if let Some(id) = &exchange.request_id {
        outgoing.headers.insert(REQUEST_ID, id.clone());
    }
}

/// Passes the id to the client.
pub fn tell_client(exchange: &Exchange<'_>, response: &mut ProxyResponse) {
    if let Some(id) = &exchange.request_id {
        response.headers_mut().insert(REQUEST_ID, id.clone());
    }
}

/// The request's own id, if it is safe to write into logs and pages. A proxy may have passed it on
/// unchecked.
fn given_id(headers: &HeaderMap) -> Option<HeaderValue> {
    let id = headers.get_all(REQUEST_ID).iter().next_back()?;
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_=:".contains(byte);
    let is_safe = (1..=FOREIGN_BYTES_MAX).contains(&id.len()) && id.as_bytes().iter().all(is_plain);
    is_safe.then(|| id.clone())
}

/// Random hexadecimal digits. They are unique, but not secret.
fn new_id() -> Option<HeaderValue> {
    let mut digits = [0; OWN_BYTES];
    hex::encode_to_slice(fastrand::u128(..).to_le_bytes(), &mut digits).ok()?;

    let bytes = BLOCK.with_borrow_mut(|block| {
        if block.capacity() < OWN_BYTES {
            block.reserve(OWN_BYTES * IDS_PER_BLOCK);
        }
        block.extend_from_slice(&digits);
        block.split().freeze()
    });
    HeaderValue::from_maybe_shared(bytes).ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::proxy::testing::get;

    #[test]
    fn id_of_a_proxy_is_kept_only_if_it_is_plain() {
        let is_kept = |id: &str| given_id(get("/", &[("x-request-id", id)]).headers()).is_some();
        assert!(is_kept("9b2f6c1e-0d4a-4c55-8a57-2f1e6d3b7c90"));

        for hostile in ["", "a b", "a\"", "<b>", "${jndi:x}", "../a", "é", &"a".repeat(129)] {
            assert!(!is_kept(hostile), "{hostile}");
        }
    }

    #[test]
    fn ids_differ_within_and_between_blocks() {
        let ids: BTreeSet<_> = (0..1000).map(|_| new_id().unwrap().as_bytes().to_vec()).collect();
        assert_eq!(ids.len(), 1000);
        assert!(ids.iter().all(|id| id.len() == OWN_BYTES));
    }
}
