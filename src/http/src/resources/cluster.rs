//! `/v1/cluster` and `/v1/whoami`: the state of the cluster, and the identity of the caller.

use axum::{Json, extract::State};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{app::App, authentication::token_of, caller::Caller, problem::Problem};
use swell_model::{
    build::Runner,
    cluster::Cluster,
    fleet::connected,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan},
    token::next_machine_expiry,
    units::Timestamp,
};
use swell_system::clock::unix_ms;

/// State of the cluster as this server sees it.
#[derive(Debug, Serialize, ToSchema)]
pub struct ClusterView {
    /// Number of the server that answers.
    server: u64,
    /// Number of the leader, if this server knows one.
    leader: Option<u64>,
    /// Raft term that this server knows; it grows with each election.
    term: u64,
    /// Last log index that this server has applied.
    applied: Option<u64>,
    /// Last log index that this server has accepted. It may not be on disk yet.
    last_log: Option<u64>,
    /// Last log index in this server's newest snapshot.
    snapshot: Option<u64>,
    /// Size of the log's files.
    log_bytes: u64,
    /// Size of the state's files.
    state_bytes: u64,
    /// Size of the snapshots' files.
    snapshot_bytes: u64,
    /// Why this server stopped taking part, if it did.
    stopped: Option<String>,
    /// Grows with each restore or recovery, so that agents and gateways obey the cluster again.
    generation: u64,
    /// Number of the current leadership.
    epoch: u64,
    /// Sequence number of the newest event.
    last_event: String,
    /// Hash over all events; equal on servers with the same applied index.
    event_head: String,
    /// Number of events since the cluster was created.
    events: u64,
    /// Number of targets in the fleet.
    targets: u32,
    /// Number of connected agents.
    targets_connected: u64,
    /// Number of registered runners.
    runners: u64,
    /// Next time at which the token of an agent, runner or gateway expires.
    machine_token_expires_at: Option<u64>,
    /// Version of this server.
    version: String,
}

/// Shows the state of the cluster.
#[utoipa::path(
    get, path = "/v1/cluster", operation_id = "getCluster", tag = "cluster",
    responses((status = OK, body = ClusterView)),
)]
pub async fn get(State(app): State<App>) -> Result<Json<ClusterView>, Problem> {
    let node = app.node.clone();
    app.read(move |view| {
        let status = node.status();
        let cluster = Cluster::load(view)?;
        Ok(Json(ClusterView {
            server: status.node_id,
            leader: status.leader,
            term: status.term,
            applied: status.applied,
            last_log: status.last_log,
            snapshot: status.snapshot,
            log_bytes: status.log_bytes,
            state_bytes: status.state_bytes,
            snapshot_bytes: status.snapshot_bytes,
            stopped: status.stopped,
            generation: cluster.generation,
            epoch: cluster.epoch.0,
            last_event: cluster.last_event.to_string(),
            event_head: cluster.event_head.to_string(),
            events: cluster.event_count,
            targets: cluster.target_count,
            targets_connected: connected(view)?.len(),
            runners: view.scan::<Runner>(&Scan::all(), SCAN_RECORDS_MAX)?.len() as u64,
            machine_token_expires_at: next_machine_expiry(view, Timestamp(unix_ms()))?.map(|at| at.0),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }))
    })
    .await
}

/// Identity that a token proves.
#[derive(Debug, Serialize, ToSchema)]
pub struct WhoamiView {
    /// Role of the token.
    role: String,
    /// Name of the person or machine that the token was created for.
    name: String,
    /// Id of the token.
    token_id: String,
    /// Time at which the token expires.
    expires_at: u64,
}

/// Shows the identity that the token proves.
#[utoipa::path(
    get, path = "/v1/whoami", operation_id = "getIdentity", tag = "cluster",
    responses((status = OK, body = WhoamiView)),
)]
pub async fn whoami(State(app): State<App>, Caller(caller): Caller) -> Result<Json<WhoamiView>, Problem> {
    let token = token_of(&app, &caller)?;
    let (token_id, expires_at) = (token.id().to_string(), token.expires_at.0);
    Ok(Json(WhoamiView { role: caller.role.to_string(), name: caller.name, token_id, expires_at }))
}
