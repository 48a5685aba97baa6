//! Reads the host of a request, and refuses a request whose host is invalid or ambiguous.

use std::borrow::Cow;

use hyper::{Request, StatusCode};

use crate::{
    protocol::headers::Host,
    proxy::{exchange::Exchange, own_answer::OwnAnswer},
};

/// Returns `None` for a request without a host, which HTTP/1.0 allows.
pub fn read<'a, B>(
    exchange: &Exchange<'a>,
    request: &Request<B>,
) -> Result<Option<Cow<'a, Host>>, OwnAnswer> {
    exchange.inbound.peer.host_of(request).map_err(|fault| {
        OwnAnswer::refusal(StatusCode::BAD_REQUEST, format!("the request has {fault}"))
    })
}

#[cfg(test)]
mod tests {
    use hyper::Version;

    use super::*;
    use crate::proxy::testing::{Fixture, get};

    #[test]
    fn missing_host_is_refused_except_in_http_1_0() {
        let fixture = Fixture::local();
        let mut request = get("/", &[]);
        assert_eq!(read(&fixture.exchange(), &request).unwrap_err().status(), 400);

        *request.version_mut() = Version::HTTP_10;
        assert_eq!(read(&fixture.exchange(), &request), Ok(None));
    }
}
