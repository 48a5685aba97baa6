//! Redirects plain HTTP requests to HTTPS.

use hyper::{Request, header::HeaderValue, http::uri::PathAndQuery};

use crate::{
    certificates::CHALLENGE_PATH,
    protocol::headers::{self, Host},
    proxy::{exchange::Exchange, own_answer::OwnAnswer},
};

/// Redirects a plain request if its host has a certificate and a TLS listener serves that host.
pub fn intercept<B>(
    exchange: &Exchange<'_>,
    request: &Request<B>,
    host: Option<&Host>,
) -> Result<(), OwnAnswer> {
    match host.and_then(|host| secure_location(exchange, request, host)) {
        Some(location) => Err(OwnAnswer::Redirect { location }),
        None => Ok(()),
    }
}

fn secure_location<B>(
    exchange: &Exchange<'_>,
    request: &Request<B>,
    host: &Host,
) -> Option<HeaderValue> {
    let Exchange { proxy, inbound, .. } = exchange;
    let listener =
        proxy.https.redirects.iter().find(|listener| listener.pinned == inbound.pinned)?;
    let is_secure = inbound.peer.is_secure
        || inbound.peer.is_trusted && headers::is_forwarded_https(request.headers());

    // Never redirect a challenge. A service may answer the challenges of its own order, for
    // example one that renews a certificate file.
    if is_secure
        || request.uri().path().starts_with(CHALLENGE_PATH)
        || proxy.https.certificates.of(&host.name).is_none()
    {
        return None;
    }

    let port = if listener.port == 443 { String::new() } else { format!(":{}", listener.port) };
    let rest = request
        .uri()
        .path_and_query()
        .map(PathAndQuery::as_str)
        .filter(|rest| rest.starts_with('/'))
        .unwrap_or("/");
    format!("https://{}{port}{rest}", host.name).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        certificates::Certificates,
        proxy::{
            state::SecureListener,
            testing::{Fixture, get},
        },
    };

    fn redirecting_to(port: u16) -> Fixture {
        let mut fixture = Fixture::local();
        fixture.proxy.https.certificates = Certificates::ordered_for("shop.example", "account");
        fixture.proxy.https.redirects.push(SecureListener { pinned: None, port });
        fixture
    }

    fn ask(fixture: &Fixture, host: &str, path: &str) -> Result<(), OwnAnswer> {
        let request = get(path, &[("x-forwarded-proto", "https")]);
        intercept(&fixture.exchange(), &request, Some(&fixture.host(host)))
    }

    #[test]
    fn redirect_keeps_the_query_and_omits_the_default_port() {
        for (port, url) in
            [(443, "https://shop.example/a?b"), (8443, "https://shop.example:8443/a?b")]
        {
            let redirect = OwnAnswer::Redirect { location: HeaderValue::from_static(url) };
            assert_eq!(ask(&redirecting_to(port), "shop.example:80", "/a?b"), Err(redirect));
        }
    }

    #[test]
    fn challenge_or_host_without_a_certificate_is_not_redirected() {
        let fixture = redirecting_to(443);
        assert_eq!(ask(&fixture, "shop.example", "/.well-known/acme-challenge/token"), Ok(()));
        assert_eq!(ask(&fixture, "blog.example", "/"), Ok(()));
    }

    #[test]
    fn https_at_a_trusted_load_balancer_is_not_redirected() {
        let mut fixture = redirecting_to(443);
        fixture.inbound = Fixture::behind_proxy().inbound;
        assert_eq!(ask(&fixture, "shop.example", "/"), Ok(()));
    }
}
