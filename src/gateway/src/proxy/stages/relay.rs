//! Turns an instance's response into the response for the client.

use hyper::Version;

use crate::{
    protocol::headers,
    proxy::exchange::{Answered, Exchange, ProxyResponse},
    transport::response_body::ResponseBody,
};
use swell_values::units::Millis;

/// Streams the body to the client. The request stays in flight until that body is dropped.
/// `timeout` is the service's `proxy.timeout`.
pub fn pass_on(
    exchange: &Exchange<'_>,
    answered: Answered,
    timeout: Option<Millis>,
) -> ProxyResponse {
    let Answered { mut response, in_flight, tally } = answered;
    headers::strip_hop_by_hop(response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    let pause_max = exchange.proxy.limits.response_pause_for(timeout);
    response.map(|body| ResponseBody::passed(body, pause_max, tally, in_flight))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http_body_util::BodyExt;

    use super::*;
    use crate::{
        instances::endpoint::Endpoint,
        proxy::testing::{Fixture, received},
        split::tally::Tally,
    };

    #[tokio::test]
    async fn response_loses_hop_by_hop_fields_and_stays_in_flight_until_read() {
        let fixture = Fixture::local();
        let endpoint = Arc::new(Endpoint::new(([127, 0, 0, 1], 9).into()).unwrap());
        let answered = Answered {
            response: received("keep-alive: timeout=5\r\ncontent-length: 3\r\n\r\nabc").await,
            in_flight: endpoint.begin(),
            tally: Tally::for_metrics_only(),
        };

        let response = pass_on(&fixture.exchange(), answered, None);
        assert!(!response.headers().contains_key("keep-alive"));
        assert_eq!(endpoint.in_flight(), 1);

        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, "abc");
        assert_eq!(endpoint.in_flight(), 0);
    }
}
