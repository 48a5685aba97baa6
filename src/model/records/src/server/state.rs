//! The record of the cluster's servers. It describes membership, not whether a server is running.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_values::{digest::Digest, event_seq::EventSeq, ids::ServerName};
use utoipa::ToSchema;

use crate::tables::{Key, ReadTables, Record, Table, TablesError};

/// The format of the state that this version reads and writes. Version 0.1.0 had format 1, and
/// 0.2.0 had format 2. Every release that changes a rule raises it, so that its servers convert the
/// state together.
pub const STATE_FORMAT: u32 = 3;

/// Encodes a format as version 0.2.0 did, which had a range in its place. Either version can then
/// read a request to join from the other, and refuse it with the reason.
mod as_range {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Range {
        min: u32,
        max: u32,
    }

    #[allow(clippy::trivially_copy_pass_by_ref)] // serde dictates the signature
    pub(super) fn serialize<S: Serializer>(format: &u32, to: S) -> Result<S::Ok, S::Error> {
        Range { min: *format, max: *format }.serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
        Ok(Range::deserialize(from)?.max)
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
    /// The [`STATE_FORMAT`] of that program.
    #[serde(rename = "feature_levels", with = "as_range")]
    pub format: u32,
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
    /// The format of the whole state. It is below [`STATE_FORMAT`] until the state is converted.
    #[serde(rename = "feature_level")]
    pub format: u32,
    /// The last event before the conversion to `format`, if the state was converted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub converted_after: Option<EventSeq>,
}

impl Default for Servers {
    fn default() -> Self {
        Self {
            members: BTreeMap::new(),
            next_id: Self::FOUNDER,
            format: STATE_FORMAT,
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
