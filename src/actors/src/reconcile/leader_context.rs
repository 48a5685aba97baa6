//! The context that the leader's actors share. Their proposals are rejected once another server
//! leads.

use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use roaring::RoaringBitmap;
use tokio::sync::{Semaphore, watch};

use crate::{
    fleet::{absence_clock::AbsenceClock, runner_liveness::RunnerLiveness, sessions::Sessions},
    reconcile::leader_projections::LeaderProjections,
    sources::{push_reads::PushReads, remotes::Remotes, skipped_pushes::SkippedPushes},
    supervision::{task_failures::TaskFailures, threads::Threads},
};
use swell_artifacts::store::ContentStore;
use swell_raft::{Node, View};
use swell_records::command::{Action, Outcome};
use swell_repositories::{Commits, HostedRepositories};
use swell_rules::{
    control_plane::archive::decide::ArchiveSettings, monitoring::condition::Describe,
};
use swell_snapshots::SnapshotStore;
use swell_values::{ids::Epoch, principal::Principal};
use swell_wire::interfaces::{
    CertificateOrders, GateClient, NotificationReceiver, Proposal, ProposeError, Proposer,
};

/// Maximum time that an actor waits for the projections to include its proposal.
const SHOWN_WITHIN: Duration = Duration::from_secs(5);

/// Number of reconciliations that can read state concurrently. They read synchronously, some for
/// half a second.
const RECONCILER_THREADS: usize = 4;

/// Maximum number of concurrent build requests from pipelines. One push may affect thousands of
/// pipelines, and a user's rollback waits behind their requests.
const BUILD_REQUESTS_MAX: usize = 100;

/// The arguments with which a leader starts.
pub(crate) struct LeaderArguments {
    pub node: Node,
    /// The epoch of the new leadership.
    pub epoch: Epoch,
    /// This server's number.
    pub server: u64,
    pub sessions: Sessions,
    pub runners: Arc<RunnerLiveness>,
    pub content: Arc<dyn ContentStore>,
    pub snapshots: SnapshotStore,
    pub repositories: HostedRepositories,
    pub commits: Commits,
    pub remotes: Arc<Remotes>,
    pub receivers: Vec<Arc<dyn NotificationReceiver>>,
    pub gates: Arc<dyn GateClient>,
    pub describe: Describe,
    pub certificates: Option<Arc<dyn CertificateOrders>>,
    pub archive: ArchiveSettings,
}

/// The state and services that the leader's actors share.
pub(crate) struct LeaderContext {
    pub node: Node,
    /// The epoch of the leadership for which the actors act.
    pub epoch: Epoch,
    pub sessions: Sessions,
    pub runners: Arc<RunnerLiveness>,
    pub absence_clock: AbsenceClock,
    pub content: Arc<dyn ContentStore>,
    pub snapshots: SnapshotStore,
    pub repositories: HostedRepositories,
    pub commits: Commits,
    pub remotes: Arc<Remotes>,
    pub pushes: PushReads,
    pub skipped_pushes: SkippedPushes,
    pub task_failures: TaskFailures,
    /// Number of completed sweeps of the content store.
    pub sweeps: AtomicU64,
    /// Limits concurrent build requests after pushes.
    pub build_requests: Semaphore,
    /// The threads on which reconcilers read and decide.
    pub threads: Threads,
    pub archive: ArchiveSettings,
    pub receivers: Vec<Arc<dyn NotificationReceiver>>,
    pub gates: Arc<dyn GateClient>,
    pub describe: Describe,
    pub certificates: Option<Arc<dyn CertificateOrders>>,
    projections: RwLock<LeaderProjections>,
    /// Log index of the projections.
    applied: watch::Sender<u64>,
}

/// The targets whose agents are connected, and those that were declared lost.
pub struct TargetPresence {
    pub connected: RoaringBitmap,
    pub lost: RoaringBitmap,
}

impl LeaderContext {
    /// Creates the context, and starts the threads for its reconcilers.
    pub fn start(arguments: LeaderArguments) -> std::io::Result<Self> {
        let LeaderArguments {
            remotes,
            node,
            epoch,
            server: _,
            sessions,
            runners,
            content,
            snapshots,
            repositories,
            commits,
            receivers,
            gates,
            describe,
            certificates,
            archive,
        } = arguments;

        Ok(Self {
            absence_clock: AbsenceClock::new(),
            pushes: PushReads::new(repositories.clone(), Arc::clone(&remotes)),
            skipped_pushes: SkippedPushes::new(),
            task_failures: TaskFailures::default(),
            sweeps: AtomicU64::new(0),
            build_requests: Semaphore::new(BUILD_REQUESTS_MAX),
            threads: Threads::start("reconciler", RECONCILER_THREADS)?,
            projections: RwLock::default(),
            applied: watch::channel(0).0,
            node,
            epoch,
            sessions,
            runners,
            content,
            snapshots,
            repositories,
            commits,
            remotes,
            archive,
            receivers,
            gates,
            describe,
            certificates,
        })
    }

    /// The current projections. Do not hold the guard across an await.
    pub fn projections(&self) -> RwLockReadGuard<'_, LeaderProjections> {
        self.projections.read()
    }

    /// Returns the connected and the lost targets, and a view of state that is at least as new. The
    /// order matters: a target counts as connected once its reports are applied, and an older view
    /// may lack those reports.
    pub fn presence_and_view(&self) -> (TargetPresence, View) {
        let presence = {
            let projections = self.projections();
            TargetPresence {
                connected: projections.presence.connected().clone(),
                lost: projections.presence.lost().clone(),
            }
        };
        (presence, self.node.view())
    }

    /// The projections, for the one task that keeps them up to date.
    pub fn projections_mut(&self) -> RwLockWriteGuard<'_, LeaderProjections> {
        self.projections.write()
    }

    /// Records that the projections include everything up to the log index `index`.
    pub fn set_applied(&self, index: u64) {
        self.applied.send_replace(index);
    }

    /// Waits until the projections include everything up to the log index `index`. After a timeout,
    /// it logs a warning and returns anyway.
    pub async fn wait_until_applied(&self, index: u64) {
        let mut applied = self.applied.subscribe();
        if tokio::time::timeout(SHOWN_WITHIN, applied.wait_for(|applied| *applied >= index))
            .await
            .is_err()
        {
            tracing::warn!(index, "projections of the leader lag behind");
        }
    }

    /// Proposes as `actor`, in this epoch. Tests can make the actor panic just afterward, when the
    /// step is committed but the actor does not know it yet.
    pub async fn propose(
        &self,
        actor: &str,
        action: impl Into<Action>,
    ) -> Result<Outcome, ProposeError> {
        self.propose_for(Principal::system(actor), actor, action).await
    }

    /// Like `propose`, but on behalf of the principal who caused the action.
    pub async fn propose_for(
        &self,
        principal: Principal,
        actor: &str,
        action: impl Into<Action>,
    ) -> Result<Outcome, ProposeError> {
        let mut proposal = Proposal::new(action, principal);
        proposal.epoch = Some(self.epoch);
        let outcome = self.node.propose(proposal).await;
        swell_system::crash::panic_point(actor);
        outcome
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
pub(crate) mod tests {
    use std::{path::Path, sync::mpsc, thread};

    use futures::future::{self, BoxFuture};
    use ractor::Actor;
    use tokio::time::timeout;

    use super::*;
    use crate::leader::Leader;
    use swell_artifacts::store::{Embedded, EmbeddedOptions};
    use swell_records::{
        condition::Condition,
        fleet::{FleetAction, connected},
        rollout::QueryError,
    };
    use swell_repositories::RaftPushSink;
    use swell_rules::{source::trigger::testing::AnyStatus, testing::info};
    use swell_values::units::Millis;

    const WAIT_MAX: Duration = Duration::from_secs(20);

    /// A gate client that reaches no instance and has no Prometheus.
    struct NoGates;

    impl GateClient for NoGates {
        fn check(
            &self,
            _: std::net::SocketAddr,
            _: &str,
            _: &str,
        ) -> BoxFuture<'static, Result<(), String>> {
            Box::pin(future::err("connection refused".to_owned()))
        }

        fn query(&self, _: &str, _: Millis) -> BoxFuture<'static, Result<f64, QueryError>> {
            Box::pin(future::err(QueryError::NotConfigured))
        }
    }

    /// The snapshots in `content`, without a destination.
    pub(crate) fn snapshots_in(content: &Arc<dyn ContentStore>) -> SnapshotStore {
        let seal_key = swell_security::SealKey::from_hex(&"07".repeat(32)).unwrap();
        SnapshotStore { content: Arc::clone(content), seal_key, fallback: None }
    }

    /// The arguments for the leader of a new cluster, in which nothing else records presence.
    pub(crate) async fn arguments(dir: &Path) -> LeaderArguments {
        let node = Node::start(swell_raft::Options::new(dir.join("node"), 1)).await.unwrap();
        let mut leadership = node.leadership();
        let term = timeout(WAIT_MAX, leadership.wait_for(|now| now.is_leader))
            .await
            .unwrap()
            .unwrap()
            .term;
        let content: Arc<dyn ContentStore> = Arc::new(
            Embedded::open(dir.join("content"), EmbeddedOptions::default()).await.unwrap(),
        );
        let sink = RaftPushSink {
            node: node.clone(),
            proposer: Arc::new(node.clone()),
            content: Arc::clone(&content),
            hint: |_| String::new(),
        };

        LeaderArguments {
            epoch: Epoch(term),
            server: 1,
            sessions: Sessions::start(
                node.clone(),
                1,
                Arc::clone(&content),
                &Threads::start("actors", 1).unwrap(),
            )
            .0,
            runners: Arc::new(RunnerLiveness::new()),
            repositories: HostedRepositories::open(dir.join("repositories"), Arc::new(sink))
                .await
                .unwrap(),
            commits: Commits::new(node.clone(), None),
            remotes: Arc::new(Remotes::new(
                swell_git::Mirrors::open(dir.join("mirrors")).await.unwrap(),
                Arc::new(AnyStatus),
            )),
            archive: ArchiveSettings::default(),
            receivers: Vec::new(),
            gates: Arc::new(NoGates),
            certificates: None,
            describe: |finding, _| Condition {
                summary: finding.id.clone(),
                id: finding.id,
                kind: finding.kind,
                subject: finding.subject,
                pipeline: finding.pipeline,
                count: finding.count,
                detail: None,
                remedy: String::new(),
                cause: None,
            },
            snapshots: snapshots_in(&content),
            content,
            node,
        }
    }

    async fn apply(node: &Node, action: FleetAction) -> Outcome {
        node.propose(Proposal::new(action, Principal::system("test"))).await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn state_is_never_older_than_the_presence_that_is_read_with_it() {
        let dir = tempfile::tempdir().unwrap();
        let context = Arc::new(LeaderContext::start(arguments(dir.path()).await).unwrap());
        let node = context.node.clone();
        let (held, is_held) = mpsc::channel();
        let (release, released) = mpsc::channel::<()>();
        let updated = Arc::clone(&context);
        let update = thread::spawn(move || {
            let _projections = updated.projections_mut();
            held.send(()).unwrap();
            released.recv().unwrap();
        });
        is_held.recv().unwrap();

        let reader = thread::spawn(move || context.presence_and_view().1.applied());
        let reported = apply(&node, FleetAction::Join { info: info(0) }).await;
        release.send(()).unwrap();
        update.join().unwrap();
        assert!(reader.join().unwrap() >= reported.last_event.index);
        node.shutdown().await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn agents_that_were_connected_before_a_restart_are_not_when_the_leader_begins() {
        let dir = tempfile::tempdir().unwrap();
        let arguments = arguments(dir.path()).await;
        let node = arguments.node.clone();
        apply(&node, FleetAction::Join { info: info(0) }).await;

        let connected_before = RoaringBitmap::from([0]);
        let none = RoaringBitmap::new();
        apply(
            &node,
            FleetAction::RecordPresence {
                server: 1,
                connected: connected_before,
                disconnected: none.clone(),
            },
        )
        .await;

        let (leader, ended) = Actor::spawn(None, Leader, arguments).await.unwrap();
        assert_eq!(connected(&node.view()).unwrap(), none);
        leader.stop(None);
        ended.await.unwrap();
        node.shutdown().await.unwrap();
    }
}
