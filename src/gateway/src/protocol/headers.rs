//! The header fields that a proxy passes on, removes and adds. See RFC 9110 (7.6, hop-by-hop;
//! 10.1.1, Expect), RFC 7239 (Forwarded) and RFC 9113 (8.2.3, cookies).

use std::{
    borrow::Cow,
    net::{IpAddr, SocketAddr},
    sync::OnceLock,
};

use hyper::{
    HeaderMap, Request, Version,
    header::{self, Entry, HeaderName, HeaderValue},
    http::uri::Authority,
};

/// Length of the longest DNS name, with a trailing dot and a port. The time to look up a service is
/// quadratic in this length.
const HOST_BYTES_MAX: usize = 260;

/// Fields that concern one connection only, besides those that `Connection` names.
static HOP_BY_HOP: [HeaderName; 7] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// The addresses that a request has come through, beginning with the client.
pub const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

/// Host of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// The value that is forwarded, including the port.
    pub header: HeaderValue,
    /// The lookup key: lower case, without the port or a trailing dot.
    pub name: String,
    /// The gateway's element of `Forwarded` for requests to this host.
    forwarded: HeaderValue,
}

/// The other end of a client's connection, with the values that are the same for all its requests.
#[derive(Debug)]
pub struct Peer {
    pub ip: IpAddr,
    /// Whether the connection has TLS.
    pub is_secure: bool,
    /// Whether the peer is a proxy whose forwarding fields are believed.
    pub is_trusted: bool,
    /// Whether the peer belongs to the pipeline that it calls, such as that pipeline's own nginx.
    /// Its forwarding fields reach the service, but the gateway does not believe them.
    pub is_sibling: bool,
    /// The gateway's entry in `X-Forwarded-For`.
    address: Option<HeaderValue>,
    /// The first request's host, cached because later requests nearly always have the same one.
    first_host: OnceLock<Host>,
}

impl Peer {
    /// An untrusted client at `address`.
    pub fn new(address: SocketAddr, is_secure: bool) -> Self {
        let ip = address.ip().to_canonical();
        Self {
            ip,
            is_secure,
            is_trusted: false,
            is_sibling: false,
            address: ip.to_string().try_into().ok(),
            first_host: OnceLock::new(),
        }
    }

    /// Reads the host of a request from the authority of its target, or else from its single `Host`
    /// field. Returns `Ok(None)` if it has neither, which HTTP/1.0 allows.
    ///
    /// # Errors
    /// When the `Host` field is repeated, invalid, or missing in HTTP/1.1. The text is meant for
    /// the response to the client.
    pub fn host_of<B>(&self, request: &Request<B>) -> Result<Option<Cow<'_, Host>>, &'static str> {
        let mut fields = request.headers().get_all(header::HOST).iter();
        let first = fields.next();
        let second = fields.next();
        if second.is_some() {
            return Err("more than one `Host` field");
        }

        let text = match (request.uri().authority(), first) {
            (Some(authority), _) => authority.as_str(),
            (None, Some(field)) => {
                field.to_str().map_err(|_| "a `Host` field that is not ASCII")?
            }
            (None, None) if request.version() == Version::HTTP_11 => return Err("no `Host` field"),
            (None, None) => return Ok(None),
        };

        if let Some(known) = self.first_host.get().filter(|known| known.header == text) {
            return Ok(Some(Cow::Borrowed(known)));
        }
        let host = self.parse_host(text)?;
        self.first_host.get_or_init(|| host.clone());
        Ok(Some(Cow::Owned(host)))
    }

    fn parse_host(&self, text: &str) -> Result<Host, &'static str> {
        const INVALID: &str = "an invalid `Host` field";
        if text.len() > HOST_BYTES_MAX {
            return Err("a host name that is too long");
        }

        let authority: Authority = text.parse().map_err(|_| INVALID)?;
        if text.contains('@') {
            return Err("a user name (`user@`) in its host");
        }

        Ok(Host {
            header: HeaderValue::from_str(text).map_err(|_| INVALID)?,
            name: authority.host().trim_end_matches('.').to_ascii_lowercase(),
            // A parsed authority holds neither quotes nor backslashes that would need escaping.
            forwarded: self.forwarded(&format!(";host=\"{text}\"")).ok_or(INVALID)?,
        })
    }

    fn scheme(&self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }

    fn forwarded(&self, host_parameter: &str) -> Option<HeaderValue> {
        forwarded_element(self.ip, host_parameter, self.scheme())
    }
}

fn forwarded_element(client: IpAddr, host_parameter: &str, scheme: &str) -> Option<HeaderValue> {
    let element = match client {
        IpAddr::V4(v4) => format!("for={v4}{host_parameter};proto={scheme}"),
        IpAddr::V6(v6) => format!("for=\"[{v6}]\"{host_parameter};proto={scheme}"),
    };
    element.try_into().ok()
}

/// Whether the comma-separated field `name` contains `token`, in any case.
pub fn lists_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    headers
        .get_all(name)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .any(|part| part.trim().eq_ignore_ascii_case(token))
}

/// The protocol that a request asks to upgrade to, if that is allowed. `h2c` is never passed on: an
/// instance that agreed would get requests that the gateway does not see.
pub fn upgrade_wanted<B>(request: &Request<B>) -> Option<HeaderValue> {
    let headers = request.headers();
    let protocol = headers.get(header::UPGRADE)?;
    let asked = request.version() == Version::HTTP_11
        && lists_token(headers, header::CONNECTION, "upgrade");
    let one = headers.get_all(header::UPGRADE).iter().count() == 1;
    let refused = protocol.to_str().map_or(true, |p| {
        p.split(',').any(|p| p.trim().get(..2).is_some_and(|h| h.eq_ignore_ascii_case("h2")))
    });
    if asked && one && !refused { Some(protocol.clone()) } else { None }
}

/// Whether a request has either no transfer coding, or exactly one `chunked` and no length.
/// Forwarding any other framing would change its meaning.
pub fn has_plain_framing(headers: &HeaderMap) -> bool {
    let mut codings = headers.get_all(header::TRANSFER_ENCODING).iter();
    let Some(first) = codings.next() else { return true };
    first.as_bytes().eq_ignore_ascii_case(b"chunked")
        && codings.next().is_none()
        && !headers.contains_key(header::CONTENT_LENGTH)
}

/// Whether a load balancer in front of the gateway reports that the client used HTTPS.
pub fn is_forwarded_https(headers: &HeaderMap) -> bool {
    lists_token(headers, X_FORWARDED_PROTO, "https")
}

/// Whether the content is gRPC, which needs HTTP/2. gRPC-Web does not.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    let rest = headers
        .get(header::CONTENT_TYPE)
        .and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"));
    matches!(rest, Some([] | [b'+' | b';', ..]))
}

/// Removes the hop-by-hop fields, which apply to one connection only.
pub fn strip_hop_by_hop(headers: &mut HeaderMap) {
    // Most messages have none of these fields, and one pass over the names costs less than a lookup
    // of each.
    if !headers.keys().any(|name| name == header::TE || HOP_BY_HOP.contains(name)) {
        return;
    }

    let named: Vec<HeaderName> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter(|token| *token != "keep-alive")
        .filter_map(|token| token.trim().parse().ok())
        // Naming these in `Connection` is a known way to make a proxy and a server disagree.
        .filter(|name| {
            !matches!(
                *name,
                header::HOST | header::CONTENT_LENGTH | header::CACHE_CONTROL | header::TE
            )
        })
        .collect();

    for name in HOP_BY_HOP.iter().chain(&named) {
        headers.remove(name);
    }
    // `TE` is hop-by-hop, but `trailers` is kept because the gateway forwards trailers.
    if headers.contains_key(header::TE) {
        let trailers = lists_token(headers, header::TE, "trailers");
        headers.remove(header::TE);
        if trailers {
            headers.insert(header::TE, HeaderValue::from_static("trailers"));
        }
    }
}

/// Rewrites a client's header fields for an instance. The client's own forwarding fields are
/// dropped unless the peer is trusted, or belongs to the same pipeline.
pub fn prepare_request(
    headers: &mut HeaderMap,
    version: Version,
    peer: &Peer,
    host: Option<&Host>,
) {
    strip_hop_by_hop(headers);
    let is_dropped = |name: &&HeaderName| {
        is_never_forwarded(name)
            || !peer.is_trusted && !peer.is_sibling && is_of_a_proxy(name)
            || **name == header::TRAILER && announces_forbidden_trailer(headers)
    };
    for name in headers.keys().filter(is_dropped).cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
    if version == Version::HTTP_2 {
        join_cookies(headers);
    }

    // Any forwarding fields that remain at this point are trusted.
    if let Some(address) = &peer.address {
        append_to_list(headers, X_FORWARDED_FOR, address.clone());
    }
    headers.entry(X_FORWARDED_PROTO).or_insert(HeaderValue::from_static(peer.scheme()));
    if let Some(host) = host {
        headers.insert(header::HOST, host.header.clone());
        headers.entry(X_FORWARDED_HOST).or_insert_with(|| host.header.clone());
    }
    if let Some(forwarded) =
        host.map_or_else(|| peer.forwarded(""), |host| Some(host.forwarded.clone()))
    {
        append_to_list(headers, header::FORWARDED, forwarded);
    }
}

/// The gateway answers `Expect` itself when it begins to read the body. CGI turns `Proxy` into
/// `HTTP_PROXY`, through which a service would send its own requests (httpoxy). WSGI servers
/// mistake the names with underscores for their own variables, or for the request id.
fn is_never_forwarded(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "expect" | "proxy" | "transfer_encoding" | "content_length" | "script_name" | "path_info"
    ) || name != "x-request-id" && as_services_read(name).eq("x-request-id".bytes())
}

/// Some servers merge trailers into the headers. Without `Trailer`, no trailer is sent to them.
fn announces_forbidden_trailer(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(header::TRAILER).into_iter();
    lines
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b','))
        .filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok())
        .any(|name| is_never_forwarded(&name) || is_of_a_proxy(&name))
}

/// Reduces a trusted proxy's forwarding fields to `client` and the scheme. Proxies pass on the
/// fields that they do not set themselves, so any other value may be forged.
pub fn name_only_client(headers: &mut HeaderMap, client: Option<IpAddr>) {
    let is_dropped = |name: &&HeaderName| is_of_a_proxy(name) && **name != X_FORWARDED_PROTO;
    for name in headers.keys().filter(is_dropped).cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }

    let Some(client) = client else { return };
    if let Ok(address) = HeaderValue::try_from(client.to_string()) {
        headers.insert(X_FORWARDED_FOR, address);
    }
    let scheme = if is_forwarded_https(headers) { "https" } else { "http" };
    if let Some(element) = forwarded_element(client, "", scheme) {
        headers.insert(header::FORWARDED, element);
    }
}

/// The bytes of a name as a service may read it. CGI, WSGI and PHP treat `_` as `-`, and PHP does
/// the same with `.`.
fn as_services_read(name: &HeaderName) -> impl Iterator<Item = u8> {
    name.as_str().bytes().map(|byte| if byte.is_ascii_alphanumeric() { byte } else { b'-' })
}

/// Whether services trust this field as having been set by a proxy.
fn is_of_a_proxy(name: &HeaderName) -> bool {
    let spelled = || as_services_read(name);
    let is = |whole: &str| spelled().eq(whole.bytes());
    let family = "x-forwarded-";
    spelled().take(family.len()).eq(family.bytes())
        || ["forwarded", "x-real-ip", "client-ip", "x-client-ip", "true-client-ip"]
            .into_iter()
            .any(is)
}

fn join_with(values: &[HeaderValue], separator: &[u8]) -> Option<HeaderValue> {
    let bytes: Vec<&[u8]> = values.iter().map(HeaderValue::as_bytes).collect();
    HeaderValue::from_bytes(&bytes.join(separator)).ok()
}

/// Appends `value` to the comma-separated field `name`, and joins its lines.
pub fn append_to_list(headers: &mut HeaderMap, name: HeaderName, value: HeaderValue) {
    match headers.entry(name) {
        Entry::Vacant(field) => {
            field.insert(value);
        }
        Entry::Occupied(mut field) => {
            let values: Vec<HeaderValue> = field.iter().cloned().chain([value]).collect();
            if let Some(joined) = join_with(&values, b", ") {
                field.insert(joined);
            }
        }
    }
}

fn join_cookies(headers: &mut HeaderMap) {
    let crumbs: Vec<HeaderValue> = headers.get_all(header::COOKIE).iter().cloned().collect();
    if crumbs.len() > 1
        && let Some(joined) = join_with(&crumbs, b"; ")
    {
        headers.insert(header::COOKIE, joined);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn request(fields: &[(&str, &str)]) -> Request<()> {
        fields
            .iter()
            .fold(Request::builder(), |builder, (name, value)| builder.header(*name, *value))
            .body(())
            .unwrap()
    }

    fn peer() -> Peer {
        Peer::new("[::1]:5".parse().unwrap(), false)
    }

    fn host_of(request: &Request<()>) -> Result<Option<Host>, &'static str> {
        Ok(peer().host_of(request)?.map(Cow::into_owned))
    }

    #[test]
    fn each_request_of_a_connection_has_its_own_host() {
        let peer = peer();
        for (text, name) in [("a:1", "a"), ("b", "b"), ("a:1", "a"), ("A:1", "a")] {
            let host = peer.host_of(&request(&[("host", text)])).unwrap().unwrap();
            assert_eq!(host.header.to_str().unwrap(), text);
            assert_eq!(host.name.as_str(), name);
            assert_eq!(host.forwarded, format!("for=\"[::1]\";host=\"{text}\";proto=http"));
        }
    }

    #[test]
    fn hop_by_hop_fields_are_removed() {
        let mut headers = request(&[
            ("host", "shop.example"),
            ("connection", "close, X-Secret , host"),
            ("x-secret", "1"),
            ("keep-alive", "timeout=5"),
            ("te", "gzip, trailers"),
            ("transfer-encoding", "chunked"),
            ("upgrade", "h2c"),
            ("accept", "*/*"),
        ])
        .into_parts()
        .0
        .headers;

        strip_hop_by_hop(&mut headers);
        let left: Vec<_> = headers
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
            .collect();
        assert_eq!(left, ["host: shop.example", "accept: */*", "te: trailers"]);
    }

    #[test]
    fn forwarded_fields_of_clients_are_kept_only_when_trusted() {
        let request = request(&[
            ("host", "Shop.example:8080"),
            ("x-forwarded-for", "9.9.9.9"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-port", "1"),
            ("x_forwarded_for", "9.9.9.9"),
            ("x-real-ip", "9.9.9.9"),
            ("forwarded", "for=9.9.9.9;proto=https"),
        ]);

        let host = host_of(&request).unwrap().unwrap();
        assert_eq!(host.name, "shop.example");
        let own = "for=\"[::1]\";host=\"Shop.example:8080\";proto=http";
        let both = format!("for=9.9.9.9;proto=https, {own}");
        for (trust, proto, forwarded_for, forwarded) in
            [(false, "http", "::1", own), (true, "https", "9.9.9.9, ::1", both.as_str())]
        {
            let mut headers = request.headers().clone();
            prepare_request(
                &mut headers,
                Version::HTTP_11,
                &Peer { is_trusted: trust, ..peer() },
                Some(&host),
            );
            assert_eq!(headers["host"], "Shop.example:8080");
            assert_eq!(headers["x-forwarded-for"], forwarded_for);
            assert_eq!(headers["x-forwarded-host"], "Shop.example:8080");
            assert_eq!(headers["x-forwarded-proto"], proto);
            assert_eq!(headers["forwarded"], forwarded);
            assert_eq!(
                ["x-forwarded-port", "x_forwarded_for", "x-real-ip"]
                    .map(|name| headers.contains_key(name)),
                [trust; 3]
            );
        }
    }

    #[test]
    fn field_that_becomes_the_proxy_variable_of_a_service_is_never_passed_on() {
        for trust in [false, true] {
            let mut headers = request(&[("proxy", "http://192.0.2.1:3128")]).headers().clone();
            prepare_request(
                &mut headers,
                Version::HTTP_11,
                &Peer { is_trusted: trust, ..peer() },
                None,
            );
            assert!(!headers.contains_key("proxy"));
        }
    }

    #[test]
    fn host_that_is_invalid_or_ambiguous_is_refused() {
        assert!(host_of(&request(&[("host", "a"), ("host", "b")])).is_err());
        assert!(host_of(&request(&[])).is_err());
        for bad in ["a b", "user@a", "a/b", "é", "", &"a.".repeat(131)] {
            assert!(host_of(&request(&[("host", bad)])).is_err(), "{bad}");
        }
        let mut absolute = request(&[("host", "other")]);
        *absolute.uri_mut() = "http://shop.example./x".parse().unwrap();
        assert_eq!(host_of(&absolute).unwrap().unwrap().name, "shop.example");
    }

    #[test]
    fn upgrade_is_passed_on_unless_to_h2c() {
        let wanted = |connection: &str, protocol: &str| {
            upgrade_wanted(&request(&[("connection", connection), ("upgrade", protocol)]))
        };
        assert_eq!(wanted("keep-alive, Upgrade", "websocket").unwrap(), "websocket");
        assert!(wanted("keep-alive", "websocket").is_none());
        assert!(wanted("upgrade", "h2c").is_none());
        assert!(wanted("upgrade", "websocket, H2C").is_none());
    }

    #[test]
    fn http2_cookies_are_joined() {
        let mut headers = request(&[("cookie", "a=1"), ("cookie", "b=2")]).into_parts().0.headers;
        prepare_request(&mut headers, Version::HTTP_2, &peer(), None);
        assert_eq!(headers.get_all("cookie").iter().collect::<Vec<_>>(), ["a=1; b=2"]);
    }
}
