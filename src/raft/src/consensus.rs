//! The running instance of openraft, with the facts that its callers share: which server leads, and
//! when that leader was last heard from. It holds no database, so tasks and handlers may keep it
//! beyond a shutdown.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use openraft::{Instant as _, async_runtime::watch::WatchReceiver as _};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use swell_peers::{Method, Peers};
use swell_wire::interfaces::ProposeError;
use tokio::sync::watch;

use crate::{
    machine::Raft, options::Options, progress::Progress, status::Leadership,
    stop_signal::StopSignal, types::Metrics,
};
use swell_system::backoff::Backoff;

/// The longest pause before a leader is asked again.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The part of a node that its tasks and handlers share.
pub struct Consensus {
    pub options: Options,
    pub raft: Raft,
    pub peers: Option<Peers>,
    pub stop_signal: Arc<StopSignal>,
    pub progress: Arc<Progress>,
    pub leadership: watch::Receiver<Leadership>,
    pub in_touch: watch::Sender<bool>,
    /// Time of the last contact with a leader that has a majority, which may be this server.
    /// Initially the time at which the node started.
    last_contact: Mutex<Instant>,
}

impl Consensus {
    /// Starts a task that follows the metrics of `raft` until `raft` stops.
    pub fn start(
        options: Options,
        raft: Raft,
        peers: Option<Peers>,
        stop_signal: Arc<StopSignal>,
        progress: Arc<Progress>,
    ) -> Arc<Self> {
        let (leads, leadership) = watch::channel(Leadership::default());
        let in_touch = watch::Sender::new(false);
        let last_contact = Mutex::new(Instant::now());
        let consensus = Arc::new(Self {
            options,
            raft,
            peers,
            stop_signal,
            progress,
            leadership,
            in_touch,
            last_contact,
        });

        consensus.publish_addresses();
        tokio::spawn(Arc::clone(&consensus).follow_metrics(leads));
        consensus
    }

    /// Reads openraft's latest metrics.
    pub fn metrics<T>(&self, read: impl FnOnce(&Metrics) -> T) -> T {
        read(&self.raft.metrics().borrow_watched())
    }

    /// Runs `task` until the node stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop_signal = Arc::clone(&self.stop_signal);
        tokio::spawn(async move {
            tokio::select! {
                () = task => {}
                _ = stop_signal.until_stopped() => {}
            }
        });
    }

    /// Registers `handler` to answer `method` with a clone of `state`. Does nothing on a node
    /// without a network.
    pub fn answer<S, Q, A, F>(&self, method: &Method<Q, A>, state: &S, handler: fn(S, u64, Q) -> F)
    where
        S: Clone + Send + Sync + 'static,
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + 'static,
        F: Future<Output = A> + Send + 'static,
    {
        if let Some(peers) = &self.peers {
            let state = state.clone();
            peers.answer(method, move |server, request| handler(state.clone(), server, request));
        }
    }

    /// Calls another server once. The reason for a failure is not returned, since replication
    /// already logs unreachable servers.
    pub async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        server: u64,
        method: &Method<Q, A>,
        request: &Q,
    ) -> Option<A> {
        let answer = self.peers.as_ref()?.call(server, method, request).await;
        answer.inspect_err(|error| tracing::debug!(%error, "request to a server failed")).ok()
    }

    /// Waits until the leader of a term later than `after` is known, and returns that term and
    /// leader.
    pub async fn leader_after(&self, after: u64) -> (u64, u64) {
        let mut leadership = self.leadership.clone();
        let known = leadership
            .wait_for(|now| now.term > after && now.leader.is_some())
            .await
            .ok()
            .map(|now| *now);
        match known {
            Some(Leadership { term, leader: Some(leader), .. }) => (term, leader),
            // The node has stopped, which cancels the waiting caller.
            _ => std::future::pending().await,
        }
    }

    /// Waits until the cluster has another member. Periodic tasks call this so that an idle single
    /// server does not wake up needlessly.
    pub async fn until_others(&self) {
        let Some(peers) = &self.peers else { return std::future::pending().await };
        peers
            .addresses()
            .wait_for(|members| members.keys().any(|member| *member != peers.id()))
            .await
            .ok();
    }

    /// Runs `work` until it ends, the timeout for proposals expires, or the node stops.
    pub async fn bounded<T>(&self, work: impl Future<Output = T>) -> Result<T, ProposeError> {
        if let Some(why) = self.stop_signal.stopped() {
            return Err(ProposeError::Stopped(why));
        }
        tokio::select! {
            biased;
            done = tokio::time::timeout(self.options.propose_timeout, work) => {
                done.map_err(|_| if *self.in_touch.borrow() { ProposeError::TimedOut } else { ProposeError::NoLeader })
            }
            why = self.stop_signal.until_stopped() => Err(ProposeError::Stopped(why)),
        }
    }

    /// Records contact, `ago` in the past, with a leader that has a majority.
    pub fn record_leader_contact(&self, ago: Duration) {
        let mut last_contact = self.last_contact.lock();
        *last_contact =
            Instant::now().checked_sub(ago).map_or(*last_contact, |at| at.max(*last_contact));
        if ago < self.options.silence_max() && self.stop_signal.stopped().is_none() {
            self.set_in_touch(true);
        }
    }

    /// Time since the last contact with a leader that has a majority.
    pub fn silence(&self) -> Duration {
        self.last_contact.lock().elapsed()
    }

    /// Brings `in_touch` up to date.
    pub fn check_contact(&self) {
        if let Some(ago) = self.metrics(since_majority) {
            self.record_leader_contact(ago);
        }
        if self.silence() >= self.options.silence_max() && self.set_in_touch(false) {
            tracing::warn!("lost touch with the majority of servers");
        }
    }

    /// Sets `in_touch`, and returns whether its value changed.
    fn set_in_touch(&self, now: bool) -> bool {
        self.in_touch.send_if_modified(|before| std::mem::replace(before, now) != now)
    }

    /// Publishes the members' addresses to the peers. A server remains a member until its removal
    /// is committed.
    fn publish_addresses(&self) {
        let Some(peers) = &self.peers else { return };
        let addresses: BTreeMap<u64, String> = self.metrics(|metrics| {
            let nodes = metrics
                .committed_membership_config
                .nodes()
                .chain(metrics.membership_config.nodes());
            nodes.map(|(id, node)| (*id, node.addr.clone())).collect()
        });
        peers.set_addresses(addresses);
    }

    async fn follow_metrics(self: Arc<Self>, leadership: watch::Sender<Leadership>) {
        let mut metrics = self.raft.metrics();
        let mut published = None;
        loop {
            let (now, members, running) = self.metrics(|metrics| {
                let now = Leadership {
                    term: metrics.current_term,
                    is_leader: metrics.state.is_leader(),
                    leader: metrics.current_leader,
                };
                let members = (
                    *metrics.committed_membership_config.log_id(),
                    *metrics.membership_config.log_id(),
                );
                (now, members, metrics.running_state.clone())
            });

            if let Err(fatal) = running {
                self.stop_signal.stop(&fatal);
                break;
            }
            if published.replace(members) != Some(members) {
                self.publish_addresses();
            }
            if *leadership.borrow() != now {
                // This crate sends the heartbeats itself, so openraft's timer would only wake a
                // leader needlessly. Any other server needs the timer for elections.
                self.raft.runtime_config().tick(!now.is_leader);
                if now.is_leader {
                    self.record_leader_contact(Duration::ZERO);
                }
                if let Some(leader) = now.leader {
                    tracing::info!(leader, term = now.term, "leader elected");
                }
                leadership.send_replace(now);
            }

            if metrics.changed().await.is_err() {
                self.stop_signal.stop(&"consensus panicked");
                break;
            }
        }
        self.set_in_touch(false);
        leadership.send_modify(|last| {
            last.is_leader = false;
            last.leader = None;
        });
    }
}

/// Time since a majority last answered this server as its leader. `None` if this server does not
/// lead, or if no majority has answered yet.
pub fn since_majority(metrics: &Metrics) -> Option<Duration> {
    if metrics.state.is_leader() && metrics.membership_config.voter_ids().eq([metrics.id]) {
        return Some(Duration::ZERO);
    }
    metrics.last_quorum_acked.map(|at| at.into_inner().elapsed())
}

/// Repeats `attempt` until it returns `Some`. The caller must set a timeout. The first pauses are
/// short, because a new leader is ready within milliseconds.
pub async fn retry<T, F: Future<Output = Option<T>>>(mut attempt: impl FnMut() -> F) -> T {
    let mut backoff = Backoff::new(Duration::from_millis(1), PAUSE_MAX);
    loop {
        if let Some(done) = attempt().await {
            return done;
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}
