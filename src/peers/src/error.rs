//! Failures of a request to another server.

/// Why a request to another server has no answer.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PeerError {
    /// No connection could be opened, so nothing was sent.
    #[error("failed to connect to server {server}: {cause}")]
    Unreachable { server: u64, cause: String },
    /// The other server does not accept this server's certificate or version.
    #[error("server {server} refuses this server: {reason}")]
    Refused { server: u64, reason: String },
    /// The other server is starting or stopping, and has no handler for the method.
    #[error("server {server} does not answer `{method}`")]
    Unsupported { server: u64, method: &'static str },
    #[error("server {server} did not answer `{method}` in time")]
    TimedOut { server: u64, method: &'static str },
    #[error("the request to server {server} failed: {cause}")]
    Broken { server: u64, cause: String },
}
