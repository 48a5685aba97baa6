//! Recognizes testers, and gives new users the cookie that keeps them on one release.

use hyper::Request;

use crate::{
    proxy::exchange::{Exchange, ProxyResponse},
    split::visitor::Visitor,
};

/// Takes the testers' token out of the request.
pub fn identify<B>(exchange: &mut Exchange<'_>, request: &mut Request<B>) {
    exchange.visitor = Visitor::take_from(request.headers_mut());
    exchange.visitor.address = Some(exchange.client);
}

/// Sets a new user's cookie, and keeps a tester's response out of caches.
pub fn mark(exchange: &Exchange<'_>, response: &mut ProxyResponse) {
    exchange.visitor.amend(response.headers_mut());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::testing::{Fixture, get, page};

    #[test]
    fn token_of_a_tester_is_not_forwarded_and_the_response_is_not_cached() {
        let fixture = Fixture::local();
        let mut exchange = fixture.exchange();
        let mut request = get("/", &[("x-swell-preview", "token")]);
        identify(&mut exchange, &mut request);
        assert!(request.headers().is_empty());
        assert!(exchange.visitor.is_tester("token"));

        let mut response = page();
        mark(&exchange, &mut response);
        assert_eq!(response.headers()["cache-control"], "private, no-store");
    }

    #[test]
    fn response_is_unchanged_outside_a_split() {
        let fixture = Fixture::local();
        let mut response = page();
        mark(&fixture.exchange(), &mut response);
        assert_eq!(response.headers(), page().headers());
    }
}
