//! The next step that brings the membership of Raft in line with state. Each follows from those two
//! alone, so any leader can take it.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    action::ServerAction,
    majority::successor,
    state::{Server, ServerState, Servers},
};

/// The members as Raft has them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftMembers {
    pub leader: u64,
    /// Peer addresses of voters and learners.
    pub addresses: BTreeMap<u64, String>,
    pub voters: BTreeSet<u64>,
}

/// A change of Raft's membership, or the record of one.
#[derive(Debug, Clone, PartialEq)]
pub enum MembershipStep {
    AddLearner {
        server: u64,
        address: String,
    },
    SetAddress {
        server: u64,
        address: String,
    },
    Promote(u64),
    Remove(u64),
    /// The leader is leaving or has diverged, and this server takes over.
    TransferLeadership(u64),
    Record(ServerAction),
}

/// Whether [`next_step`] depends on health, which takes asking every server.
pub fn needs_health(servers: &Servers, leader: u64) -> bool {
    servers.members.iter().any(|(id, server)| {
        server.state != ServerState::Voter || (*id == leader && server.has_diverged)
    })
}

/// The step that is due. Steps that strengthen the majority come first: only healthy learners are
/// promoted, and healthy voters go last.
pub fn next_step(
    servers: &Servers,
    raft: &RaftMembers,
    healthy: &BTreeSet<u64>,
) -> Option<MembershipStep> {
    if let Some(step) =
        servers.members.iter().find_map(|(id, member)| harmless_step(*id, member, raft, healthy))
    {
        return Some(step);
    }
    let leaving = servers.in_state(ServerState::Leaving);
    if (leaving.contains(&raft.leader) || servers.members.get(&raft.leader)?.has_diverged)
        && let Ok(next) = successor(servers, raft.leader, None, healthy)
    {
        return Some(MembershipStep::TransferLeadership(next));
    }
    leaving
        .into_iter()
        .filter(|id| *id != raft.leader)
        .min_by_key(|id| healthy.contains(id))
        .map(MembershipStep::Remove)
}

fn harmless_step(
    server: u64,
    member: &Server,
    raft: &RaftMembers,
    healthy: &BTreeSet<u64>,
) -> Option<MembershipStep> {
    let address = member.info.peer_address.clone();
    Some(match (member.state, raft.addresses.get(&server)) {
        (ServerState::Leaving, None) => {
            MembershipStep::Record(ServerAction::FinishRemoval { server })
        }
        (_, None) => MembershipStep::AddLearner { server, address },
        (_, Some(known)) if *known != address => MembershipStep::SetAddress { server, address },
        (ServerState::Learner, _) if raft.voters.contains(&server) => {
            MembershipStep::Record(ServerAction::Promote { server })
        }
        (ServerState::Learner, _) if healthy.contains(&server) => MembershipStep::Promote(server),
        _ => return None,
    })
}
