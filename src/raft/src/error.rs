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
    #[error("the data directory has the state of version 0.2.0; `swell server` converts it")]
    Unconverted,
    /// The state is older than that of the previous release.
    #[error(
        "this is the state of version 0.1.0, which this version cannot convert; upgrade or restore \
         it with version 0.2.0 first"
    )]
    TooOld,
    /// A later release wrote the state.
    #[error("this is the state of a later version; use that version")]
    TooNew,
    /// These machines have missed the previous upgrade.
    #[error(
        "version 0.1.0 still runs on {0}, which this version would refuse; start this server with \
         version 0.2.0 again, and upgrade or remove those machines first"
    )]
    MachinesTooOld(swell_records::fleet::outdated::MachineSample),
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
