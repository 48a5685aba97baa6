//! `/v1/cluster` and `/v1/whoami`: the state of the cluster, and the identity of the caller.

use axum::{Json, extract::State};

use crate::{
    app::App, auth::caller::Caller, enforcement::authentication::token_of, problem::Problem,
};
use swell_api::{access::token::WhoamiView, cluster::ClusterView, open::Open};
use swell_records::{
    build::Runner,
    cluster::Cluster,
    fleet::{RegisteredGateway, TargetByName, connected, connected_of},
    person::Person,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, key},
    token::next_machine_expiry,
};
use swell_rules::authorization::access::Rights;
use swell_system::clock::unix_ms;
use swell_values::{
    principal::{Principal, Role},
    units::Timestamp,
};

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
            machine_token_expires_at: next_machine_expiry(view, Timestamp(unix_ms()))?
                .map(|at| at.0),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }))
    })
    .await
}

/// Shows the identity of the caller's token.
#[utoipa::path(
    get, path = "/v1/whoami", operation_id = "getIdentity", tag = "cluster",
    responses((status = OK, body = WhoamiView)),
)]
pub async fn whoami(
    State(app): State<App>,
    Caller(caller): Caller,
) -> Result<Json<WhoamiView>, Problem> {
    let token = token_of(&app, &caller)?;
    let token_id = token.id().to_string();
    let expires_at = token.expires_at.0;

    let connected = is_connected(&app, &caller).await?;

    let view = app.node.view();
    let person = if caller.role.is_person() { Person::get(&view, &caller.name)? } else { None };
    let groups = person.map(|person| Vec::from_iter(person.groups));
    let grants = Rights::load(&view, &caller)?.grants().iter().cloned().map(Into::into).collect();
    Ok(Json(WhoamiView {
        role: Open::Known(caller.role),
        name: caller.name,
        token_id,
        expires_at,
        groups,
        grants,
        connected,
    }))
}

/// Whether the cluster has a session of the machine `caller`. None if the caller is no machine.
async fn is_connected(app: &App, caller: &Principal) -> Result<Option<bool>, Problem> {
    let name = caller.name.clone();
    let is_connected = match caller.role {
        Role::Runner => app.sessions.available_runners().iter().any(|one| one.as_str() == name),
        Role::Agent => app.read_here(|view| {
            let Some(TargetByName { index, .. }) = view.get(&key(name.as_str()))? else {
                return Ok(false);
            };
            Ok(connected_of(view, &[index].into())?.contains(index))
        })?,
        Role::Gateway => {
            let connected = app.sessions.connected_gateways();
            let gateways: Vec<RegisteredGateway> =
                app.read(|view| Ok(view.scan(&Scan::all(), SCAN_RECORDS_MAX)?)).await?;
            gateways.iter().any(|one| one.name == name && connected.contains(&one.id))
        }
        _ => return Ok(None),
    };
    Ok(Some(is_connected))
}
