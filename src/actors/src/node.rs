//! The root of a node's supervision tree. It keeps the leader actor running while this server
//! leads. The sessions' tasks restart themselves.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use ractor::{Actor, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent};
use tokio::sync::watch;

use crate::{
    fleet::sessions::{SessionTasks, Sessions},
    leader::{Leader, LeaderMessage},
    reconcile::leader_context::LeaderArguments,
    sources::remotes::Remotes,
    supervision::{lease::Lease, supervise::Failures, threads::Threads},
};
use swell_artifacts::store::ContentStore;
use swell_raft::{Leadership, Node};
use swell_repositories::{Commits, HostedRepositories};
use swell_rules::{
    control_plane::archive::decide::ArchiveSettings, monitoring::condition::Describe,
};
use swell_snapshots::SnapshotStore;
use swell_values::ids::Epoch;
use swell_wire::interfaces::{CertificateOrders, GateClient, NotificationReceiver};

/// Timeout for stopping the tree.
const STOP_WITHIN: Duration = Duration::from_secs(10);

/// The dependencies of a node's actors, which `main` supplies.
pub struct Options {
    /// This server's Raft node.
    pub node: Node,
    /// This server's number.
    pub server: u64,
    /// The store of artifacts, logs and bundles, shared by the cluster.
    pub content: Arc<dyn ContentStore>,
    /// The snapshots of data in that store.
    pub snapshots: SnapshotStore,
    /// The folder for the history of services.
    pub history: PathBuf,
    /// The repositories that Groundswell hosts.
    pub repositories: HostedRepositories,
    /// Resolves refs to commits.
    pub commits: Commits,
    /// Access to remote repositories and their forges.
    pub remotes: Arc<Remotes>,
    /// The destinations of notifications.
    pub receivers: Vec<Arc<dyn NotificationReceiver>>,
    /// Makes the requests of HTTP and Prometheus gates.
    pub gates: Arc<dyn GateClient>,
    /// Puts conditions into words.
    pub describe: Describe,
    /// Orders the certificates of hosts. Without it, none are ordered.
    pub certificates: Option<Arc<dyn CertificateOrders>>,
    /// Settings for when events and records are archived.
    pub archive: ArchiveSettings,
}

/// A handle to a running supervision tree.
pub struct Handle {
    root: ActorRef<NodeMessage>,
    ended: tokio::task::JoinHandle<()>,
    sessions: Sessions,
    _session_tasks: SessionTasks,
    _threads: Threads,
    agent_threads: Threads,
}

impl Handle {
    /// The receiver to which `http` passes the sessions of agents, gateways and runners.
    pub fn sessions(&self) -> Sessions {
        self.sessions.clone()
    }

    /// The runtime on which `http` runs agent sessions.
    pub fn agent_threads(&self) -> Option<tokio::runtime::Handle> {
        self.agent_threads.handle()
    }

    /// Completes if the tree stops unexpectedly. Its root has then failed, and no actor on this
    /// server runs anymore.
    pub async fn failed(&mut self) {
        if let Err(error) = (&mut self.ended).await {
            tracing::error!(%error, "actor tree panicked");
        }
    }

    /// Stops every actor. The next leader finishes any work in progress. Containers and instances
    /// keep running.
    pub async fn stop(self) {
        self.root.stop(Some("the server stops".to_owned()));
        if tokio::time::timeout(STOP_WITHIN, self.ended).await.is_err() {
            tracing::warn!("the actors did not stop in time");
        }
    }
}

/// Starts a node's tree on its own thread. An abort passes through several of the tree's tasks, and
/// none of them may wait behind requests or sessions.
///
/// # Errors
/// When an actor cannot be started at all.
pub async fn start(options: Options) -> Result<Handle, SpawnErr> {
    let failed = |error: std::io::Error| SpawnErr::StartupFailed(error.into());
    let threads = Threads::start("actors", 1).map_err(failed)?;
    let agent_threads = Threads::for_sessions().map_err(failed)?;
    let node = options.node.clone();
    let content = Arc::clone(&options.content);
    let (sessions, mut tasks) = Sessions::start(node, options.server, content, &threads);
    sessions.keep_history(options.history.clone(), &mut tasks);
    let started = threads.run(Actor::spawn(None, NodeActor, (options, sessions.clone()))).await;
    let (root, ended) =
        started.ok_or_else(|| SpawnErr::StartupFailed("the server stops".into()))??;
    Ok(Handle { root, ended, sessions, _session_tasks: tasks, _threads: threads, agent_threads })
}

struct NodeActor;

enum NodeMessage {
    Leadership(Leadership),
    RestartLeader,
}

impl ractor::Message for NodeMessage {}

struct NodeState {
    options: Options,
    sessions: Sessions,
    leads: Option<u64>,
    leader: Option<ActorRef<LeaderMessage>>,
    failures: Failures,
    watcher: tokio::task::JoinHandle<()>,
}

impl Drop for NodeState {
    fn drop(&mut self) {
        self.watcher.abort();
    }
}

impl Actor for NodeActor {
    type Msg = NodeMessage;
    type State = NodeState;
    type Arguments = (Options, Sessions);

    async fn pre_start(
        &self,
        myself: ActorRef<NodeMessage>,
        (options, sessions): Self::Arguments,
    ) -> Result<NodeState, ActorProcessingErr> {
        let watcher =
            tokio::spawn(watch_leadership(options.node.clone(), sessions.lease(), myself));
        Ok(NodeState {
            options,
            sessions,
            leads: None,
            leader: None,
            failures: Failures::default(),
            watcher,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<NodeMessage>,
        message: NodeMessage,
        state: &mut NodeState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            NodeMessage::Leadership(leadership) => {
                let leads = leadership.is_leader.then_some(leadership.term);
                if leads == state.leads {
                    return Ok(());
                }
                state.leads = leads;
                if let Some(leader) = state.leader.take() {
                    tracing::info!(term = leadership.term, "leadership lost");
                    leader.stop(Some("another leadership has begun".to_owned()));
                }
                state.start(&myself).await;
            }
            NodeMessage::RestartLeader => state.start(&myself).await,
        }
        swell_system::crash::panic_point("node");
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<NodeMessage>,
        event: SupervisionEvent,
        state: &mut NodeState,
    ) -> Result<(), ActorProcessingErr> {
        let (cell, why) = match &event {
            SupervisionEvent::ActorFailed(cell, error) => (cell, error.to_string()),
            SupervisionEvent::ActorTerminated(cell, _, why) => {
                (cell, why.clone().unwrap_or_default())
            }
            _ => return Ok(()),
        };
        // A leader that was stopped on purpose is no longer in `state.leader`, and is not
        // restarted.
        if state.leader.take_if(|leader| leader.get_id() == cell.get_id()).is_some() {
            state.restart_later(&why, myself);
        }
        Ok(())
    }
}

/// Tells the root whether this server leads. A leader whose lease has expired counts as not
/// leading, because it receives no reports. Its actors end, so that the outage counts toward no
/// grace period and no bake, even if the majority returns within the same term.
async fn watch_leadership(
    node: Node,
    mut lease: watch::Receiver<Lease>,
    root: ActorRef<NodeMessage>,
) {
    let mut leadership = node.leadership();
    loop {
        let now = *leadership.borrow_and_update();
        let is_expired = *lease.borrow() == Lease::Expired;
        if root
            .send_message(NodeMessage::Leadership(Leadership {
                is_leader: now.is_leader && !is_expired,
                ..now
            }))
            .is_err()
        {
            return;
        }
        let lease_changed = async {
            lease.wait_for(|lease| (*lease == Lease::Expired) != is_expired).await.is_ok()
        };
        tokio::select! {
            Ok(()) = leadership.changed() => {}
            true = lease_changed => {}
            else => return,
        }
    }
}

impl NodeState {
    async fn start(&mut self, myself: &ActorRef<NodeMessage>) {
        if self.leader.is_none()
            && let Err(error) = self.start_leader(myself).await
        {
            self.restart_later(&error.to_string(), myself.clone());
        }
    }

    async fn start_leader(&mut self, myself: &ActorRef<NodeMessage>) -> Result<(), SpawnErr> {
        let Some(term) = self.leads else { return Ok(()) };
        let arguments = LeaderArguments {
            node: self.options.node.clone(),
            epoch: Epoch(term),
            server: self.options.server,
            sessions: self.sessions.clone(),
            runners: self.sessions.runner_liveness(),
            content: Arc::clone(&self.options.content),
            snapshots: self.options.snapshots.clone(),
            repositories: self.options.repositories.clone(),
            commits: self.options.commits.clone(),
            remotes: Arc::clone(&self.options.remotes),
            receivers: self.options.receivers.clone(),
            gates: Arc::clone(&self.options.gates),
            certificates: self.options.certificates.clone(),
            describe: self.options.describe,
            archive: self.options.archive,
        };

        let (leader, _) = Actor::spawn_linked(None, Leader, arguments, myself.get_cell()).await?;
        self.leader = Some(leader);
        Ok(())
    }

    fn restart_later(&mut self, reason: &str, myself: ActorRef<NodeMessage>) {
        let delay = self.failures.count(Instant::now());
        tracing::error!(
            reason,
            retry_in_ms = delay.as_millis() as u64,
            "leader failed, restarting it"
        );
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            if myself.send_message(NodeMessage::RestartLeader).is_err() {
                tracing::debug!("the node stopped before its leader could be started again");
            }
        });
    }
}
