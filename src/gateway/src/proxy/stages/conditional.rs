//! Evaluates `If-Modified-Since` in the gateway instead of the instance.
//!
//! Deployed files carry the time of their commit. That time goes backward with a rollback, and
//! differs between the arms of a split. An instance would then report its older page as "not
//! modified", and browsers would keep the bad page. The gateway therefore accepts only an exact
//! match of the date, as nginx does by default.

use hyper::{Method, Request, StatusCode, header};

use crate::{
    proxy::exchange::{Exchange, ProxyResponse},
    transport::response_body::ResponseBody,
};

/// Removes `If-Modified-Since` from a request. Its date is ignored if the request also has an
/// entity tag, which takes precedence (RFC 9110, 13.1.3).
pub fn take_date<B>(exchange: &mut Exchange<'_>, request: &mut Request<B>) {
    if matches!(*request.method(), Method::GET | Method::HEAD)
        && let Some(date) = request.headers_mut().remove(header::IF_MODIFIED_SINCE)
        && !request.headers().contains_key(header::IF_NONE_MATCH)
    {
        exchange.cached_date = Some(date);
    }
}

/// Turns `response` into a 304 if its `Last-Modified` equals the date of the client's copy.
pub fn apply(exchange: &Exchange<'_>, response: &mut ProxyResponse) {
    let Some(date) = &exchange.cached_date else { return };
    if response.status() != StatusCode::OK
        || response.headers().get(header::LAST_MODIFIED) != Some(date)
    {
        return;
    }

    *response.status_mut() = StatusCode::NOT_MODIFIED;
    *response.body_mut() = ResponseBody::Own(None);
    response.extensions_mut().clear();
    for name in [header::CONTENT_LENGTH, header::CONTENT_TYPE, header::CONTENT_ENCODING] {
        response.headers_mut().remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::testing::{Fixture, get, page};

    const MODIFIED: &str = "Mon, 01 Jan 2024 00:00:00 GMT";

    fn status_for(fields: &[(&str, &str)]) -> StatusCode {
        let fixture = Fixture::local();
        let mut exchange = fixture.exchange();
        let mut request = get("/", fields);
        take_date(&mut exchange, &mut request);
        assert!(!request.headers().contains_key(header::IF_MODIFIED_SINCE));

        let mut response = page();
        response.headers_mut().insert(header::LAST_MODIFIED, MODIFIED.parse().unwrap());
        apply(&exchange, &mut response);
        response.status()
    }

    #[test]
    fn only_the_exact_date_counts_as_not_modified() {
        assert_eq!(status_for(&[("if-modified-since", MODIFIED)]), 304);
        assert_eq!(status_for(&[("if-modified-since", "Tue, 02 Jan 2024 00:00:00 GMT")]), 200);
    }

    #[test]
    fn entity_tag_takes_precedence_over_the_date() {
        assert_eq!(status_for(&[("if-modified-since", MODIFIED), ("if-none-match", "*")]), 200);
    }
}
