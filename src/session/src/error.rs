//! The reasons why a session ended or never began, with hints on how to fix them.

use std::{error::Error, io};

use serde::Deserialize;
use tokio_tungstenite::tungstenite::{
    self,
    http::{HeaderMap, StatusCode, header::RETRY_AFTER},
};

use swell_system::error_chain::chain;
use swell_values::{principal::Role, units::Millis};
use swell_wire::protocol::{PROTOCOL_VERSION, Refusal};

/// Why a session could not be opened, or ended.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The address or the token cannot be used.
    #[error("failed to ask server {server} for a session: {reason}; correct --server or the token")]
    Configured { server: String, reason: String },
    /// Neither the configuration nor the identity names a server.
    #[error("no server is known; name one with --server, such as 10.0.0.1:7400")]
    NoServers,
    /// The server is not on loopback, so the token would be sent to another machine.
    #[error(
        "{server} is not on loopback, and a machine's token works only over loopback; \
         use --join instead (`swell cluster token` prints a join token)"
    )]
    NotLocal { server: String },
    /// The server does not accept the token.
    #[error(
        "server {server} refused the token ({status}); it may have expired or be revoked (`swell audit` says which); renew it, or give this {role} its own: `swell token create NAME --role {role}`"
    )]
    Token { server: String, status: StatusCode, role: Role },
    /// The server does not accept the key of a machine that joined, or its join token.
    #[error("server {server} refused this machine: {reason}")]
    Refused { server: String, reason: String },
    /// The certificate of the server is not from this machine's cluster.
    #[error(
        "{server} has no certificate of this machine's cluster, so it belongs to another cluster; check the address and the join token"
    )]
    Foreign { server: String },
    /// An HTTP request outside the session got no answer, or failed temporarily.
    #[error("server {server} is unavailable: {reason}")]
    Unavailable { server: String, reason: String },
    /// The address answered with an unexpected HTTP status, so it may not be a server of the
    /// cluster.
    #[error(
        "server {server} answered {status} instead of opening a session; check that it is a server of the cluster"
    )]
    Status { server: String, status: StatusCode },
    /// The connection failed or broke.
    #[error("session with server {server} broke: {source}")]
    Broken { server: String, source: Box<tungstenite::Error> },
    /// The server or the network took too long.
    #[error("session with server {server} ended: {action} took too long")]
    TimedOut {
        server: String,
        /// The action that timed out, such as `connecting`.
        action: &'static str,
    },
    /// The server ended the session.
    #[error("server {server} ended the session")]
    Closed { server: String },
    /// A message could not be written or read, or came at the wrong time.
    #[error(
        "failed to understand a message of server {server}: {reason}; a server accepts its own version and the previous one, so upgrade the older of the two"
    )]
    Message { server: String, reason: String },
    /// The server is overloaded or shutting down.
    #[error(
        "server {server} is overloaded or shutting down, and asks for a retry after {retry_after}"
    )]
    Busy { server: String, retry_after: Millis },
}

impl SessionError {
    /// A message that cannot be understood.
    pub fn message(server: &str, reason: String) -> Self {
        Self::Message { server: server.to_owned(), reason }
    }

    pub(crate) fn timed_out(server: &str, action: &'static str) -> Self {
        Self::TimedOut { server: server.to_owned(), action }
    }

    pub(crate) fn broken(server: &str, source: tungstenite::Error) -> Self {
        let server = server.to_owned();
        match source {
            // Replace the error of rustls, whose message only points to its manual.
            tungstenite::Error::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Self::Closed { server }
            }
            source => Self::Broken { server, source: Box::new(source) },
        }
    }

    pub(crate) fn of_handshake(server: &str, error: io::Error) -> Self {
        if is_foreign(&error) {
            Self::Foreign { server: server.to_owned() }
        } else {
            Self::broken(server, error.into())
        }
    }

    pub(crate) fn of_request(server: &str, error: reqwest::Error) -> Self {
        let server = server.to_owned();
        if is_foreign(&error) {
            Self::Foreign { server }
        } else {
            Self::Unavailable { server, reason: chain(&error.without_url()) }
        }
    }

    /// Converts an error response to a machine that authenticated with its key.
    pub(crate) fn of_answer(server: &str, status: StatusCode, body: &[u8]) -> Self {
        let server = server.to_owned();
        let problem = serde_json::from_slice::<Problem>(body).ok();
        let may_pass =
            status.is_server_error() || problem.as_ref().is_some_and(|problem| problem.retryable);
        let reason = problem.map_or_else(
            || status.to_string(),
            |Problem { code, detail, hint, .. }| format!("{detail} ({code}); {hint}"),
        );
        if may_pass {
            Self::Unavailable { server, reason }
        } else {
            Self::Refused { server, reason }
        }
    }

    /// Picks the more informative of two servers' errors. An answer from the cluster ranks highest,
    /// then a failure to reach it, then an unrelated host at a former address.
    pub(crate) fn or(self, earlier: Option<Self>) -> Self {
        let rank = |error: &Self| match error {
            Self::Busy { .. } => 3,
            Self::Token { .. } | Self::Refused { .. } => 2,
            error => u8::from(!error.needs_change()),
        };
        earlier.filter(|earlier| rank(earlier) > rank(&self)).unwrap_or(self)
    }

    /// Converts a failed WebSocket upgrade with `server`. `token_role` is the role of the token
    /// that was used, or `None` if a key was used.
    pub(crate) fn connecting(
        server: &str,
        token_role: Option<Role>,
        error: tungstenite::Error,
    ) -> Self {
        let tungstenite::Error::Http(response) = &error else { return Self::broken(server, error) };
        let status = response.status();
        let asked = retry_after(response.headers());
        let server = server.to_owned();
        match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => match token_role {
                Some(role) => Self::Token { server, status, role },
                None => {
                    Self::of_answer(&server, status, response.body().as_deref().unwrap_or_default())
                }
            },
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS
                if let Some(retry_after) = asked =>
            {
                Self::Busy { server, retry_after }
            }
            // A server without a leader answers this way, for example.
            status if status.is_server_error() => Self::Broken { server, source: Box::new(error) },
            status => Self::Status { server, status },
        }
    }

    /// Whether a person must change something before another try can succeed.
    pub fn needs_change(&self) -> bool {
        matches!(
            self,
            Self::Configured { .. }
                | Self::Token { .. }
                | Self::Refused { .. }
                | Self::Foreign { .. }
                | Self::Status { .. }
        )
    }
}

#[derive(Deserialize)]
struct Problem {
    code: String,
    detail: String,
    hint: String,
    retryable: bool,
}

fn is_foreign(error: &(dyn Error + 'static)) -> bool {
    // Unwrap an `io::Error` explicitly, because its `source` skips the error that it wraps.
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(inner) => is_foreign(inner),
        None => {
            matches!(error.downcast_ref(), Some(rustls::Error::InvalidCertificate(_)))
                || error.source().is_some_and(is_foreign)
        }
    }
}

/// Parses `Retry-After` as seconds. A date is ignored.
fn retry_after(headers: &HeaderMap) -> Option<Millis> {
    headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok().map(Millis::from_secs)
}

/// Describes why a server refused the hello of a `client`, such as `agent`, and how to resolve it.
pub fn refusal_text(refusal: &Refusal, client: &str) -> String {
    match refusal {
        Refusal::NameInUse { by } => {
            format!("another {client} at {by} has the same name; rename one of the two")
        }
        Refusal::AddressInUse { by } => {
            format!(
                "{by} has the same address and ports; give this {client} a different address or different ports"
            )
        }
        Refusal::Version { server } => format!(
            "it speaks version {server} of the session protocol and this {client} version {PROTOCOL_VERSION}; upgrade the older of the two"
        ),
        Refusal::AheadOfCluster { following, cluster } => format!(
            "the cluster's state version is {cluster}, but this {client} has already seen \
             {following}, so the cluster was restored from a backup, was recreated, or is \
             a different cluster; if it is the right one, run `swell cluster recover` \
             there"
        ),
        Refusal::Rejected { code, reason } => {
            format!("{reason} ({code}); correct the {client}'s configuration and restart it")
        }
    }
}
