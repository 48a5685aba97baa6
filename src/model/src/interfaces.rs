//! Traits between crates that may not import one another. `main` connects them.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
};

use futures::{Sink, future::BoxFuture, stream::BoxStream};

pub use crate::{build::messages::LogChunk, rollout::QueryError};
use crate::{
    build::messages::{RunnerToServer, ServerToRunner},
    certificate::{Account, Authority, HostName, Issued, OrderError},
    cluster::Epoch,
    command::{Action, Outcome},
    digest::Digest,
    distribution::{FetchTotals, Spread},
    ids::{BuildId, PipelineName, ReceiverName, RolloutId, RunnerName, SecretName},
    notification::{Notification, Topic},
    principal::Principal,
    rejection::Rejection,
    routing::{
        messages::{GatewayHello, GatewayId, GatewayToServer, ServerToGateway},
        traffic::{RecentTotals, SeriesKey, SeriesPoint, TrialKey, TrialTraffic},
    },
    secret::{Purpose, SecretError, SecretValue},
    service_logs::LogRequest,
    wire::{AgentToServer, ServerToAgent},
};

/// A command before a leader gives it a time.
#[derive(Debug, Clone)]
pub struct Proposal {
    pub action: Action,
    pub principal: Principal,
    /// A retry with the same key gets the first answer.
    pub idempotency_key: Option<String>,
    /// Digest of the request that the key stands for: the key with another fingerprint is refused.
    /// None if the key itself is derived from the request.
    pub fingerprint: Option<Digest>,
    /// Leadership of the actor that proposes it. None where no actor does.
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
    /// No server leads at the moment. The command may have been applied: propose it again with the
    /// same idempotency key.
    #[error("no server leads at the moment")]
    NoLeader,
    /// Too many commands are waiting. Nothing changed.
    #[error("too many commands are waiting; try again in a moment")]
    Busy,
    /// The command was not applied in time and may still be. Propose it again with the same
    /// idempotency key.
    #[error("the command was not applied in time; it may yet be")]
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
    /// The name under which state keeps its cursor.
    fn name(&self) -> &ReceiverName;

    /// The topics that it asks for.
    fn topics(&self) -> &BTreeSet<Topic>;

    /// Tries once, for a bounded time. The error is for the log, and holds no secret.
    fn deliver(&self, notification: &Notification) -> BoxFuture<'static, Result<(), String>>;
}

/// Proposes commands: the server's own Raft node, or a client of one.
pub trait Proposer: Send + Sync {
    /// Proposes a command, waits until a majority has it and it is applied, and returns its
    /// outcome. Bounds the wait itself, with [`ProposeError::TimedOut`].
    fn propose(&self, proposal: Proposal) -> BoxFuture<'_, Result<Outcome, ProposeError>>;
}

/// Opens secrets for the servers' own use.
pub trait SecretSource: Send + Sync {
    /// Returns the current value if the secret's scope allows `purpose`. Bounds its wait. Cheap
    /// enough for each use: keep no copy.
    fn open<'s>(
        &'s self,
        name: &'s SecretName,
        purpose: Purpose,
    ) -> BoxFuture<'s, Result<SecretValue, SecretError>>;
}

/// The frames of a session. Whoever holds them reads and writes the connection itself, so that a
/// frame wakes one task and is queued nowhere.
pub struct Link<In, Out> {
    /// Frames from the agent or gateway, until the connection ends.
    pub incoming: BoxStream<'static, In>,
    pub outgoing: Outgoing<Out>,
}

/// Frames to an agent or gateway. What is fed leaves with the next flush.
pub type Outgoing<Out> = Pin<Box<dyn Sink<Out, Error = LinkClosed> + Send>>;

/// The connection of a session takes no more frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the connection takes no more frames")]
pub struct LinkClosed;

/// Serves the sessions that `http` accepts. The connection is closed when the session has ended.
pub trait SessionSink: Send + Sync {
    /// False once this server has not reached the majority for longer than elections take. Sessions
    /// and streams must end then, so that their clients look for another server.
    fn may_serve(&self) -> bool;

    /// Serves an agent's session until it ends.
    fn agent<'s>(&'s self, link: &'s mut Link<AgentToServer, ServerToAgent>) -> BoxFuture<'s, ()>;

    /// Sends `request` to the agent of `target`. Returns false where it has no session here, or has
    /// not taken earlier requests.
    fn request_logs(&self, target: u32, request: LogRequest) -> bool;

    /// Serves the session of the runner whose token has `name`, until it ends.
    fn runner<'s>(
        &'s self,
        name: RunnerName,
        link: &'s mut Link<RunnerToServer, ServerToRunner>,
    ) -> BoxFuture<'s, ()>;

    /// The runners that are connected to any server and accept work.
    fn available_runners(&self) -> BTreeSet<RunnerName>;

    /// The requests of the last minute at the gateways of all servers that answer: of `pipeline`,
    /// or of all pipelines. Bounds its wait.
    fn recent_traffic(&self, pipeline: Option<PipelineName>) -> BoxFuture<'_, RecentTotals>;

    /// What the gateways of all servers that answer have measured in one round of analysis. Bounds
    /// its wait.
    fn trial_traffic(&self, key: TrialKey) -> BoxFuture<'_, TrialTraffic>;

    /// The assessments that the leader has made in a running bake, oldest first. Empty if it does
    /// not answer. Bounds its wait.
    fn bake_series(&self, key: SeriesKey) -> BoxFuture<'_, Vec<SeriesPoint>>;

    /// How far the artifact of `rollout` has spread, by all servers that answer; without one, those
    /// of the newest rollouts. Bounds its wait.
    fn spreads(&self, rollout: Option<RolloutId>) -> BoxFuture<'_, BTreeMap<RolloutId, Spread>>;

    /// The figures of the fetches of this server's agents.
    fn fetch_totals(&self) -> FetchTotals;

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
    /// Streams the log from byte `start` on until the attempt ends. None if it cannot be read now.
    fn follow(
        &self,
        build: BuildId,
        attempt: u32,
        start: u64,
    ) -> Option<BoxStream<'static, LogChunk>>;
}

/// Makes the requests of HTTP and Prometheus gates. Each call bounds its own time and the size of
/// the answer.
pub trait GateClient: Send + Sync {
    /// Sends `GET path` for `host` to an instance. Succeeds with a status from 200 to 399; the
    /// error says in a few words what came instead.
    fn check(
        &self,
        instance: std::net::SocketAddr,
        host: &str,
        path: &str,
    ) -> BoxFuture<'static, Result<(), String>>;

    /// Evaluates a PromQL query that must give one number, `ago` before the present.
    fn query(
        &self,
        query: &str,
        ago: crate::units::Millis,
    ) -> BoxFuture<'static, Result<f64, QueryError>>;
}

/// Speaks ACME with authorities. Each call ends within a few minutes.
pub trait CertificateOrders: Send + Sync {
    /// Makes an account, and agrees to the authority's terms.
    fn register(&self, authority: &Authority) -> BoxFuture<'static, Result<Account, OrderError>>;

    /// Orders a certificate for a new key. The gateways answer the challenge.
    fn order(
        &self,
        host: &HostName,
        account: &Account,
        authority: &Authority,
    ) -> BoxFuture<'static, Result<Issued, OrderError>>;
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
