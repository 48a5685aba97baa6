//! The API's views of the cluster as a whole: its state, readiness, authority, keys and backups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// State of the cluster as this server sees it.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ClusterView {
    /// Number of the server that answers.
    pub server: u64,
    /// Number of the leader, if this server knows one.
    pub leader: Option<u64>,
    /// Raft term that this server knows; it grows with each election.
    pub term: u64,
    /// Last log index that this server has applied.
    pub applied: Option<u64>,
    /// Last log index that this server has accepted. It may not be on disk yet.
    pub last_log: Option<u64>,
    /// Last log index in this server's newest snapshot.
    pub snapshot: Option<u64>,
    /// Size of the log's files.
    pub log_bytes: u64,
    /// Size of the state's files.
    pub state_bytes: u64,
    /// Size of the snapshots' files.
    pub snapshot_bytes: u64,
    /// Why this server stopped taking part, if it did.
    pub stopped: Option<String>,
    /// Grows with each restore or recovery, so that agents and gateways accept its state again.
    pub generation: u64,
    /// Number of the current leadership.
    pub epoch: u64,
    /// Sequence number of the newest event.
    pub last_event: String,
    /// Hash over all events; equal on servers with the same applied index.
    pub event_head: String,
    /// Number of events since the cluster was created.
    pub events: u64,
    /// Number of targets in the fleet.
    pub targets: u32,
    /// Number of connected agents.
    pub targets_connected: u64,
    /// Number of registered runners.
    pub runners: u64,
    /// Next time at which the token of an agent, runner or gateway expires.
    pub machine_token_expires_at: Option<u64>,
    /// Version of this server.
    pub version: String,
}

/// Readiness of this server.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ReadyView {
    /// Whether all checks passed.
    pub ready: bool,
    /// Results of the checks, with `verbose`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<CheckView>,
}

/// Result of one check.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct CheckView {
    /// Name of the check.
    pub name: String,
    /// Whether the check passed.
    pub ok: bool,
    /// Finding of the check in one line.
    pub detail: String,
}

/// The certificate authority (CA) that signs the certificates of all machines.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct AuthorityView {
    /// One more than the number of rotations.
    pub number: u64,
    /// SHA-256 of its public key, by which clients recognize the cluster.
    pub hash: String,
    /// Its certificate as PEM, for curl, git and browsers.
    pub certificate: String,
    /// Time of its creation.
    pub created_at: u64,
    /// Only in the answer to a rotation: the names of the servers that did not confirm it, by id.
    /// They may still take entries from whoever has the former CA's key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed_servers: Option<BTreeMap<u64, String>>,
}

/// State of the cluster's backups.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BackupStatusView {
    /// Time at which the newest backup was finished.
    pub created_at: Option<u64>,
    /// Number of objects that the newest backup lacks, since no server could deliver them.
    pub missing_objects: u64,
    /// Last time at which the seal key was exported, alone or in a backup.
    pub seal_key_exported_at: Option<u64>,
}

/// The key with which the cluster signs provenance.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SigningKeyView {
    /// SHA-256 of the public key, as `keyid` of signatures has it.
    pub id: String,
    /// The public Ed25519 key, as PEM.
    pub public_key: String,
}

/// Part of the chain of events, hashed anew from what is stored.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ChainView {
    /// Number of events in the part; 0 where none follows.
    pub events: usize,
    /// Last event of the part, and `after` of the next one.
    pub up_to: String,
    /// Hash from which the part continues. It must be `head` of the part before, or zeros at the
    /// beginning.
    pub previous: String,
    /// Hash after the last event. Null if the chain is broken.
    pub head: Option<String>,
    /// First event that does not follow the one before it.
    pub broken_at: Option<String>,
}
