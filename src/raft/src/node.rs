//! The public handle of a Raft node, which proposes commands, reads state and subscribes to
//! changes. The handle is cheap, because openraft's task owns the rest.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    thread::JoinHandle,
    time::Duration,
};

use futures::future::BoxFuture;
use openraft::{BasicNode, Config, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{
    ChangeFeed, Leadership, Options, Status,
    clocks::Clocks,
    consensus::Consensus,
    elections::Elections,
    error::Error,
    event_backfill,
    folder::{self, EVENTS, LOG, Opened, SNAPSHOTS, STATE, verify_in_background},
    history::History,
    log_store::LogStore,
    machine::{Machine, Raft},
    members::{self, Members, MembersChange, MembersError},
    network::Network,
    proposer::Queue,
    reads::Reads,
    replica,
    stop_signal::StopSignal,
    threads::ConsensusThreads,
};
use swell_peers::Peers;
use swell_records::command::Outcome;
use swell_storage::{EventStore, PlantedBug, View, log::RaftLog, size_of_dir};
use swell_values::{digest::Digest, event_seq::EventSeq, units::Timestamp};
use swell_wire::interfaces::{Proposal, ProposeError, Proposer};

/// How long [`Node::shutdown`] waits for each of its steps.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

struct Shared {
    consensus: Arc<Consensus>,
    machine: Machine,
    queue: Queue,
    clocks: Arc<Clocks>,
    reads: Arc<Reads>,
    elections: Arc<Elections>,
    damaged_snapshot: watch::Receiver<Option<u64>>,
    /// The databases that the backfill and its handlers hold. The shutdown waits until these are
    /// released.
    history: Weak<History>,
    /// `None` after the shutdown, which closes it.
    log: Mutex<Option<RaftLog>>,
    /// The thread that reads all of state once. The shutdown waits for it.
    verifier: Mutex<Option<JoinHandle<()>>>,
    /// Dropped last, because the tasks of all other fields run on these threads.
    _threads: ConsensusThreads,
}

/// A member of the cluster. Cheap to clone; every clone is the same node.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
}

impl Node {
    /// Starts a node without a network. An empty data directory becomes a cluster with this node as
    /// its only voter.
    ///
    /// # Errors
    /// When the data directory cannot be used. The error names the files at fault and says how to
    /// recover.
    pub async fn start(options: Options) -> Result<Node, Error> {
        Self::start_with(options, None, Some(BasicNode::default())).await
    }

    /// Starts the node of a server. With an empty data directory, the node waits until a leader
    /// adds it, and never founds a cluster.
    ///
    /// # Errors
    /// The same as for [`Node::start`].
    pub async fn start_with_peers(options: Options, peers: Peers) -> Result<Node, Error> {
        Self::start_with(options, Some(peers), None).await
    }

    /// Initializes an empty data directory for a cluster's first server, whose peer port is at
    /// `address`. No node keeps running afterward. A directory that is already initialized stays
    /// unchanged.
    ///
    /// # Errors
    /// When the directory cannot be used, or belongs to a cluster with other voters.
    pub async fn found(options: &Options, address: impl Into<String>) -> Result<(), Error> {
        let node =
            Self::start_with(options.clone(), None, Some(BasicNode { addr: address.into() }))
                .await?;
        let applied = node.linearizable_view().await.map(drop);
        node.shutdown().await?;
        applied.map_err(Error::stopped)
    }

    async fn start_with(
        options: Options,
        peers: Option<Peers>,
        founder: Option<BasicNode>,
    ) -> Result<Node, Error> {
        let config = Arc::new(config(&options)?);
        let stop_signal = Arc::new(StopSignal::new());
        let its_options = options.clone();
        let opened = tokio::task::spawn_blocking(move || folder::open(&its_options)).await;
        let Opened { log, state, snapshots, events } = opened.map_err(Error::stopped)??;
        let snapshots = Arc::new(snapshots);
        let feed_bytes_max = options.feed_bytes_max;
        let machine = Machine::new(
            state.clone(),
            snapshots,
            events.clone(),
            log.flushed(),
            feed_bytes_max,
            Arc::clone(&stop_signal),
        )
        .map_err(Error::stopped)?;

        let verifier = verify_in_background(state.current(), Arc::clone(&stop_signal))?;
        let is_sole_voter = machine.is_sole_voter(options.node_id).map_err(Error::stopped)?;
        let store = LogStore::new(log.clone(), machine.clone(), &options, is_sole_voter);
        let parts = store.parts.clone();
        let threads = ConsensusThreads::start()
            .map_err(|error| Error::Stopped(format!("failed to start threads: {error}")))?;
        let its_machine = machine.clone();
        let flushed = log.flushed();
        let its_history = Arc::new(History { events, state });
        let history = Arc::downgrade(&its_history);
        let network = Network::new(peers.clone(), options.election_timeout_min, store.end.clone());
        let damaged_snapshot = network.damaged_snapshot.subscribe();

        let starting = async move {
            let machine = its_machine;
            let node_id = options.node_id;
            if let Some(peers) = &peers {
                peers.set_consensus_threads(tokio::runtime::Handle::current());
            }

            let raft = Raft::new(node_id, config, network.clone(), store, machine.clone())
                .await
                .map_err(Error::stopped)?;
            network.metrics.get_or_init(|| raft.metrics());

            found_if_empty(&raft, node_id, founder).await?;

            if is_sole_voter && !options.awaits_conversion {
                // A sole voter has no other server to wait for, so it elects itself without waiting
                // for the timeout.
                raft.trigger().elect(true).await.map_err(Error::stopped)?;
            }

            let consensus =
                Consensus::start(options, raft, peers, stop_signal, Arc::clone(&machine.progress));
            replica::serve(&consensus, flushed, Arc::clone(&machine.snapshots));
            members::serve(&consensus);
            consensus.spawn(event_backfill::run(Arc::clone(&consensus), its_history));
            consensus.spawn(parts.purge(Arc::clone(&consensus)));

            let clocks = Clocks::start(&consensus);
            Ok::<_, Error>((
                Queue::new(&consensus, Arc::clone(&clocks)),
                clocks,
                Reads::start(&consensus),
                Elections::start(&consensus),
                consensus,
            ))
        };

        let started = threads.run(starting).await;
        let (queue, clocks, reads, elections, consensus) =
            started.ok_or_else(|| Error::stopped("Raft panicked while starting"))??;
        let log = Mutex::new(Some(log));
        let verifier = Mutex::new(Some(verifier));
        let shared = Shared {
            consensus,
            machine,
            queue,
            clocks,
            reads,
            elections,
            damaged_snapshot,
            history,
            log,
            verifier,
            _threads: threads,
        };
        Ok(Node { shared: Arc::new(shared) })
    }

    /// Stops the node. Afterward no proposal is applied and everything is on disk. The data
    /// directory may be opened again once every [`View`] is dropped.
    ///
    /// # Errors
    /// When something could not be written. Acknowledged commands are safe even then.
    pub async fn shutdown(&self) -> Result<(), Error> {
        let shared = &self.shared;
        // This comes first, since openraft reports its own shutdown as a failure.
        let before = shared.consensus.stop_signal.shut_down();
        let log = shared.log.lock().take();
        let stopped =
            tokio::time::timeout(SHUTDOWN_TIMEOUT, shared.consensus.raft.shutdown()).await;

        // openraft waits for its core but not for all of its tasks, which may hold the log and
        // state a little longer.
        let released = async {
            while shared.machine.state.holders() > 1
                || shared.history.strong_count() > 0
                || log.as_ref().is_some_and(|log| log.holders() > 1)
            {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };

        tokio::time::timeout(SHUTDOWN_TIMEOUT, released).await.ok();
        let state = shared.machine.state.current();
        let events = shared.machine.events.clone();
        let forgetter = shared.machine.take_forgetter();
        let verifier = shared.verifier.lock().take();
        let close = move || {
            drop(log);
            if [verifier, forgetter].into_iter().flatten().any(|thread| thread.join().is_err()) {
                tracing::error!("a thread of the databases panicked");
            }
            events.sync().and_then(|()| state.sync())
        };

        let synced = tokio::task::spawn_blocking(close).await;
        match (stopped, before) {
            (_, Some(why)) => Err(Error::Stopped(why)),
            (Err(_), None) => Err(Error::Stopped("the shutdown timed out".to_owned())),
            (Ok(Err(error)), None) => Err(Error::Stopped(error.to_string())),
            (Ok(Ok(())), None) => Ok(synced.map_err(|error| Error::Stopped(error.to_string()))??),
        }
    }

    /// Waits until the node has stopped, for example because its disk is full, and returns the
    /// reason. The node never restarts by itself. The process must exit, so that a new process
    /// finds out whether the cause is gone.
    pub async fn stopped(&self) -> String {
        self.shared.consensus.stop_signal.until_stopped().await
    }

    /// The wall-clock time of the majority of servers. A single clock that jumps can therefore
    /// neither expire nor revive a token.
    pub fn now(&self) -> Timestamp {
        self.shared.clocks.now().0
    }

    /// Whether the snapshot that this server sends to lagging servers was found damaged. Blocking.
    pub fn is_snapshot_damaged(&self) -> bool {
        let damaged = *self.shared.damaged_snapshot.borrow();
        damaged.is_some() && damaged >= self.status().snapshot
    }

    /// The id of this server.
    pub fn id(&self) -> u64 {
        self.shared.consensus.options.node_id
    }

    /// State as this node has applied it: consistent, possibly behind the leader's.
    pub fn view(&self) -> View {
        self.shared.machine.state.view()
    }

    /// State that includes everything that any server acknowledged before the call. Waits for a
    /// leader, which confirms its leadership with a majority. No clock is trusted.
    ///
    /// # Errors
    /// [`ProposeError::NoLeader`] or [`ProposeError::TimedOut`] after the timeout for proposals, or
    /// [`ProposeError::Stopped`].
    pub async fn linearizable_view(&self) -> Result<View, ProposeError> {
        self.shared.consensus.bounded(self.shared.reads.catch_up()).await?;
        Ok(self.view())
    }

    /// Waits until this node has applied the log entry at `index`, and returns a view that includes
    /// it.
    ///
    /// # Errors
    /// The same as for [`Node::linearizable_view`].
    pub async fn wait_applied(&self, index: u64) -> Result<View, ProposeError> {
        self.shared.consensus.bounded(self.shared.machine.progress.reached(index)).await?;
        Ok(self.view())
    }

    /// [`History::chain_head`] of this server, or `None` once the node has stopped.
    pub(crate) fn chain_head(&self, at: EventSeq) -> Option<Digest> {
        self.shared.history.upgrade()?.chain_head(at)
    }

    /// The other servers; `None` for a node without a network.
    pub fn peers(&self) -> Option<&Peers> {
        self.shared.consensus.peers.as_ref()
    }

    /// Whether this server has recently heard from a leader that has a majority, which may be this
    /// server itself. The value is false until the first such contact, and stays true during an
    /// ordinary election.
    pub fn in_touch(&self) -> watch::Receiver<bool> {
        self.shared.consensus.in_touch.subscribe()
    }

    /// The members according to this server's own log. Empty until this server has been added.
    pub fn local_members(&self) -> Members {
        self.shared.consensus.metrics(Members::of)
    }

    /// The members as the leader sees them.
    ///
    /// # Errors
    /// When no leader with a majority answers within a few election timeouts.
    pub async fn members(&self) -> Result<Members, MembersError> {
        members::read(&self.shared.consensus).await
    }

    /// Makes `change` if the membership still has `version`. A change that was already made
    /// succeeds.
    ///
    /// # Errors
    /// When the membership has changed, the change is invalid for it, or no leader answers.
    pub async fn change_members(
        &self,
        version: u64,
        change: MembersChange,
    ) -> Result<(), MembersError> {
        members::change(&self.shared.consensus, version, change).await
    }

    /// Makes the voter `to` the leader. Proposals and reads wait during the transfer instead of
    /// failing.
    ///
    /// # Errors
    /// When `to` is not a voter, is not up to date, or does not take over.
    pub async fn transfer_leadership(&self, to: u64) -> Result<(), MembersError> {
        members::transfer(&self.shared.consensus, to).await
    }

    /// Keeps this server from becoming the leader again, since it is about to stop. It still votes.
    pub fn stop_campaigning(&self) {
        self.shared.elections.stop_campaigning();
    }

    /// The events that this server has. An event becomes visible only after a [`Node::view`] shows
    /// its effects.
    pub fn events(&self) -> EventStore {
        self.shared.machine.events.clone()
    }

    /// The newest event. It changes only after a [`Node::view`] shows the event.
    pub fn last_event(&self) -> watch::Receiver<EventSeq> {
        self.shared.machine.last_event.subscribe()
    }

    /// Everything that this node applies from now on, beginning with a view of what it has applied.
    pub fn changes(&self) -> ChangeFeed {
        let node = self.clone();
        ChangeFeed::new(move || node.view(), &self.shared.machine.feed)
    }

    /// The current leadership, as this node knows it.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.consensus.leadership.clone()
    }

    /// The node's status. This call lists files, so avoid it on a hot path.
    pub fn status(&self) -> Status {
        let metrics = self.shared.consensus.metrics(Clone::clone);
        let size = |folder| size_of_dir(&self.shared.consensus.options.data_dir.join(folder));
        let leadership = *self.shared.consensus.leadership.borrow();
        Status {
            node_id: self.shared.consensus.options.node_id,
            term: leadership.term,
            leader: leadership.leader,
            last_log: metrics.last_log_index,
            applied: metrics.last_applied.map(|id| id.index.max(self.view().applied())),
            snapshot: metrics.snapshot.map(|id| id.index),
            log_bytes: size(LOG),
            state_bytes: size(STATE),
            event_bytes: size(EVENTS),
            snapshot_bytes: size(SNAPSHOTS),
            stopped: self.shared.consensus.stop_signal.stopped(),
        }
    }

    /// Returns the gate with which a test pauses the log's writer.
    #[cfg(test)]
    pub(super) fn writer_gate(&self) -> swell_storage::log::gate::WriterGate {
        let log = self.shared.log.lock();
        log.as_ref().map(RaftLog::writer_gate).unwrap_or_default()
    }

    #[cfg(test)]
    pub(super) fn consensus(&self) -> &Consensus {
        &self.shared.consensus
    }

    #[cfg(test)]
    pub(super) fn purged(&self) -> Option<u64> {
        self.shared.consensus.metrics(|metrics| metrics.purged).map(|id| id.index)
    }
}

/// Makes `founder` the only voter, unless the data directory already belongs to a cluster.
async fn found_if_empty(
    raft: &Raft,
    node_id: u64,
    founder: Option<BasicNode>,
) -> Result<(), Error> {
    // Once this call returns, the metrics reflect the contents of the data directory.
    if !raft.is_initialized().await.map_err(Error::stopped)?
        && let Some(founder) = founder
    {
        raft.initialize(BTreeMap::from([(node_id, founder)])).await.map_err(Error::stopped)?;
    }
    Ok(())
}

impl Proposer for Node {
    fn propose(&self, proposal: Proposal) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(self.shared.queue.propose(proposal))
    }
}

fn config(options: &Options) -> Result<Config, Error> {
    let millis = |duration: Duration| duration.as_millis() as u64;
    let config = Config {
        cluster_name: "swell".to_owned(),
        // openraft also uses this value as the timeout for a heartbeat's answer, so it is long.
        // `Elections` sends the heartbeats at their real interval.
        heartbeat_interval: millis(options.election_timeout_min * 3 / 5),
        enable_heartbeat: false,
        enable_elect: !options.awaits_conversion,
        election_timeout_min: millis(options.election_timeout_min),
        election_timeout_max: 2 * millis(options.election_timeout_min),
        // A server that comes back waits no longer than this backoff for its entries.
        backoff: "20ms ...300ms".to_owned(),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_every_entries),
        max_in_snapshot_log_to_keep: options.keep_entries,
        purge_batch_size: options.keep_entries.max(1),
        // A server that lags by more than this many entries gets a snapshot instead.
        replication_lag_threshold: options.snapshot_every_entries + options.keep_entries,
        // A server that was cut off and returns must not depose a leader that works.
        enable_pre_vote: Some(true),
        // A restarted leader must not resume its term without a vote. A leader replicates entries
        // before its own disk has them, so its log may lack an entry that a follower holds. It
        // would then write a different entry with the same term and index, and no follower could
        // tell the two apart.
        enable_leader_restore: Some(PlantedBug::RestoreLeader.is_on()),
        ..Config::default()
    };
    config.validate().map_err(|error| Error::Options(error.to_string()))
}
