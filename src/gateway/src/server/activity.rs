//! Detects an unused HTTP/2 connection. A client can keep answering pings forever while it sends no
//! request or reads no response. In HTTP/1, the header and TCP timeouts already cover both cases.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

use super::streams::OpenStream;
use crate::{clock::now_ms, protocol::body::BoxError, transport::response_body::ResponseBody};

/// The requests of one connection.
#[derive(Debug, Default)]
pub struct Activity {
    open: AtomicUsize,
    /// Number of open requests that are not waiting for the client to read. Those requests have
    /// their own timeouts.
    working: AtomicUsize,
    /// When the client last received part of a response, on the clock of [`now_ms`].
    moved_ms: AtomicU64,
}

impl Activity {
    /// Counts a request until its response is dropped.
    pub fn begin(self: &Arc<Self>) -> OpenRequest {
        self.open.fetch_add(1, SeqCst);
        self.working.fetch_add(1, SeqCst);
        OpenRequest { activity: Arc::clone(self), is_working: true }
    }

    /// Returns once the connection has had no request for `without_requests`, or only unread
    /// responses for `unread`. Time before this call does not count. May return late by up to a
    /// quarter of the shorter duration.
    pub async fn until_unused(&self, without_requests: Duration, unread: Duration) {
        let began_ms = now_ms();
        loop {
            tokio::time::sleep(without_requests.min(unread) / 4).await;
            let is_working = self.working.load(SeqCst) > 0;
            let limit = if self.open.load(SeqCst) == 0 { without_requests } else { unread };
            if !is_working
                && Duration::from_millis(
                    now_ms().saturating_sub(self.moved_ms.load(SeqCst).max(began_ms)),
                ) >= limit
            {
                return;
            }
        }
    }
}

/// A request that [`Activity`] counts.
#[derive(Debug)]
pub struct OpenRequest {
    activity: Arc<Activity>,
    is_working: bool,
}

impl OpenRequest {
    /// Wraps the response body, once the response headers are ready.
    pub fn answer(mut self, body: ResponseBody, stream: OpenStream) -> CountedBody {
        self.set_working(false);
        CountedBody { body, request: self, stream }
    }

    fn set_working(&mut self, is_working: bool) {
        self.activity.moved_ms.store(now_ms(), SeqCst);
        if is_working && !self.is_working {
            self.activity.working.fetch_add(1, SeqCst);
        } else if !is_working && self.is_working {
            self.activity.working.fetch_sub(1, SeqCst);
        }
        self.is_working = is_working;
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.set_working(false);
        self.activity.open.fetch_sub(1, SeqCst);
    }
}

/// A body that tells [`Activity`] whether it is waiting for the instance or for the client. This
/// works because a body is polled only when the client has room for another frame.
#[derive(Debug)]
pub struct CountedBody {
    body: ResponseBody,
    request: OpenRequest,
    stream: OpenStream,
}

impl Body for CountedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let next = Pin::new(&mut self.body).poll_frame(cx);
        self.request.set_working(next.is_pending());
        next.map_ok(|frame| frame.map_data(|data| self.stream.track(data)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
