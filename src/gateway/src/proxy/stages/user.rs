//! Recognizes testers, and gives new users the cookie that keeps them on one release.

use hyper::{Request, StatusCode, header};

use crate::{
    protocol::{caching, media_type::MediaType},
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
    if exchange.visitor.asks_for_preview() {
        caching::forbid_storing(response.headers_mut());
    }

    if let Some(cookie) = exchange.visitor.cookie_to_set()
        && !is_for_everyone(exchange, response)
    {
        caching::make_private(response.headers_mut());
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
}

/// Whether a shared cache is expected to store the response. With a cookie on it, the cache would
/// either give all users the same id, or stop caching.
fn is_for_everyone(exchange: &Exchange<'_>, response: &ProxyResponse) -> bool {
    // A 304 does not name its media type.
    let may_be_static = response.status() == StatusCode::NOT_MODIFIED && !exchange.wants_html;
    may_be_static
        || exchange.asset.is_some()
        || caching::is_public(response.headers())
        || MediaType::of(response.headers()).is_static()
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
