//! Runs each HTTP/2 stream in a slot of its own. hyper does not poll a response while the client's
//! window is closed, so the only way to evict such a stream is to drop its task.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use hyper::rt::Executor;
use tokio::time::timeout;
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use crate::{
    capacity::{budget::Evict, slot::Slot},
    proxy::{Inbound, Proxy},
};

/// How long an evicted stream's data may stay queued before its whole connection is closed.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);

tokio::task_local! {
    static CURRENT: OpenStream;
}

/// A stream that is being served.
#[derive(Debug, Clone)]
pub struct OpenStream {
    pub slot: Arc<Slot>,
    /// Counts the stream's data that waits in the connection's queue.
    queued: TaskTracker,
}

impl OpenStream {
    /// The stream of this task, which [`StreamExecutor`] must have started.
    pub fn current() -> Self {
        CURRENT.with(Self::clone)
    }

    /// Keeps the stream in its slot until `data` has been sent.
    pub fn track(&self, data: Bytes) -> Bytes {
        Bytes::from_owner(Queued { data, _token: self.queued.token() })
    }
}

struct Queued {
    data: Bytes,
    _token: TaskTrackerToken,
}

impl AsRef<[u8]> for Queued {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Starts the streams of one connection.
#[derive(Clone)]
pub struct StreamExecutor {
    pub proxy: Arc<Proxy>,
    pub inbound: Arc<Inbound>,
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for StreamExecutor {
    fn execute(&self, serve: F) {
        tokio::spawn(self.clone().run(Box::pin(serve)));
    }
}

impl StreamExecutor {
    async fn run(self, serve: impl Future<Output = ()>) {
        let stream =
            OpenStream { slot: Slot::new(self.inbound.peer.ip), queued: TaskTracker::new() };
        stream.queued.close();
        let until_sent = async {
            CURRENT.scope(stream.clone(), serve).await;
            stream.queued.wait().await;
        };
        let ended = stream.slot.hold(&self.proxy.capacity.streams, pin!(until_sent)).await;

        // A proxy's connection carries other users too, so it stays open.
        if ended.is_none()
            && !self.inbound.peer.is_trusted
            && timeout(FLUSH_WITHIN, stream.queued.wait()).await.is_err()
        {
            self.inbound.slot.evict();
        }
    }
}
