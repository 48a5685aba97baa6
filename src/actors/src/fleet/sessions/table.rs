//! The table of this server's agent sessions, and the timer wheel for their heartbeats. The table
//! is sharded by target number to reduce lock contention.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use roaring::RoaringBitmap;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use super::outbox::{End, Outbox};
use swell_records::fleet::TARGET_GRACE;
use swell_values::ids::AgentId;
use swell_wire::protocol::{HEARTBEAT_EVERY, SILENCE_MAX};

const SHARDS: usize = 8;

/// How often the wheel turns by one slot.
pub(super) const TICK: Duration = Duration::from_secs(1);

/// Number of slots in the wheel. Each session gets one heartbeat per revolution.
const SLOTS: usize = (HEARTBEAT_EVERY.0 / 1000) as usize;

/// Number of consecutively opened sessions that share a slot. Such sessions are adjacent in memory,
/// including the kernel's memory, and fetching that memory takes most of a heartbeat's time.
const RUN_SESSIONS: u64 = 128;

/// Maximum time for which reports wait until changes of the desired state are sent. Sending an
/// abort must not compete with the reports of the first targets that receive it.
const SEEN_WITHIN: Duration = Duration::from_secs(2);

/// Ticks of silence after which a session ends.
const SILENT_TICKS_MAX: u32 = (SILENCE_MAX.0 / 1000) as u32;

/// Ticks without the answer to a heartbeat after which people are told that a target is silent.
const ANSWER_TICKS_MAX: u32 = 4;

struct Session {
    number: u64,
    agent: AgentId,
    address: IpAddr,
    outbox: Arc<Outbox>,
}

/// An agent whose session ended recently.
struct Departed {
    agent: AgentId,
    address: IpAddr,
    at: Instant,
}

#[derive(Default)]
struct Shard {
    /// By target number.
    sessions: HashMap<u32, Session>,
    /// The targets of `sessions`.
    connected: RoaringBitmap,
    /// Targets whose pending reports from before their session were not yet applied at the last
    /// check.
    returning: RoaringBitmap,
    /// Targets whose agents have said in their last session that a disk is full.
    full_disks: RoaringBitmap,
    departed: HashMap<u32, Departed>,
}

/// All sessions of agents on this server.
pub(super) struct SessionTable {
    shards: [Mutex<Shard>; SHARDS],
    /// The same sessions by slot and session number. If a shard is locked too, lock the shard
    /// first.
    wheel: [Mutex<BTreeMap<u64, Arc<Outbox>>>; SLOTS],
    next_number: AtomicU64,
    now: AtomicU32,
    /// Tracks the sessions that have not yet read a change of the desired state.
    unseen: TaskTracker,
    /// Bytes of output that agents have failed to forward to their journals.
    dropped_output: AtomicU64,
}

impl SessionTable {
    pub fn new() -> Self {
        let unseen = TaskTracker::new();
        unseen.close();
        let (shards, wheel) = Default::default();
        Self {
            shards,
            wheel,
            next_number: AtomicU64::new(1),
            now: AtomicU32::new(0),
            unseen,
            dropped_output: AtomicU64::new(0),
        }
    }

    /// Ticks since the start.
    pub fn now(&self) -> u32 {
        self.now.load(Ordering::Relaxed)
    }

    /// Returns the address of another agent that serves the target, or that served it within the
    /// target's grace period.
    pub fn other_agent(&self, target: u32, agent: &AgentId) -> Option<IpAddr> {
        self.shard(target).other_agent(target, agent)
    }

    /// Opens an agent's session and returns its number. Any earlier session of the same agent ends.
    /// If another agent serves the target, the error is that agent's address.
    pub fn open(
        &self,
        target: u32,
        agent: AgentId,
        address: IpAddr,
        outbox: Arc<Outbox>,
    ) -> Result<u64, IpAddr> {
        let mut shard = self.shard(target);
        if let Some(other) = shard.other_agent(target, &agent) {
            return Err(other);
        }

        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        shard.departed.remove(&target);
        shard.full_disks.remove(target);
        shard.returning.insert(target);
        self.slot(number).insert(number, Arc::clone(&outbox));
        match shard.sessions.insert(target, Session { number, agent, address, outbox }) {
            Some(before) => {
                self.slot(before.number).remove(&before.number);
                before.outbox.end(End::Replaced);
            }
            None => {
                shard.connected.insert(target);
            }
        }
        Ok(number)
    }

    /// Removes a session, unless a newer one has replaced it.
    pub fn close(&self, target: u32, number: u64) {
        let mut shard = self.shard(target);
        if shard.sessions.get(&target).is_none_or(|session| session.number != number) {
            return;
        }
        if let Some(Session { agent, address, .. }) = shard.sessions.remove(&target) {
            self.slot(number).remove(&number);
            shard.connected.remove(target);
            shard.returning.remove(target);
            shard.departed.insert(target, Departed { agent, address, at: Instant::now() });
        }
    }

    /// Tells the sessions of `targets` that their desired state may have changed.
    pub fn desired_changed(&self, targets: &RoaringBitmap) {
        for target in targets {
            if let Some(session) = self.shard(target).sessions.get(&target) {
                session.outbox.desired_changed_first(self.unseen.token());
            }
        }
    }

    /// Tells the sessions of `targets` that their distribution plans may have changed. Reports do
    /// not wait for these changes.
    pub fn plan_changed(&self, targets: &RoaringBitmap) {
        for outbox in targets.iter().filter_map(|target| self.outbox(target)) {
            outbox.desired_changed();
        }
    }

    /// Waits, with a short timeout, until every session has read the changes of its desired state.
    pub async fn changes_seen(&self) {
        timeout(SEEN_WITHIN, self.unseen.wait()).await.ok();
    }

    /// The targets that have a session, and whose pending reports from before that session are
    /// applied. If a target counted as connected earlier, a rollout whose deadline has passed could
    /// judge it by outdated reports.
    pub fn connected(&self) -> RoaringBitmap {
        self.shards
            .iter()
            .fold(RoaringBitmap::new(), |targets, shard| targets | shard.lock().reported())
    }

    /// Counts `bytes` of output that an agent has failed to forward to its journal.
    pub fn add_dropped_output(&self, bytes: u64) {
        self.dropped_output.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The sum of those bytes since the start.
    pub fn dropped_output(&self) -> u64 {
        self.dropped_output.load(Ordering::Relaxed)
    }

    /// Notes what the agent of `target` says about its disks.
    pub fn set_disk_full(&self, target: u32, is_full: bool) {
        let mut shard = self.shard(target);
        if is_full {
            shard.full_disks.insert(target);
        } else {
            shard.full_disks.remove(target);
        }
    }

    /// The targets that have a full disk, and a session now or a moment ago.
    pub fn full_disks(&self) -> RoaringBitmap {
        let mut targets = RoaringBitmap::new();
        for shard in &self.shards {
            let shard = shard.lock();
            let is_recent = |target: &u32| {
                shard.connected.contains(*target) || shard.departed.contains_key(target)
            };
            targets.extend(shard.full_disks.iter().filter(is_recent));
        }
        targets
    }

    /// The targets whose agents owe the answer to a heartbeat. Also sends one to each of `suspects`
    /// at once, so that a call five seconds later knows about them.
    pub fn silent(&self, suspects: &RoaringBitmap) -> RoaringBitmap {
        let now = self.now();
        for outbox in suspects.iter().filter_map(|target| self.outbox(target)) {
            outbox.ask(now);
        }

        let mut silent = RoaringBitmap::new();
        for shard in &self.shards {
            for (target, session) in &shard.lock().sessions {
                if session.outbox.unanswered_for(now) >= ANSWER_TICKS_MAX {
                    silent.insert(*target);
                }
            }
        }
        silent
    }

    /// The outbox of a target's session, if it has one.
    pub fn outbox(&self, target: u32) -> Option<Arc<Outbox>> {
        self.shard(target).sessions.get(&target).map(|session| Arc::clone(&session.outbox))
    }

    /// Calls `each` with the outbox of every session.
    pub fn for_each(&self, mut each: impl FnMut(&Outbox)) {
        for shard in &self.shards {
            for session in shard.lock().sessions.values() {
                each(&session.outbox);
            }
        }
    }

    /// Advances the wheel by one slot. The sessions in that slot get a heartbeat, or are ended if
    /// they have been silent for too long.
    pub fn turn(&self) {
        let now = self.now.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        for outbox in self.wheel[now as usize % SLOTS].lock().values() {
            if outbox.silence(now) > SILENT_TICKS_MAX {
                outbox.end(End::Silent);
            } else {
                outbox.ask(now);
            }
        }

        if (now as usize).is_multiple_of(SLOTS) {
            for shard in &self.shards {
                shard
                    .lock()
                    .departed
                    .retain(|_, departed| departed.at.elapsed() < TARGET_GRACE.as_duration());
            }
        }
    }

    fn shard(&self, target: u32) -> MutexGuard<'_, Shard> {
        self.shards[target as usize % SHARDS].lock()
    }

    fn slot(&self, number: u64) -> MutexGuard<'_, BTreeMap<u64, Arc<Outbox>>> {
        self.wheel[(number / RUN_SESSIONS) as usize % SLOTS].lock()
    }
}

impl Shard {
    fn reported(&mut self) -> RoaringBitmap {
        let Self { sessions, connected, returning, .. } = self;
        let has_reported =
            |target: &u32| sessions.get(target).is_none_or(|session| session.outbox.has_reported());
        let reported: RoaringBitmap = returning.iter().filter(has_reported).collect();
        *returning -= reported;
        &*connected - &*returning
    }

    fn other_agent(&self, target: u32, agent: &AgentId) -> Option<IpAddr> {
        if let Some(open) = self.sessions.get(&target).filter(|open| !open.outbox.is_ending()) {
            return (open.agent != *agent).then_some(open.address);
        }
        let departed = self.departed.get(&target)?;
        let is_other =
            departed.agent != *agent && departed.at.elapsed() < TARGET_GRACE.as_duration();
        is_other.then_some(departed.address)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn agent(name: &str) -> AgentId {
        AgentId(name.to_owned())
    }

    fn address(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    #[test]
    fn second_agent_of_a_target_is_refused_and_the_same_agent_replaces_its_session() {
        let table = SessionTable::new();
        let outbox = || Arc::new(Outbox::new(0));
        let first = outbox();
        let number = table.open(9, agent("a"), address(1), Arc::clone(&first)).unwrap();
        assert_eq!(table.open(9, agent("b"), address(2), outbox()), Err(address(1)));

        let again = table.open(9, agent("a"), address(1), outbox()).unwrap();
        assert!(first.is_ending());
        table.close(9, number);
        assert_eq!(
            table.connected(),
            RoaringBitmap::from([9]),
            "the session that was replaced is not the target's any more"
        );

        table.close(9, again);
        assert!(table.outbox(9).is_none() && table.connected().is_empty());
        assert_eq!(
            table.other_agent(9, &agent("b")),
            Some(address(1)),
            "the grace of a lost target is not over"
        );
        assert_eq!(table.other_agent(9, &agent("a")), None);
    }

    #[tokio::test]
    async fn reports_wait_for_sessions_that_look_at_a_change_but_not_for_those_that_are_sending() {
        let table = SessionTable::new();
        let outbox = Arc::new(Outbox::new(0));
        table.open(3, agent("a"), address(1), Arc::clone(&outbox)).unwrap();
        let mut taking = std::pin::pin!(outbox.take());
        assert!(futures::poll!(&mut taking).is_pending());
        table.desired_changed(&RoaringBitmap::from([3]));
        assert!(taking.await.desired);
        assert_eq!(table.unseen.len(), 1);
        outbox.changes_seen();
        table.changes_seen().await;
        table.desired_changed(&RoaringBitmap::from([3]));
        assert_eq!(table.unseen.len(), 0, "it is sending, and its agent may not read");
    }

    #[test]
    fn wheel_spreads_sessions_evenly_and_keeps_none_that_was_replaced_or_closed() {
        let table = SessionTable::new();
        let open =
            |target| table.open(target, agent("a"), address(1), Arc::new(Outbox::new(0))).unwrap();
        let sizes = || table.wheel.each_ref().map(|slot| slot.lock().len() as u64);
        let replaced: Vec<u64> = (0..5000).map(open).collect();
        let numbers: Vec<u64> = (0..5000).map(open).collect();
        (0..).zip(replaced).for_each(|(target, number)| table.close(target, number));
        assert_eq!(sizes().iter().sum::<u64>(), 5000);
        assert!(sizes().iter().all(|size| size.abs_diff(500) <= RUN_SESSIONS), "{:?}", sizes());
        (0..).zip(numbers).for_each(|(target, number)| table.close(target, number));
        assert_eq!(sizes(), [0; SLOTS]);
    }

    #[test]
    fn suspect_that_does_not_answer_is_silent_long_before_its_session_ends() {
        let table = SessionTable::new();
        let alive = Arc::new(Outbox::new(0));
        table.open(1, agent("a"), address(1), Arc::new(Outbox::new(0))).unwrap();
        table.open(2, agent("b"), address(2), Arc::clone(&alive)).unwrap();
        assert!(table.silent(&[1, 2].into()).is_empty());

        alive.frame_received(table.now());
        (0..ANSWER_TICKS_MAX).for_each(|_| table.turn());
        assert_eq!(table.silent(&RoaringBitmap::new()), RoaringBitmap::from([1]));
    }

    #[tokio::test]
    async fn wheel_sends_a_heartbeat_a_turn_and_ends_sessions_that_are_silent() {
        let table = SessionTable::new();
        let silent = Arc::new(Outbox::new(0));
        let held_back = Arc::new(Outbox::new(0));
        table.open(1, agent("a"), address(1), Arc::clone(&silent)).unwrap();
        table.open(2, agent("b"), address(2), Arc::clone(&held_back)).unwrap();
        held_back.hold_back(true);
        (0..SLOTS).for_each(|_| table.turn());
        let pending = silent.take().await;
        assert!(pending.heartbeat && pending.end.is_none(), "{pending:?}");
        (0..SILENT_TICKS_MAX).for_each(|_| table.turn());
        assert_eq!(silent.take().await.end, Some(End::Silent));
        assert_eq!(held_back.take().await.end, None, "it is this server that does not listen");
    }
}
