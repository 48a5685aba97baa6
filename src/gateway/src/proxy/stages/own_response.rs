//! Turns the gateway's own answers into responses. Every refusal of a stage passes through here.

use hyper::{Request, StatusCode, header};

use crate::proxy::{
    error_page,
    exchange::{Exchange, ProxyResponse},
    own_answer::OwnAnswer,
    problem::{problem, text},
};

/// Notes whether the client prefers HTML. Browsers name it first when they load a page.
pub fn note_accepted<B>(exchange: &mut Exchange<'_>, request: &Request<B>) {
    let accepted = request.headers().get(header::ACCEPT);
    exchange.wants_html = accepted.is_some_and(|list| list.as_bytes().starts_with(b"text/html"));
}

/// Builds the response for `answer`, and counts it if it is a refusal.
pub fn render(exchange: &mut Exchange<'_>, answer: OwnAnswer) -> ProxyResponse {
    let status = answer.status();
    match answer {
        OwnAnswer::Refusal { detail, .. } => {
            exchange.is_malformed = matches!(
                status,
                StatusCode::BAD_REQUEST | StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE
            );
            exchange.proxy.meters.refused(status.as_u16());
            if exchange.wants_html {
                let title = status.canonical_reason().unwrap_or("Error");
                let advice = error_page::for_visitor(status, &detail);
                error_page::html(status, title, advice, exchange.request_id_text())
            } else {
                problem(status, &detail)
            }
        }
        OwnAnswer::Redirect { location } => {
            let mut response = text(status, "text/plain", String::new());
            response.headers_mut().insert(header::LOCATION, location);
            // The location depends on the request's port and scheme, which a CDN may ignore.
            // Domains also change, and browsers would keep the redirect forever.
            let lifetime = header::HeaderValue::from_static("private, max-age=3600");
            response.headers_mut().insert(header::CACHE_CONTROL, lifetime);
            response
        }
        OwnAnswer::Maintenance { message } => {
            let mut response = if exchange.wants_html {
                error_page::html(
                    status,
                    "Down for maintenance",
                    &message,
                    exchange.request_id_text(),
                )
            } else {
                problem(status, &message)
            };
            response.headers_mut().insert(header::RETRY_AFTER, 60.into());
            response
        }
        OwnAnswer::Content { media_type, body } => text(status, media_type, body),
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;
    use crate::proxy::testing::Fixture;

    #[test]
    fn refusal_is_counted_and_sent_as_problem_details() {
        let fixture = Fixture::local();
        for (code, is_malformed) in [(400, true), (431, true), (404, false), (503, false)] {
            let mut exchange = fixture.exchange();
            let status = StatusCode::from_u16(code).unwrap();
            let response = render(&mut exchange, OwnAnswer::refusal(status, "refused"));

            assert_eq!(response.status(), status);
            assert_eq!(response.headers()["content-type"], "application/problem+json");
            assert_eq!(exchange.is_malformed, is_malformed);
            assert_eq!(fixture.proxy.meters.refusals()[&code], 1);
        }
    }

    #[test]
    fn redirect_is_not_counted_as_a_refusal() {
        let fixture = Fixture::local();
        let location = HeaderValue::from_static("https://shop.example/");
        let response = render(&mut fixture.exchange(), OwnAnswer::Redirect { location });

        assert_eq!(response.status(), 308);
        assert_eq!(response.headers()["location"], "https://shop.example/");
        assert_eq!(response.headers()["cache-control"], "private, max-age=3600");
        assert!(fixture.proxy.meters.refusals().is_empty());
    }
}
