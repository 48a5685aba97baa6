//! Decides whether a response is compressed, and adjusts its header fields. `transport::gzip`
//! compresses the body.

use hyper::{
    HeaderMap, Method, StatusCode, Version,
    body::Body,
    header::{self, HeaderValue},
};

use crate::{
    protocol::{
        caching,
        headers::{append_to_list, lists_token},
        media_type::MediaType,
    },
    proxy::exchange::{Exchange, ProxyResponse, Routed},
    transport::{
        gzip::{Compressor, Gzip},
        response_body::ResponseBody,
    },
};

/// Shorter bodies fit into one packet anyway.
const BODY_BYTES_MIN: u64 = 1024;

/// Fields that describe the exact bytes of a body, which must therefore stay as they are.
const EXACT_FIELDS: [&str; 6] =
    ["content-encoding", "content-range", "content-md5", "content-digest", "repr-digest", "digest"];

/// Notes whether the service and the client both want compression. In HTTP/1.0, the client could
/// not tell a complete body of unknown length from a broken one.
pub fn negotiate(exchange: &mut Exchange<'_>, routed: &Routed) {
    let request = &routed.outgoing;
    exchange.wants_gzip = routed.service.proxy.compression
        && exchange.version != Version::HTTP_10
        && request.method != Method::HEAD
        && accepts_gzip(&request.headers);
}

/// Compresses a suitable response, and tells caches that it depends on `Accept-Encoding`.
pub fn apply(exchange: &Exchange<'_>, response: &mut ProxyResponse) {
    if !exchange.service.as_ref().is_some_and(|service| service.proxy.compression) {
        return;
    }

    // A 304 replaces the fields of a cached copy, which may be compressed.
    if response.status() == StatusCode::NOT_MODIFIED {
        add_vary(response.headers_mut());
        if exchange.wants_gzip {
            weaken_entity_tag(response.headers_mut());
        }
        return;
    }
    if !may_compress(response.headers()) {
        return;
    }

    add_vary(response.headers_mut());
    let is_short = response.body().size_hint().upper().is_some_and(|bytes| bytes < BODY_BYTES_MIN);
    if exchange.wants_gzip
        && !is_short
        && let Some(compressor) = Compressor::try_new()
    {
        compress(response, compressor);
    }
}

fn may_compress(fields: &HeaderMap) -> bool {
    MediaType::of(fields).is_compressible()
        && !EXACT_FIELDS.into_iter().any(|name| fields.contains_key(name))
        && !caching::has_directive(fields, "no-transform")
}

fn compress(response: &mut ProxyResponse, compressor: Compressor) {
    let fields = response.headers_mut();
    fields.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    fields.remove(header::CONTENT_LENGTH);
    fields.remove(header::ACCEPT_RANGES);
    weaken_entity_tag(fields);

    let plain = std::mem::replace(response.body_mut(), ResponseBody::Own(None));
    *response.body_mut() = ResponseBody::Compressed(Box::new(Gzip::new(plain, compressor)));
}

fn add_vary(fields: &mut HeaderMap) {
    if !lists_token(fields, header::VARY, "accept-encoding") {
        // Some caches read only one `Vary` line.
        append_to_list(fields, header::VARY, HeaderValue::from_static("accept-encoding"));
    }
}

/// A strong tag promises the same bytes, so a client could join ranges of both encodings. A weak
/// tag still works for `If-None-Match`.
fn weaken_entity_tag(fields: &mut HeaderMap) {
    if let Some(tag) = fields.get_mut(header::ETAG)
        && !tag.as_bytes().starts_with(b"W/")
        && let Ok(weak) = HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat())
    {
        *tag = weak;
    }
}

fn accepts_gzip(fields: &HeaderMap) -> bool {
    let lists =
        fields.get_all(header::ACCEPT_ENCODING).iter().filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|entry| {
        let (coding, weight) = entry.split_once(';').unwrap_or((entry, "q=1"));
        let is_positive = weight.bytes().any(|byte| matches!(byte, b'1'..=b'9'));
        coding.trim().eq_ignore_ascii_case("gzip") && is_positive
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::testing::get;

    #[test]
    fn client_must_name_gzip_with_a_weight_above_zero() {
        let accepts = |list: &str| accepts_gzip(get("/", &[("accept-encoding", list)]).headers());
        assert!(["gzip", "br, GZIP", "gzip; q=0.5"].into_iter().all(accepts));
        assert!(!["", "br", "gzip;q=0", "gzip; q=0.000, *"].into_iter().any(accepts));
    }
}
