//! What can go wrong between the generator and a server.

use std::{io, net::SocketAddr, time::Duration};

/// Why a simulated client could not do its work.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The server could not be reached.
    #[error("failed to connect to {server}: {source}; is the server running?")]
    Connect {
        /// Address of the server.
        server: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A session could not be opened or ended.
    #[error(transparent)]
    Session(#[from] swell_session::SessionError),
    /// An agent could not join.
    #[error(transparent)]
    Join(#[from] swell_session::JoinError),
    /// The server closed the connection.
    #[error("{server} closed the connection")]
    Closed {
        /// Address of the server.
        server: SocketAddr,
    },
    /// The server neither sent nor accepted data for too long.
    #[error("{doing} took longer than {limit:?}")]
    TimedOut {
        /// The operation that timed out.
        doing: String,
        /// Time that was allowed.
        limit: Duration,
    },
    /// A message of another protocol, or an answer that is not JSON.
    #[error(
        "failed to parse a message from {server}: {what}; build generator and server from the same commit"
    )]
    Message {
        /// Address of the server.
        server: SocketAddr,
        /// What the parser or the protocol expected and did not find.
        what: String,
    },
    /// An HTTP request failed on the way.
    #[error("request to {server} failed: {source}")]
    Http {
        /// Address of the server.
        server: SocketAddr,
        /// The error of the HTTP library.
        source: hyper::Error,
    },
    /// The server refused a request.
    #[error("{method} {path} was refused with {status}: {answer}")]
    Refused {
        /// Method of the request.
        method: String,
        /// Path of the request.
        path: String,
        /// Status of the answer.
        status: u16,
        /// Body of the answer.
        answer: String,
    },
    /// A token or path that no HTTP header or request can hold.
    #[error("failed to make a request: {0}; correct the token or the path")]
    Request(String),
    /// The limit on open files is too low for this many connections.
    #[error(
        "{wanted} open files are needed and {hard} are allowed; raise the hard limit with `ulimit -Hn {wanted}`"
    )]
    OpenFiles {
        /// Descriptors needed.
        wanted: u64,
        /// The hard limit of this process.
        hard: u64,
    },
    /// A limit of this process could not be read or set.
    #[error("failed to raise the limit of open files: {0}")]
    Limit(#[source] nix::Error),
}
