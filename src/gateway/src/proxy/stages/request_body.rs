//! Receives a request's body before an instance is chosen, so that a slow sender holds no worker.

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::{
    Request, StatusCode,
    body::{Body, Frame, Incoming},
    header::{self, HeaderValue},
};
use tokio::time::{Instant, timeout_at};

use crate::{
    capacity::{
        pace::Pace,
        spool::{Purpose, Spool},
    },
    protocol::{
        body::{BodyError, ClientBody},
        stored_body::StoredBody,
    },
    proxy::{exchange::Exchange, own_answer::OwnAnswer},
    routes::table::LiveService,
    transport::{
        grpc_probe::speaks_grpc,
        outgoing::{Outgoing, OutgoingBody},
    },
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

/// Gives `outgoing` its body. The body is streamed only if the service has turned buffering off, or
/// if both sides speak gRPC.
pub async fn receive(
    exchange: &Exchange<'_>,
    service: &LiveService,
    outgoing: &mut Outgoing,
    body: Incoming,
) -> Result<(), OwnAnswer> {
    if body.is_end_stream() {
        return Ok(());
    }

    let limits = &exchange.proxy.limits;
    let has_length = body.size_hint().exact().is_some();
    // The futures are boxed, so that requests without a body need not move them.
    let is_streamed = !service.proxy.buffering
        || outgoing.is_grpc && Box::pin(is_grpc_service(exchange, service)).await?;
    outgoing.body = if is_streamed {
        OutgoingBody::Streamed(ClientBody::new(body, limits.request_body_max.0, limits.idle()))
    } else {
        let buffered = Box::pin(buffer(exchange, body)).await;
        buffered.map_err(|error| OwnAnswer::for_body(error, limits))?
    };

    if !has_length && !outgoing.is_grpc {
        declare_framing(outgoing);
    }
    Ok(())
}

/// Fails if the service is down, because buffering a stream would keep its client waiting.
async fn is_grpc_service(
    exchange: &Exchange<'_>,
    service: &LiveService,
) -> Result<bool, OwnAnswer> {
    speaks_grpc(&exchange.proxy.upstream, &service.pools).await.ok_or_else(|| {
        let key = &service.key;
        exchange.proxy.meters.unserved(key);
        let detail = format!("no instance of {key} could be reached; try again in a second");
        OwnAnswer::refusal(StatusCode::SERVICE_UNAVAILABLE, detail)
    })
}

/// Prefers a length to chunks, which many WSGI and PHP applications read as an empty body.
fn declare_framing(outgoing: &mut Outgoing) {
    let fields = &mut outgoing.headers;
    match outgoing.body.content_length() {
        Some(length) => fields.insert(header::CONTENT_LENGTH, length.into()),
        None => fields.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked")),
    };
}

async fn buffer(exchange: &Exchange<'_>, body: Incoming) -> Result<OutgoingBody, BodyError> {
    let limits = &exchange.proxy.limits;
    // Refuse this before the first read, which sends `100 Continue`.
    if body.size_hint().lower() > limits.buffer_disk_max.max(limits.body_memory_max).0 {
        return Err(BodyError::NoRoom);
    }

    let allowance = limits.body_read_timeout.as_duration().min(limits.idle());
    let pace = Pace::new(limits.body_rate_min, allowance, Instant::now());
    let mut upload = Upload { body, pace, length: 0, length_max: limits.request_body_max.0 };
    let Some(first) = upload.next_frame().await? else { return Ok(OutgoingBody::Empty) };

    // Most bodies arrive in one piece. They stay in the connection's own buffer.
    if upload.body.is_end_stream()
        && upload.length <= limits.body_memory_max.0
        && let Some(data) = first.data_ref()
    {
        return Ok(OutgoingBody::Buffered(data.clone()));
    }
    store(exchange, upload, first).await
}

async fn store(
    exchange: &Exchange<'_>,
    mut upload: Upload,
    first: Frame<Bytes>,
) -> Result<OutgoingBody, BodyError> {
    let spool = Spool::new(&exchange.proxy.capacity, exchange.slot.owner(), Purpose::Request);
    let mut trailers = None;
    let mut next = Some(first);

    while let Some(frame) = next {
        match frame.into_data() {
            Ok(data) => spool.append(&data).await?,
            Err(frame) => trailers = frame.into_trailers().ok(),
        }
        next = tokio::select! {
            next = upload.next_frame() => next?,
            () = spool.until_evicted() => return Err(BodyError::NoRoom),
        };
    }
    Ok(OutgoingBody::Stored(StoredBody::new(spool, upload.length, trailers)))
}

/// A body that must keep to a maximum size and a minimum rate.
struct Upload {
    body: Incoming,
    pace: Pace,
    length: u64,
    length_max: u64,
}

impl Upload {
    async fn next_frame(&mut self) -> Result<Option<Frame<Bytes>>, BodyError> {
        let frame = match timeout_at(self.pace.deadline(), self.body.frame()).await {
            Ok(Some(Ok(frame))) => frame,
            // An HTTP/2 client can end a body early without an error, by resetting its stream.
            Ok(None) if self.body.size_hint().lower() == 0 => return Ok(None),
            Ok(_) => return Err(BodyError::BrokenOff),
            Err(_) => return Err(BodyError::TooSlow),
        };

        let bytes = frame.data_ref().map_or(0, Bytes::len);
        self.pace.advance(bytes, Instant::now());
        self.length += bytes as u64;
        if self.length > self.length_max { Err(BodyError::TooLong) } else { Ok(Some(frame)) }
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
        fixture.proxy.table.apply(&crate::tests::support::to(1, &[])).unwrap();
        let service = fixture.proxy.table.load().services().next().cloned().unwrap();
        receive(&fixture.exchange(), &service, &mut outgoing, body).await?;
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
    async fn short_body_needs_no_spool() {
        let post = prepared(Method::POST, "content-length: 3\r\n\r\nabc").await.unwrap();
        assert!(matches!(post.body, OutgoingBody::Buffered(bytes) if bytes == "abc"));
    }

    #[tokio::test]
    async fn chunked_body_gets_a_length() {
        let message = "transfer-encoding: chunked\r\n\r\n1\r\na\r\n2\r\nbc\r\n0\r\n\r\n";
        let outgoing = prepared(Method::POST, message).await.unwrap();
        assert_eq!(outgoing.headers["content-length"], "3");
    }

    #[tokio::test]
    async fn incomplete_buffered_body_is_refused() {
        let answer = prepared(Method::PUT, "content-length: 3\r\n\r\na").await.unwrap_err();
        assert_eq!(answer.status(), 400);
    }
}
