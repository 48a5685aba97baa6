//! Reasons why a change to the servers is refused, each with its code.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_values::ids::ServerName;

use super::ServerState;

/// Reason for which a change of the servers is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerRejection {
    /// No member has this id or name.
    #[error("the cluster has no server {0}")]
    Unknown(String),
    /// A member has this name or peer address.
    #[error("{value} belongs to server {holder}")]
    Taken { value: String, holder: u64 },
    /// The cluster has the maximum number of servers. Each additional server would slow down every
    /// write.
    #[error("the cluster has {0} servers, which is the maximum")]
    TooMany(usize),
    /// One peer address is on loopback and the other is not.
    #[error(
        "a server at {address} and server {other} at {other_address} could not reach each other"
    )]
    Loopback { address: String, other: u64, other_address: String },
    /// The step requires the server to be in a different state.
    #[error("the state of server {server} is {}, not {}", state.name(), needed.name())]
    WrongState { server: u64, state: ServerState, needed: ServerState },
    /// A cluster cannot be without voters.
    #[error("server {0} is the only voter")]
    LastVoter(u64),
    /// Too few of the remaining voters are healthy.
    #[error(
        "without server {server} no majority of {voters} voters would be left; not healthy: {}",
        listed(unhealthy)
    )]
    MajorityAtRisk { server: u64, voters: usize, unhealthy: BTreeSet<u64> },
    /// The requested server is not healthy enough to be the leader.
    #[error("server {0} cannot lead: it is not healthy")]
    CannotLead(u64),
    /// No other voter could lead.
    #[error("no other voter is healthy")]
    NoSuccessor,
    /// The server runs another version than the cluster.
    #[error("server {name} has state format {format}, and the cluster has format {needed}")]
    OtherVersion { name: ServerName, format: u32, needed: u32 },
}

fn listed(servers: &BTreeSet<u64>) -> String {
    servers.iter().map(|server| format!("server {server}")).collect::<Vec<_>>().join(", ")
}

impl ServerRejection {
    /// The stable code, as the API and `--json` print it.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Unknown(_) => "not_found",
            Self::Taken { .. } => "exists",
            Self::TooMany(_) => "too_many_servers",
            Self::Loopback { .. } => "unreachable_address",
            Self::WrongState { .. } => "illegal_transition",
            Self::LastVoter(_) => "last_voter",
            Self::MajorityAtRisk { .. } => "majority_at_risk",
            Self::CannotLead(_) | Self::NoSuccessor => "cannot_lead",
            Self::OtherVersion { .. } => "other_version",
        }
    }
}
