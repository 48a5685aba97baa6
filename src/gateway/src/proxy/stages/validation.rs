//! Refuses requests that are not safe to forward to any service.

use hyper::{Method, Request, StatusCode, Version, header};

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

    if request.version() == Version::HTTP_2 {
        check_http2(exchange, request)?;
    }
    Ok(())
}

/// Applies the rules that the parser enforces only in HTTP/1.
fn check_http2<B>(exchange: &Exchange<'_>, request: &Request<B>) -> Result<(), OwnAnswer> {
    // Browsers send each cookie as a field of its own.
    let fields = request.headers().iter().filter(|(name, _)| **name != header::COOKIE);
    if fields.count() > exchange.proxy.limits.headers_max {
        let detail = "the request has too many header fields";
        return Err(OwnAnswer::refusal(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, detail));
    }

    let mut lengths = request.headers().get_all(header::CONTENT_LENGTH).iter();
    if let Some(first) = lengths.next() {
        let is_number = !first.is_empty() && first.as_bytes().iter().all(u8::is_ascii_digit);
        if !is_number || lengths.next().is_some() {
            let detail = "the request's `Content-Length` must be a single number";
            return Err(OwnAnswer::refusal(StatusCode::BAD_REQUEST, detail));
        }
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
    fn http2_has_the_same_rules_for_fields_and_lengths() {
        let refusal = |fields: &[(&str, &str)]| {
            let mut request = get("/", fields);
            *request.version_mut() = Version::HTTP_2;
            refusal_of(&request)
        };
        assert_eq!(refusal(&[("x", "1"); 101]), Some(431));
        assert_eq!(refusal(&[("cookie", "a=1"); 101]), None);
        assert_eq!(refusal(&[("content-length", "")]), Some(400));
        assert_eq!(refusal(&[("content-length", "0"), ("content-length", "5")]), Some(400));
    }

    #[test]
    fn ambiguous_framing_is_refused() {
        let chunked = ("transfer-encoding", "chunked");
        assert_eq!(refusal_of(&get("/", &[chunked])), None);
        assert_eq!(refusal_of(&get("/", &[chunked, chunked])), Some(400));
        assert_eq!(refusal_of(&get("/", &[chunked, ("content-length", "1")])), Some(400));
    }
}
