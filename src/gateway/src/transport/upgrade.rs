//! Tunnels: connections that were upgraded from HTTP to another protocol, such as WebSocket. Their
//! bytes are forwarded unchanged.

use std::{
    io,
    pin::Pin,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    task::{Context, Poll},
    time::Duration,
};

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::Notify,
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    clock::now_ms,
    split::tally::{FIRST_CHECK, Tally},
};

/// Time for both sides to hand over their connection after the instance has agreed.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Idle timeout once one side has closed. It is short because the other side only has its last data
/// to send.
const HALF_CLOSED_IDLE_LIMIT: Duration = Duration::from_secs(10);

/// The open tunnels of a gateway. All clones are the same set.
#[derive(Debug, Clone, Default)]
pub struct Tunnels {
    open: TaskTracker,
    cut: CancellationToken,
}

impl Tunnels {
    /// Runs a tunnel on this thread.
    pub fn spawn(&self, tunnel: impl Future<Output = ()> + Send + 'static) {
        self.open.spawn(self.cut.clone().run_until_cancelled_owned(tunnel));
    }

    /// Waits for open tunnels until `deadline`, then cuts them.
    pub async fn close(&self, deadline: Instant) {
        self.open.close();
        if tokio::time::timeout_at(deadline, self.open.wait()).await.is_err() {
            tracing::warn!(tunnels = self.open.len(), "drain timed out, cutting tunnels");
            self.cut.cancel();
            self.open.wait().await;
        }
    }
}

/// Passes bytes both ways until both sides have ended, or nothing moved for `idle_limit`. `_guard`
/// is dropped at the end.
pub async fn tunnel<T>(
    client: OnUpgrade,
    instance: OnUpgrade,
    idle_limit: Duration,
    tally: Tally,
    _guard: T,
) {
    let both = futures::future::try_join(client, instance);
    let (client, instance) = match tokio::time::timeout(HANDOVER_TIMEOUT, both).await {
        Ok(Ok(both)) => both,
        Ok(Err(error)) => return tracing::debug!(%error, "tunnel failed to begin"),
        Err(_) => return tracing::debug!("tunnel failed to begin in time"),
    };
    let moved_ms = AtomicU64::new(now_ms());
    let half_closed = Notify::new();
    let opening = Opening(Mutex::new(Some(tally)));
    let mut client = Watched {
        io: TokioIo::new(client),
        moved_ms: &moved_ms,
        half_closed: &half_closed,
        opening: &opening,
    };
    let mut instance = TokioIo::new(instance);

    tokio::select! {
        ended = tokio::io::copy_bidirectional(&mut client, &mut instance) => match ended {
            Ok((from_client, from_instance)) => tracing::debug!(from_client, from_instance, "tunnel ended"),
            Err(error) => {
                // An error on the client's side has already ended the opening.
                opening.closed_by_instance();
                tracing::debug!(%error, "tunnel broke off");
            }
        },
        () = opening.expire() => {}
        () = idle_for(&moved_ms, idle_limit) => tracing::debug!("tunnel closed, idle for too long"),
        () = async {
            half_closed.notified().await;
            idle_for(&moved_ms, HALF_CLOSED_IDLE_LIMIT.min(idle_limit)).await;
        } => tracing::debug!("tunnel closed, one side ended and the other stalled"),
    }
}

/// The first moment of a tunnel, in which it is unusual for the instance to close it.
struct Opening(Mutex<Option<Tally>>);

impl Opening {
    fn is_closed_by(&self, bytes: &[u8]) -> bool {
        self.0.lock().is_some() && has_close_frame(bytes)
    }

    /// Counts the tunnel as served, unless it has been counted.
    fn end(&self) {
        *self.0.lock() = None;
    }

    fn closed_by_instance(&self) {
        if let Some(mut tally) = self.0.lock().take() {
            tally.closed_at_once();
        }
    }

    /// Ends the opening when its time is up. Never returns.
    async fn expire(&self) {
        tokio::time::sleep(FIRST_CHECK).await;
        self.end();
        std::future::pending().await
    }
}

/// Whether `bytes` are short WebSocket frames, of which one closes the connection (RFC 6455, 5.2).
/// The side that sends such a frame first need not be the first to close its socket.
fn has_close_frame(mut bytes: &[u8]) -> bool {
    const CLOSE: u8 = 0x88;
    const MASKED: u8 = 0x80;
    const SHORT_MAX: usize = 125;

    while let [kind, size, rest @ ..] = bytes {
        let length = usize::from(size & !MASKED);
        if *kind == CLOSE || length > SHORT_MAX {
            return *kind == CLOSE;
        }
        let mask = if size & MASKED == 0 { 0 } else { 4 };
        bytes = rest.get(mask + length..).unwrap_or_default();
    }
    false
}

async fn idle_for(moved_ms: &AtomicU64, limit: Duration) {
    loop {
        let still = Duration::from_millis(now_ms().saturating_sub(moved_ms.load(Relaxed)));
        let Some(left) = limit.checked_sub(still).filter(|left| !left.is_zero()) else { return };
        tokio::time::sleep(left).await;
    }
}

/// The client's side of a tunnel, watched for activity. Every byte passes through it, so watching
/// one side is enough.
struct Watched<'a, T> {
    io: T,
    moved_ms: &'a AtomicU64,
    half_closed: &'a Notify,
    opening: &'a Opening,
}

impl<T> Watched<'_, T> {
    fn moved<R>(&self, result: &Poll<R>) {
        if result.is_ready() {
            self.moved_ms.store(now_ms(), Relaxed);
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Watched<'_, T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let result = Pin::new(&mut self.io).poll_read(cx, buf);
        self.moved(&result);
        if result.is_ready() && buf.filled().len() == before {
            self.half_closed.notify_one();
            self.opening.end();
        } else if self.opening.is_closed_by(&buf.filled()[before..]) {
            self.opening.end();
        }
        result
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Watched<'_, T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write(cx, buf);
        if matches!(result, Poll::Ready(Err(_))) {
            self.opening.end();
        } else if self.opening.is_closed_by(buf) {
            self.opening.closed_by_instance();
        }
        self.moved(&result);
        result
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // This is called when the instance has closed its side.
        self.opening.closed_by_instance();
        self.half_closed.notify_one();
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
