//! The messages that wait to be sent to one agent. Each kind of message has one slot, and the
//! newest message wins, so an agent that reads slowly costs no extra memory.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio_util::task::task_tracker::TaskTrackerToken;

use swell_values::units::Millis;
use swell_wire::{processes::ProcessQuery, protocol::Refusal, service_logs::LogRequest};

/// Maximum number of log requests that wait to be sent to one agent.
const LOG_REQUESTS_MAX: usize = 64;

/// Why a server ends a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum End {
    /// The same agent opened another session.
    Replaced,
    /// The agent sent no frame for too long.
    Silent,
    /// This server currently cannot record reports or get updates. Another server may be able to.
    Busy { retry_after: Millis },
    /// The model rejects the agent's reports.
    Refused(Refusal),
}

/// Messages that wait to be sent to one agent; a newer one replaces an older one of its kind.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Pending {
    /// Whether the agent's desired state or distribution plan may have changed.
    pub desired: bool,
    pub acknowledged: Option<u64>,
    pub routed: Option<u64>,
    pub heartbeat: bool,
    /// Requests for logs, which queue up to [`LOG_REQUESTS_MAX`].
    pub logs: Vec<LogRequest>,
    /// Queries about processes, at most one for each rollout.
    pub processes: Vec<ProcessQuery>,
    pub end: Option<End>,
}

/// An agent's message that is applied to state, but whose routes the gateways have not applied yet.
#[derive(Debug, Clone, Copy)]
struct Unrouted {
    /// The log index up to which the gateways must apply the routes.
    index: u64,
    sequence: u64,
}

#[derive(Debug, Default)]
struct Slots {
    pending: Pending,
    /// The oldest message that waits for gateways. The next field is the newest, which also covers
    /// those in between.
    first_unrouted: Option<Unrouted>,
    newest_unrouted: Option<Unrouted>,
    /// Whether the session is waiting for something to send.
    is_idle: bool,
    /// A token that is held until the session has read a change of the desired state.
    unseen: Option<TaskTrackerToken>,
}

impl Slots {
    /// Keeps a message until the gateways have applied its index. Returns true if the session was
    /// not already waiting for gateways.
    fn await_routes(&mut self, unrouted: Unrouted) -> bool {
        let begins = self.first_unrouted.is_none();
        let slot = if begins { &mut self.first_unrouted } else { &mut self.newest_unrouted };
        *slot = Some(unrouted);
        begins
    }
}

/// A tick that is never in the past.
const NOT_ASKED: u32 = u32::MAX;

/// The slots of one session, filled by the server's tasks and emptied by the session.
#[derive(Debug)]
pub(super) struct Outbox {
    slots: Mutex<Slots>,
    filled: Notify,
    /// Tick of the wheel at which the agent last sent a frame.
    last_frame_at: AtomicU32,
    /// Tick of the first heartbeat since that frame, or [`NOT_ASKED`].
    asked_at: AtomicU32,
    /// Whether the session has stopped reading because the agent has used up its credits. The
    /// agent's silence does not count during that time.
    is_held_back: AtomicBool,
    /// The sequence number up to which the agent's messages must be applied before its target
    /// counts as connected.
    awaited_sequence: AtomicU64,
    applied_sequence: AtomicU64,
}

impl Outbox {
    /// An empty outbox of an agent that sent a frame at tick `now`.
    pub fn new(now: u32) -> Self {
        Self {
            slots: Mutex::default(),
            filled: Notify::new(),
            last_frame_at: AtomicU32::new(now),
            asked_at: AtomicU32::new(NOT_ASKED),
            is_held_back: AtomicBool::new(false),
            awaited_sequence: AtomicU64::new(0),
            applied_sequence: AtomicU64::new(0),
        }
    }

    /// Makes [`Outbox::has_reported`] false until the message `sequence` is applied.
    pub fn await_reports(&self, sequence: u64) {
        self.awaited_sequence.store(sequence, Ordering::Relaxed);
    }

    /// Whether the reports that the agent had pending when it connected are applied.
    pub fn has_reported(&self) -> bool {
        self.applied_sequence.load(Ordering::Relaxed)
            >= self.awaited_sequence.load(Ordering::Relaxed)
    }

    pub fn desired_changed(&self) {
        self.fill(|pending| pending.desired = true);
    }

    /// Flags a change of the desired state, and makes reports wait until the session has read it.
    /// `unseen` is dropped at that point. If the session is busy sending, `unseen` is dropped
    /// immediately, so that an agent that does not read delays nobody.
    pub fn desired_changed_first(&self, unseen: TaskTrackerToken) {
        let mut slots = self.slots();
        slots.pending.desired = true;
        slots.unseen = slots.is_idle.then_some(unseen);
        drop(slots);
        self.filled.notify_one();
    }

    /// Records that the session has read the pending changes.
    pub fn changes_seen(&self) {
        let unseen = self.slots().unseen.take();
        drop(unseen);
    }

    /// Records that the reports up to message `sequence` are applied at log index `index`.
    /// `are_routes_applied` says whether the gateways have applied that index too. Returns true if
    /// the session now starts to wait for the gateways.
    pub fn applied(&self, sequence: u64, index: u64, are_routes_applied: bool) -> bool {
        self.applied_sequence.fetch_max(sequence, Ordering::Relaxed);
        let mut slots = self.slots();
        slots.pending.acknowledged = slots.pending.acknowledged.max(Some(sequence));
        let begins_to_wait = if are_routes_applied && slots.first_unrouted.is_none() {
            slots.pending.routed = slots.pending.routed.max(Some(sequence));
            false
        } else {
            slots.await_routes(Unrouted { index, sequence })
        };
        drop(slots);
        self.filled.notify_one();
        begins_to_wait
    }

    /// Tells the agent which of its messages the gateways have applied. `applied_routes` is `None`
    /// if there is no gateway. Returns the next index to wait for, if any.
    pub fn routes_applied(&self, applied_routes: Option<u64>) -> Option<u64> {
        let mut slots = self.slots();
        let mut routed = None;
        while let Some(unrouted) = slots.first_unrouted.filter(|first| {
            applied_routes.is_none_or(|applied_routes| first.index <= applied_routes)
        }) {
            routed = routed.max(Some(unrouted.sequence));
            slots.first_unrouted = slots.newest_unrouted.take();
        }
        if routed.is_some() {
            slots.pending.routed = slots.pending.routed.max(routed);
            self.filled.notify_one();
        }
        slots.first_unrouted.map(|first| first.index)
    }

    /// Queues a request for logs. Returns false if the queue is full.
    pub fn request_logs(&self, request: LogRequest) -> bool {
        let mut has_capacity = false;
        self.fill(|pending| {
            has_capacity = pending.logs.len() < LOG_REQUESTS_MAX;
            pending.logs.extend(has_capacity.then_some(request));
        });
        has_capacity
    }

    pub fn query_processes(&self, query: ProcessQuery) {
        self.fill(|pending| {
            pending.processes.retain(|waiting| waiting.rollout != query.rollout);
            pending.processes.push(query);
        });
    }

    pub fn heartbeat(&self) {
        self.fill(|pending| pending.heartbeat = true);
    }

    /// Ends the session. If this is called several times, the first reason is used.
    pub fn end(&self, end: End) {
        self.fill(|pending| {
            pending.end.get_or_insert(end);
        });
    }

    pub fn is_ending(&self) -> bool {
        self.slots().pending.end.is_some()
    }

    /// Waits until something is to be sent, and empties the slots. Cancel safe.
    pub async fn take(&self) -> Pending {
        self.slots().is_idle = true;
        loop {
            self.filled.notified().await;
            let mut slots = self.slots();
            let pending = std::mem::take(&mut slots.pending);
            if pending != Pending::default() {
                slots.is_idle = false;
                return pending;
            }
        }
    }

    pub fn frame_received(&self, now: u32) {
        self.last_frame_at.store(now, Ordering::Relaxed);
        self.asked_at.store(NOT_ASKED, Ordering::Relaxed);
    }

    /// Sends a heartbeat at tick `now`, and begins to wait for its answer.
    pub fn ask(&self, now: u32) {
        self.asked_at.fetch_min(now, Ordering::Relaxed);
        self.heartbeat();
    }

    /// Ticks for which a heartbeat has had no answer; zero while this server does not read.
    pub fn unanswered_for(&self, now: u32) -> u32 {
        now.saturating_sub(self.asked_at.load(Ordering::Relaxed)).min(self.silence(now))
    }

    pub fn hold_back(&self, is_held_back: bool) {
        self.is_held_back.store(is_held_back, Ordering::Relaxed);
    }

    /// Ticks since the agent last sent a frame; zero while this server does not read its frames.
    pub fn silence(&self, now: u32) -> u32 {
        if self.is_held_back.load(Ordering::Relaxed) {
            return 0;
        }
        now.saturating_sub(self.last_frame_at.load(Ordering::Relaxed))
    }

    fn fill(&self, change: impl FnOnce(&mut Pending)) {
        change(&mut self.slots().pending);
        self.filled.notify_one();
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock()
    }
}
