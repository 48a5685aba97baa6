//! Git as a server. The refs of a hosted repository are part of the cluster's state, and its
//! objects are bundles in the content store. This crate drives the git command, which speaks the
//! protocol. It must not depend on builds, actors or the HTTP framework.
//!
//! - `hosted`: the repositories that clients fetch from and push to
//! - `cgi`: runs git's HTTP back end
//! - `places`, `least_rate`: limit a client's concurrent requests, and how slow it may be
//! - `cache`: the locks of a repository's cache on this server's disk
//! - `stale_caches`: removes the caches of repositories that no longer exist
//! - `housekeeping`: compacts what pushes leave on the disk
//! - `pre_receive`: the hook that asks whether a push is accepted
//! - `preamble`, `side_band`: whether a pusher wants to follow the build, and the way to tell of it
//! - `sink`: the [`PushSink`] trait, which accepts or refuses pushes and stores them
//! - `raft_sink`: the [`PushSink`] of a server
//! - `commits`: resolves refs to commits

mod cache;
mod cgi;
mod commits;
mod hosted;
mod housekeeping;
mod least_rate;
mod next_steps;
mod places;
mod pre_receive;
mod preamble;
mod raft_sink;
mod side_band;
mod sink;
mod stale_caches;

pub use cgi::GitBody;
pub use commits::{Commits, FoundCommit, ResolveError};
pub use hosted::{Access, HostedRepositories};
pub use next_steps::Builders;
pub use raft_sink::RaftPushSink;
pub use side_band::{PushedRef, with_messages};
pub use sink::{PushRequest, PushSink, RepositoryState, SinkError, UPDATES_MAX};
pub use stale_caches::remove_stale_caches;
pub use swell_git::{CommitFiles, CommitSummary};

#[cfg(test)]
mod tests;
