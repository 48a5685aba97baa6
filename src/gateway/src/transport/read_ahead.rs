//! Reads a response as fast as its instance sends it. Each frame goes to the client at once if the
//! client is ready, and otherwise waits in a spool. If the spool has no room, the instance waits,
//! for as long as `worker_hold` allows.

use std::{
    future::pending,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};

use super::worker_hold::WorkerHold;
use crate::{
    capacity::{
        Capacity,
        budget::Evict,
        pace::Pace,
        slot::Slot,
        spool::{Purpose, Spool},
    },
    config::Limits,
    protocol::body::{BodyError, BoxError},
};

/// What a body yields: a frame, an error, or `None` at its end.
type Part = Option<Result<Frame<Bytes>, BoxError>>;

fn data_of(part: &Part) -> Option<&Bytes> {
    part.as_ref()?.as_ref().ok()?.data_ref()
}

/// The client's end of a response that is read ahead. Dropping it stops the reading.
#[derive(Debug)]
pub struct ReadAhead {
    parts: mpsc::Receiver<Part>,
    /// The bytes that are still to come, if that is known.
    remaining: Option<u64>,
}

impl ReadAhead {
    /// Starts reading `source`. Evicts `slot` if the client is too slow, or has to give way.
    pub fn start<B>(
        source: B,
        hold: WorkerHold,
        slot: Arc<Slot>,
        capacity: &Arc<Capacity>,
        limits: &Limits,
    ) -> Self
    where
        B: Body<Data = Bytes, Error = BoxError> + Unpin + Send + 'static,
    {
        let remaining = source.size_hint().exact();
        let (client, parts) = mpsc::channel(1);
        let pace = Pace::new(limits.body_rate_min, limits.idle(), Instant::now());
        let backlog = Backlog {
            capacity: Arc::clone(capacity),
            slot: Arc::clone(&slot),
            window: limits.response_buffer_max.0,
            spool: None,
            written: 0,
            read: 0,
            newest: None,
        };

        tokio::spawn(async move {
            if let Err(error) = pump(source, hold, backlog, pace, &client).await {
                tracing::debug!(%error, "response to a slow client was cut off");
                slot.evict();
            }
        });
        Self { parts, remaining }
    }

    /// Yields the next frame. A response that was cut off ends with an error.
    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Part> {
        if self.is_finished() {
            return Poll::Ready(None);
        }
        let Some(part) = ready!(self.parts.poll_recv(cx)) else {
            return Poll::Ready(Some(Err(BodyError::BrokenOff.into())));
        };

        if part.is_none() {
            self.remaining = Some(0);
        } else if let Some(data) = data_of(&part) {
            self.remaining = self.remaining.map(|bytes| bytes.saturating_sub(data.len() as u64));
        }
        Poll::Ready(part)
    }

    /// Whether the whole body has been yielded.
    pub fn is_finished(&self) -> bool {
        self.remaining == Some(0)
    }

    /// The bytes that remain.
    pub fn size_hint(&self) -> SizeHint {
        self.remaining.map(SizeHint::with_exact).unwrap_or_default()
    }
}

/// Moves the body from `source` to `client`, until it has ended or the client is gone.
async fn pump<B: Body<Data = Bytes, Error = BoxError> + Unpin>(
    source: B,
    mut hold: WorkerHold,
    mut backlog: Backlog,
    mut pace: Pace,
    client: &mpsc::Sender<Part>,
) -> Result<(), BodyError> {
    // An application with few workers is blocked for as long as one of them writes to a slow
    // client. So this loop reads from the instance as fast as it can, and keeps what the client has
    // not taken. The backlog is a spool, followed by at most one part in memory. Nothing more is
    // read while that part is there. A full spool therefore slows the instance down, and memory
    // stays bounded.
    let mut source = Some(source);
    while source.is_some() || !backlog.is_empty() {
        if source.is_none() {
            hold.release();
        }

        // Only a response that really keeps its instance waiting can be made to give way: the
        // instance has more to send, and neither the spool nor the client takes it.
        let is_holding = source.is_some() && backlog.newest.is_some() && client.capacity() == 0;

        // The order of the branches matters. The reasons to stop come first, so that a busy stream
        // cannot starve them. Sending comes before reading, so that a client that keeps up never
        // causes a spool.
        tokio::select! {
            biased;
            () = client.closed() => break,
            () = backlog.until_evicted() => return Err(BodyError::NoRoom),
            () = hold.until_displaced(), if is_holding => return Err(BodyError::NoRoom),
            room = timeout_at(pace.deadline(), client.reserve()), if !backlog.is_empty() => {
                let Ok(room) = room.map_err(|_| BodyError::TooSlow)? else { break };
                let part = backlog.take_oldest().await?;
                pace.advance(data_of(&part).map_or(0, Bytes::len), Instant::now());
                room.send(part);
            }
            part = next_part(&mut source), if backlog.newest.is_none() => {
                // The client has been waiting for the instance. That time must not count against
                // its pace, or a quiet stream of events would be cut off as too slow.
                if backlog.is_empty() {
                    pace.restart(Instant::now());
                }
                backlog.newest = Some(part);
            }
        }

        if client.capacity() == 0 {
            backlog.store_newest().await;
        }
    }
    Ok(())
}

/// Drops `source` after its last part, which ends the request at the instance.
async fn next_part<B: Body<Data = Bytes, Error = BoxError> + Unpin>(
    source: &mut Option<B>,
) -> Part {
    let Some(body) = source else { return pending().await };
    let part = body.frame().await;
    if !matches!(part, Some(Ok(_))) {
        *source = None;
    }
    part
}

/// What the instance has sent and the client has not taken yet.
struct Backlog {
    capacity: Arc<Capacity>,
    slot: Arc<Slot>,
    /// The most unread bytes that the spool may hold.
    window: u64,
    /// Exists only while the client is behind.
    spool: Option<Arc<Spool>>,
    written: u64,
    read: u64,
    /// The part that follows the spool's content.
    newest: Option<Part>,
}

impl Backlog {
    fn is_empty(&self) -> bool {
        self.read == self.written && self.newest.is_none()
    }

    async fn until_evicted(&self) {
        match &self.spool {
            Some(spool) => spool.until_evicted().await,
            None => pending().await,
        }
    }

    /// Moves the newest part into the spool, if it is data and there is room.
    async fn store_newest(&mut self) {
        let Some(data) = self.newest.as_ref().and_then(data_of) else { return };
        let purpose = Purpose::Response { window: self.window };
        let spool = self
            .spool
            .get_or_insert_with(|| Spool::new(&self.capacity, self.slot.owner(), purpose));

        let end = self.written + data.len() as u64;
        if end - self.read <= self.window && spool.append(data).await.is_ok() {
            self.written = end;
            self.newest = None;
        }
    }

    async fn take_oldest(&mut self) -> Result<Part, BodyError> {
        let part = match &self.spool {
            Some(spool) if self.read < self.written => {
                let data = Arc::clone(spool).read(self.read).await?;
                self.read += data.len() as u64;
                Some(Ok(Frame::data(data)))
            }
            _ => self.newest.take().flatten(),
        };

        if self.read == self.written {
            self.spool = None;
            self.written = 0;
            self.read = 0;
        }
        Ok(part)
    }
}
