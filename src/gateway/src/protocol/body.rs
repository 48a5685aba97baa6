//! A client's request body on its way to an instance. The body has a size limit and an idle
//! timeout. Until an attempt starts reading it, it remains available for another attempt.

use std::{
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use tokio::time::Sleep;

use super::stored_body::Replay;
use crate::{
    capacity::spool::NoRoom,
    clock::{now_ms, now_us},
};

/// Any error of a body.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a body ended early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("the body is longer than the gateway accepts; send less or raise `request_body_max`")]
    TooLong,
    /// Nothing arrived for longer than `idle_timeout`.
    #[error("the body stalled for too long; send faster or raise `idle_timeout`")]
    Stalled,
    /// The sender closed the connection or sent invalid data.
    #[error("the body is incomplete: its sender closed the connection or sent invalid data")]
    BrokenOff,
    #[error("the body was transferred too slowly; use a faster link or lower `body_rate_min`")]
    TooSlow,
    #[error("the gateway has no room to buffer this body; try again later, or send less")]
    NoRoom,
}

impl From<NoRoom> for BodyError {
    fn from(_: NoRoom) -> Self {
        Self::NoRoom
    }
}

/// An idle timer for a body. It costs nothing while frames are ready.
#[derive(Debug)]
pub struct Idle {
    limit: Duration,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl Idle {
    /// A timer that has not started.
    pub fn new(limit: Duration) -> Self {
        Self { limit, sleep: None }
    }

    /// Call this when no frame is available. It is ready once the timeout has passed.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let limit = self.limit;
        self.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit))).as_mut().poll(cx)
    }

    /// Restarts the timeout. Call this when a frame has arrived.
    pub fn reset(&mut self) {
        self.sleep = None;
    }
}

/// A client's body, shared by the attempts of its request. The first attempt that reads it takes
/// it.
#[derive(Debug)]
pub struct ClientBody {
    untouched: Mutex<Option<Incoming>>,
    size: SizeHint,
    bytes_max: u64,
    idle_limit: Duration,
    moved_ms: AtomicU64,
    waiting: Mutex<Waiting>,
    failure: OnceLock<BodyError>,
    is_read: AtomicBool,
}

/// The time that an upload has spent waiting for its client.
#[derive(Debug, Default)]
struct Waiting {
    /// When the current wait began, on the clock of [`now_us`].
    since_us: Option<u64>,
    /// The total of the earlier waits, in microseconds.
    earlier_us: u64,
}

impl Waiting {
    fn total_us(&self, now_us: u64) -> u64 {
        self.earlier_us + self.since_us.map_or(0, |since_us| now_us.saturating_sub(since_us))
    }
}

impl ClientBody {
    /// Wraps `body` with a size limit of `bytes_max` and an idle timeout of `idle_limit`.
    pub fn new(body: Incoming, bytes_max: u64, idle_limit: Duration) -> Arc<Self> {
        let size = body.size_hint();
        Arc::new(Self {
            untouched: Mutex::new(Some(body)),
            size,
            bytes_max,
            idle_limit,
            moved_ms: AtomicU64::new(now_ms()),
            waiting: Mutex::default(),
            failure: OnceLock::new(),
            is_read: AtomicBool::new(false),
        })
    }

    /// Whether no attempt has started reading the body.
    pub fn is_untouched(&self) -> bool {
        self.untouched.lock().is_some()
    }

    /// Whether the body was read to its end.
    pub fn is_read(&self) -> bool {
        self.is_read.load(Relaxed)
    }

    /// The start of the response timeout, on the clock of [`now_ms`]. This is the time of the last
    /// frame, or the current time while the client has yet to send the next frame.
    pub fn sent_ms(&self) -> u64 {
        let waits_for_client = self.waiting.lock().since_us.is_some();
        if waits_for_client && self.failure().is_none() {
            now_ms()
        } else {
            self.moved_ms.load(Relaxed)
        }
    }

    /// How long the instance has had to wait for the client so far, in microseconds.
    pub fn waited_us(&self) -> u64 {
        self.waiting.lock().total_us(now_us())
    }

    /// Records that a frame has arrived.
    fn moved(&self) {
        let mut waiting = self.waiting.lock();
        let now_us = now_us();
        self.moved_ms.store(now_us / 1000, Relaxed);
        *waiting = Waiting { since_us: None, earlier_us: waiting.total_us(now_us) };
    }

    /// Why the body ended early, if it did.
    pub fn failure(&self) -> Option<BodyError> {
        self.failure.get().copied()
    }

    fn fail(&self, error: BodyError) -> BodyError {
        *self.failure.get_or_init(|| error)
    }
}

/// A request's body as one attempt sends it.
#[derive(Debug)]
pub enum RequestBody {
    Empty,
    /// Held in memory, so that every attempt can send it.
    Buffered(Option<Bytes>),
    /// Read from a spool.
    Stored(Box<Replay>),
    /// Passed on as it arrives.
    Streamed(Box<Streamed>),
}

/// State of [`RequestBody::Streamed`].
#[derive(Debug)]
pub struct Streamed {
    source: Arc<ClientBody>,
    body: Option<Incoming>,
    passed: u64,
    idle: Idle,
}

impl RequestBody {
    /// Passes on `source` as it arrives.
    pub fn streamed(source: Arc<ClientBody>) -> Self {
        let idle = Idle::new(source.idle_limit);
        Self::Streamed(Box::new(Streamed { source, body: None, passed: 0, idle }))
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match self.get_mut() {
            Self::Empty => Poll::Ready(None),
            Self::Buffered(bytes) => Poll::Ready(
                bytes.take().filter(|bytes| !bytes.is_empty()).map(|bytes| Ok(Frame::data(bytes))),
            ),
            Self::Stored(replay) => replay.poll_frame(cx).map_err(BodyError::from),
            Self::Streamed(streamed) => streamed.poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Buffered(bytes) => bytes.as_ref().is_none_or(Bytes::is_empty),
            Self::Stored(replay) => replay.is_finished(),
            Self::Streamed(streamed) => streamed.body.as_ref().is_some_and(Body::is_end_stream),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Buffered(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64))
            }
            Self::Stored(replay) => replay.size_hint(),
            Self::Streamed(streamed) => {
                streamed.body.as_ref().map_or_else(|| streamed.source.size, Body::size_hint)
            }
        }
    }
}

impl Streamed {
    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let body = match &mut self.body {
            Some(body) => body,
            none => match self.source.untouched.lock().take() {
                Some(body) => none.insert(body),
                // Another attempt took the body. Fail, so that this attempt's body does not look
                // complete.
                None => return Poll::Ready(Some(Err(BodyError::BrokenOff))),
            },
        };

        let Poll::Ready(next) = Pin::new(&mut *body).poll_frame(cx) else {
            self.source.waiting.lock().since_us.get_or_insert_with(now_us);
            ready!(self.idle.poll(cx));
            return Poll::Ready(Some(Err(self.source.fail(BodyError::Stalled))));
        };
        self.idle.reset();
        self.source.moved();
        self.source.is_read.store(next.is_none() || body.is_end_stream(), Relaxed);

        Poll::Ready(next.map(|frame| {
            let frame = frame.map_err(|_| self.source.fail(BodyError::BrokenOff))?;
            self.passed += frame.data_ref().map_or(0, |data| data.len() as u64);
            if self.passed > self.source.bytes_max {
                Err(self.source.fail(BodyError::TooLong))
            } else {
                Ok(frame)
            }
        }))
    }
}
