//! Why a session ended or never began, with the way out.

use tokio_tungstenite::tungstenite::{
    self,
    http::{HeaderMap, StatusCode, header::RETRY_AFTER},
};

use swell_model::{
    principal::Role,
    units::Millis,
    wire::{PROTOCOL_VERSION, Refusal},
};

/// Why a session could not be opened, or ended.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The address or the token cannot be used.
    #[error("failed to ask server {server} for a session: {reason}; correct --server or the token")]
    Configured { server: String, reason: String },
    /// The server does not accept the token.
    #[error(
        "server {server} refused the token ({status}); it may have expired or be revoked (`swell audit` says which); renew it, or give this {role} its own: `swell token create NAME --role {role}`"
    )]
    Token { server: String, status: StatusCode, role: Role },
    /// Something else answers there.
    #[error("server {server} answered {status} in place of a session; check that it is a server of the cluster")]
    Status { server: String, status: StatusCode },
    /// The connection failed or broke.
    #[error("session with server {server} broke: {source}")]
    Broken { server: String, source: Box<tungstenite::Error> },
    /// The server or the network took too long.
    #[error("session with server {server} ended: {action} took too long")]
    TimedOut {
        server: String,
        /// Such as `connecting`.
        action: &'static str,
    },
    /// The server ended the session.
    #[error("server {server} ended the session")]
    Closed { server: String },
    /// A message could not be written or read, or came at the wrong time.
    #[error("failed to understand a message of server {server}: {reason}; upgrade the older of the two")]
    Message { server: String, reason: String },
    /// The server has no place for the session, or stops.
    #[error("server {server} is overloaded or about to stop and asks to come back after {retry_after}")]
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
        Self::Broken { server: server.to_owned(), source: Box::new(source) }
    }

    /// What became of asking `server` for a WebSocket.
    pub(crate) fn connecting(server: &str, role: Role, error: tungstenite::Error) -> Self {
        let tungstenite::Error::Http(response) = &error else { return Self::broken(server, error) };
        let (status, asked) = (response.status(), retry_after(response.headers()));
        let server = server.to_owned();
        match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Self::Token { server, status, role },
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS if let Some(retry_after) = asked => {
                Self::Busy { server, retry_after }
            }
            // Such as a server without a leader.
            status if status.is_server_error() => Self::Broken { server, source: Box::new(error) },
            status => Self::Status { server, status },
        }
    }

    /// Whether a person must change something before another try can succeed.
    pub fn needs_change(&self) -> bool {
        matches!(self, Self::Configured { .. } | Self::Token { .. } | Self::Status { .. })
    }
}

/// What `Retry-After` says in seconds; a date there counts as nothing.
fn retry_after(headers: &HeaderMap) -> Option<Millis> {
    headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok().map(Millis::from_secs)
}

/// What a server objects to in the hello of this `client`, such as `agent`, and what to do about it.
pub fn refusal_text(refusal: &Refusal, client: &str) -> String {
    match refusal {
        Refusal::NameInUse { by } => format!("another {client} at {by} has its name; rename one of the two"),
        Refusal::AddressInUse { by } => format!("{by} has its address and ports; give this {client} others"),
        Refusal::Version { server } => format!(
            "it speaks version {server} of the session protocol and this {client} version {PROTOCOL_VERSION}; upgrade the older of the two"
        ),
        Refusal::AheadOfCluster { following, cluster } => format!(
            "its state goes to {cluster} and this {client} follows {following}, so the cluster was restored from a backup or founded anew, \
             or is another one; if it is the right one, run `swell cluster new-generation`"
        ),
        Refusal::Rejected { code, reason } => format!("{reason} ({code}); correct the {client}'s configuration and restart it"),
    }
}
