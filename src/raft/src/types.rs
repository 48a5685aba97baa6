//! Configures openraft with this program's types for commands, answers and nodes.

use std::{fmt, sync::Arc};

use openraft::type_config::alias;
use serde::{Deserialize, Serialize};

use swell_records::{
    command::{Command, Outcome},
    rejection::Rejection,
};
use swell_storage::checkpoint::SnapshotDir;

/// Identifies an entry, so that the server that proposed it can recognize it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ticket {
    /// A random number for each start of a node.
    pub run: u64,
    pub number: u64,
}

/// The payload of one log entry: a group of commands that are applied in order, each succeeding or
/// failing on its own. Cheap to clone.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Commands {
    pub ticket: Ticket,
    pub commands: Arc<Vec<Command>>,
}

impl Commands {
    /// Whether the commands were proposed by a server other than the leader that stamped them with
    /// its time.
    pub fn is_forwarded(&self) -> bool {
        self.commands.first().is_none_or(|command| command.monotonic.run != self.ticket.run)
    }
}

impl fmt::Debug for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands", self.commands.len())
    }
}

impl fmt::Display for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The answers to the commands of an entry, in their order.
pub type Answers = Vec<Result<Outcome, Rejection>>;

openraft::declare_raft_types!(
    /// The types that this program gives to openraft.
    pub Types:
        D = Commands,
        R = (),
        NodeId = u64,
        Node = openraft::BasicNode,
        // One leader for each term, as in the Raft paper, so that a term alone is a fencing token.
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
);

pub type LogId = alias::LogIdOf<Types>;
pub type Metrics = openraft::RaftMetrics<Types>;
pub type Vote = alias::VoteOf<Types>;
pub type Entry = alias::EntryOf<Types>;
pub type Membership = alias::StoredMembershipOf<Types>;
pub type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub type Snapshot = alias::SnapshotOf<Types, SnapshotDir>;
