//! The in-memory tail of the event log. All streams of this server share it, so each event is
//! encoded only once.

use std::{sync::Arc, time::Duration};

use parking_lot::{RwLock, RwLockWriteGuard};
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    task::AbortHandle,
    time::{Instant, sleep_until},
};

use crate::problem::Problem;
use swell_api::event::EventView;
use swell_projections::event_tail::EventTail;
use swell_raft::{FeedItem, Node, View};
use swell_records::{change::AppliedBatch, cluster::Cluster, event::Event};
use swell_values::event_seq::EventSeq;

/// Limits of the tail. They hold about a minute of a busy cluster's events.
const TAIL_EVENTS_MAX: usize = 10_000;
const TAIL_BYTES_MAX: usize = 8 << 20;
/// Maximum number of streams that read the database concurrently; further ones queue. The limit is
/// low, so that hundreds of streams that start at the oldest event cannot starve requests of CPU or
/// blocking threads.
const DATABASE_READS_MAX: usize = 2;
/// Minimum interval between announcements of new events, unless the tail is behind. Each
/// announcement wakes every stream.
const ANNOUNCE_EVERY: Duration = Duration::from_millis(50);
/// Maximum number of batches that are processed between two announcements.
const FEED_ITEMS_MAX: usize = 1024;

/// The newest events, kept up to date from the change feed. Cheap to clone.
#[derive(Clone)]
pub struct SharedEventTail(Arc<Shared>);

struct Shared {
    tail: Arc<Tail>,
    database_reads: Semaphore,
    follower: AbortHandle,
}

struct Tail {
    /// `None` until the change feed has delivered its first item.
    events: RwLock<Option<EventTail>>,
    /// The newest event in the tail. It is updated only after the event can be read from the tail.
    newest: watch::Sender<EventSeq>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.follower.abort();
    }
}

impl SharedEventTail {
    /// Follows the change feed of `node` until the last clone is dropped. Needs a tokio runtime.
    pub fn start(node: Node) -> Self {
        let newest = watch::Sender::new(*node.last_event().borrow());
        let tail = Arc::new(Tail { events: RwLock::new(None), newest });
        let follower = tokio::spawn(follow(node, Arc::clone(&tail))).abort_handle();
        Self(Arc::new(Shared {
            tail,
            database_reads: Semaphore::new(DATABASE_READS_MAX),
            follower,
        }))
    }

    /// Returns a receiver that changes once a new event can be read from the tail.
    pub fn newest(&self) -> watch::Receiver<EventSeq> {
        self.0.tail.newest.subscribe()
    }

    /// Reads the tail. Returns `None` until the change feed has delivered its first item. `read`
    /// must not block.
    pub fn read<T>(&self, read: impl FnOnce(&EventTail) -> Option<T>) -> Option<T> {
        self.0.tail.events.read().as_ref().and_then(read)
    }

    /// Waits for a permit for one read of the database.
    pub async fn database_read_permit(&self) -> Result<SemaphorePermit<'_>, Problem> {
        // The semaphore is never closed while a stream holds the tail.
        self.0.database_reads.acquire().await.map_err(Problem::internal)
    }
}

async fn follow(node: Node, tail: Arc<Tail>) {
    let mut changes = node.changes();
    while let Some(items) = changes.next_chunk(FEED_ITEMS_MAX).await {
        let announce_at = Instant::now() + ANNOUNCE_EVERY;
        let is_behind = items.len() == FEED_ITEMS_MAX;
        let mut newest = None;
        for item in items {
            newest = match item {
                FeedItem::StartOver(view) => tail.start_over(view).await,
                FeedItem::Applied(batch) => tail.update(&batch),
            }
            .or(newest);
            tokio::task::consume_budget().await;
        }
        if let Some(newest) = newest {
            tail.newest.send_replace(newest);
            if !is_behind {
                sleep_until(announce_at).await;
            }
        }
    }
}

/// The prefix that precedes the event's JSON in its frame.
const DATA: &[u8] = b"data: ";

/// Encodes an event as the server-sent event frame that all streams share.
pub fn encode(event: &Event) -> Vec<u8> {
    // The view has only names, numbers and strings, so serializing it cannot fail.
    let json = serde_json::to_vec(&EventView::from(event.clone())).unwrap_or_default();
    [DATA, &json, format!("\nevent: event\nid: {}\n\n", event.seq).as_bytes()].concat()
}

/// The event's JSON in the frame that [`encode`] made.
pub fn json_of(frame: &[u8]) -> &[u8] {
    // The JSON contains no line break.
    frame[DATA.len()..].split(|byte| *byte == b'\n').next().unwrap_or_default()
}

impl Tail {
    /// Restarts the tail after the newest event of `view`, and returns that event's position.
    async fn start_over(&self, view: View) -> Option<EventSeq> {
        // After a failure, streams read the database until the feed starts over.
        *self.events() = None;
        let cluster = tokio::task::spawn_blocking(move || Cluster::load(&view)).await.ok()?;
        let last = cluster
            .inspect_err(|error| tracing::error!(%error, "failed to start the event tail"))
            .ok()?
            .last_event;
        *self.events() = Some(empty_after(last));
        Some(last)
    }

    /// Adds a batch to the tail, and returns its newest event. Nothing is encoded or kept while no
    /// stream is open.
    fn update(&self, batch: &AppliedBatch) -> Option<EventSeq> {
        let last = batch.events.last()?.seq;
        match self.events().as_mut() {
            Some(events) if self.newest.receiver_count() == 0 => *events = empty_after(last),
            Some(events) => events.update(batch),
            None => {}
        }
        Some(last)
    }

    fn events(&self) -> RwLockWriteGuard<'_, Option<EventTail>> {
        self.events.write()
    }
}

fn empty_after(last: EventSeq) -> EventTail {
    EventTail::new(last, TAIL_EVENTS_MAX, TAIL_BYTES_MAX, encode)
}
