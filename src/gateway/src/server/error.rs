//! The errors that keep a gateway from starting.

use std::{io, net::SocketAddr};

/// Why a gateway did not start.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// An address could not be bound.
    #[error(
        "failed to listen on {address}: {source}; stop the program that uses it, or choose another with `--listen`"
    )]
    Listen { address: SocketAddr, source: io::Error },
    /// The configuration cannot be used.
    #[error("the gateway's configuration cannot be used: {0}")]
    Configured(String),
    /// The threads that forward requests could not be started.
    #[error("failed to start the gateway's threads: {0}; raise the limits on tasks and open files")]
    Threads(io::Error),
}
