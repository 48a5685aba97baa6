//! The layer that refuses badly framed requests: those without exactly one `Host` header, and those
//! whose body arrives in tiny chunks. Each tiny chunk costs the server as much as kilobytes of
//! data.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use axum::{
    body::Body,
    extract::Request,
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use hyper::{
    StatusCode, Version,
    body::{Body as _, Frame, SizeHint},
    header::HOST,
};

use crate::problem::Problem;

/// Number of chunks of any size that a body may have. Every [`CHUNK_BYTES_MIN`] bytes in the body
/// allow one more.
const FREE_CHUNKS: usize = 1024;
/// Minimum average size of a chunk. It is less than half of the smallest common TCP segment, so a
/// slow link is not refused.
const CHUNK_BYTES_MIN: usize = 256;
/// Smaller chunks are copied, because a chunk keeps its whole read buffer alive.
const COPIED_BYTES_MAX: usize = 4096;

/// Passes a request on if its framing is acceptable.
pub async fn check(request: Request, next: Next) -> Response {
    // RFC 9112, 3.2: with several hosts, a proxy in front of this server might choose a different
    // one than this server.
    let hosts = request.headers().get_all(HOST).iter().count();
    if hosts > 1 || (hosts == 0 && request.version() == Version::HTTP_11) {
        return Problem::invalid(
            format!("the request has {hosts} `Host` headers"),
            "send exactly one",
        )
        .into_response();
    }

    if request.body().is_end_stream() {
        return next.run(request).await;
    }
    let is_refused = Arc::new(AtomicBool::new(false));
    let request = request.map(|body| {
        Body::new(CountedBody { body, credit: FULL_CREDIT, is_refused: Arc::clone(&is_refused) })
    });
    let response = next.run(request).await;
    if !is_refused.load(Ordering::Relaxed) {
        return response;
    }

    let detail = format!("the body arrives in chunks of less than {CHUNK_BYTES_MIN} bytes");
    Problem::new(
        StatusCode::BAD_REQUEST,
        "tiny_chunks",
        detail,
        "send it in chunks of some kilobytes",
    )
    .into_response()
}

/// The cap on credit, so that a large first chunk cannot pay for millions of tiny ones.
const FULL_CREDIT: usize = FREE_CHUNKS * CHUNK_BYTES_MIN;

struct CountedBody {
    body: Body,
    /// Total bytes by which further chunks may fall short of [`CHUNK_BYTES_MIN`].
    credit: usize,
    is_refused: Arc<AtomicBool>,
}

impl hyper::body::Body for CountedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(context)?) else {
            return Poll::Ready(None);
        };
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        let Some(credit) = (self.credit + bytes).checked_sub(CHUNK_BYTES_MIN) else {
            self.is_refused.store(true, Ordering::Relaxed);
            return Poll::Ready(Some(Err(axum::Error::new("the body arrives in tiny chunks"))));
        };
        self.credit = credit.min(FULL_CREDIT);
        Poll::Ready(Some(Ok(frame.map_data(|data| {
            if bytes < COPIED_BYTES_MAX { Bytes::copy_from_slice(&data) } else { data }
        }))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
