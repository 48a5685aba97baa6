//! The sessions of the agents connected to this server. A session sends desired state and receives
//! reports. Each session is a small task, and separate tasks maintain the data that they share.
//!
//! - `agent`: one session
//! - `receiver`: the receiving half of a session
//! - `table`: all sessions, by target number
//! - `outbox`: the messages that wait to be sent to one agent
//! - `shared`: the services that all sessions use
//! - `view`: the projections of state that sessions read
//! - `reports`, `trim`: records agents' reports in state
//! - `fetches`: agents' reports on the artifacts that they fetch
//! - `processes`: agents' reports on the processes of a rollout
//! - `routed`: tells sessions which routes the gateways have applied
//! - `recorder`: presence and heartbeats
//! - `other_servers`: sessions on other servers

mod agent;
mod fetches;
mod other_servers;
mod outbox;
mod processes;
mod receiver;
mod recorded_requests;
mod recorder;
mod reports;
mod routed;
pub(crate) mod series;
mod shared;
mod table;
mod trim;
mod view;

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
};

use futures::future::BoxFuture;
use roaring::RoaringBitmap;
use tokio::sync::{Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    fleet::{
        gateway_sessions::{GATEWAY_GRACE, GatewaySessions},
        runner_liveness::RunnerLiveness,
        runner_sessions::RunnerSessions,
    },
    history::HistoryKeeper,
    supervision::{
        lease::{self, Lease},
        supervise::keep_running,
        threads::Threads,
    },
};
use other_servers::OtherServers;
use recorder::PresenceError;
use reports::{Reports, ReportsInbox};
use routed::AwaitedRoutes;
use shared::Shared;
use swell_artifacts::store::ContentStore;
use swell_raft::Node;
use swell_records::{fleet::FleetAction, tables::TablesError};
use swell_values::{
    ids::{DeploymentId, GatewayId, PipelineName, RolloutId, RunnerName},
    units::Millis,
};
use swell_wire::{
    build::messages::{RunnerToServer, ServerToRunner},
    clone::RecordedRequest,
    distribution::{FetchTotals, Spread},
    history::History,
    interfaces::{Link, LogSource, Proposer, SessionSink},
    processes::{ProcessQuery, ProcessReports},
    protocol::{AgentToServer, ServerToAgent},
    routing::{
        messages::{ExpiringFile, GatewayHello, GatewayToServer, ServerToGateway},
        traffic::{RecentTotals, SeriesKey, SeriesPoint, TrialKey, TrialTraffic},
    },
    service_logs::LogRequest,
};
use table::SessionTable;
use view::FleetView;

/// Serves the sessions of agents, gateways and runners. Cheap to clone.
#[derive(Clone)]
pub struct Sessions {
    agents: Arc<Shared>,
    gateways: GatewaySessions,
    runners: Arc<RunnerSessions>,
}

/// The background tasks of [`Sessions`]. Dropping this value ends them.
pub(crate) struct SessionTasks {
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl Sessions {
    /// Starts the tasks that serve the sessions of server number `server`. The change feed is
    /// followed on `threads`, so that it does not wait behind sessions.
    pub(crate) fn start(
        node: Node,
        server: u64,
        content: Arc<dyn ContentStore>,
        threads: &Threads,
    ) -> (Self, SessionTasks) {
        let grace = GATEWAY_GRACE / swell_system::crash::policy_speed();
        let gateways = GatewaySessions::new(grace, node.peers().cloned());
        Self::start_with(node, server, content, gateways, threads)
    }

    /// Keeps the history of services in `folder`, as one of `running`. It does not run on the
    /// actors' thread, so it cannot delay an abort.
    pub(crate) fn keep_history(&self, folder: PathBuf, running: &mut SessionTasks) {
        let history = Arc::clone(&self.agents.history);
        let task = keep_running("history", move || Arc::clone(&history).run(folder.clone()));
        running.tasks.push(task);
    }

    /// Begins the series of assessments for the current step of `rollout`. All servers can then
    /// read it.
    pub(crate) fn begin_series(&self, rollout: RolloutId) -> series::BakeSeries {
        self.agents.others.series.begin(rollout)
    }

    fn start_with(
        node: Node,
        server: u64,
        content: Arc<dyn ContentStore>,
        gateways: GatewaySessions,
        threads: &Threads,
    ) -> (Self, SessionTasks) {
        let sessions = Arc::new(SessionTable::new());
        let view = Arc::new(FleetView::new());
        let (reports, inbox) = ReportsInbox::new();
        let (renewed_lease, lease) = watch::channel(Lease::initial(&node));
        let runners = RunnerSessions::new(node.clone(), server);
        let others = Arc::new(OtherServers {
            mesh: Default::default(),
            lease: lease.clone(),
            agents: Arc::clone(&sessions),
            gateways: gateways.clone(),
            runners: Arc::clone(&runners.liveness),
            series: Default::default(),
            fetches: Default::default(),
            processes: Default::default(),
            answering: Default::default(),
        });

        let awaited_routes = AwaitedRoutes::new(gateways.applied_routes());
        let agents = Arc::new(Shared {
            node: node.clone(),
            sessions: Arc::clone(&sessions),
            view: Arc::clone(&view),
            reports,
            opening: Semaphore::new(agent::OPENING_MAX),
            reading: Arc::new(Semaphore::new(receiver::READING_MAX)),
            server,
            lease,
            others: Arc::clone(&others),
            history: Arc::new(HistoryKeeper::new(node.clone(), gateways.traffic_inbox())),
        });

        let this = Self { agents, gateways: gateways.clone(), runners: Arc::clone(&runners) };
        let mut tasks = vec![
            threads.enter(|| {
                keep_running("assignments of runners", move || {
                    Arc::clone(&runners).follow_changes()
                })
            }),
            threads.enter(|| {
                let node = node.clone();
                keep_running("routes", move || gateways.clone().publish(node.clone()))
            }),
            threads.enter(|| {
                let node = node.clone();
                let sessions = Arc::clone(&sessions);
                keep_running("fleet view", move || {
                    let node = node.clone();
                    let sessions = Arc::clone(&sessions);
                    let view = Arc::clone(&view);
                    async move { view.follow(node, sessions).await }
                })
            }),
            {
                let proposer: Arc<dyn Proposer> = Arc::new(node.clone());
                let awaited_routes = awaited_routes.clone();
                let sessions = Arc::clone(&sessions);
                keep_running("reports", move || {
                    let reports = Reports {
                        proposer: Arc::clone(&proposer),
                        content: Arc::clone(&content),
                        inbox: Arc::clone(&inbox),
                        sessions: Arc::clone(&sessions),
                        awaited_routes: awaited_routes.clone(),
                    };
                    reports.run()
                })
            },
            keep_running("routed", move || awaited_routes.clone().run()),
            {
                let node = node.clone();
                let sessions = Arc::clone(&sessions);
                keep_running("presence", move || {
                    recorder::record_presence(node.clone(), server, Arc::clone(&sessions))
                })
            },
            {
                let sessions = Arc::clone(&sessions);
                keep_running("heartbeats", move || recorder::turn_wheel(Arc::clone(&sessions)))
            },
        ];

        if let Some(peers) = node.peers().cloned() {
            recorded_requests::answer(&peers, this.gateways.clone());
            tasks
                .push(threads.enter(|| {
                    keep_running("mesh", move || Arc::clone(&others).run(peers.clone()))
                }));
            tasks.push(threads.enter(|| {
                keep_running("lease", move || lease::renew(node.clone(), renewed_lease.clone()))
            }));
        }
        (this, SessionTasks { tasks })
    }

    /// The logs of the attempts whose runners are connected to any server.
    pub fn build_logs(&self) -> Arc<dyn LogSource> {
        self.runners.clone()
    }

    /// The last heartbeats of the runners.
    pub(crate) fn runner_liveness(&self) -> Arc<RunnerLiveness> {
        Arc::clone(&self.runners.liveness)
    }

    /// The lease of this server.
    pub(crate) fn lease(&self) -> watch::Receiver<Lease> {
        self.agents.lease.clone()
    }

    /// The other servers that are alive and hold their lease.
    pub(crate) fn answering_servers(&self) -> BTreeSet<u64> {
        self.agents.others.answering().clone()
    }

    /// The actions that bring the records of gateways in line with their sessions. Blocking.
    pub(crate) fn gateway_changes(&self) -> Result<Vec<FleetAction>, TablesError> {
        self.gateways.presence_changes(&self.agents.node.view())
    }

    /// The latest answers of `targets` to `query`, through any server. Each call also asks for
    /// newer answers, so the first call returns none.
    pub(crate) async fn poll_processes(
        &self,
        query: &ProcessQuery,
        targets: &[u32],
    ) -> ProcessReports {
        self.agents.others.poll_processes(query, targets).await
    }

    /// The targets whose agents tell any server that a disk is full.
    pub(crate) async fn full_disks(&self) -> RoaringBitmap {
        self.agents.others.full_disks().await
    }

    /// The targets whose agents owe any server the answer to a heartbeat. Each of `suspects` gets
    /// one now.
    pub(crate) async fn silent_targets(&self, suspects: RoaringBitmap) -> RoaringBitmap {
        self.agents.others.silent_targets(suspects).await
    }

    /// The certificate files that expire soon, by the names of the gateways of all servers.
    pub(crate) async fn expiring_files(&self) -> BTreeMap<String, ExpiringFile> {
        self.agents.others.expiring_files().await
    }

    /// Immediately records which agents are connected to this server, whose number is `server`.
    /// This otherwise happens once a second.
    pub(crate) async fn record_presence(&self, server: u64) -> Result<(), PresenceError> {
        recorder::record_changes(&self.agents.node, server, &self.agents.sessions).await
    }
}

impl SessionSink for Sessions {
    fn may_serve(&self) -> bool {
        *self.agents.lease.borrow() != Lease::Expired
    }

    fn agent<'s>(&'s self, link: &'s mut Link<AgentToServer, ServerToAgent>) -> BoxFuture<'s, ()> {
        Box::pin(agent::serve(&self.agents, link))
    }

    fn request_logs(&self, target: u32, request: LogRequest) -> bool {
        self.agents.sessions.outbox(target).is_some_and(|outbox| outbox.request_logs(request))
    }

    fn recent_traffic(&self, pipeline: Option<PipelineName>) -> BoxFuture<'_, RecentTotals> {
        Box::pin(self.agents.others.recent_traffic(pipeline))
    }

    fn recorded_requests(&self, deployment: DeploymentId) -> BoxFuture<'_, Vec<RecordedRequest>> {
        let peers = self.agents.node.peers();
        let servers = self.answering_servers();
        Box::pin(recorded_requests::collect(&self.gateways, peers, servers, deployment))
    }

    fn history(
        &self,
        deployments: Vec<DeploymentId>,
        span: Millis,
    ) -> BoxFuture<'_, std::io::Result<History>> {
        Box::pin(self.agents.history.read(deployments, span))
    }

    fn trial_traffic(&self, key: TrialKey) -> BoxFuture<'_, TrialTraffic> {
        Box::pin(self.agents.others.trial_traffic(key))
    }

    fn bake_series(&self, key: SeriesKey) -> BoxFuture<'_, Vec<SeriesPoint>> {
        Box::pin(self.agents.others.bake_series(key))
    }

    fn spreads(&self, rollout: Option<RolloutId>) -> BoxFuture<'_, BTreeMap<RolloutId, Spread>> {
        Box::pin(self.agents.others.spreads(rollout))
    }

    fn dropped_output_bytes(&self) -> u64 {
        self.agents.sessions.dropped_output()
    }

    fn fetch_totals(&self) -> FetchTotals {
        let here = self.agents.sessions.connected();
        let projections = self.agents.view.read();
        let fetching = projections
            .distribution
            .fetched_by_all()
            .map(|(rollout, targets)| (rollout, targets & &here));
        self.agents.others.fetches.ledger().totals(fetching)
    }

    fn connected_gateways(&self) -> BTreeSet<GatewayId> {
        self.gateways.connected_ids()
    }

    fn runner<'s>(
        &'s self,
        name: RunnerName,
        link: &'s mut Link<RunnerToServer, ServerToRunner>,
    ) -> BoxFuture<'s, ()> {
        Box::pin(self.runners.serve(name, link))
    }

    fn available_runners(&self) -> std::collections::BTreeSet<RunnerName> {
        self.runners.liveness.available()
    }

    fn gateway<'s>(
        &'s self,
        hello: GatewayHello,
        link: &'s mut Link<GatewayToServer, ServerToGateway>,
    ) -> BoxFuture<'s, ()> {
        Box::pin(self.gateways.serve(&self.agents.node, hello, link))
    }
}
