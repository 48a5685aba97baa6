//! The feed of applied changes: every batch once, in order, shared by all subscribers. Bounded in
//! bytes ([`Options::feed_bytes_max`]): a subscriber that falls behind by more starts over from a
//! view. While it does, the batches that it needs next are kept, and where they are too many,
//! applying waits for it: so each start comes to its end, whatever the load. Knows nothing of its
//! subscribers.
//!
//! [`Options::feed_bytes_max`]: super::Options::feed_bytes_max

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::FutureExt as _;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until, timeout_at},
};

use super::{Node, View, wake_limit::WakeLimit};
use swell_model::change::AppliedBatch;

/// How long batches are kept for a subscriber that starts, beyond the bound. Several times what it
/// takes to read a fleet of 50,000 targets with 20 pipelines each.
const START_MAX: Duration = Duration::from_secs(120);

/// Bytes for which an event counts: most have fewer.
const EVENT_BYTES: usize = 512;

/// An item of the feed before a subscriber's place in it is known.
#[derive(Debug, Clone)]
enum Published {
    Applied(Arc<AppliedBatch>),
    /// A snapshot took the place of state.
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
    /// A subscriber took an item, or left.
    taken: Notify,
}

/// The items that some subscriber has not taken, numbered in the order in which they were
/// published.
#[derive(Debug, Default)]
struct Queue {
    /// With the bytes for which each counts.
    items: VecDeque<(Published, usize)>,
    /// Number of the first item.
    first: u64,
    /// Of all items.
    bytes: usize,
    subscribers: BTreeMap<u64, Subscriber>,
    subscribers_so_far: u64,
}

#[derive(Debug)]
struct Subscriber {
    /// Number of the item that it takes next.
    next: u64,
    /// When it began to read a view; `None` once it has taken everything that was published since.
    starting_since: Option<Instant>,
}

/// The items that a subscriber wanted next are gone.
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

    /// Drops what all subscribers have taken, and the oldest items beyond `bytes_max`. Where a
    /// subscriber that starts needs those, they stay, and the time is returned until which they do.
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

    /// Call after the batch was committed: a subscriber may read state as soon as it hears of it.
    /// `written_bytes` is the size of the batch's records in state.
    pub fn applied(&self, batch: AppliedBatch, written_bytes: usize) {
        if !(batch.changes.is_empty() && batch.events.is_empty()) {
            let bytes = written_bytes + EVENT_BYTES * batch.events.len();
            self.publish(Published::Applied(Arc::new(batch)), bytes);
        }
    }

    pub fn installed(&self) {
        self.publish(Published::Installed, 0);
    }

    /// Waits while too many batches are kept for a subscriber that starts, for [`START_MAX`] after
    /// its start at most. Call before a batch is applied.
    pub async fn ready(&self) {
        loop {
            let Some(until) = self.queue().trim(self.0.bytes_max, Instant::now()) else { return };
            // Whoever took an item since then left a permit.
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
        self.0.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One item of the feed.
pub enum FeedItem {
    /// Forget what was derived and derive it anew from this view; batches after it follow. Always
    /// the first item.
    StartOver(View),
    /// The batch that was applied next.
    Applied(Arc<AppliedBatch>),
}

/// A subscription to everything that this node applies.
pub struct ChangeFeed {
    node: Node,
    publisher: Publisher,
    subscriber: u64,
    published: watch::Receiver<u64>,
    /// Log index up to which the subscriber knows state; `None` before the first item.
    seen: Option<u64>,
    wake_limit: WakeLimit,
}

impl ChangeFeed {
    pub(super) fn new(node: Node, publisher: &Publisher) -> Self {
        let mut queue = publisher.queue();
        queue.subscribers_so_far += 1;
        let subscriber = queue.subscribers_so_far;
        drop(queue);
        let published = publisher.0.end.subscribe();
        Self {
            node,
            publisher: publisher.clone(),
            subscriber,
            published,
            seen: None,
            wake_limit: WakeLimit::new(Instant::now()),
        }
    }

    /// Waits for the next item, which under load may be some milliseconds old by then. Cancel safe.
    ///
    /// Never `None`, since a subscription keeps the publisher alive: once the node has stopped it
    /// waits forever. [`Node::stopped`] tells of that.
    pub async fn next(&mut self) -> Option<FeedItem> {
        // A subscriber with a backlog never waits below, and would keep its thread from all other
        // tasks.
        tokio::task::consume_budget().await;
        let Some(seen) = self.seen else { return Some(self.start_over()) };
        loop {
            // Before the queue is read, so that an item that comes meanwhile is not slept through.
            self.published.mark_unchanged();
            match self.publisher.take(self.subscriber) {
                // A view may show a batch before the batch arrives.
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

    /// Waits for the next item and takes those that follow it without a wait, `max` in all.
    /// [`FeedItem::StartOver`] ends a chunk: batches are kept for a subscriber that starts only
    /// until it has asked for all of them. Cancel safe.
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

    /// Waits until an item is published, and it is this subscriber's turn.
    async fn woken(&mut self) -> Option<()> {
        if let Some(at) = self.wake_limit.next_at(Instant::now()) {
            sleep_until(at).await;
        }
        self.published.changed().await.ok()?;
        self.wake_limit.count(Instant::now());
        Some(())
    }

    fn start_over(&mut self) -> FeedItem {
        // Before the view is taken, so that nothing is missing between the two.
        let mut queue = self.publisher.queue();
        let place = Subscriber { next: queue.end(), starting_since: Some(Instant::now()) };
        queue.subscribers.insert(self.subscriber, place);
        drop(queue);
        let view = self.node.view();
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
