//! Turns the head of a client's request into the head of a request for an instance.

use hyper::{Request, Version, http::uri::PathAndQuery};

use crate::{
    protocol::headers::{self, Host},
    proxy::exchange::Exchange,
    transport::outgoing::{Outgoing, OutgoingBody},
};

/// Returns the rewritten request, which has no body yet, and the client's unread body.
pub fn for_instance<B>(
    exchange: &Exchange<'_>,
    request: Request<B>,
    host: Option<&Host>,
) -> (Outgoing, B) {
    let (mut parts, body) = request.into_parts();
    let is_grpc = parts.version == Version::HTTP_2 && headers::is_grpc(&parts.headers);
    headers::prepare_request(&mut parts.headers, parts.version, &exchange.inbound.peer, host);

    let outgoing = Outgoing {
        method: parts.method,
        path: parts.uri.into_parts().path_and_query.unwrap_or(PathAndQuery::from_static("/")),
        headers: parts.headers,
        body: OutgoingBody::Empty,
        is_grpc,
        has_host: host.is_some(),
        timeout: None,
    };
    (outgoing, body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::testing::{Fixture, get};

    #[test]
    fn instance_gets_the_path_the_host_and_the_real_address() {
        let fixture = Fixture::local();
        let request = get("http://shop.example/a?b", &[("x-forwarded-for", "192.0.2.7")]);
        let host = fixture.host("shop.example");

        let (outgoing, _) = for_instance(&fixture.exchange(), request, Some(&host));
        assert_eq!(outgoing.path, "/a?b");
        assert_eq!(outgoing.headers["host"], "shop.example");
        assert_eq!(outgoing.headers["x-forwarded-for"], "127.0.0.1");
    }

    #[test]
    fn request_counts_as_grpc_only_in_http2() {
        let fixture = Fixture::local();
        for (version, is_grpc) in [(Version::HTTP_11, false), (Version::HTTP_2, true)] {
            let mut request = get("/", &[("content-type", "application/grpc")]);
            *request.version_mut() = version;
            let (outgoing, _) = for_instance(&fixture.exchange(), request, None);
            assert_eq!(outgoing.is_grpc, is_grpc);
        }
    }
}
