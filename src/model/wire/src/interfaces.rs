//! Traits through which crates call each other when they may not import one another. `main`
//! connects the implementations to their users.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
};

use futures::{Sink, future::BoxFuture, stream::BoxStream};
use swell_records::{
    certificate::{Account, Authority, HostName, Issued, OrderError},
    command::{Action, Outcome},
    notification::{Notification, Topic},
    rejection::Rejection,
    rollout::QueryError,
    secret::Purpose,
};
use swell_values::{
    digest::Digest,
    ids::{
        BuildId, DeploymentId, Epoch, GatewayId, PipelineName, ReceiverName, RolloutId, RunnerName,
        SecretName,
    },
    principal::Principal,
    secret::SecretValue,
    units::Millis,
};

use crate::{
    build::messages::{LogChunk, RunnerToServer, ServerToRunner},
    clone::RecordedRequest,
    distribution::{FetchTotals, Spread},
    history::History,
    protocol::{AgentToServer, ServerToAgent},
    routing::{
        messages::{GatewayHello, GatewayToServer, ServerToGateway},
        traffic::{RecentTotals, SeriesKey, SeriesPoint, TrialKey, TrialTraffic},
    },
    service_logs::LogRequest,
};

/// A command that the leader has not yet stamped with its time.
#[derive(Debug, Clone)]
pub struct Proposal {
    pub action: Action,
    pub principal: Principal,
    /// A retry with the same key gets the first answer.
    pub idempotency_key: Option<String>,
    /// Digest of the request that uses the idempotency key. The same key with a different
    /// fingerprint is rejected. `None` if the key itself is derived from the request.
    pub fingerprint: Option<Digest>,
    /// Epoch of the leader whose actor makes the proposal. `None` if the proposer is not an actor.
    pub epoch: Option<Epoch>,
    /// Revision that the subject must have (`If-Match`).
    pub if_revision: Option<u64>,
}

impl Proposal {
    /// A proposal of `action` by `principal`, without conditions.
    pub fn new(action: impl Into<Action>, principal: Principal) -> Self {
        Self {
            action: action.into(),
            principal,
            idempotency_key: None,
            fingerprint: None,
            epoch: None,
            if_revision: None,
        }
    }
}

/// Why a proposal was not applied.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// The rules reject the command. Nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The cluster has no leader at the moment. The command may have been applied, so propose it
    /// again with the same idempotency key.
    #[error("the cluster has no leader at the moment")]
    NoLeader,
    /// Too many commands are waiting. Nothing changed.
    #[error("too many commands are waiting; try again in a moment")]
    Busy,
    /// The command was not applied in time, but may still be applied later. Propose it again with
    /// the same idempotency key.
    #[error("the command was not applied in time, but may still be applied later")]
    TimedOut,
    /// This server has stopped, for example since its disk is full.
    #[error("this server has stopped: {0}")]
    Stopped(String),
}

impl ProposeError {
    /// Whether the same proposal, with the same idempotency key, may succeed later.
    pub fn retryable(&self) -> bool {
        match self {
            ProposeError::Rejected(rejection) => rejection.retryable(),
            ProposeError::NoLeader | ProposeError::Busy | ProposeError::TimedOut => true,
            ProposeError::Stopped(_) => false,
        }
    }
}

/// A destination of notifications.
pub trait NotificationReceiver: Send + Sync {
    /// The name under which state keeps the receiver's cursor.
    fn name(&self) -> &ReceiverName;

    /// The topics to which the receiver subscribes.
    fn topics(&self) -> &BTreeSet<Topic>;

    /// Makes one attempt to deliver, with a timeout. The error text is meant for the log, and
    /// contains no secret.
    fn deliver(&self, notification: &Notification) -> BoxFuture<'static, Result<(), String>>;
}

/// Proposes commands. Implemented by the server's own Raft node, or by a client of a Raft node.
pub trait Proposer: Send + Sync {
    /// Proposes a command, waits until it is committed and applied, and returns its outcome. The
    /// implementation has its own timeout, after which it returns [`ProposeError::TimedOut`].
    fn propose(&self, proposal: Proposal) -> BoxFuture<'_, Result<Outcome, ProposeError>>;
}

/// Decrypts secrets for the servers' own use.
pub trait SecretSource: Send + Sync {
    /// Returns the current value if the secret's scope allows `purpose`. The call has its own
    /// timeout. It is cheap enough to make for each use, so callers must not keep a copy of the
    /// value.
    fn open<'s>(
        &'s self,
        name: &'s SecretName,
        purpose: Purpose,
    ) -> BoxFuture<'s, Result<SecretValue, SecretError>>;
}

/// The incoming and outgoing frames of a session. The owner of a link reads and writes the
/// connection directly, so a frame wakes only one task and passes through no queue.
pub struct Link<In, Out> {
    /// Frames from the agent or gateway, until the connection ends.
    pub incoming: BoxStream<'static, In>,
    pub outgoing: Outgoing<Out>,
}

/// Frames to an agent or gateway. Frames that are fed to the sink are sent with the next flush.
pub type Outgoing<Out> = Pin<Box<dyn Sink<Out, Error = LinkClosed> + Send>>;

/// Error for a session whose connection accepts no more frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the connection cannot accept more messages")]
pub struct LinkClosed;

/// Serves the sessions that `http` accepts. The connection is closed when the session has ended.
pub trait SessionSink: Send + Sync {
    /// False once this server has been out of contact with the majority for longer than an election
    /// takes. Sessions and streams must then end, so that their clients find another server.
    fn may_serve(&self) -> bool;

    /// Serves an agent's session until it ends.
    fn agent<'s>(&'s self, link: &'s mut Link<AgentToServer, ServerToAgent>) -> BoxFuture<'s, ()>;

    /// Sends `request` to the agent of `target`. Returns false if the agent has no session with
    /// this server, or has not yet taken earlier requests.
    fn request_logs(&self, target: u32, request: LogRequest) -> bool;

    /// Serves the session of the runner whose token has `name`, until it ends.
    fn runner<'s>(
        &'s self,
        name: RunnerName,
        link: &'s mut Link<RunnerToServer, ServerToRunner>,
    ) -> BoxFuture<'s, ()>;

    /// The runners that are connected to any server and accept work.
    fn available_runners(&self) -> BTreeSet<RunnerName>;

    /// The last minute's requests for `pipeline`, or for all pipelines, at the gateways of all
    /// responding servers. The call has its own timeout.
    fn recent_traffic(&self, pipeline: Option<PipelineName>) -> BoxFuture<'_, RecentTotals>;

    /// A fair choice of the requests to `deployment` that the gateways of all responding servers
    /// have recorded. They are secrets, which the caller must not keep. The call has its own
    /// timeout.
    fn recorded_requests(&self, deployment: DeploymentId) -> BoxFuture<'_, Vec<RecordedRequest>>;

    /// The history of `deployments` over the last `span`, but at least one interval, from this
    /// server's copy. Deployments that do not exist are left out.
    fn history(
        &self,
        deployments: Vec<DeploymentId>,
        span: Millis,
    ) -> BoxFuture<'_, std::io::Result<History>>;

    /// The measurements of one round of analysis, from the gateways of all responding servers. The
    /// call has its own timeout.
    fn trial_traffic(&self, key: TrialKey) -> BoxFuture<'_, TrialTraffic>;

    /// The leader's assessments during a running bake, oldest first. Empty if the leader does not
    /// respond. The call has its own timeout.
    fn bake_series(&self, key: SeriesKey) -> BoxFuture<'_, Vec<SeriesPoint>>;

    /// How far the artifact of `rollout` has spread, according to all responding servers. With
    /// `None`, covers the artifacts of the newest rollouts. The call has its own timeout.
    fn spreads(&self, rollout: Option<RolloutId>) -> BoxFuture<'_, BTreeMap<RolloutId, Spread>>;

    /// Statistics on the artifact fetches of this server's agents.
    fn fetch_totals(&self) -> FetchTotals;

    /// Bytes of output that this server's agents failed to forward, since the server started.
    fn dropped_output_bytes(&self) -> u64;

    /// The gateways that are connected to any server.
    fn connected_gateways(&self) -> BTreeSet<GatewayId>;

    /// Serves a gateway's session until it ends.
    fn gateway<'s>(
        &'s self,
        hello: GatewayHello,
        link: &'s mut Link<GatewayToServer, ServerToGateway>,
    ) -> BoxFuture<'s, ()>;
}

/// Reads the logs of live attempts.
pub trait LogSource: Send + Sync {
    /// Streams the log from byte `start` until the attempt ends. Returns `None` if the log cannot
    /// be read now.
    fn follow(
        &self,
        build: BuildId,
        attempt: u32,
        start: u64,
    ) -> Option<BoxStream<'static, LogChunk>>;
}

/// Makes the requests of HTTP and Prometheus gates. Each call has its own timeout, and limits the
/// size of the response.
pub trait GateClient: Send + Sync {
    /// Sends `GET path` for `host` to an instance. Succeeds for a status from 200 to 399. The error
    /// briefly describes what happened instead.
    fn check(
        &self,
        instance: std::net::SocketAddr,
        host: &str,
        path: &str,
    ) -> BoxFuture<'static, Result<(), String>>;

    /// Evaluates a PromQL query at the time `ago` before now. The query must yield a single number.
    fn query(&self, query: &str, ago: Millis) -> BoxFuture<'static, Result<f64, QueryError>>;
}

/// An ACME client for certificate authorities. Each call ends within a few minutes.
pub trait CertificateOrders: Send + Sync {
    /// Creates an account, and agrees to the authority's terms.
    fn register(&self, authority: &Authority) -> BoxFuture<'static, Result<Account, OrderError>>;

    /// Orders a certificate for a new key. The gateways answer the challenge.
    fn order(
        &self,
        host: &HostName,
        account: &Account,
        authority: &Authority,
    ) -> BoxFuture<'static, Result<Issued, OrderError>>;
}

/// Failure to open a secret. The messages never contain a secret's value.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SecretError {
    /// The secret is missing, revoked or not allowed for this use. The failure persists until a
    /// person acts.
    #[error(transparent)]
    Refused(#[from] Rejection),
    /// The secret could not be read from state or Vault. The failure may be temporary.
    #[error("failed to read secret `{name}`: {why}")]
    Unavailable { name: SecretName, why: String },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proposal_is_repeated_unless_the_rules_or_the_server_end_it() {
        let of_rules = |rejection| ProposeError::Rejected(rejection).retryable();
        assert!(of_rules(Rejection::ClockUnsteady) && !of_rules(Rejection::IdempotencyKeyReused));
        assert!(
            [ProposeError::NoLeader, ProposeError::Busy, ProposeError::TimedOut]
                .iter()
                .all(ProposeError::retryable)
        );
        assert!(!ProposeError::Stopped("its disk is full".into()).retryable());
    }
}
