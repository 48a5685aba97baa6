//! The tail of the event log that all streams of this server share: an event is encoded once. Knows
//! nothing of single streams.

use std::{
    sync::{Arc, PoisonError, RwLock, RwLockWriteGuard},
    time::Duration,
};

use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    task::AbortHandle,
    time::{Instant, sleep_until},
};

use crate::problem::Problem;
use swell_api::event::EventView;
use swell_model::{
    change::AppliedBatch,
    cluster::Cluster,
    event::{Event, EventSeq},
};
use swell_projections::event_tail::EventTail;
use swell_raft::{FeedItem, Node, View};

/// Bounds of the tail: a minute of a busy cluster.
const TAIL_EVENTS_MAX: usize = 10_000;
const TAIL_BYTES_MAX: usize = 8 << 20;
/// How many streams read the database at the same time; the others wait in turn. Few, so that
/// hundreds of streams that start at the oldest event cannot starve requests of processors or
/// blocking threads.
const DATABASE_READS_MAX: usize = 2;
/// Streams wake up no more often than this, unless the tail is behind: each wake-up is one for
/// every stream.
const ANNOUNCE_EVERY: Duration = Duration::from_millis(50);
/// Most batches that are taken in between two announcements.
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
    /// None until the feed's first item.
    events: RwLock<Option<EventTail>>,
    /// The newest event in the tail. Receivers see it change after the tail serves the event.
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

    /// Changes after the tail serves a new event.
    pub fn newest(&self) -> watch::Receiver<EventSeq> {
        self.0.tail.newest.subscribe()
    }

    /// Reads the tail; nothing until the feed's first item. Must not block.
    pub fn read<T>(&self, read: impl FnOnce(&EventTail) -> Option<T>) -> Option<T> {
        self.0.tail.events.read().unwrap_or_else(PoisonError::into_inner).as_ref().and_then(read)
    }

    /// The right to read the database once.
    pub async fn database_read_permit(&self) -> Result<SemaphorePermit<'_>, Problem> {
        // Never closed while a stream holds the tail.
        self.0.database_reads.acquire().await.map_err(Problem::internal)
    }
}

async fn follow(node: Node, tail: Arc<Tail>) {
    let mut changes = node.changes();
    while let Some(items) = changes.next_chunk(FEED_ITEMS_MAX).await {
        let announce_at = Instant::now() + ANNOUNCE_EVERY;
        let (is_behind, mut newest) = (items.len() == FEED_ITEMS_MAX, None);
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

/// Where the event's JSON begins in its frame.
const DATA: &[u8] = b"data: ";

/// The frame that all streams of server-sent events send of an event.
pub fn encode(event: &Event) -> Vec<u8> {
    // Names, numbers and strings: nothing in it can fail to serialize.
    let json = serde_json::to_vec(&EventView::from(event.clone())).unwrap_or_default();
    [DATA, &json, format!("\nevent: event\nid: {}\n\n", event.seq).as_bytes()].concat()
}

/// The event's JSON in the frame that [`encode`] made.
pub fn json_of(frame: &[u8]) -> &[u8] {
    // JSON has no line break.
    frame[DATA.len()..].split(|byte| *byte == b'\n').next().unwrap_or_default()
}

impl Tail {
    /// Begins after the newest event of `view`, and returns that.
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

    /// Takes a batch in, and returns its newest event. Nothing is encoded or kept while no stream
    /// is open.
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
        self.events.write().unwrap_or_else(PoisonError::into_inner)
    }
}

fn empty_after(last: EventSeq) -> EventTail {
    EventTail::new(last, TAIL_EVENTS_MAX, TAIL_BYTES_MAX, encode)
}
