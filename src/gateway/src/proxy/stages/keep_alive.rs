//! Decides whether an HTTP/1 connection can carry another request after this one.

use std::sync::atomic::Ordering::Relaxed;

use hyper::{
    Request, StatusCode, Version,
    body::Body,
    header::{self, HeaderValue},
};

use crate::{
    proxy::exchange::{Exchange, ProxyResponse},
    transport::outgoing::Outgoing,
};

/// Notes whether the request has a body, of which nothing has been read yet.
pub fn note_arrived(exchange: &mut Exchange<'_>, request: &Request<impl Body>) {
    exchange.is_uploading = !request.body().is_end_stream();
}

/// Notes whether the attempts have left part of the body unread.
pub fn note_forwarded(exchange: &mut Exchange<'_>, outgoing: &Outgoing) {
    exchange.is_uploading = outgoing.body.upload().is_some_and(|upload| !upload.is_read());
}

/// Closes the connection after an unread body or a malformed request, because the next bytes may
/// not be a separate request.
pub fn close_if_unusable(exchange: &Exchange<'_>, response: &mut ProxyResponse) {
    if exchange.version == Version::HTTP_2 || response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return;
    }

    exchange.inbound.is_uploading.store(exchange.is_uploading, Relaxed);
    if exchange.is_uploading || exchange.is_malformed {
        response
            .headers_mut()
            .append(header::CONNECTION, const { HeaderValue::from_static("close") });
    }
}

#[cfg(test)]
mod tests {
    use hyper::Method;

    use super::*;
    use crate::proxy::testing::{Fixture, bare_outgoing, page};

    fn closes(exchange: &Exchange<'_>) -> bool {
        let mut response = page();
        close_if_unusable(exchange, &mut response);
        response.headers().contains_key(header::CONNECTION)
    }

    #[test]
    fn connection_closes_only_while_the_body_is_unread() {
        let fixture = Fixture::local();
        let mut exchange = fixture.exchange();
        note_arrived(&mut exchange, &Request::new("upload".to_owned()));
        assert!(closes(&exchange));
        assert!(fixture.inbound.is_uploading.load(Relaxed));

        note_forwarded(&mut exchange, &bare_outgoing(Method::PUT));
        assert!(!closes(&exchange));
        assert!(!fixture.inbound.is_uploading.load(Relaxed));
    }

    #[test]
    fn malformed_request_closes_the_connection_except_in_http2() {
        let fixture = Fixture::local();
        let mut exchange = fixture.exchange();
        exchange.is_malformed = true;
        assert!(closes(&exchange));

        exchange.version = Version::HTTP_2;
        assert!(!closes(&exchange));
    }
}
