//! Relays live logs through one runner's session. A reader requests the next batch only after it
//! has passed on the previous one. The server therefore holds one batch per reader, and nothing of
//! a log that nobody follows.

use std::{collections::HashMap, sync::Arc};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};

use swell_wire::build::{
    assignment::AttemptKey,
    messages::{LOG_BATCH_BYTES, LOG_READERS_MAX, LogChunk, ServerToRunner},
};

/// Maximum size of an accepted batch: a full batch plus the line that filled it.
const BATCH_BYTES_MAX: usize = 2 * LOG_BATCH_BYTES;

/// The readers of one runner's logs.
pub(super) struct LogRelay {
    requests: mpsc::Sender<ServerToRunner>,
    readers: Mutex<Readers>,
}

#[derive(Default)]
struct Readers {
    last_number: u64,
    /// The open readers by number. A reader that waits for a batch has a channel for it.
    open: HashMap<u64, Option<oneshot::Sender<Vec<LogChunk>>>>,
}

impl LogRelay {
    /// Creates a relay, and the channel of requests that the session must send. All logs end when
    /// that channel is dropped.
    pub fn new() -> (Arc<Self>, mpsc::Receiver<ServerToRunner>) {
        // Each reader needs capacity for one read request and one close request.
        let (requests, outbox) = mpsc::channel(2 * LOG_READERS_MAX);
        (Arc::new(Self { requests, readers: Mutex::default() }), outbox)
    }

    fn readers(&self) -> MutexGuard<'_, Readers> {
        self.readers.lock()
    }

    /// Streams a log from byte `start`. Returns `None` if there are already [`LOG_READERS_MAX`]
    /// readers.
    pub fn follow(
        self: &Arc<Self>,
        attempt: AttemptKey,
        start: u64,
    ) -> Option<BoxStream<'static, LogChunk>> {
        let close = self.requests.clone().try_reserve_owned().ok()?;
        let mut readers = self.readers();
        if readers.open.len() >= LOG_READERS_MAX {
            return None;
        }
        readers.last_number += 1;
        let number = readers.last_number;
        readers.open.insert(number, None);
        let reader = Reader { relay: Arc::clone(self), number, close: Some(close) };
        let next =
            move |reader: Reader| async move { Some((reader.read(attempt, start).await?, reader)) };
        Some(stream::unfold(reader, next).flat_map(stream::iter).boxed())
    }

    /// Passes a batch to its reader, unless the reader has left. Returns false if the batch is too
    /// large or was not requested.
    pub fn deliver(&self, reader: u64, chunks: Vec<LogChunk>) -> bool {
        if chunks.iter().map(LogChunk::bytes).sum::<usize>() > BATCH_BYTES_MAX {
            return false;
        }
        let mut readers = self.readers();
        let Some(waiting) = readers.open.get_mut(&reader) else {
            return reader <= readers.last_number;
        };
        let Some(answer) = waiting.take() else { return false };
        if answer.send(chunks).is_err() {
            tracing::debug!(reader, "reader of a log left as its lines arrived");
        }
        true
    }
}

struct Reader {
    relay: Arc<LogRelay>,
    number: u64,
    close: Option<mpsc::OwnedPermit<ServerToRunner>>,
}

impl Reader {
    /// Waits for the next batch. None at the end of the log or of the session.
    async fn read(&self, attempt: AttemptKey, start: u64) -> Option<Vec<LogChunk>> {
        let (answer, answered) = oneshot::channel();
        self.relay.readers().open.insert(self.number, Some(answer));
        self.relay
            .requests
            .send(ServerToRunner::ReadLog { reader: self.number, attempt, start })
            .await
            .ok()?;
        tokio::select! {
            chunks = answered => chunks.ok().filter(|chunks| !chunks.is_empty()),
            () = self.relay.requests.closed() => None,
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        if let Some(close) = self.close.take() {
            close.send(ServerToRunner::CloseLog { reader: self.number });
        }
        self.relay.readers().open.remove(&self.number);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use swell_values::{ids::BuildId, units::Timestamp};

    const ATTEMPT: AttemptKey = (BuildId(1), 1);

    fn batch(bytes: usize) -> Vec<LogChunk> {
        vec![LogChunk {
            start: 0,
            end: 1,
            at: Timestamp(0),
            stderr: false,
            phase: "build".into(),
            text: "x".repeat(bytes),
        }]
    }

    #[test]
    fn log_is_accepted_one_batch_a_request_and_ends_with_the_session() {
        let (relay, mut requests) = LogRelay::new();
        let mut log = relay.follow(ATTEMPT, 7).unwrap();
        assert_eq!(log.next().now_or_never(), None);
        assert_eq!(
            requests.try_recv(),
            Ok(ServerToRunner::ReadLog { reader: 1, attempt: ATTEMPT, start: 7 })
        );
        assert!(!relay.deliver(1, batch(BATCH_BYTES_MAX)) && !relay.deliver(2, batch(1)));
        assert!(relay.deliver(1, batch(1)));
        assert!(!relay.deliver(1, batch(1)), "the reader has not asked again");
        assert_eq!(log.next().now_or_never(), Some(batch(1).pop()));
        assert_eq!(log.next().now_or_never(), None);
        drop(requests);
        assert_eq!(log.next().now_or_never(), Some(None));
    }

    #[test]
    fn readers_are_bounded_and_one_that_leaves_frees_its_place() {
        let (relay, mut requests) = LogRelay::new();
        let mut logs: Vec<_> = std::iter::from_fn(|| relay.follow(ATTEMPT, 0)).collect();
        assert_eq!(logs.len(), LOG_READERS_MAX);
        drop(logs.remove(0));
        assert_eq!(requests.try_recv(), Ok(ServerToRunner::CloseLog { reader: 1 }));
        assert!(relay.deliver(1, batch(1)), "lines may cross the request to close");
        assert!(relay.follow(ATTEMPT, 0).is_some());
    }
}
