//! The agents' sessions of this server, in shards by target number, so that whoever looks for one
//! does not wait for all others.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use roaring::RoaringBitmap;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use super::outbox::{End, Outbox};
use swell_model::{
    fleet::TARGET_GRACE,
    ids::AgentId,
    wire::{HEARTBEAT_EVERY, SILENCE_MAX},
};

const SHARDS: usize = 8;

/// How often the wheel turns by one slot.
pub(super) const TICK: Duration = Duration::from_secs(1);

/// Slots of the wheel: each session gets a heartbeat once a turn.
const SLOTS: usize = (HEARTBEAT_EVERY.0 / 1000) as usize;

/// So many sessions that were opened one after the other share a slot. They lie side by side in
/// memory, the kernel's too, and most of the time of a heartbeat goes into fetching that memory.
const RUN_SESSIONS: u64 = 128;

/// How long reports wait for changes of the desired state to be sent. An abort must not compete
/// with what its first targets answer.
const SEEN_WITHIN: Duration = Duration::from_secs(2);

/// Ticks of silence after which a session ends.
const SILENT_TICKS_MAX: u32 = (SILENCE_MAX.0 / 1000) as u32;

struct Session {
    number: u64,
    agent: AgentId,
    address: IpAddr,
    outbox: Arc<Outbox>,
}

/// An agent whose session ended lately.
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
    /// Those whose reports from before the session were not applied when somebody asked last.
    returning: RoaringBitmap,
    departed: HashMap<u32, Departed>,
}

/// All sessions of agents on this server.
pub(super) struct SessionTable {
    shards: [Mutex<Shard>; SHARDS],
    /// The same sessions by slot and number. Locked after a shard, if with one.
    wheel: [Mutex<BTreeMap<u64, Arc<Outbox>>>; SLOTS],
    next_number: AtomicU64,
    now: AtomicU32,
    /// Sessions that have yet to look at a change of the desired state.
    unseen: TaskTracker,
}

impl SessionTable {
    pub fn new() -> Self {
        let unseen = TaskTracker::new();
        unseen.close();
        let (shards, wheel) = Default::default();
        Self { shards, wheel, next_number: AtomicU64::new(1), now: AtomicU32::new(0), unseen }
    }

    /// Ticks since the start.
    pub fn now(&self) -> u32 {
        self.now.load(Ordering::Relaxed)
    }

    /// Where another agent is that serves the target, or did so within the grace of a lost target.
    pub fn other_agent(&self, target: u32, agent: &AgentId) -> Option<IpAddr> {
        self.shard(target).other_agent(target, agent)
    }

    /// Opens the session of an agent and returns its number; the same agent's session before it
    /// ends. `Err`: where another agent is that serves the target.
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

    /// Forgets a session, unless another took its place.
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

    /// Tells the sessions of `targets` that their distribution plans may have changed. No report
    /// waits for that.
    pub fn plan_changed(&self, targets: &RoaringBitmap) {
        targets
            .iter()
            .filter_map(|target| self.outbox(target))
            .for_each(|outbox| outbox.desired_changed());
    }

    /// Waits until every session has looked at the changes of its desired state, but not for long.
    pub async fn changes_seen(&self) {
        timeout(SEEN_WITHIN, self.unseen.wait()).await.ok();
    }

    /// The targets that have a session, and whose reports from before it are applied. Were they
    /// connected earlier, a rollout whose deadline passed meanwhile would judge them by outdated
    /// reports.
    pub fn connected(&self) -> RoaringBitmap {
        self.shards
            .iter()
            .fold(RoaringBitmap::new(), |targets, shard| targets | lock(shard).reported())
    }

    /// The outbox of a target's session, if it has one.
    pub fn outbox(&self, target: u32) -> Option<Arc<Outbox>> {
        self.shard(target).sessions.get(&target).map(|session| Arc::clone(&session.outbox))
    }

    /// Does something with every session.
    pub fn for_each(&self, mut each: impl FnMut(&Outbox)) {
        for shard in &self.shards {
            for session in lock(shard).sessions.values() {
                each(&session.outbox);
            }
        }
    }

    /// Turns the wheel by one slot: its sessions are due a heartbeat, and those that were silent
    /// for too long end.
    pub fn turn(&self) {
        let now = self.now.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        for outbox in lock(&self.wheel[now as usize % SLOTS]).values() {
            if outbox.silence(now) > SILENT_TICKS_MAX {
                outbox.end(End::Silent);
            } else {
                outbox.heartbeat();
            }
        }
        if (now as usize).is_multiple_of(SLOTS) {
            for shard in &self.shards {
                lock(shard)
                    .departed
                    .retain(|_, departed| departed.at.elapsed() < TARGET_GRACE.as_duration());
            }
        }
    }

    fn shard(&self, target: u32) -> MutexGuard<'_, Shard> {
        lock(&self.shards[target as usize % SHARDS])
    }

    fn slot(&self, number: u64) -> MutexGuard<'_, BTreeMap<u64, Arc<Outbox>>> {
        lock(&self.wheel[(number / RUN_SESSIONS) as usize % SLOTS])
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

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
        let sizes = || table.wheel.each_ref().map(|slot| lock(slot).len() as u64);
        let replaced: Vec<u64> = (0..5000).map(open).collect();
        let numbers: Vec<u64> = (0..5000).map(open).collect();
        (0..).zip(replaced).for_each(|(target, number)| table.close(target, number));
        assert_eq!(sizes().iter().sum::<u64>(), 5000);
        assert!(sizes().iter().all(|size| size.abs_diff(500) <= RUN_SESSIONS), "{:?}", sizes());
        (0..).zip(numbers).for_each(|(target, number)| table.close(target, number));
        assert_eq!(sizes(), [0; SLOTS]);
    }

    #[tokio::test]
    async fn wheel_sends_a_heartbeat_a_turn_and_ends_sessions_that_are_silent() {
        let table = SessionTable::new();
        let (silent, held_back) = (Arc::new(Outbox::new(0)), Arc::new(Outbox::new(0)));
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
