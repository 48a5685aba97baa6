//! `/livez`, `/readyz`, `/metrics`: endpoints for load balancers and monitoring.

use axum::{Json, extract::State, response::IntoResponse};
use hyper::{StatusCode, header::CONTENT_TYPE};

use crate::{app::App, auth::rights::CallerRights, input::Params, problem::Problem, scrape};
use swell_api::cluster::{CheckView, ReadyQuery, ReadyView};
use swell_artifacts::store::{Level, Usage};
use swell_records::server::{ServerState, Servers};
use swell_values::units::ByteSize;

/// Responds as long as the process is alive.
#[utoipa::path(get, path = "/livez", operation_id = "getLiveness", tag = "health", responses((status = OK, body = String)))]
pub async fn live() -> &'static str {
    "alive\n"
}

/// Shows whether this server is ready: it knows a leader, takes part in the cluster, and its
/// content store answers.
#[utoipa::path(
    get, path = "/readyz", operation_id = "getReadiness", tag = "health",
    params(ReadyQuery),
    responses((status = OK, body = ReadyView), (status = SERVICE_UNAVAILABLE, body = ReadyView)),
)]
pub async fn ready(
    State(app): State<App>,
    Params(query): Params<ReadyQuery>,
) -> Result<impl IntoResponse, Problem> {
    let node = app.node.clone();
    let status = app.read(move |_| Ok(node.status())).await?;
    let usage = app.content.usage().await;
    let check =
        |name: &str, ok: bool, detail: String| CheckView { name: name.to_owned(), ok, detail };

    // Raft keeps reporting the last leader until a new one is elected.
    let leader = if *app.node.in_touch().borrow() { status.leader } else { None };
    let mut checks = vec![
        check(
            "leader",
            leader.is_some(),
            leader.map_or("none".to_owned(), |leader| format!("server {leader}")),
        ),
        check(
            "raft",
            status.stopped.is_none(),
            status.stopped.unwrap_or_else(|| "running".to_owned()),
        ),
        check("content", usage.is_ok(), usage.map_or_else(|error| error.to_string(), free_space)),
    ];

    if let Some(peers) = app.node.peers() {
        let state =
            Servers::load(&app.node.view())?.members.get(&peers.id()).map(|server| server.state);
        checks.push(check(
            "member",
            state == Some(ServerState::Voter),
            state.map_or("joining", ServerState::name).to_owned(),
        ));
    }

    let ready = checks.iter().all(|check| check.ok);
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let checks = if query.verbose.is_some() { checks } else { Vec::new() };
    Ok((status, Json(ReadyView { ready, checks })))
}

fn free_space(usage: Usage) -> String {
    let free = format!("{} free of {}", ByteSize(usage.free_bytes), ByteSize(usage.capacity_bytes));
    match usage.level {
        Level::Normal => free,
        Level::Low => format!("{free}: running low"),
        Level::High => format!("{free}: too little for builds"),
    }
}

/// Returns metrics for Prometheus (text format 0.0.4). Conditions, builds and rollouts are counted
/// only if the caller may read them.
#[utoipa::path(
    get, path = "/metrics", operation_id = "getMetrics", tag = "health",
    responses((status = OK, body = String, content_type = "text/plain")),
)]
pub async fn figures(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
) -> Result<impl IntoResponse, Problem> {
    let text = scrape::text(&app, rights).await?;
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text))
}
