//! Failures of a node as a whole.

use std::path::PathBuf;

use swell_storage::StorageError;

/// Why a node cannot start or continue.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The node's data directory cannot be read or written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The node's data directory was emptied, or replaced by an older copy.
    #[error(
        "the log in {log} lacks entries that server {server} has acknowledged, so the server cannot remain a member: the log was emptied or replaced by \
         an older copy; run `swell cluster remove {server}` on another server, move this data directory aside, and join again with --join",
        log = log.display()
    )]
    Outdated { server: u64, log: PathBuf },
    /// The data directory must first go through [`crate::upgrade`].
    #[error("the data directory has the state of version 0.1.0; `swell server` converts it")]
    Unconverted,
    /// The node's options contradict each other.
    #[error("failed to start a node with these options: {0}")]
    Options(String),
    /// Consensus does not start, or has stopped.
    #[error("this server has stopped: {0}")]
    Stopped(String),
}

impl Error {
    pub(crate) fn stopped(why: impl ToString) -> Self {
        Self::Stopped(why.to_string())
    }
}
