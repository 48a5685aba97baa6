//! The record of the cluster's servers. It describes membership, not whether a server is running.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_values::{digest::Digest, event_seq::EventSeq, ids::ServerName};
use utoipa::ToSchema;

use crate::tables::{Key, ReadTables, Record, Table, TablesError};

/// The inclusive range of feature levels at which a version of the program can run as a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureLevels {
    pub min: u32,
    pub max: u32,
}

impl FeatureLevels {
    /// The levels that this version supports. The state of version 0.1.0 is at level 1, until
    /// `upgrade` converts it.
    pub const SUPPORTED: Self = Self { min: 2, max: 2 };

    /// Whether `level` is within the range.
    pub fn contains(self, level: u32) -> bool {
        (self.min..=self.max).contains(&level)
    }
}

impl fmt::Display for FeatureLevels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max {
            write!(f, "{}", self.min)
        } else {
            write!(f, "{} to {}", self.min, self.max)
        }
    }
}

/// The facts that a server states about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerInfo {
    /// The server's name, which is unique among the members. The runner that runs alongside the
    /// server has the same name.
    pub name: ServerName,
    /// HOST:PORT at which clients reach the server's API.
    pub api_address: String,
    /// HOST:PORT at which other servers reach this server.
    pub peer_address: String,
    /// The version of the program that the server runs.
    pub version: String,
    pub feature_levels: FeatureLevels,
}

/// Stage of a server's membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum ServerState {
    /// Receives the log, and does not count for the majority.
    Learner,
    /// Counts toward the majority. This state is recorded after Raft has promoted the server.
    Voter,
    /// Is about to be removed from Raft. The server's record is deleted afterward.
    Leaving,
}

impl ServerState {
    /// The stable name, as used in the API and in events.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    pub info: ServerInfo,
    pub state: ServerState,
    /// Whether the server's event chain was found to differ from that of the other servers. This
    /// flag is never cleared.
    pub has_diverged: bool,
    /// Hash of the server's public key. None for a founding server until it first runs.
    pub key: Option<Digest>,
    /// Whether the server went out of service because its disk was full, and has not returned yet.
    pub is_out_of_space: bool,
}

/// All servers in a single record. There are only a few, and every rule concerns all of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Servers {
    pub members: BTreeMap<u64, Server>,
    /// Id of the next server that joins. Ids are never reused.
    pub next_id: u64,
    /// The cluster's feature level. No server proposes an action that needs a higher level.
    pub feature_level: u32,
    /// The last event that the rules of version 0.1.0 appended, if the state was converted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub converted_after: Option<EventSeq>,
}

impl Default for Servers {
    fn default() -> Self {
        Self {
            members: BTreeMap::new(),
            next_id: Self::FOUNDER,
            feature_level: FeatureLevels::SUPPORTED.min,
            converted_after: None,
        }
    }
}

impl Servers {
    /// Id of the server that founds a cluster.
    pub const FOUNDER: u64 = 1;

    /// Reads the record. It has no members before the cluster is founded, or on a joining server
    /// that has not received any state yet.
    pub fn load<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        Ok(tables.get(&Key::all())?.unwrap_or_default())
    }

    /// The id of the member whose public key has the hash `key`.
    pub fn with_key(&self, key: Digest) -> Option<u64> {
        self.members.iter().find(|(_, member)| member.key == Some(key)).map(|(id, _)| *id)
    }

    /// Whether `server` was a member and has been removed permanently. Stale state never reports
    /// this for a server that joined later.
    pub fn is_removed(&self, server: u64) -> bool {
        server < self.next_id && !self.members.contains_key(&server)
    }

    /// The ids of the members in `state`.
    pub fn in_state(&self, state: ServerState) -> BTreeSet<u64> {
        self.members.iter().filter(|(_, server)| server.state == state).map(|(id, _)| *id).collect()
    }

    /// The addresses that clients should know.
    pub fn api_addresses(&self) -> Vec<String> {
        let staying = self.members.values().filter(|server| server.state != ServerState::Leaving);
        staying.map(|server| server.info.api_address.clone()).collect()
    }
}

impl Record for Servers {
    const TABLE: Table = Table::Servers;

    fn key(&self) -> Key {
        Key::all()
    }
}
