//! Queries other servers about their sessions. Each server polls every other one over the mesh.
//! Answers are complete and repeated, so a lost answer only causes a delay.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{
    fetches::Fetches, processes::ProcessQueries, series::RunningSeries, table::SessionTable,
};
use crate::{
    fleet::{
        gateway_sessions::{GatewaySessions, GatewayStatus},
        runner_liveness::{RelayedHeartbeat, RunnerLiveness},
    },
    mesh::{Mesh, for_each_member},
    supervision::lease::Lease,
};
use swell_peers::Peers;
use swell_values::ids::{AgentId, PipelineName, RolloutId, RunnerName};
use swell_wire::{
    distribution::Spread,
    processes::{ProcessQuery, ProcessReports},
    routing::{
        messages::ExpiringFile,
        traffic::{RecentTotals, SeriesKey, SeriesPoint, TrialKey, TrialTraffic},
    },
};

/// Interval at which another server's status is polled. It is the longest delay that the polling
/// adds to a departure.
const STATUS_EVERY: Duration = Duration::from_millis(200);

/// Timeout for a server to return its measurements. Verdicts and statuses are computed without the
/// measurements of a slower server.
const TRAFFIC_WITHIN: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
enum Question {
    Status,
    /// Asks for the address of another agent that serves the target on that server, or did so
    /// recently.
    OtherAgent {
        target: u32,
        agent: AgentId,
    },
    TrialTraffic(TrialKey),
    /// Asks for the last minute's request totals of this pipeline, or of all pipelines.
    RecentTraffic(Option<PipelineName>),
    BakeSeries(SeriesKey),
    /// Asks for the spread of this rollout, or of the newest ones.
    Spreads(Option<RolloutId>),
    FullDisks,
    /// Asks for the silent targets, and for a heartbeat to these.
    Silent(RoaringBitmap),
    ExpiringFiles,
    Processes {
        query: ProcessQuery,
        targets: Vec<u32>,
    },
}

#[derive(Serialize, Deserialize)]
enum PeerReply {
    Status(ServerStatus),
    OtherAgent(Option<IpAddr>),
    TrialTraffic(TrialTraffic),
    RecentTraffic(RecentTotals),
    BakeSeries(Vec<SeriesPoint>),
    Spreads(BTreeMap<RolloutId, Spread>),
    FullDisks(RoaringBitmap),
    Silent(RoaringBitmap),
    ExpiringFiles(BTreeMap<String, ExpiringFile>),
    Processes(ProcessReports),
    LeaseExpired,
}

/// The gateways and runners that are connected to one server.
#[derive(Default, Serialize, Deserialize)]
struct ServerStatus {
    gateways: Vec<GatewayStatus>,
    runners: BTreeMap<RunnerName, RelayedHeartbeat>,
}

/// Asks the other servers about their sessions, and answers their questions about this server's.
pub(super) struct OtherServers {
    pub mesh: Mesh,
    pub lease: watch::Receiver<Lease>,
    pub agents: Arc<SessionTable>,
    pub gateways: GatewaySessions,
    pub runners: Arc<RunnerLiveness>,
    pub series: RunningSeries,
    pub fetches: Fetches,
    pub processes: ProcessQueries,
    /// The servers that answered the last status poll.
    pub answering: Mutex<BTreeSet<u64>>,
}

impl OtherServers {
    /// Runs the mesh, and follows the status of each member.
    pub async fn run(self: Arc<Self>, peers: Peers) -> io::Result<()> {
        let this = Arc::clone(&self);
        tokio::select! {
            failed = self.mesh.clone().run(peers.clone(), move |question| this.answer(question)) => failed,
            () = for_each_member(&peers, |server| Some(Watcher { servers: Arc::clone(&self), server }.run())) => Ok(()),
            () = self.suspend_grace() => Ok(()),
        }
    }

    /// The servers that are alive and hold their lease.
    pub fn answering(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.answering.lock()
    }

    /// Returns the address of an agent other than `agent` that serves `target` on one of `servers`.
    /// Unresponsive servers are skipped.
    pub async fn other_agent(
        &self,
        mut servers: Vec<u64>,
        target: u32,
        agent: &AgentId,
    ) -> Option<IpAddr> {
        servers.retain(|server| self.answering().contains(server));
        let question = Question::OtherAgent { target, agent: agent.clone() };
        let asking: Vec<_> = servers
            .into_iter()
            .map(|server| self.mesh.ask::<PeerReply>(server, &question))
            .collect();
        join_all(asking).await.into_iter().find_map(|answer| match answer {
            Some(PeerReply::OtherAgent(address)) => address,
            _ => None,
        })
    }

    /// The measurements in the round `key`, from the gateways of this server and of all responsive
    /// servers.
    pub async fn trial_traffic(&self, key: TrialKey) -> TrialTraffic {
        let mut traffic = self.gateways.trial_traffic(&key);
        for answer in self.ask_all(&Question::TrialTraffic(key)).await {
            if let PeerReply::TrialTraffic(other) = answer {
                traffic.merge(other);
            }
        }
        traffic
    }

    /// The last minute's request totals, from the gateways of this server and of all responsive
    /// servers.
    pub async fn recent_traffic(&self, pipeline: Option<PipelineName>) -> RecentTotals {
        let mut totals = self.gateways.recent_traffic(pipeline.as_ref());
        for answer in self.ask_all(&Question::RecentTraffic(pipeline)).await {
            if let PeerReply::RecentTraffic(other) = answer {
                totals.merge(other);
            }
        }
        totals
    }

    /// The assessments of a running bake, from the server that watches it.
    pub async fn bake_series(&self, key: SeriesKey) -> Vec<SeriesPoint> {
        let own = self.series.of(&key);
        if !own.is_empty() {
            return own;
        }
        let watched =
            self.ask_all(&Question::BakeSeries(key)).await.into_iter().find_map(|answer| {
                match answer {
                    PeerReply::BakeSeries(points) if !points.is_empty() => Some(points),
                    _ => None,
                }
            });
        watched.unwrap_or_default()
    }

    /// The spread of `rollout`, or of the newest rollouts, as reported by the agents of this server
    /// and of all responsive servers.
    pub async fn spreads(&self, rollout: Option<RolloutId>) -> BTreeMap<RolloutId, Spread> {
        let mut spreads = self.fetches.ledger().spreads(rollout);
        for answer in self.ask_all(&Question::Spreads(rollout)).await {
            if let PeerReply::Spreads(others) = answer {
                for (id, other) in others {
                    spreads.entry(id).or_default().merge(other);
                }
            }
        }
        spreads
    }

    /// The targets with a full disk, among the agents of this server and of all responsive servers.
    pub async fn full_disks(&self) -> RoaringBitmap {
        let mut targets = self.agents.full_disks();
        for answer in self.ask_all(&Question::FullDisks).await {
            if let PeerReply::FullDisks(others) = answer {
                targets |= others;
            }
        }
        targets
    }

    /// The silent targets, among the agents of this server and of all responsive servers. See
    /// [`SessionTable::silent`].
    pub async fn silent_targets(&self, suspects: RoaringBitmap) -> RoaringBitmap {
        let mut targets = self.agents.silent(&suspects);
        for answer in self.ask_all(&Question::Silent(suspects)).await {
            if let PeerReply::Silent(others) = answer {
                targets |= others;
            }
        }
        targets
    }

    /// The certificate files that expire soon, at the gateways of this server and of all responsive
    /// servers.
    pub async fn expiring_files(&self) -> BTreeMap<String, ExpiringFile> {
        let mut files = self.gateways.expiring_files();
        for answer in self.ask_all(&Question::ExpiringFiles).await {
            if let PeerReply::ExpiringFiles(others) = answer {
                files.extend(others);
            }
        }
        files
    }

    /// The latest answers of `targets`, at this server and at all responsive servers.
    pub async fn poll_processes(&self, query: &ProcessQuery, targets: &[u32]) -> ProcessReports {
        let mut reports = self.processes.poll(&self.agents, query, targets);
        let question = Question::Processes { query: query.clone(), targets: targets.to_vec() };
        for answer in self.ask_all(&question).await {
            if let PeerReply::Processes(others) = answer {
                reports.extend(others);
            }
        }
        reports
    }

    async fn ask_all(&self, question: &Question) -> Vec<PeerReply> {
        let servers = self.answering().clone();
        let asking: Vec<_> = servers
            .into_iter()
            .map(|server| timeout(TRAFFIC_WITHIN, self.mesh.ask(server, question)))
            .collect();
        join_all(asking).await.into_iter().flatten().flatten().collect()
    }

    fn answer(&self, question: Question) -> PeerReply {
        match question {
            _ if *self.lease.borrow() == Lease::Expired => PeerReply::LeaseExpired,
            Question::Status => PeerReply::Status(ServerStatus {
                gateways: self.gateways.status(),
                runners: self.runners.status(),
            }),
            Question::OtherAgent { target, agent } => {
                PeerReply::OtherAgent(self.agents.other_agent(target, &agent))
            }
            Question::TrialTraffic(key) => {
                PeerReply::TrialTraffic(self.gateways.trial_traffic(&key))
            }
            Question::RecentTraffic(pipeline) => {
                PeerReply::RecentTraffic(self.gateways.recent_traffic(pipeline.as_ref()))
            }
            Question::Processes { query, targets } => {
                PeerReply::Processes(self.processes.poll(&self.agents, &query, &targets))
            }
            Question::FullDisks => PeerReply::FullDisks(self.agents.full_disks()),
            Question::Silent(suspects) => PeerReply::Silent(self.agents.silent(&suspects)),
            Question::ExpiringFiles => PeerReply::ExpiringFiles(self.gateways.expiring_files()),
            Question::BakeSeries(key) => PeerReply::BakeSeries(self.series.of(&key)),
            Question::Spreads(rollout) => {
                PeerReply::Spreads(self.fetches.ledger().spreads(rollout))
            }
        }
    }

    /// Keeps restarting the gateways' grace periods while the lease is expired. No gateway can
    /// reconnect without a majority, and afterward agents may reconnect before the gateways do.
    async fn suspend_grace(&self) {
        let mut lease = self.lease.clone();
        while lease.wait_for(|lease| *lease == Lease::Expired).await.is_ok() {
            self.gateways.renew_grace();
            sleep(STATUS_EVERY).await;
        }
    }
}

/// Polls the status of one server. If that server is unresponsive or was removed, its sessions
/// count as ended.
struct Watcher {
    servers: Arc<OtherServers>,
    server: u64,
}

impl Watcher {
    async fn run(self) {
        loop {
            let answer = self.servers.mesh.ask(self.server, &Question::Status).await;
            self.record(if let Some(PeerReply::Status(status)) = answer {
                Some(status)
            } else {
                None
            });
            sleep(STATUS_EVERY).await;
        }
    }

    fn record(&self, status: Option<ServerStatus>) {
        let servers = &self.servers;
        let server = self.server;
        match status {
            Some(_) if servers.answering().insert(server) => {
                tracing::info!(server, "server joined the mesh")
            }
            None if servers.answering().remove(&server) => {
                tracing::info!(server, "server left the mesh")
            }
            _ => {}
        }

        let ServerStatus { gateways, runners } = status.unwrap_or_default();
        servers.gateways.mirror(server, gateways);
        servers.runners.mirror(server, runners);
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.record(None);
    }
}
