//! The record of the servers. Knows nothing of whether they run.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    digest::Digest,
    ids::ServerName,
    tables::{Key, ReadTables, Record, Table, TablesError},
};

/// The feature levels at which a program can be a server, both included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureLevels {
    pub min: u32,
    pub max: u32,
}

impl FeatureLevels {
    /// Those of this program.
    pub const SUPPORTED: Self = Self { min: 1, max: 1 };

    /// Whether `level` is one of them.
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
    /// Unique among the members. Also the name of the runner beside it.
    pub name: ServerName,
    /// HOST:PORT at which clients reach its API.
    pub api_address: String,
    /// HOST:PORT at which other servers reach it.
    pub peer_address: String,
    /// Version of its program.
    pub version: String,
    pub feature_levels: FeatureLevels,
}

/// Stage of a server's membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServerState {
    /// Receives the log, and does not count for the majority.
    Learner,
    /// Counts for the majority. Recorded after Raft has made it so.
    Voter,
    /// To be taken out of Raft. Its record goes after that.
    Leaving,
}

impl ServerState {
    /// The stable name, as the API and events have it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Learner => "learner",
            Self::Voter => "voter",
            Self::Leaving => "leaving",
        }
    }
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    pub info: ServerInfo,
    pub state: ServerState,
    /// Whether its chain of events was found to differ from that of the others. Never cleared.
    pub has_diverged: bool,
    /// Hash of its public key. None from its founding until it first runs.
    pub key: Option<Digest>,
    /// Whether it stepped aside for a full disk and has not returned.
    pub is_out_of_space: bool,
}

/// All servers, in one record: they are few, and every rule is about all of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Servers {
    pub members: BTreeMap<u64, Server>,
    /// Id of the next server that joins. Ids never return.
    pub next_id: u64,
    /// No server proposes an action of a higher level.
    pub feature_level: u32,
}

impl Default for Servers {
    fn default() -> Self {
        Self { members: BTreeMap::new(), next_id: Self::FOUNDER, feature_level: 1 }
    }
}

impl Servers {
    /// Id of the server that founds a cluster.
    pub const FOUNDER: u64 = 1;

    /// Reads the record. It has no members before the cluster was founded, and on a joiner that has
    /// received nothing.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn load<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        Ok(tables.get(&Key::all())?.unwrap_or_default())
    }

    /// The id of the member whose public key has the hash `key`.
    pub fn with_key(&self, key: Digest) -> Option<u64> {
        self.members.iter().find(|(_, member)| member.key == Some(key)).map(|(id, _)| *id)
    }

    /// Whether `server` was a member and never will be again. State that lags behind never says so
    /// of one that joined later.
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
