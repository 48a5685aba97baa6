//! Git as a server: repositories whose refs are state and whose objects are bundles in the content
//! store. The git command speaks the protocol; this drives it. Must not know of builds, actors or
//! the HTTP framework.
//!
//! - `hosted`: the repositories that clients fetch from and push to; `cgi`: git's HTTP back end
//! - `places`, `least_rate`: how many requests a client may have, and how slow it may be
//! - `cache`: who may change a repository on this server's disk; `stale_caches`: removes those of
//!   repositories that are gone
//! - `housekeeping`: keeps small what pushes leave on the disk
//! - `pre_receive`: the hook that asks whether a push is accepted
//! - `sink`: the [`PushSink`] that decides, and keeps what was pushed
//! - `raft_sink`: the [`PushSink`] of a server
//! - `commits`: resolves refs to commits

mod cache;
mod cgi;
mod commits;
mod hosted;
mod housekeeping;
mod least_rate;
mod places;
mod pre_receive;
mod raft_sink;
mod sink;
mod stale_caches;

pub use cgi::GitBody;
pub use commits::{Commits, FoundCommit, ResolveError};
pub use hosted::{Access, HostedRepositories};
pub use raft_sink::RaftPushSink;
pub use sink::{PushRequest, PushSink, RepositoryState, SinkError, UPDATES_MAX};
pub use stale_caches::remove_stale_caches;
pub use swell_git::{CommitFiles, CommitSummary};

#[cfg(test)]
mod tests;
