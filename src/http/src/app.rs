//! The state that handlers share: reading replicated state off the async threads, proposing
//! changes, and answers with their revision. Knows nothing of single resources.

use std::{ops::Deref, sync::Arc, time::Duration};

use axum::{
    Json,
    response::{IntoResponse, Response},
};
use hyper::{
    StatusCode,
    header::{ETAG, HeaderName, HeaderValue, LOCATION},
};
use serde::Serialize;
use tokio::{runtime::Handle, sync::Semaphore};

use crate::{
    auth::{
        access_rules::Rules, caller::Caller, denials::Denials, token_freshness::TokenFreshness,
        token_uses::TokenUses,
    },
    dashboard_files::DashboardFiles,
    input::Guards,
    limits::{
        attempt_uploads::{AttemptUploads, CacheUploads},
        quotas::{Quota, Quotas},
        request_classes::{Limits, RequestSlots},
    },
    metrics::meters::Meters,
    problem::Problem,
    reads::{summaries::Summaries, waits::Waits},
    secrets::Secrets,
    streams::{log_relay::LogRelay, server_list::ServerList, shared_event_tail::SharedEventTail},
    tls::ApiTls,
};
use swell_artifacts::{image::RegistrySettings, store::ContentStore};
use swell_model::{
    cluster::IdempotencyRecord,
    command::{Action, Outcome},
    event::Subject,
    interfaces::{LogSource, Proposal, Proposer, SessionSink},
    rejection::Rejection,
    tables::{Key, ReadTables, Record, key},
};
use swell_raft::{Node, View};
use swell_repositories::{Commits, HostedRepositories};
use swell_security::ServerIdentity;

/// How many requests read the archive at the same time; the others wait in turn. Each may hold some
/// dozens of MiB.
const ARCHIVE_READS_MAX: usize = 4;
/// How many large deliveries of forges are in memory at the same time.
const LARGE_DELIVERIES_MAX: usize = 2;
/// The log index of the state that was read.
pub const APPLIED_HEADER: HeaderName = HeaderName::from_static("swell-applied");
/// Set when the answer repeats that of an earlier request with the same `Idempotency-Key`.
pub const REPLAYED_HEADER: HeaderName = HeaderName::from_static("idempotency-replayed");

/// The parts that the API is made of.
pub struct Api {
    pub node: Node,
    /// Where changes are proposed: usually the node itself.
    pub proposer: Arc<dyn Proposer>,
    /// The bytes of artifacts, logs and failures' output.
    pub content: Arc<dyn ContentStore>,
    /// Handles the sessions of agents, gateways and runners.
    pub sessions: Arc<dyn SessionSink>,
    /// The logs of running builds.
    pub logs: Arc<dyn LogSource>,
    pub secrets: Arc<Secrets>,
    /// The hosted repositories; none if this server hosts none.
    pub git: Option<HostedRepositories>,
    /// Resolves refs to commits.
    pub commits: Commits,
    /// None for a server without a seal key.
    pub backups: Option<swell_backup::Backups>,
    pub options: Options,
}

/// Limits of the API.
#[derive(Debug, Clone)]
pub struct Options {
    /// How long a client may take to begin, and to send a request's head. 15 s.
    pub head_timeout: Duration,
    /// How long an answer may take to begin, unless the request is a stream. 30 s: longer than a
    /// proposal may take.
    pub request_timeout: Duration,
    /// How long a stream may be silent before it is closed. 60 s.
    pub idle_timeout: Duration,
    /// How often a quiet event stream sends its cursor as a heartbeat. 10 s: proxies close
    /// connections after 30 s or 60 s of silence.
    pub heartbeat: Duration,
    /// The largest artifact that may be uploaded, in bytes. 64 GiB.
    pub artifact_bytes_max: u64,
    /// Registries from which images may be pulled.
    pub registries: Vec<RegistrySettings>,
    /// The most bytes of all caches of builds. Unless set, none is saved.
    pub cache_bytes_max: u64,
    /// How many requests and connections there are at once.
    pub limits: Limits,
    /// The part of them that one principal may use. Unless set, all.
    pub quota: Quota,
    /// Signs the certificates of machines. Unless set, none can join.
    pub identity: Option<ServerIdentity>,
    /// Where the sessions of agents run, so that no request waits behind thousands of them. Unless
    /// set, they run where requests do.
    pub agent_threads: Option<Handle>,
    /// Unless set, only loopback is served.
    pub tls: Option<Arc<ApiTls>>,
    /// The files of the dashboard by name, among them `index.html`. Unless set, there is none.
    pub dashboard: &'static [(&'static str, &'static [u8])],
}

impl Default for Options {
    fn default() -> Self {
        Self {
            head_timeout: Duration::from_secs(15),
            request_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(60),
            heartbeat: Duration::from_secs(10),
            artifact_bytes_max: swell_artifacts::pieces::CONTENT_BYTES_MAX,
            cache_bytes_max: 0,
            registries: Vec::new(),
            limits: Limits::default(),
            quota: Quota::default(),
            identity: None,
            agent_threads: None,
            tls: None,
            dashboard: &[],
        }
    }
}

/// The API as handlers share it. One pointer, since the router clones it many times for each
/// request.
#[derive(Clone)]
pub struct App(Arc<AppState>);

/// The parts of the API, and what it keeps between requests.
pub struct AppState {
    api: Api,
    pub(super) meters: Arc<Meters>,
    pub(super) artifact_lanes: swell_artifacts::lanes::Lanes,
    pub(super) rules: Arc<Rules>,
    pub(super) token_uses: Arc<TokenUses>,
    pub(super) denials: Arc<Denials>,
    pub(super) token_freshness: Arc<TokenFreshness>,
    pub(super) events: SharedEventTail,
    pub(super) request_slots: Arc<RequestSlots>,
    pub(super) attempt_uploads: Arc<AttemptUploads>,
    pub(super) cache_uploads: CacheUploads,
    pub(super) quotas: Arc<Quotas>,
    pub(super) server_list: Arc<ServerList>,
    pub(super) waits: Arc<Waits>,
    pub(super) summaries: Arc<Summaries>,
    pub(super) dashboard: DashboardFiles,
    pub(super) large_deliveries: Arc<Semaphore>,
    pub(super) log_relay: Arc<LogRelay>,
    /// Bounds how many requests read the archive at a time.
    pub(super) archive_reads: Arc<Semaphore>,
}

impl Deref for App {
    type Target = AppState;

    fn deref(&self) -> &AppState {
        &self.0
    }
}

impl Deref for AppState {
    type Target = Api;

    fn deref(&self) -> &Api {
        &self.api
    }
}

impl App {
    pub(super) fn new(api: Api, rules: Rules, request_slots: Arc<RequestSlots>) -> Self {
        let events = SharedEventTail::start(api.node.clone());
        let token_uses = Arc::new(TokenUses::start(api.node.clone(), Arc::clone(&api.sessions)));
        let log_relay = LogRelay::start(api.node.clone(), Arc::clone(&api.sessions));
        let denials = Arc::new(Denials::start(Arc::clone(&api.proposer)));
        let rules = Arc::new(rules);
        let (waits, archive_reads) = (
            Arc::new(Waits::new(Arc::clone(&api.sessions))),
            Arc::new(Semaphore::new(ARCHIVE_READS_MAX)),
        );
        let quotas = Arc::new(Quotas::new(api.options.quota, api.options.limits.clone()));
        Self(Arc::new(AppState {
            server_list: Arc::new(ServerList::new(api.node.clone())),
            dashboard: DashboardFiles::new(api.options.dashboard),
            summaries: Arc::default(),
            api,
            meters: Arc::default(),
            artifact_lanes: Default::default(),
            rules,
            token_uses,
            denials,
            token_freshness: Arc::default(),
            events,
            request_slots,
            attempt_uploads: Arc::default(),
            cache_uploads: CacheUploads::default(),
            quotas,
            waits,
            large_deliveries: Arc::new(Semaphore::new(LARGE_DELIVERIES_MAX)),
            log_relay,
            archive_reads,
        }))
    }

    /// Reads this server's state on a blocking thread. It may lag behind the leader's.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&View) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        read_blocking(self.node.view(), read).await
    }

    /// Reads a few records on this thread. They are in memory as a rule, and then read sooner than
    /// another thread wakes up. Whatever grows with the fleet or its history goes through
    /// [`App::read`].
    pub fn read_here<T>(
        &self,
        read: impl FnOnce(&View) -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        read(&self.node.view())
    }

    /// Reads state that includes everything acknowledged so far, for reads that decide something.
    pub async fn read_latest<T: Send + 'static>(
        &self,
        read: impl FnOnce(&View) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let view = self.node.linearizable_view().await?;
        read_blocking(view, read).await
    }

    /// Proposes a change and waits until this server has applied it.
    pub async fn propose(
        &self,
        caller: Caller,
        guards: Guards,
        action: impl Into<Action>,
    ) -> Result<Outcome, Problem> {
        let proposal = Proposal {
            action: action.into(),
            principal: caller.0,
            idempotency_key: guards.idempotency_key,
            fingerprint: guards.fingerprint,
            epoch: None,
            if_revision: guards.if_revision,
        };
        let begun = std::time::Instant::now();
        let proposed = self.proposer.propose(proposal).await;
        self.meters.record(begun.elapsed());
        Ok(proposed?)
    }

    /// The outcome of an earlier request with the same `Idempotency-Key`. For requests whose action
    /// depends on state, which may have changed since.
    pub async fn remembered(&self, guards: &Guards) -> Result<Option<Outcome>, Problem> {
        let Some(idempotency_key) = guards.idempotency_key.clone() else { return Ok(None) };
        let fingerprint = guards.fingerprint;
        self.read_latest(move |view| {
            let kept: Option<IdempotencyRecord> = view.get(&key(idempotency_key.as_str()))?;
            Ok(kept.map(|kept| kept.replay(fingerprint)).transpose()?)
        })
        .await
    }
}

/// Reads on a blocking thread, of which consensus uses none. Once this future is dropped, `read`
/// fails at its next access to `view`.
pub async fn read_blocking<T: Send + 'static>(
    view: View,
    read: impl FnOnce(&View) -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let request = Arc::new(());
    let view = view.while_alive(&request);
    tokio::task::spawn_blocking(move || read(&view))
        .await
        .unwrap_or_else(|error| Err(Problem::internal(error)))
}

/// The record under `key`, or the problem that `subject` does not exist.
pub fn existing<R: Record>(
    view: &impl ReadTables,
    key: &Key,
    subject: impl FnOnce() -> Subject,
) -> Result<R, Problem> {
    view.get(key)?.ok_or_else(|| Rejection::NotFound(subject()).into())
}

/// An answer about one resource.
pub struct Answer<T> {
    status: StatusCode,
    body: T,
    revision: Option<u64>,
    applied: u64,
    location: Option<String>,
    replayed: bool,
}

impl<T> Answer<T> {
    /// The answer to a read.
    pub fn read(view: &View, body: T, revision: Option<u64>) -> Self {
        Self {
            status: StatusCode::OK,
            body,
            revision,
            applied: view.applied(),
            location: None,
            replayed: false,
        }
    }

    /// Marks it as the answer to a change.
    pub fn after(mut self, outcome: &Outcome) -> Self {
        self.replayed = outcome.replayed;
        self
    }

    /// Marks it as created at `location`: 201, also when the answer repeats that of an earlier
    /// request.
    pub fn created(mut self, location: impl Into<String>) -> Self {
        self.status = StatusCode::CREATED;
        self.location = Some(location.into());
        self
    }
}

impl<T: Serialize> IntoResponse for Answer<T> {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(self.body)).into_response();
        let headers = response.headers_mut();
        headers.insert(APPLIED_HEADER, self.applied.into());
        let tag = self.revision.map(|revision| format!("\"{revision}\""));
        for (name, value) in [(ETAG, tag), (LOCATION, self.location)] {
            if let Some(Ok(value)) = value.map(HeaderValue::try_from) {
                headers.insert(name, value);
            }
        }
        if self.replayed {
            headers.insert(REPLAYED_HEADER, HeaderValue::from_static("true"));
        }
        response
    }
}
