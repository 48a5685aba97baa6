//! Limits the size of a request's body, and decides whether the body is buffered or streamed.

use http_body_util::BodyExt;
use hyper::{
    Request,
    body::{Body, Incoming},
    header::{self, HeaderValue},
};

use crate::{
    config::Limits,
    protocol::body::{BodyError, ClientBody},
    proxy::{exchange::Exchange, own_answer::OwnAnswer},
    transport::outgoing::{Outgoing, OutgoingBody},
};

/// Refuses a body whose declared length exceeds the limit, before any of it is read.
pub fn check_length(
    exchange: &Exchange<'_>,
    request: &Request<impl Body>,
) -> Result<(), OwnAnswer> {
    let limits = &exchange.proxy.limits;
    let length = request.body().size_hint().exact();
    if length.is_some_and(|length| length > limits.request_body_max.0) {
        return Err(OwnAnswer::for_body(BodyError::TooLong, limits));
    }
    Ok(())
}

/// Gives `outgoing` its body. A short body of an idempotent request is buffered, so that the
/// request can be retried. Any other body is streamed.
pub async fn receive(
    exchange: &Exchange<'_>,
    outgoing: &mut Outgoing,
    body: Incoming,
) -> Result<(), OwnAnswer> {
    if body.is_end_stream() {
        return Ok(());
    }

    let limits = &exchange.proxy.limits;
    let length = body.size_hint().exact();
    let is_short = length.is_some_and(|length| length <= limits.replay_body_max.0);
    if is_short && outgoing.method.is_idempotent() {
        // Boxed, so that other requests need not move its large future.
        outgoing.body = Box::pin(buffer(body, limits)).await?;
        return Ok(());
    }

    if length.is_none() && !outgoing.is_grpc {
        // Without this header, a GET would be sent without its body.
        outgoing.headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    let upload = ClientBody::new(body, limits.request_body_max.0, limits.idle());
    outgoing.body = OutgoingBody::Streamed(upload);
    Ok(())
}

async fn buffer(body: Incoming, limits: &Limits) -> Result<OutgoingBody, OwnAnswer> {
    match tokio::time::timeout(limits.idle(), body.collect()).await {
        Ok(Ok(collected)) => Ok(OutgoingBody::Buffered(collected.to_bytes())),
        Ok(Err(_)) => Err(OwnAnswer::for_body(BodyError::BrokenOff, limits)),
        Err(_) => Err(OwnAnswer::for_body(BodyError::Stalled, limits)),
    }
}

#[cfg(test)]
mod tests {
    use hyper::Method;

    use super::*;
    use crate::proxy::testing::{Fixture, bare_outgoing, received};
    use swell_values::units::ByteSize;

    async fn prepared(method: Method, message: &str) -> Result<Outgoing, OwnAnswer> {
        let fixture = Fixture::local();
        let mut outgoing = bare_outgoing(method);
        let body = received(message).await.into_body();
        receive(&fixture.exchange(), &mut outgoing, body).await?;
        Ok(outgoing)
    }

    #[test]
    fn declared_length_is_refused_only_above_the_limit() {
        let mut fixture = Fixture::local();
        fixture.proxy.limits.request_body_max = ByteSize(3);
        let check = |body: &str| check_length(&fixture.exchange(), &Request::new(body.to_owned()));
        assert_eq!(check("abc"), Ok(()));
        assert_eq!(check("abcd").unwrap_err().status(), 413);
    }

    #[tokio::test]
    async fn short_body_is_buffered_only_for_an_idempotent_request() {
        let message = "content-length: 3\r\n\r\nabc";
        let put = prepared(Method::PUT, message).await.unwrap();
        assert!(matches!(put.body, OutgoingBody::Buffered(bytes) if bytes == "abc"));

        let post = prepared(Method::POST, message).await.unwrap();
        assert!(matches!(post.body, OutgoingBody::Streamed(_)));
    }

    #[tokio::test]
    async fn body_of_unknown_length_is_streamed_in_chunks() {
        let outgoing = prepared(Method::GET, "transfer-encoding: chunked\r\n\r\n").await.unwrap();
        assert!(matches!(outgoing.body, OutgoingBody::Streamed(_)));
        assert_eq!(outgoing.headers["transfer-encoding"], "chunked");
    }

    #[tokio::test]
    async fn incomplete_buffered_body_is_refused() {
        let answer = prepared(Method::PUT, "content-length: 3\r\n\r\na").await.unwrap_err();
        assert_eq!(answer.status(), 400);
    }
}
