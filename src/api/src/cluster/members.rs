//! The API's view of the cluster's servers: the health of each, and advice on fixing problems.

use serde::{Deserialize, Serialize};
use swell_records::server::ServerState;
use swell_values::ids::ServerName;
use utoipa::{IntoParams, ToSchema};

use crate::open::Open;

/// Servers of the cluster, as seen by the server that answered.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MembersView {
    /// All members, by id.
    pub servers: Vec<MemberView>,
    /// Number of additional voters that can fail without losing the majority. Null if the healthy
    /// voters are already no majority.
    pub failure_tolerance: Option<usize>,
    /// Recommended next step for the cluster as a whole, if there is one.
    pub advice: Option<String>,
}

/// Server of the cluster.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MemberView {
    /// Id of the server. Ids are never reused.
    pub id: u64,
    /// Name of the server.
    pub name: String,
    /// Role of the server in elections.
    #[schema(value_type = ServerState)]
    pub state: Open<ServerState>,
    /// Address at which clients reach the server.
    pub api_address: String,
    /// Address at which other servers reach this server.
    pub peer_address: String,
    /// Version of the server's program.
    pub version: String,
    /// Last log index that the server has applied. Null if it does not answer.
    pub applied: Option<u64>,
    /// Whether the server answers, follows a leader and has caught up.
    pub healthy: bool,
    /// Why the server is not healthy.
    pub problem: Option<String>,
    /// Advice on fixing `problem`.
    pub hint: Option<String>,
    /// The server's part of the content store. Null if the server does not answer.
    pub content: Option<MemberContentView>,
}

/// Part of the content store on one server.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MemberContentView {
    /// `disks`, or the address of a bucket. It must be the same on all servers.
    pub store: String,
    /// Free space on the server's disk.
    pub free_bytes: u64,
    /// How full the disk is: `normal`, `low-water` or `high-water`.
    pub level: String,
    /// Number of this server's objects that lack a replica on another server. Null until they have
    /// been counted.
    pub missing_replicas: Option<u64>,
}

/// Conditions of a server's removal.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ServerRemovalQuery {
    /// Removes the server even if the remaining ones would have no majority, or would lack content
    /// or events that only it has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// Progress of a server's removal.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ServerRemovalView {
    /// Whether the server is already removed. If not, the leader continues the removal.
    pub removed: bool,
}

/// Request to transfer leadership.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// Name or id of the new leader. Default: any other healthy voter.
    #[schema(value_type = Option<String>)]
    pub to: Option<ServerName>,
}

/// Result of a transfer of leadership.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TransferView {
    /// Id of the server that leads now.
    pub leader: u64,
}
