//! Decides the next step that brings Raft's membership in line with state. Each step is derived
//! from the current membership and state rather than from earlier steps, so any leader can take it.

use std::collections::{BTreeMap, BTreeSet};

use swell_records::server::{Server, ServerAction, ServerState, Servers};

use super::majority::successor;

/// The current members according to Raft.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftMembers {
    pub leader: u64,
    /// Peer addresses of voters and learners.
    pub addresses: BTreeMap<u64, String>,
    pub voters: BTreeSet<u64>,
}

/// A change to Raft's membership, or a command that records such a change in state.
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
    /// Transfers leadership to this server, because the leader is leaving or has diverged.
    TransferLeadership(u64),
    Record(ServerAction),
}

/// Whether [`next_step`] depends on the servers' health. Finding out their health requires a
/// request to every server.
pub fn needs_health(servers: &Servers, leader: u64) -> bool {
    servers.members.iter().any(|(id, server)| {
        server.state != ServerState::Voter || (*id == leader && server.has_diverged)
    })
}

/// Returns the next step, if any. Steps that strengthen the majority come first. Only healthy
/// learners are promoted, and healthy voters are removed last.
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
