//! Answers a certificate authority's HTTP challenges (RFC 8555, 8.3).

use hyper::Request;

use crate::{
    protocol::headers::Host,
    proxy::{exchange::Exchange, own_answer::OwnAnswer},
};

/// Answers a challenge if the cluster orders certificates for `host`. Other challenges go on to
/// the service, which may have placed its own order.
pub fn intercept<B>(
    exchange: &Exchange<'_>,
    request: &Request<B>,
    host: Option<&Host>,
) -> Result<(), OwnAnswer> {
    let Some(host) = host else { return Ok(()) };
    match exchange.proxy.https.certificates.challenge_answer(&host.name, request.uri().path()) {
        Some(body) => Err(OwnAnswer::Content { media_type: "application/octet-stream", body }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        certificates::Certificates,
        proxy::testing::{Fixture, get},
    };

    #[test]
    fn only_challenges_for_hosts_of_the_cluster_are_answered() {
        let mut fixture = Fixture::local();
        fixture.proxy.https.certificates = Certificates::ordered_for("shop.example", "account");
        let ask = |host: &str, path: &str| {
            intercept(&fixture.exchange(), &get(path, &[]), Some(&fixture.host(host)))
        };

        let challenge = "/.well-known/acme-challenge/token";
        let answer = ask("shop.example", challenge);
        assert!(matches!(answer, Err(OwnAnswer::Content { body, .. }) if body == "token.account"));
        assert_eq!(ask("blog.example", challenge), Ok(()));
        assert_eq!(ask("shop.example", "/token"), Ok(()));
    }
}
