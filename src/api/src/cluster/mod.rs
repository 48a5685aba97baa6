//! The API's views of the cluster as a whole: its state, readiness, authority, keys and backups.

mod condition;
mod destination;
pub mod members;
pub mod overview;
pub mod why;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

pub use self::{
    condition::{ConditionView, ConditionsView},
    destination::{DestinationView, SetDestination},
};

/// State of the cluster as this server sees it.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ClusterView {
    /// Id of the server that answered.
    pub server: u64,
    /// Id of the leader, if this server knows one.
    pub leader: Option<u64>,
    /// Raft term that this server knows; it grows with each election.
    pub term: u64,
    /// Last log index that this server has applied.
    pub applied: Option<u64>,
    /// Last log index that this server has accepted. It may not be on disk yet.
    pub last_log: Option<u64>,
    /// Last log index in this server's newest snapshot.
    pub snapshot: Option<u64>,
    /// Size of the Raft log on disk.
    pub log_bytes: u64,
    /// Size of the state on disk.
    pub state_bytes: u64,
    /// Size of the snapshots on disk.
    pub snapshot_bytes: u64,
    /// Why this server stopped taking part in the cluster. Null unless it has stopped.
    pub stopped: Option<String>,
    /// Generation of the cluster. It increases with each restore or recovery, so that agents and
    /// gateways accept the restored state.
    pub generation: u64,
    /// Number of the current leader's period in office.
    pub epoch: u64,
    /// Sequence number of the newest event.
    pub last_event: String,
    /// Hash over all events. It is equal on servers with the same applied index.
    pub event_head: String,
    /// Number of events since the cluster was created.
    pub events: u64,
    /// Number of targets in the fleet.
    pub targets: u32,
    /// Number of connected agents.
    pub targets_connected: u64,
    /// Number of registered runners.
    pub runners: u64,
    /// Earliest upcoming expiry among the tokens of agents, runners and gateways.
    pub machine_token_expires_at: Option<u64>,
    /// Version of this server.
    pub version: String,
}

/// Readiness of this server.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ReadyView {
    /// Whether all checks passed.
    pub ready: bool,
    /// Results of the checks. Present only if the request has `verbose`.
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
    /// Result of the check in one line.
    pub detail: String,
}

/// The certificate authority (CA) that signs the certificates of all machines.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct AuthorityView {
    /// Number of the CA. It starts at 1 and increases with each rotation.
    pub number: u64,
    /// SHA-256 of the CA's public key, by which clients recognize the cluster.
    pub hash: String,
    /// The CA's certificate as PEM, for curl, git and browsers.
    pub certificate: String,
    /// Time at which the CA was created.
    pub created_at: u64,
    /// Names of the servers that did not confirm a rotation, by id. Present only in the response to
    /// a rotation. These servers may still accept log entries from anyone who has the previous CA's
    /// key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed_servers: Option<BTreeMap<u64, String>>,
}

/// State of the cluster's backups.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BackupStatusView {
    /// Time at which the newest backup was finished.
    pub created_at: Option<u64>,
    /// Number of objects that are missing from the newest backup because no server could deliver
    /// them.
    pub missing_objects: u64,
    /// Last time at which the seal key was exported, alone or in a backup.
    pub seal_key_exported_at: Option<u64>,
    /// The place that receives backups and snapshots. Null if the cluster has none.
    pub destination: Option<DestinationView>,
}

/// The key with which the cluster signs provenance.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SigningKeyView {
    /// SHA-256 of the public key, as it appears in the `keyid` of signatures.
    pub id: String,
    /// The public Ed25519 key, as PEM.
    pub public_key: String,
}

/// A segment of the event log's hash chain, recomputed from the stored events.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ChainView {
    /// Number of events in the segment. 0 if there are no further events.
    pub events: usize,
    /// Last event of the segment. Pass it as `after` to get the next segment.
    pub up_to: String,
    /// Hash from which the segment continues. It must equal `head` of the previous segment, or be
    /// all zeros for the first one.
    pub previous: String,
    /// Hash after the last event. Null if the chain is broken.
    pub head: Option<String>,
    /// First event whose hash does not link to the event before it.
    pub broken_at: Option<String>,
}

/// Range of events to verify.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ChainQuery {
    /// Begins after this event, such as `120.3`. Default: begins with the oldest event.
    #[param(pattern = r"^[0-9]{1,19}\.[0-9]{1,9}$")]
    pub after: Option<String>,
    /// Ends with this event at the latest.
    #[param(pattern = r"^[0-9]{1,19}\.[0-9]{1,9}$")]
    pub up_to: Option<String>,
}

/// Request for a backup.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewBackup {
    /// 1 to 16 public keys in the format of age, each beginning with `age1pq1`. The secret key of
    /// any of them decrypts the backup.
    pub recipients: Vec<String>,
}

/// Key that encrypts the secrets in the cluster's state.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct SealKeyView {
    /// Content of the file `identity/seal.key` in a server's data directory.
    pub seal_key: String,
}

/// Level of detail of the response.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ReadyQuery {
    /// If set to any value, the response lists each check.
    pub verbose: Option<String>,
}
