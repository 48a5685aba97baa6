//! Tests of the API from a client's point of view. This file has the server that every test starts:
//! a real server on loopback, with a real node in its own directory.

mod abuse;
mod access;
mod archive;
mod browsers;
mod dashboard;
mod explanations;
mod git;
mod openapi;
mod overload;
mod resources;
mod rollouts;
mod service_logs;
mod streams;
mod tls;
mod tokens;
mod traffic;
mod volume_objects;
mod volumes;

use std::{
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{SinkExt, StreamExt, future::BoxFuture, stream::BoxStream};
use reqwest::{Method, RequestBuilder, StatusCode};
use serde_json::Value;

use super::{Api, Options, serve};
use swell_artifacts::store::{ContentStore, Embedded, EmbeddedOptions};
use swell_raft::{self, Node};
use swell_records::{
    command::{Action, Outcome},
    fleet::TargetInfo,
    token::{Grant, TargetGrant, TokenAction, default_lifetime},
};
use swell_repositories::{HostedRepositories, RaftPushSink};
use swell_values::{
    ids::{BuildId, GatewayId, PipelineName, RolloutId, RunnerName},
    principal::{Principal, Role},
};
use swell_wire::{
    build::messages::{LogChunk, RunnerToServer, ServerToRunner},
    distribution::{FetchTotals, Spread},
    interfaces::{Link, LogSource, Proposal, ProposeError, Proposer, SessionSink},
    protocol::{AgentToServer, ServerToAgent},
    routing::{
        messages::{GatewayHello, GatewayToServer, ServerToGateway},
        traffic::{RecentTotals, SeriesKey, SeriesPoint, TrialKey, TrialTraffic},
        update::RouteUpdate,
    },
    service_logs::LogRequest,
};

/// How long a test waits for anything.
const SOON: Duration = Duration::from_secs(20);

pub struct Server {
    pub base: String,
    pub node: Node,
    pub content: Arc<dyn ContentStore>,
    pub sessions: Arc<Sessions>,
    pub logs: Arc<Logs>,
    pub client: reqwest::Client,
    dir: tempfile::TempDir,
    serving: tokio::task::JoinHandle<()>,
    stop: Option<tokio::sync::oneshot::Sender<()>>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

impl Server {
    pub async fn start() -> Self {
        Self::with(Options::default()).await
    }

    pub async fn with(options: Options) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let node = Node::start(swell_raft::Options::new(dir.path().join("raft"), 1)).await.unwrap();
        let content: Arc<dyn ContentStore> = Arc::new(
            Embedded::open(dir.path().join("content"), EmbeddedOptions::default()).await.unwrap(),
        );
        let sessions = Arc::new(Sessions::default());
        let logs = Arc::new(Logs::default());
        let push_sink = RaftPushSink {
            node: node.clone(),
            proposer: Arc::new(node.clone()),
            content: Arc::clone(&content),
            hint: swell_api::remedy::hint_for,
        };
        let hosted =
            HostedRepositories::open(dir.path().join("git"), Arc::new(push_sink)).await.unwrap();

        let api = Api {
            backups: None,
            destination: None,
            node: node.clone(),
            proposer: Arc::new(node.clone()),
            content: Arc::clone(&content),
            snapshots: snapshots_in(&content),
            sessions: sessions.clone(),
            logs: logs.clone(),
            secrets: Arc::new(crate::Secrets::new(
                node.clone(),
                swell_security::SealKey::from_hex(&"07".repeat(32)).unwrap(),
                None,
            )),
            git: Some(hosted),
            commits: swell_repositories::Commits::new(node.clone(), None),
            options,
        };

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base = format!("http://{}", listener.local_addr().unwrap());
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let serving = tokio::spawn(serve(vec![listener], api, async { drop(stopped.await) }));
        let client = reqwest::Client::new();
        let server =
            Self { base, node, content, sessions, logs, client, dir, serving, stop: Some(stop) };
        server.leads().await;
        server.create_tokens().await;
        server
    }

    /// Waits until the node is the leader, so that a test's first proposal does not arrive before
    /// the election.
    async fn leads(&self) {
        let mut leadership = self.node.leadership();
        let led = leadership.wait_for(|leadership| leadership.is_leader);
        tokio::time::timeout(SOON, led).await.unwrap().unwrap();
    }

    /// Creates a token of each role: people are `ada`, machines `web-1`, `edge-1` and `r1`.
    async fn create_tokens(&self) {
        for role in Role::WITH_TOKEN {
            let grant = match role {
                // These have no access without a grant. tests/system/access/ covers them.
                Role::Member | Role::Service => continue,
                Role::Agent => {
                    let TargetInfo { name, region, zone, labels, address, .. } =
                        swell_rules::testing::info(1);
                    let target =
                        Some(TargetGrant { region, zone, labels, addresses: [address].into() });
                    Grant { target, ..Grant::new(role, name.as_str()) }
                }
                Role::Gateway => Grant::new(role, "edge-1"),
                Role::Runner => Grant::new(role, "r1"),
                _ => Grant::new(role, "ada"),
            };
            let hash = swell_security::tokens::hash(&self.token(role));
            self.apply(TokenAction::Create {
                hash,
                grant: Box::new(grant),
                lifetime: default_lifetime(role),
                why: None,
            })
            .await;
        }
    }

    pub fn token(&self, role: Role) -> String {
        format!("swell_{role}_test")
    }

    pub fn request(&self, method: Method, path: &str, role: Role) -> RequestBuilder {
        self.client
            .request(method, format!("{}{path}", self.base))
            .bearer_auth(self.token(role))
            .timeout(SOON)
    }

    pub async fn get(&self, path: &str) -> (StatusCode, Value) {
        answer(self.request(Method::GET, path, Role::Viewer)).await
    }

    pub async fn post(&self, path: &str, body: Value) -> (StatusCode, Value) {
        answer(self.request(Method::POST, path, Role::Admin).json(&body)).await
    }

    /// Sends a request that must get a 2xx response, and returns the response's body.
    pub async fn done(&self, path: &str, body: Value) -> Value {
        let (status, answer) = self.post(path, body).await;
        assert!(status.is_success(), "{path}: {status} {answer}");
        answer
    }

    pub async fn pipeline(&self, name: &str) -> Value {
        self.done(
            "/v1/pipelines",
            serde_json::json!({ "name": name, "source": { "remote": "https://git.example/x" } }),
        )
        .await
    }

    /// Proposes `action` directly, as an actor would.
    pub async fn apply(&self, action: impl Into<Action>) -> Outcome {
        self.try_apply(action).await.unwrap()
    }

    async fn try_apply(&self, action: impl Into<Action>) -> Result<Outcome, ProposeError> {
        self.node.propose(Proposal::new(action, Principal::system("test"))).await
    }
}

/// The snapshots in `content`, without a destination.
pub fn snapshots_in(content: &Arc<dyn ContentStore>) -> swell_snapshots::SnapshotStore {
    let seal_key = swell_security::SealKey::from_hex(&"07".repeat(32)).unwrap();
    swell_snapshots::SnapshotStore { content: Arc::clone(content), seal_key, fallback: None }
}

pub async fn answer(request: RequestBuilder) -> (StatusCode, Value) {
    let response = request.send().await.unwrap();
    let status = response.status();
    let text = response.text().await.unwrap();
    (status, serde_json::from_str(&text).unwrap_or(Value::String(text)))
}

/// Asserts that an error follows RFC 9457, has the given code, and includes a hint.
pub fn assert_problem(status: StatusCode, body: &Value, code: &str) {
    assert_eq!(body["code"], code, "{body}");
    assert_eq!(body["status"], status.as_u16(), "{body}");
    assert_eq!(body["type"], format!("urn:groundswell:problem:{code}"));
    for field in ["title", "detail", "hint"] {
        assert!(body[field].as_str().is_some_and(|text| !text.is_empty()), "{field} of {body}");
    }
}

/// Answers every agent's report with a heartbeat, and records the messages that it received.
#[derive(Default)]
pub struct Sessions {
    pub received: Mutex<Vec<String>>,
    /// Number of times that the tasks of agent sessions were polled.
    pub polls: AtomicUsize,
    /// Takes the requests for logs, each with the number of its target.
    pub log_requests: Mutex<Option<tokio::sync::mpsc::Sender<(u32, LogRequest)>>>,
    /// Routes for the next gateway.
    pub routes: Mutex<Option<RouteUpdate>>,
    /// The gateways' measurements of the last minute.
    pub recent: Mutex<RecentTotals>,
    /// The gateways' measurements that are returned for every round.
    pub trial: Mutex<TrialTraffic>,
    /// The leader's assessments that are returned for every bake.
    pub series: Mutex<Vec<SeriesPoint>>,
}

impl SessionSink for Sessions {
    fn may_serve(&self) -> bool {
        true
    }

    fn available_runners(&self) -> std::collections::BTreeSet<RunnerName> {
        ["r1".parse().unwrap()].into()
    }

    fn recent_traffic(&self, _: Option<PipelineName>) -> BoxFuture<'_, RecentTotals> {
        Box::pin(async { self.recent.lock().unwrap().clone() })
    }

    fn recorded_requests(
        &self,
        _: swell_values::ids::DeploymentId,
    ) -> BoxFuture<'_, Vec<swell_wire::clone::RecordedRequest>> {
        Box::pin(async { Vec::new() })
    }

    fn history(
        &self,
        _: Vec<swell_values::ids::DeploymentId>,
        _: swell_values::units::Millis,
    ) -> BoxFuture<'_, std::io::Result<swell_wire::history::History>> {
        let interval = swell_values::units::Millis::from_secs(60);
        let empty = swell_wire::history::History { interval, slots: 1..2, ..Default::default() };
        Box::pin(async { Ok(empty) })
    }

    fn trial_traffic(&self, _: TrialKey) -> BoxFuture<'_, TrialTraffic> {
        Box::pin(async { self.trial.lock().unwrap().clone() })
    }

    fn bake_series(&self, _: SeriesKey) -> BoxFuture<'_, Vec<SeriesPoint>> {
        Box::pin(async { self.series.lock().unwrap().clone() })
    }

    fn spreads(
        &self,
        _: Option<RolloutId>,
    ) -> BoxFuture<'_, std::collections::BTreeMap<RolloutId, Spread>> {
        Box::pin(async { Default::default() })
    }

    fn dropped_output_bytes(&self) -> u64 {
        0
    }

    fn fetch_totals(&self) -> FetchTotals {
        FetchTotals::default()
    }

    fn connected_gateways(&self) -> std::collections::BTreeSet<GatewayId> {
        [GatewayId("g1".into())].into()
    }

    fn runner<'s>(
        &'s self,
        _: RunnerName,
        link: &'s mut Link<RunnerToServer, ServerToRunner>,
    ) -> BoxFuture<'s, ()> {
        Box::pin(async { while link.incoming.next().await.is_some() {} })
    }

    fn agent<'s>(&'s self, link: &'s mut Link<AgentToServer, ServerToAgent>) -> BoxFuture<'s, ()> {
        let mut serving = Box::pin(async move {
            while let Some(said) = link.incoming.next().await {
                let end =
                    matches!(&said, AgentToServer::Report { reports, .. } if reports.is_empty());
                self.received.lock().unwrap().push(format!("{said:?}"));
                if end || link.outgoing.send(ServerToAgent::Heartbeat).await.is_err() {
                    return;
                }
            }
        });

        Box::pin(std::future::poll_fn(move |context| {
            self.polls.fetch_add(1, Ordering::Relaxed);
            serving.as_mut().poll(context)
        }))
    }

    fn request_logs(&self, target: u32, request: LogRequest) -> bool {
        self.log_requests
            .lock()
            .unwrap()
            .as_ref()
            .is_some_and(|requests| requests.try_send((target, request)).is_ok())
    }

    fn gateway<'s>(
        &'s self,
        hello: GatewayHello,
        link: &'s mut Link<GatewayToServer, ServerToGateway>,
    ) -> BoxFuture<'s, ()> {
        Box::pin(async move {
            self.received.lock().unwrap().push(hello.name);
            link.outgoing.send(ServerToGateway::Heartbeat).await.unwrap();
            let routes = self.routes.lock().unwrap().take();
            if let Some(routes) = routes {
                link.outgoing.send(ServerToGateway::Routes(routes)).await.unwrap();
            }
            while link.incoming.next().await.is_some() {}
        })
    }
}

/// Holds the log of one build.
#[derive(Default)]
pub struct Logs {
    pub chunks: Mutex<Option<(BuildId, Vec<LogChunk>)>>,
}

impl LogSource for Logs {
    fn follow(&self, build: BuildId, _: u32, start: u64) -> Option<BoxStream<'static, LogChunk>> {
        let chunks = self.chunks.lock().unwrap().clone().filter(|(held, _)| *held == build)?.1;
        let wanted = chunks.into_iter().filter(move |chunk| chunk.end > start);
        Some(futures::stream::iter(wanted).chain(futures::stream::pending()).boxed())
    }
}

/// The bytes of a small artifact, as a package phase would produce it.
pub fn packed(dir: &Path, text: &str) -> Vec<u8> {
    use swell_artifacts::pack::{PackOptions, pack};
    let tree = dir.join(text);
    std::fs::create_dir_all(tree.join("bin")).unwrap();
    std::fs::write(tree.join("bin/web"), text).unwrap();
    let mut bytes = Vec::new();
    pack(&tree, &mut bytes, PackOptions { mtime_secs: 1 }).unwrap();
    bytes
}
