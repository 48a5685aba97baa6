//! Refuses requests that are not safe to forward to any service.

use hyper::{Method, Request, StatusCode};

use crate::{
    protocol::headers,
    proxy::{exchange::Exchange, own_answer::OwnAnswer},
};

/// Checks the method, the size of the headers, and the framing of the body.
pub fn check<B>(exchange: &Exchange<'_>, request: &Request<B>) -> Result<(), OwnAnswer> {
    if request.method() == Method::CONNECT {
        return Err(OwnAnswer::refusal(
            StatusCode::METHOD_NOT_ALLOWED,
            "CONNECT is not supported: the gateway forwards requests to services only",
        ));
    }

    // hyper limits only its buffer, and that buffer may hold more than its configured size.
    let header_bytes: usize =
        request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    if header_bytes as u64 > exchange.proxy.limits.header_bytes_max.0 {
        return Err(OwnAnswer::refusal(
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            "the request's headers are too large",
        ));
    }

    if !headers::has_plain_framing(request.headers()) {
        let detail = "the request's `Transfer-Encoding` must be exactly `chunked`, and cannot be \
                      combined with `Content-Length`";
        return Err(OwnAnswer::refusal(StatusCode::BAD_REQUEST, detail));
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        config::Limits,
        proxy::testing::{Fixture, get},
    };

    fn refusal_of(request: &Request<String>) -> Option<u16> {
        let fixture = Fixture::local();
        check(&fixture.exchange(), request).err().map(|answer| answer.status().as_u16())
    }

    #[test]
    fn connect_is_refused() {
        let mut request = get("/", &[]);
        *request.method_mut() = Method::CONNECT;
        assert_eq!(refusal_of(&request), Some(405));
    }

    #[test]
    fn headers_are_refused_only_above_the_limit() {
        let value = "a".repeat(Limits::default().header_bytes_max.0 as usize - 1);
        assert_eq!(refusal_of(&get("/", &[("x", &value)])), None);
        assert_eq!(refusal_of(&get("/", &[("xy", &value)])), Some(431));
    }

    #[test]
    fn ambiguous_framing_is_refused() {
        let chunked = ("transfer-encoding", "chunked");
        assert_eq!(refusal_of(&get("/", &[chunked])), None);
        assert_eq!(refusal_of(&get("/", &[chunked, chunked])), Some(400));
        assert_eq!(refusal_of(&get("/", &[chunked, ("content-length", "1")])), Some(400));
    }
}
