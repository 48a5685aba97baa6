//! A request body that was received completely, and that each attempt reads from its start.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::{
    HeaderMap,
    body::{Frame, SizeHint},
};

use crate::{
    capacity::spool::{NoRoom, Spool},
    clock::now_ms,
};

/// A complete body in a spool.
#[derive(Debug)]
pub struct StoredBody {
    spool: Arc<Spool>,
    length: u64,
    trailers: Option<HeaderMap>,
    sent_ms: AtomicU64,
    is_lost: AtomicBool,
}

impl StoredBody {
    pub fn new(spool: Arc<Spool>, length: u64, trailers: Option<HeaderMap>) -> Arc<Self> {
        Arc::new(Self { spool, length, trailers, sent_ms: 0.into(), is_lost: false.into() })
    }

    /// The value for `Content-Length`. A body with trailers has none, because it must be chunked.
    pub fn content_length(&self) -> Option<u64> {
        self.trailers.is_none().then_some(self.length)
    }

    /// When an instance last took a part of the body, on the clock of [`now_ms`].
    pub fn sent_ms(&self) -> u64 {
        self.sent_ms.load(Relaxed)
    }

    /// Whether an attempt failed to read the body.
    pub fn is_lost(&self) -> bool {
        self.is_lost.load(Relaxed)
    }
}

/// One attempt's position in a [`StoredBody`].
pub struct Replay {
    body: Arc<StoredBody>,
    offset: u64,
    trailers: Option<HeaderMap>,
    reading: Option<BoxFuture<'static, Result<Bytes, NoRoom>>>,
}

impl fmt::Debug for Replay {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Replay").field("offset", &self.offset).finish_non_exhaustive()
    }
}

impl Replay {
    pub fn new(body: Arc<StoredBody>) -> Self {
        Self { trailers: body.trailers.clone(), body, offset: 0, reading: None }
    }

    /// Yields the data, and then the trailers.
    pub fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, NoRoom>>> {
        if self.offset == self.body.length {
            return Poll::Ready(self.trailers.take().map(Frame::trailers).map(Ok));
        }

        let reading = self
            .reading
            .get_or_insert_with(|| Box::pin(Arc::clone(&self.body.spool).read(self.offset)));
        let read = ready!(reading.as_mut().poll(cx));
        self.reading = None;

        self.body.sent_ms.store(now_ms(), Relaxed);
        match &read {
            Ok(data) => self.offset += data.len() as u64,
            Err(NoRoom) => self.body.is_lost.store(true, Relaxed),
        }
        Poll::Ready(Some(read.map(Frame::data)))
    }

    /// Whether every frame has been yielded.
    pub fn is_finished(&self) -> bool {
        self.offset == self.body.length && self.trailers.is_none()
    }

    /// The bytes that remain.
    pub fn size_hint(&self) -> SizeHint {
        match self.body.content_length() {
            Some(length) => SizeHint::with_exact(length - self.offset),
            None => SizeHint::default(),
        }
    }
}
