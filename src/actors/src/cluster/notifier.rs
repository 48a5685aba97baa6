//! Follows the event log for one receiver, and delivers its notifications at least once. The event
//! log serves as the queue, so only one batch is in memory however long the receiver is
//! unreachable.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    reconcile::{
        leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
    },
    supervision::supervise::blocking,
};
use swell_raft::{EventStore, EventsError};
use swell_records::{
    command::ClusterAction,
    notification::{NotificationCursor, Topic},
    tables::{ReadTables as _, key},
};
use swell_rules::monitoring::notification::{NotificationBatch, coalesce};
use swell_system::{backoff::Backoff, clock::unix_ms};
use swell_values::{event_seq::EventSeq, units::Timestamp};
use swell_wire::interfaces::NotificationReceiver;

/// Delay before the log is read again when it had nothing to send.
const READ_EVERY: Duration = Duration::from_secs(1);
/// The pause after a batch. Events during the pause are combined into one message per topic.
const BATCH_EVERY: Duration = Duration::from_secs(5);
/// Interval at which the cursor is recorded while it only passes events that need no notification.
const RECORD_EVERY: Duration = Duration::from_secs(60);
/// The first delay after a failed delivery. It doubles with each failure, up to the maximum.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
/// Maximum number of pages of events in one batch. The next constant is the size of a page.
const PAGES_MAX: usize = 100;
const PAGE_EVENTS: usize = 1000;

/// Delivers notifications to one receiver. Each receiver has its own task, so that none waits for
/// another.
pub(crate) struct NotifierTask {
    receiver: Arc<dyn NotificationReceiver>,
    /// The notifications of the recorded batch that are not delivered yet.
    unsent: NotificationBatch,
    /// All events up to here are handled. This is ahead of the recorded cursor while no event needs
    /// a notification.
    passed: EventSeq,
    recorded_at: Instant,
    backoff: Backoff,
}

impl NotifierTask {
    pub fn new(receiver: Arc<dyn NotificationReceiver>) -> Self {
        let (unsent, passed) = Default::default();
        Self { receiver, unsent, passed, recorded_at: Instant::now(), backoff: BACKOFF }
    }

    async fn record(
        &mut self,
        context: &LeaderContext,
        delivered: EventSeq,
        batch_end: EventSeq,
    ) -> Result<(), ReconcileError> {
        let cursor =
            NotificationCursor { receiver: self.receiver.name().clone(), delivered, batch_end };
        context.propose(Self::NAME, ClusterAction::RecordNotified { cursor }).await?;
        self.recorded_at = Instant::now();
        Ok(())
    }

    /// Reads the unfinished batch that `cursor` records, or else a new one. Returns the time until
    /// the next step.
    async fn next_batch(
        &mut self,
        context: &LeaderContext,
        cursor: &NotificationCursor,
    ) -> Result<Duration, ReconcileError> {
        let events = context.node.events();
        let topics = self.receiver.topics().clone();
        let after = self.passed.max(cursor.delivered);
        let up_to = if cursor.batch_end > after { cursor.batch_end } else { events.last() };
        let Some(read) = blocking(move || read_batch(&events, &topics, after, up_to)).await else {
            return Ok(READ_EVERY);
        };
        match read {
            Ok((batch, end)) if batch.is_empty() => {
                self.passed = end;
                if end > cursor.batch_end && self.recorded_at.elapsed() >= RECORD_EVERY {
                    self.record(context, end, end).await?;
                }
                return Ok(READ_EVERY);
            }
            Ok((batch, end)) => {
                self.record(context, after, end).await?;
                self.unsent = batch;
            }
            Err(EventsError::Gone { resume_after, .. }) => {
                tracing::warn!(receiver = %cursor.receiver, %after, %resume_after, "events left the log before they were notified of");
                self.record(context, resume_after, resume_after.max(cursor.batch_end)).await?;
            }
            Err(error) => {
                tracing::error!(receiver = %cursor.receiver, %error, "failed to read events for notifications");
                return Ok(self.backoff.next_delay());
            }
        }
        Ok(Duration::ZERO)
    }
}

impl PeriodicTask for NotifierTask {
    const NAME: &'static str = "notifier";
    const FIRST_AFTER: Duration = Duration::ZERO;

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let cursor: Option<NotificationCursor> =
            context.node.view().get(&key(self.receiver.name().as_str()))?;
        let Some(cursor) = cursor else {
            // A new receiver is not notified of past events.
            let newest = context.node.events().last();
            self.record(context, newest, newest).await?;
            return Ok(READ_EVERY);
        };

        let Some(notification) = self.unsent.values().next() else {
            return self.next_batch(context, &cursor).await;
        };
        let receiver = &cursor.receiver;
        let topic = notification.topic;
        let count = notification.count;
        match self.receiver.deliver(notification).await {
            Ok(()) => self.backoff.reset(),
            Err(error) if notification.is_expired(Timestamp(unix_ms())) => {
                tracing::error!(%receiver, ?topic, count, error, "failed to deliver a notification, giving it up");
            }
            Err(error) => {
                let delay = self.backoff.next_delay();
                tracing::warn!(%receiver, ?topic, error, retry_in_ms = delay.as_millis() as u64, "failed to deliver a notification");
                return Ok(delay);
            }
        }

        self.unsent.remove(&topic);
        if !self.unsent.is_empty() {
            return Ok(Duration::ZERO);
        }

        self.record(context, cursor.batch_end, cursor.batch_end).await?;
        tracing::info!(%receiver, up_to = %cursor.batch_end, "batch of notifications ended");
        Ok(BATCH_EVERY)
    }
}

/// Returns the notifications for the events after `after`, and the position up to which events were
/// read. That position is `up_to`, unless there are too many events or the log has a gap. Blocking.
fn read_batch(
    events: &EventStore,
    topics: &BTreeSet<Topic>,
    after: EventSeq,
    up_to: EventSeq,
) -> Result<(NotificationBatch, EventSeq), EventsError> {
    let mut batch = NotificationBatch::new();
    let mut end = after;
    for _ in 0..PAGES_MAX {
        let mut page = match events.range(end, PAGE_EVENTS) {
            Err(EventsError::Gone { .. }) if end > after => break,
            page => page?,
        };
        page.retain(|event| event.seq <= up_to);
        let Some(last) = page.last() else { break };
        end = last.seq;
        for event in page.iter() {
            coalesce(&mut batch, topics, event);
        }
    }
    Ok((batch, end))
}
