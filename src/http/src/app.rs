//! The state that all handlers share, and their common operations: reading replicated state off the
//! async threads, proposing changes, and building responses that carry a revision.

use std::{ops::Deref, path::PathBuf, sync::Arc, time::Duration};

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
use tokio_util::task::AbortOnDropHandle;

use crate::{
    auth::{
        access_rules::Rules, caller::Caller, denials::Denials, token_freshness::TokenFreshness,
        token_uses::TokenUses,
    },
    dashboard_files::DashboardFiles,
    input::Guards,
    limits::{
        attempt_uploads::{AttemptUploads, CacheUploads},
        data_streams::DataStreams,
        quotas::{Quota, Quotas},
        request_classes::{Limits, RequestSlots},
    },
    metrics::meters::Meters,
    problem::Problem,
    pulls::{Puller, Pulls},
    reads::{summaries::Summaries, waits::Waits},
    secrets::Secrets,
    sso::{connection::Connection, renewals},
    streams::{log_relay::LogRelay, server_list::ServerList, shared_event_tail::SharedEventTail},
    tls::ApiTls,
};
use swell_artifacts::{patch::Patches, store::ContentStore};
use swell_raft::{Node, View};
use swell_records::{
    command::{Action, Outcome},
    idempotency::IdempotencyRecord,
    rejection::Rejection,
    tables::{Key, ReadTables, Record, key},
};
use swell_repositories::{Commits, HostedRepositories};
use swell_security::ServerIdentity;
use swell_snapshots::SnapshotStore;
use swell_values::subject::Subject;
use swell_wire::interfaces::{LogSource, Proposal, Proposer, SessionSink};

/// Maximum number of requests that read the archive concurrently; further ones queue. Each read may
/// hold a few dozen MiB.
const ARCHIVE_READS_MAX: usize = 4;
/// Maximum number of large webhook deliveries that are held in memory at the same time.
const LARGE_DELIVERIES_MAX: usize = 2;
/// Response header with the log index of the state that was read.
pub const APPLIED_HEADER: HeaderName = HeaderName::from_static("swell-applied");
/// Response header that is set when the response repeats that of an earlier request with the same
/// `Idempotency-Key`.
pub const REPLAYED_HEADER: HeaderName = HeaderName::from_static("idempotency-replayed");

/// The services that the API depends on.
pub struct Api {
    pub node: Node,
    /// Receives proposed changes. This is usually the node itself.
    pub proposer: Arc<dyn Proposer>,
    /// Stores artifacts, logs, and the output of failed instances.
    pub content: Arc<dyn ContentStore>,
    /// The snapshots of data in that store.
    pub snapshots: SnapshotStore,
    /// Handles the sessions of agents, gateways and runners.
    pub sessions: Arc<dyn SessionSink>,
    /// The logs of running builds.
    pub logs: Arc<dyn LogSource>,
    pub secrets: Arc<Secrets>,
    /// The hosted repositories; none if this server hosts none.
    pub git: Option<HostedRepositories>,
    /// Resolves refs to commits.
    pub commits: Commits,
    /// Creates backups. `None` if this server has no seal key.
    pub backups: Option<swell_backup::Backups>,
    /// Reaches the destination of backups. `None` if this server has no seal key.
    pub destination: Option<swell_backup::DestinationAccess>,
    pub options: Options,
}

/// Limits and settings of the API.
#[derive(Debug, Clone)]
pub struct Options {
    /// Timeout for a client to start sending, and to send a request's head. Default: 15 s.
    pub head_timeout: Duration,
    /// Timeout for a response to begin, unless the request is a stream. Default: 30 s, which is
    /// longer than a proposal may take.
    pub request_timeout: Duration,
    /// Time without data after which a stream is closed. Default: 60 s.
    pub idle_timeout: Duration,
    /// Interval at which a quiet event stream sends its cursor as a heartbeat. Default: 10 s,
    /// because proxies close connections after 30 s or 60 s of silence.
    pub heartbeat: Duration,
    /// Maximum size of an uploaded artifact, in bytes. Default: 64 GiB.
    pub artifact_bytes_max: u64,
    /// Maximum total size of all build caches, in bytes. If it is not set, no cache is saved.
    pub cache_bytes_max: u64,
    /// A directory for large temporary files. Default: that of the system.
    pub scratch: PathBuf,
    /// Limits on concurrent requests and connections.
    pub limits: Limits,
    /// The part of those limits that one principal may use. By default a principal may use all of
    /// them.
    pub quota: Quota,
    /// The identity that signs machines' certificates. Without it, no machine can join.
    pub identity: Option<ServerIdentity>,
    /// A separate runtime for agent sessions, so that no request waits behind thousands of them.
    /// Without it, sessions share the runtime of requests.
    pub agent_threads: Option<Handle>,
    /// TLS configuration. Without it, only loopback clients are served.
    pub tls: Option<Arc<ApiTls>>,
    /// The dashboard's files by name, including `index.html`. If this is empty, there is no
    /// dashboard.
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
            scratch: std::env::temp_dir(),
            limits: Limits::default(),
            quota: Quota::default(),
            identity: None,
            agent_threads: None,
            tls: None,
            dashboard: &[],
        }
    }
}

/// The handle through which handlers share the API's state. It is a single pointer, because the
/// router clones it many times for each request.
#[derive(Clone)]
pub struct App(Arc<AppState>);

/// The API's services, and the state that it keeps between requests.
pub struct AppState {
    api: Api,
    pub(super) meters: Arc<Meters>,
    pub(super) artifact_lanes: swell_artifacts::lanes::Lanes,
    pub(super) patches: Arc<Patches>,
    pub(super) rules: Arc<Rules>,
    pub(super) token_uses: Arc<TokenUses>,
    pub(super) sso: Arc<Connection>,
    _renewals: AbortOnDropHandle<()>,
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
    pub(super) data_streams: DataStreams,
    pub(super) log_relay: Arc<LogRelay>,
    pub(super) pulls: Arc<Pulls>,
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
        let sso = Arc::new(Connection::new(Arc::clone(&api.secrets)));
        let rules = Arc::new(rules);
        let waits = Arc::new(Waits::new(Arc::clone(&api.sessions)));
        let archive_reads = Arc::new(Semaphore::new(ARCHIVE_READS_MAX));
        let quotas = Arc::new(Quotas::new(api.options.quota, api.options.limits.clone()));
        let patches = Patches::new(Arc::clone(&api.content), api.options.scratch.clone());
        let puller = Puller::new(
            api.node.clone(),
            Arc::clone(&api.proposer),
            Arc::clone(&api.content),
            Arc::clone(&api.secrets),
        );

        Self(Arc::new(AppState {
            pulls: Pulls::start(puller),
            server_list: Arc::new(ServerList::new(api.node.clone())),
            dashboard: DashboardFiles::new(api.options.dashboard),
            _renewals: renewals::start(api.node.clone(), Arc::clone(&sso)),
            sso,
            summaries: Arc::default(),
            api,
            meters: Arc::default(),
            artifact_lanes: Default::default(),
            patches: Arc::new(patches),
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
            data_streams: DataStreams::default(),
            log_relay,
            archive_reads,
        }))
    }

    /// Reads this server's state on a blocking thread. That state may lag behind the leader's.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&View) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        read_blocking(self.node.view(), read).await
    }

    /// Reads a few records on the current thread. They are usually in memory, so reading them is
    /// faster than waking another thread. Any read that grows with the fleet or its history must
    /// use [`App::read`].
    pub fn read_here<T>(
        &self,
        read: impl FnOnce(&View) -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        read(&self.node.view())
    }

    /// Reads state that includes every write acknowledged so far. Use this when a decision depends
    /// on the result.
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
        let action = action.into();
        // A retry gets its first answer, even if that request has ended the caller's permission.
        if let Err(refusal) = self.authorize(&caller, &action).await {
            return self.remembered(&guards).await?.ok_or(refusal);
        }

        let proposal = Proposal {
            action,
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

    /// Refuses a forbidden action before it causes work or takes space in the Raft log. The check
    /// that counts is repeated when the command is applied.
    pub async fn authorize(&self, caller: &Caller, action: &Action) -> Result<(), Problem> {
        use swell_rules::authorization::permissions::check;

        if self.read_here(|view| Ok(check(view, &caller.0, action)?)).is_ok() {
            return Ok(());
        }
        // This server may not have seen the newest grants yet.
        let principal = caller.0.clone();
        let action = action.clone();
        self.read_latest(move |view| Ok(check(view, &principal, &action)?)).await
    }

    /// Returns the outcome of an earlier request with the same `Idempotency-Key`. Handlers need
    /// this if they derive their action from state, which may have changed since the first request.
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

/// Runs `read` on a blocking thread; consensus does not use those threads. If this future is
/// dropped, `read` fails at its next access to `view`.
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

/// Returns the record under `key`, or a "not found" error for `subject`.
pub fn existing<R: Record>(
    view: &impl ReadTables,
    key: &Key,
    subject: impl FnOnce() -> Subject,
) -> Result<R, Problem> {
    view.get(key)?.ok_or_else(|| Rejection::NotFound(subject()).into())
}

/// A response about one resource.
pub struct Answer<T> {
    status: StatusCode,
    body: T,
    revision: Option<u64>,
    applied: u64,
    location: Option<String>,
    replayed: bool,
}

impl<T> Answer<T> {
    /// Creates the response to a read.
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

    /// Marks the response as the result of a change.
    pub fn after(mut self, outcome: &Outcome) -> Self {
        self.replayed = outcome.replayed;
        self
    }

    /// Marks the resource as created at `location`. The status is 201, even if the response repeats
    /// that of an earlier request.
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
