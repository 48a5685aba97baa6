//! The feed of applied changes, shared by all subscribers. It delivers every batch once, in order.
//!
//! The feed is bounded in bytes ([`Options::feed_bytes_max`]). A subscriber that falls further
//! behind starts over from a view of state. While the subscriber reads that view, the feed keeps
//! the batches that it needs next. If those exceed the bound, the state machine waits for the
//! subscriber. Each start therefore completes, whatever the load.
//!
//! [`Options::feed_bytes_max`]: super::Options::feed_bytes_max

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::FutureExt as _;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until, timeout_at},
};

use super::{View, wake_limit::WakeLimit};
use swell_records::change::AppliedBatch;

/// How long batches beyond the bound are kept for a starting subscriber. This is several times as
/// long as reading a fleet of 50,000 targets with 20 pipelines each.
const START_MAX: Duration = Duration::from_secs(120);

/// Bytes that each event counts toward the bound. Most events are smaller.
const EVENT_BYTES: usize = 512;

/// A published item, in the form that all subscribers share.
#[derive(Debug, Clone)]
enum Published {
    Applied(Arc<AppliedBatch>),
    /// A snapshot has replaced state.
    Installed,
}

/// The publishing end, held by the state machine.
#[derive(Debug, Clone)]
pub(super) struct Publisher(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    bytes_max: usize,
    queue: Mutex<Queue>,
    /// Number of the next item to be published.
    end: watch::Sender<u64>,
    /// Notified when a subscriber takes an item or unsubscribes.
    taken: Notify,
}

/// The items that some subscriber has not taken, numbered in the order in which they were
/// published.
#[derive(Debug, Default)]
struct Queue {
    /// Each item with the bytes that it counts toward the bound.
    items: VecDeque<(Published, usize)>,
    /// Number of the first item.
    first: u64,
    /// Total bytes of all items.
    bytes: usize,
    subscribers: BTreeMap<u64, Subscriber>,
    subscribers_so_far: u64,
}

#[derive(Debug)]
struct Subscriber {
    /// Number of the item that the subscriber takes next.
    next: u64,
    /// Time at which the subscriber began to read a view. `None` once it has taken everything that
    /// was published since.
    starting_since: Option<Instant>,
}

/// Error for a subscriber whose next items were already dropped.
struct Missed(u64);

impl Queue {
    fn end(&self) -> u64 {
        self.first + self.items.len() as u64
    }

    fn push(&mut self, item: Published, bytes: usize) {
        self.items.push_back((item, bytes));
        self.bytes += bytes;
    }

    /// The next item for a subscriber, if there is one.
    fn take(&mut self, subscriber: u64) -> Result<Option<Published>, Missed> {
        let end = self.end();
        let Some(subscriber) = self.subscribers.get_mut(&subscriber) else { return Ok(None) };
        if subscriber.next < self.first {
            return Err(Missed(self.first - subscriber.next));
        }
        let item =
            self.items.get((subscriber.next - self.first) as usize).map(|(item, _)| item.clone());
        subscriber.next += u64::from(item.is_some());
        if subscriber.next == end {
            subscriber.starting_since = None;
        }
        Ok(item)
    }

    /// Drops the items that all subscribers have taken, and the oldest items beyond `bytes_max`. If
    /// a starting subscriber needs those oldest items, keeps them and returns the time until which
    /// they are kept.
    fn trim(&mut self, bytes_max: usize, now: Instant) -> Option<Instant> {
        let slowest =
            self.subscribers.values().map(|subscriber| subscriber.next).min().unwrap_or(u64::MAX);
        while let Some((_, bytes)) = self.items.front() {
            if self.first >= slowest {
                if self.bytes <= bytes_max || self.items.len() == 1 {
                    return None;
                }
                let needy =
                    self.subscribers.values().filter(|subscriber| subscriber.next <= self.first);
                let kept_until = needy
                    .filter_map(|subscriber| subscriber.starting_since)
                    .max()
                    .map(|since| since + START_MAX);
                if kept_until.is_some_and(|until| until > now) {
                    return kept_until;
                }
            }
            self.bytes -= bytes;
            self.first += 1;
            self.items.pop_front();
        }
        None
    }
}

impl Publisher {
    pub fn new(bytes_max: usize) -> Self {
        Self(Arc::new(Shared {
            bytes_max,
            queue: Mutex::default(),
            end: watch::Sender::new(0),
            taken: Notify::new(),
        }))
    }

    /// Publishes a batch. Call this only after the batch was committed, since a subscriber may read
    /// state as soon as it receives the batch. `written_bytes` is the size of the batch's records
    /// in state.
    pub fn applied(&self, batch: AppliedBatch, written_bytes: usize) {
        if !(batch.changes.is_empty() && batch.events.is_empty()) {
            let bytes = written_bytes + EVENT_BYTES * batch.events.len();
            self.publish(Published::Applied(Arc::new(batch)), bytes);
        }
    }

    pub fn installed(&self) {
        self.publish(Published::Installed, 0);
    }

    /// Waits while too many batches are kept for a starting subscriber, but no longer than
    /// [`START_MAX`] after that subscriber's start. Call this before a batch is applied.
    pub async fn ready(&self) {
        loop {
            let Some(until) = self.queue().trim(self.0.bytes_max, Instant::now()) else { return };
            // No wake-up is lost: a subscriber that took an item since the trim has left a permit.
            timeout_at(until, self.0.taken.notified()).await.ok();
        }
    }

    fn take(&self, subscriber: u64) -> Result<Option<Published>, Missed> {
        let mut queue = self.queue();
        let taken = queue.take(subscriber);
        queue.trim(self.0.bytes_max, Instant::now());
        drop(queue);
        self.0.taken.notify_one();
        taken
    }

    fn publish(&self, item: Published, bytes: usize) {
        let mut queue = self.queue();
        if queue.subscribers.is_empty() {
            return;
        }
        queue.push(item, bytes);
        queue.trim(self.0.bytes_max, Instant::now());
        let end = queue.end();
        drop(queue);
        self.0.end.send_replace(end);
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.queue.lock()
    }
}

/// One item of the feed.
pub enum FeedItem {
    /// The subscriber must discard its derived data and rebuild it from this view. The batches
    /// after the view follow. This is always the first item.
    StartOver(View),
    /// The batch that was applied next.
    Applied(Arc<AppliedBatch>),
}

/// A subscription to everything that this node applies.
pub struct ChangeFeed {
    /// Returns the current state, and keeps the node alive.
    view: Box<dyn Fn() -> View + Send + Sync>,
    publisher: Publisher,
    subscriber: u64,
    published: watch::Receiver<u64>,
    /// Log index up to which the subscriber knows state; `None` before the first item.
    seen: Option<u64>,
    wake_limit: WakeLimit,
}

impl ChangeFeed {
    pub(super) fn new(
        view: impl Fn() -> View + Send + Sync + 'static,
        publisher: &Publisher,
    ) -> Self {
        let mut queue = publisher.queue();
        queue.subscribers_so_far += 1;
        let subscriber = queue.subscribers_so_far;
        drop(queue);
        let published = publisher.0.end.subscribe();
        Self {
            view: Box::new(view),
            publisher: publisher.clone(),
            subscriber,
            published,
            seen: None,
            wake_limit: WakeLimit::new(Instant::now()),
        }
    }

    /// Waits for the next item, which under load may be some milliseconds old by then. Cancel safe.
    ///
    /// Never returns `None`, since a subscription keeps the publisher alive. Once the node has
    /// stopped, this call waits forever; use [`crate::Node::stopped`] to detect that.
    pub async fn next(&mut self) -> Option<FeedItem> {
        // A subscriber with a backlog never waits below, and would starve all other tasks on its
        // thread.
        tokio::task::consume_budget().await;
        let Some(seen) = self.seen else { return Some(self.start_over()) };
        loop {
            // This comes before the queue is read, so that an item that arrives in between still
            // wakes the subscriber.
            self.published.mark_unchanged();
            match self.publisher.take(self.subscriber) {
                // Skips a batch that the subscriber's view already included.
                Ok(Some(Published::Applied(batch))) if batch.index <= seen => {}
                Ok(Some(Published::Applied(batch))) => {
                    self.seen = Some(batch.index);
                    return Some(FeedItem::Applied(batch));
                }
                Ok(Some(Published::Installed)) => return Some(self.start_over()),
                Ok(None) => self.woken().await?,
                Err(Missed(missed)) => {
                    tracing::warn!(
                        missed,
                        "subscriber of the change feed fell behind, starting over"
                    );
                    return Some(self.start_over());
                }
            }
        }
    }

    /// Waits for the next item, and then takes the items that are ready, up to `max` in all. Cancel
    /// safe.
    ///
    /// [`FeedItem::StartOver`] ends a chunk, because the feed keeps batches for a starting
    /// subscriber only until that subscriber has taken all of them.
    pub async fn next_chunk(&mut self, max: usize) -> Option<Vec<FeedItem>> {
        let mut items = vec![self.next().await?];
        while items.len() < max
            && matches!(items.last(), Some(FeedItem::Applied(_)))
            // Without `unconstrained`, tokio's budget would end the chunk after 128 items.
            && let Some(Some(item)) = tokio::task::coop::unconstrained(self.next()).now_or_never()
        {
            items.push(item);
        }
        Some(items)
    }

    /// Waits until an item is published and the wake limit lets this subscriber wake up.
    async fn woken(&mut self) -> Option<()> {
        if let Some(at) = self.wake_limit.next_at(Instant::now()) {
            sleep_until(at).await;
        }
        self.published.changed().await.ok()?;
        self.wake_limit.count(Instant::now());
        Some(())
    }

    fn start_over(&mut self) -> FeedItem {
        // This comes before the view is taken, so that no batch falls between the view and the
        // queue position.
        let mut queue = self.publisher.queue();
        let place = Subscriber { next: queue.end(), starting_since: Some(Instant::now()) };
        queue.subscribers.insert(self.subscriber, place);
        drop(queue);
        let view = (self.view)();
        self.seen = Some(view.applied());
        FeedItem::StartOver(view)
    }
}

impl Drop for ChangeFeed {
    fn drop(&mut self) {
        self.publisher.queue().subscribers.remove(&self.subscriber);
        self.publisher.0.taken.notify_one();
    }
}
