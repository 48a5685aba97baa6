//! The sessions of the runners connected to this server. A session sends assignments and receives
//! heartbeats. Each session is one task, which the change feed wakes when a build affects its
//! runner.
//!
//! - `logs`: live logs, read from a runner for the clients that follow them
//! - `remote_logs`: live logs from the runners of other servers
//! - `pools`: scaling advice for the runners that have a scale hook

mod logs;
mod pools;
mod remote_logs;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    convert::Infallible,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{SinkExt as _, StreamExt as _, stream::BoxStream};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::Notify,
    time::{Instant, timeout, timeout_at},
};

use crate::{
    fleet::{
        machine_versions,
        runner_liveness::{HEARTBEAT_EVERY, RunnerLiveness},
        session_bounds::check_version,
    },
    supervision::supervise::blocking,
};
use logs::LogRelay;
use pools::Pools;
use remote_logs::RemoteLogs;
use swell_raft::{FeedItem, Node};
use swell_records::{
    build::Build,
    change::Change,
    fleet::{FleetAction, outdated::Machine},
    tables::{ReadTables as _, TablesError, key},
};
use swell_rules::build::assignment::{affected_runners, assignments};
use swell_values::{
    ids::{BuildId, RunnerName},
    principal::{Principal, Role},
};
use swell_wire::{
    build::{
        assignment::{Assignment, AttemptKey},
        messages::{LogChunk, RunnerRefusal, RunnerToServer, ServerToRunner},
    },
    interfaces::{Link, LogSource, Proposal, ProposeError, Proposer as _},
};

/// Time without a frame after which a session ends. It is half the grace period, so that a runner
/// whose connection broke unnoticed can reconnect under its name in time.
const SILENCE_MAX: Duration = HEARTBEAT_EVERY.saturating_mul(3);

type RunnerLink = Link<RunnerToServer, ServerToRunner>;

/// Why the session of a runner ended.
#[derive(Debug, thiserror::Error)]
enum SessionEnd {
    #[error("the connection was closed")]
    Closed,
    #[error("the runner stopped sending or receiving messages")]
    Silent,
    #[error("the runner sent an unexpected message")]
    Unexpected,
    #[error("the runner was refused: {0:?}")]
    Refused(RunnerRefusal),
    #[error("failed to register the runner: {0}")]
    Register(#[from] ProposeError),
    #[error(transparent)]
    Tables(#[from] TablesError),
}

/// The sessions of all runners, at most one for each name.
pub(crate) struct RunnerSessions {
    node: Node,
    server: u64,
    remote_logs: Option<RemoteLogs>,
    pools: Arc<Pools>,
    pub liveness: Arc<RunnerLiveness>,
    connected: Mutex<BTreeMap<RunnerName, Connected>>,
}

/// Handles through which other tasks reach a session.
#[derive(Clone)]
struct Connected {
    assignments_changed: Arc<Notify>,
    logs: Arc<LogRelay>,
    is_pooled: bool,
}

/// Holds a runner's name until its session is dropped.
struct Registration<'s> {
    sessions: &'s RunnerSessions,
    name: &'s RunnerName,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.sessions.liveness.disconnect(self.name);
        self.sessions.connected().remove(self.name);
    }
}

impl RunnerSessions {
    pub fn new(node: Node, server: u64) -> Arc<Self> {
        Arc::new_cyclic(|this: &Weak<Self>| {
            let this = this.clone();
            let local = move |attempt, start| this.upgrade()?.follow_here(attempt, start);
            let remote_logs = node.peers().map(|peers| RemoteLogs::new(peers.clone(), local));
            Self {
                node,
                server,
                remote_logs,
                pools: Arc::default(),
                liveness: Arc::new(RunnerLiveness::new()),
                connected: Mutex::default(),
            }
        })
    }

    fn connected(&self) -> MutexGuard<'_, BTreeMap<RunnerName, Connected>> {
        self.connected.lock()
    }

    /// Wakes the sessions whose assignments may have changed, until the node stops.
    pub async fn follow_changes(self: Arc<Self>) -> Result<(), Infallible> {
        let mut feed = self.node.changes();
        let wake = |session: &Connected| session.assignments_changed.notify_one();
        while let Some(item) = feed.next().await {
            let connected = self.connected();
            let FeedItem::Applied(batch) = item else {
                connected.values().for_each(wake);
                continue;
            };
            for change in &batch.changes {
                if let Change::Build(build) = change {
                    affected_runners(build)
                        .filter_map(|runner| connected.get(runner))
                        .for_each(wake);
                }
            }
        }
        Ok(())
    }

    /// Serves a runner's session until it ends.
    pub async fn serve(&self, runner: RunnerName, link: &mut RunnerLink) {
        let Err(reason) = self.converse(&runner, link).await;
        tracing::info!(%runner, %reason, "runner disconnected");
    }

    async fn converse(
        &self,
        name: &RunnerName,
        link: &mut RunnerLink,
    ) -> Result<Infallible, SessionEnd> {
        let RunnerToServer::Hello { version, info } = receive(link, Instant::now()).await? else {
            return Err(SessionEnd::Unexpected);
        };
        if let Err(server) = check_version(version) {
            return refuse(link, RunnerRefusal::Version { server }).await;
        }

        let (logs, mut log_requests) = LogRelay::new();
        let session =
            Connected { assignments_changed: Arc::default(), logs, is_pooled: info.is_pooled };
        let Some(_registration) = self.register(name, &session) else {
            return refuse(link, RunnerRefusal::NameInUse).await;
        };

        // Once this command is applied here, so are all earlier ones. That matters because a runner
        // deletes any attempt that is missing from its assignments, as it could be with stale
        // state.
        let action = FleetAction::RegisterRunner { name: name.clone(), info };
        self.node
            .propose(Proposal::new(action, Principal::new(Role::Runner, name.as_str())))
            .await?;
        machine_versions::record(&self.node, Machine::Runner(name.clone()), version).await?;
        tracing::info!(runner = %name, "runner connected");

        let mut assigned = self.send_assignments(name, version, link).await?;
        let mut received_at = Instant::now();
        loop {
            tokio::select! {
                () = session.assignments_changed.notified() => assigned = self.send_assignments(name, version, link).await?,
                Some(request) = log_requests.recv() => send(link, request).await?,
                message = receive(link, received_at) => {
                    received_at = Instant::now();
                    self.handle(name, &session, &assigned, message?, link).await?;
                }
            }
        }
    }

    /// Reserves the runner's name for a session. Returns `None` while another session has the name,
    /// because two machines with the same token would both run each attempt.
    fn register<'s>(
        &'s self,
        name: &'s RunnerName,
        session: &Connected,
    ) -> Option<Registration<'s>> {
        match self.connected().entry(name.clone()) {
            Entry::Vacant(free) if self.liveness.other_server(name).is_none() => {
                free.insert(session.clone())
            }
            _ => return None,
        };
        Some(Registration { sessions: self, name })
    }

    async fn handle(
        &self,
        name: &RunnerName,
        session: &Connected,
        assigned: &BTreeSet<AttemptKey>,
        message: RunnerToServer,
        link: &mut RunnerLink,
    ) -> Result<(), SessionEnd> {
        match message {
            RunnerToServer::Heartbeat(status) => {
                // Two runners may have been admitted by two servers simultaneously, or during a
                // partition. The one on the server with the lower id stays.
                if self.liveness.other_server(name).is_some_and(|other| other < self.server) {
                    return Err(SessionEnd::Refused(RunnerRefusal::NameInUse));
                }
                // Keep only assigned attempts. Heartbeats are relayed to all servers, so a runner
                // must not control their size.
                self.liveness.heartbeat(name, &status.attempts & assigned, status.accepts_work);
                if !session.is_pooled {
                    return send(link, ServerToRunner::Heartbeat).await;
                }
                let pools = Arc::clone(&self.pools);
                let liveness = Arc::clone(&self.liveness);
                let view = self.node.view();
                let name = name.clone();
                let advice = blocking(move || pools.advice(&view, &liveness, &name))
                    .await
                    .ok_or(SessionEnd::Closed)??;
                send(link, ServerToRunner::Pool(advice)).await
            }
            RunnerToServer::Log { reader, chunks } => {
                if session.logs.deliver(reader, chunks) {
                    Ok(())
                } else {
                    Err(SessionEnd::Unexpected)
                }
            }
            RunnerToServer::Hello { .. } => Err(SessionEnd::Unexpected),
        }
    }

    async fn send_assignments(
        &self,
        name: &RunnerName,
        version: u16,
        link: &mut RunnerLink,
    ) -> Result<BTreeSet<AttemptKey>, SessionEnd> {
        let view = self.node.view();
        let name = name.clone();
        let assigned =
            blocking(move || assignments(&view, &name)).await.ok_or(SessionEnd::Closed)??;
        let attempts = assigned.iter().map(Assignment::key).collect();
        for frame in swell_wire::frames::of_assignments(assigned, version) {
            send(link, frame).await?;
        }
        Ok(attempts)
    }

    fn runner_of(&self, (build, attempt): AttemptKey) -> Option<RunnerName> {
        let read = self.node.view().get::<Build>(&key(build.0));
        let attempts = read
            .inspect_err(|error| tracing::error!(%build, %error, "failed to read a build"))
            .ok()??
            .attempts;
        Some(attempts.into_iter().find(|known| known.number == attempt)?.runner)
    }

    fn follow_here(&self, attempt: AttemptKey, start: u64) -> Option<BoxStream<'static, LogChunk>> {
        let runner = self.runner_of(attempt)?;
        let logs = Arc::clone(&self.connected().get(&runner)?.logs);
        logs.follow(attempt, start)
    }
}

impl LogSource for RunnerSessions {
    fn follow(
        &self,
        build: BuildId,
        attempt: u32,
        start: u64,
    ) -> Option<BoxStream<'static, LogChunk>> {
        let attempt = (build, attempt);
        self.follow_here(attempt, start).or_else(|| {
            let server = self.liveness.other_server(&self.runner_of(attempt)?)?;
            self.remote_logs.as_ref()?.follow(server, attempt, start)
        })
    }
}

async fn receive(
    link: &mut RunnerLink,
    silent_since: Instant,
) -> Result<RunnerToServer, SessionEnd> {
    timeout_at(silent_since + SILENCE_MAX, link.incoming.next())
        .await
        .map_err(|_| SessionEnd::Silent)?
        .ok_or(SessionEnd::Closed)
}

async fn send(link: &mut RunnerLink, message: ServerToRunner) -> Result<(), SessionEnd> {
    timeout(SILENCE_MAX, link.outgoing.send(message))
        .await
        .map_err(|_| SessionEnd::Silent)?
        .map_err(|_| SessionEnd::Closed)
}

async fn refuse(link: &mut RunnerLink, refusal: RunnerRefusal) -> Result<Infallible, SessionEnd> {
    send(link, ServerToRunner::Refused(refusal)).await?;
    Err(SessionEnd::Refused(refusal))
}
