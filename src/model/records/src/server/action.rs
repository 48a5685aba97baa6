//! The commands on servers. Joining is not among them: a server joins through the identity command
//! that records its key.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_values::event_seq::EventSeq;

use super::ServerInfo;

/// Actions on the servers of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ServerAction {
    /// Makes `server` the only member, and a voter. Emits `server.removed` for each other member,
    /// and `server.joined`. Proposed without a network, when a cluster is founded, restored or
    /// recovered. Rejected for an id that was removed.
    Found { server: u64, info: Box<ServerInfo> },
    /// Records a server's current addresses and program version, and emits `server.edited` for each
    /// change. Emits `server.returned` if the server was out of disk space. Proposed by that
    /// server.
    Announce { server: u64, info: Box<ServerInfo> },
    /// Records that Raft has made a learner a voter, and emits `server.promoted`. Proposed by the
    /// leader.
    Promote { server: u64 },
    /// Starts the removal of a server, and emits `server.removal-requested`. Proposed by admins.
    /// Rejected for the last voter. Without `force`, also rejected if the `healthy` servers would
    /// not be a majority of the remaining voters.
    Remove { server: u64, healthy: BTreeSet<u64>, force: bool },
    /// Records that a leaving server is no longer a Raft member, and emits `server.removed`.
    /// Proposed by the leader.
    FinishRemoval { server: u64 },
    /// Takes a server with a full disk out of service temporarily, and emits
    /// `server.stepped-aside`. Proposed by another server. Rejected if the other `healthy` servers
    /// are not a majority, unless `has_stopped` says that the server has already stopped.
    StepAside { server: u64, healthy: BTreeSet<u64>, has_stopped: bool },
    /// Records for auditing that `server` was asked to become the leader, and emits
    /// `cluster.transfer-requested`. Proposed by admins.
    RecordTransfer { server: u64 },
    /// Records that the hash of a server's events up to `at` differs from that of the other
    /// servers, and emits `server.diverged`. Proposed by the leader.
    RecordDivergence { server: u64, at: EventSeq },
    /// Does nothing, and nobody proposes it. It exists because a Raft log of 0.2.0 may hold it.
    RaiseFeatureLevel { level: u32 },
}
