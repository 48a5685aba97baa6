//! The commands on servers. A server joins with the command that gives it its identity.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::state::ServerInfo;
use crate::event::EventSeq;

/// Actions on the servers of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ServerAction {
    /// Makes `server` the only member, and a voter: `server.removed` for each other, and
    /// `server.joined`. Proposed without a network, when a cluster is founded, restored or
    /// recovered. Rejected for an id that was removed.
    Found { server: u64, info: Box<ServerInfo> },
    /// Records other addresses or another program: `server.edited`; and the end of a full disk:
    /// `server.returned`. Proposed by that server.
    Announce { server: u64, info: Box<ServerInfo> },
    /// Records that Raft has made a learner a voter: `server.promoted`. Proposed by the leader.
    Promote { server: u64 },
    /// Begins a removal: `server.removal-requested`. Proposed by admins. Rejected for the last
    /// voter, and without `force` if those that are `healthy` would be no majority of the voters
    /// that stay.
    Remove { server: u64, healthy: BTreeSet<u64>, force: bool },
    /// Records that a leaving server is out of Raft: `server.removed`. Proposed by the leader.
    FinishRemoval { server: u64 },
    /// Lets a server with a full disk rest: `server.stepped-aside`. Proposed by another server.
    /// Unless it `has_stopped` already, rejected if the others that are `healthy` are no majority.
    StepAside { server: u64, healthy: BTreeSet<u64>, has_stopped: bool },
    /// Records for the audit that `server` is asked to lead: `cluster.transfer-requested`. Proposed
    /// by admins.
    RecordTransfer { server: u64 },
    /// Records that the hash of a server's events up to `at` is not that of the others:
    /// `server.diverged`. Proposed by the leader.
    RecordDivergence { server: u64, at: EventSeq },
    /// Allows the actions of `level`: `cluster.feature-level-raised`. Proposed by admins. Rejected
    /// while a member lacks it.
    RaiseFeatureLevel { level: u32 },
}
