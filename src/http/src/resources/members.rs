//! The endpoints for servers below `/v1/cluster`: health, removal and leadership.

use std::{sync::Arc, time::Duration};

use axum::{Json, extract::State};
use hyper::StatusCode;

use crate::{
    app::App,
    auth::caller::Caller,
    input::{At, Body, Guards, Params},
    problem::Problem,
};
use swell_api::cluster::members::{
    MemberContentView, MembersView, ServerRemovalQuery, ServerRemovalView, TransferRequest,
    TransferView,
};
use swell_artifacts::store::ServerUsage;
use swell_backup::count_missing_objects;
use swell_records::{
    event::DataKey,
    rejection::Rejection,
    server::{ServerAction, ServerRejection, Servers},
};
use swell_rules::{apply::dry_run, control_plane::server::majority::successor};
use swell_values::{event_seq::EventSeq, ids::ServerName, subject::Subject};
use swell_views::members::members_view;

/// Maximum time that a request waits for a removal to complete.
const REMOVED_WITHIN: Duration = Duration::from_secs(10);

/// Lists the servers with the status that each reports. Works without a leader, and takes two
/// seconds if a server does not respond.
#[utoipa::path(
    get, path = "/v1/cluster/servers", operation_id = "listClusterServers", tag = "cluster",
    responses((status = OK, body = MembersView)),
)]
pub async fn list(State(app): State<App>) -> Result<Json<MembersView>, Problem> {
    let content =
        app.content.usage_by_server().into_iter().map(|(id, ServerUsage { store, usage })| {
            (
                id,
                MemberContentView {
                    store,
                    free_bytes: usage.free_bytes,
                    level: usage.level.name().to_owned(),
                    missing_replicas: usage.missing_replicas,
                },
            )
        });
    let content = content.collect();
    Ok(Json(members_view(&app.node.survey().await?, content)))
}

/// Permanently removes a server, whether or not it is running. Its process exits when it learns of
/// the removal.
#[utoipa::path(
    delete, path = "/v1/cluster/servers/{name}", operation_id = "removeClusterServer", tag = "cluster",
    params(("name" = String, Path, description = "Name or id of the server"), ServerRemovalQuery),
    responses((status = OK, body = ServerRemovalView)),
)]
pub async fn remove(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<ServerName>,
    Params(ServerRemovalQuery { force }): Params<ServerRemovalQuery>,
) -> Result<Json<ServerRemovalView>, Problem> {
    let is_retry = app.remembered(&guards).await?.is_some();
    let found = find(&latest(&app).await?, &name);
    if is_retry {
        return Ok(Json(ServerRemovalView { removed: found.is_err() }));
    }

    let server = found?;
    if !force {
        // Do a dry run first, so that no content is moved for a removal that will be refused.
        let survey = app.node.survey().await?;
        let healthy = survey.healthy();
        let is_healthy = healthy.contains(&server);
        let action = ServerAction::Remove { server, healthy, force };
        dry_run(&app.node.view(), action.into(), caller.0.clone(), None)?;
        if survey.may_have_last_events(server) {
            return Err(events_not_fetched(&name));
        }
        app.content.hand_over(server).await?;
        // The server may have become unreachable just before it was asked to hand over its content.
        if !is_healthy || !app.node.survey().await?.healthy().contains(&server) {
            check_content_is_found(&app, &name).await?;
        }
    }

    let healthy = app.node.survey().await?.healthy();
    app.propose(caller, guards, ServerAction::Remove { server, healthy, force }).await?;
    // A removed server no longer receives the log, so it cannot wait for its own removal.
    let removed = server != app.node.id()
        && tokio::time::timeout(REMOVED_WITHIN, until_removed(&app, server))
            .await
            .unwrap_or(Ok(false))?;
    Ok(Json(ServerRemovalView { removed }))
}

fn events_not_fetched(leaving: &ServerName) -> Problem {
    let detail = format!(
        "server `{leaving}` may have the only copy of earlier events: the servers that stay still fetch them"
    );
    let hint = "keep all servers running and try again in a few minutes; if its disk is lost or damaged, remove it with --force";
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "behind", detail, hint).retryable()
}

/// Checks that all needed content can be found without an unreachable server. That server cannot
/// hand anything over, and may have the only copy of an object.
async fn check_content_is_found(app: &App, silent: &ServerName) -> Result<(), Problem> {
    let content = Arc::clone(&app.content);
    let cause = match app.read_latest(move |view| Ok(count_missing_objects(view, &content))).await?
    {
        Ok(0) => return Ok(()),
        Ok(count) => format!("{count} objects were not found"),
        Err(error) => error.to_string(),
    };
    let detail =
        format!("server `{silent}` may have the only copy of a push or an artifact: {cause}");
    let hint =
        "start it, so that its content is copied; if its disk is lost, remove it with --force";
    Err(Problem::new(StatusCode::CONFLICT, "last_copy", detail, hint))
}

async fn until_removed(app: &App, server: u64) -> Result<bool, Problem> {
    let mut events = app.node.last_event();
    while !Servers::load(&app.node.view())?.is_removed(server) {
        if events.changed().await.is_err() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Hands leadership to a healthy voter.
#[utoipa::path(
    post, path = "/v1/cluster/leader", operation_id = "transferLeadership", tag = "cluster",
    request_body = TransferRequest,
    responses((status = OK, body = TransferView)),
)]
pub async fn transfer(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(request): Body<TransferRequest>,
) -> Result<Json<TransferView>, Problem> {
    let servers = latest(&app).await?;
    let wanted = request.to.map(|name| find(&servers, &name)).transpose()?;
    let healthy = app.node.survey().await?.healthy();
    let before = app.node.leadership().borrow().leader.unwrap_or_default();
    let chosen = successor(&servers, before, wanted, &healthy).map_err(Rejection::from)?;
    let outcome =
        app.propose(caller, guards, ServerAction::RecordTransfer { server: chosen }).await?;

    // A retry completes the first transfer, which may have failed, instead of starting another.
    let leader = if outcome.replayed {
        recorded_successor(&app, outcome.index).await?.or(wanted).unwrap_or(before)
    } else {
        chosen
    };
    app.node.transfer_leadership(leader).await.map_err(|error| {
        let detail = format!("server {leader} did not take over: {error}");
        Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "transfer_failed",
            detail,
            "see `swell cluster status`, and try again",
        )
        .retryable()
    })?;
    Ok(Json(TransferView { leader }))
}

/// Returns the successor that the transfer at log index `index` named, if this server has that
/// event.
async fn recorded_successor(app: &App, index: u64) -> Result<Option<u64>, Problem> {
    let events = app.node.events();
    app.read_latest(move |_| {
        let next_entry = EventSeq { index: index + 1, ordinal: 0 };
        let found = events
            .by_subject(&Subject::Cluster, Some(next_entry), true, 1)
            .map_err(Problem::internal)?;
        let event = found.first().filter(|event| event.seq.index == index);
        Ok(event.and_then(|event| event.data.get(&DataKey::Server)?.parse::<u64>().ok()))
    })
    .await
}

async fn latest(app: &App) -> Result<Servers, Problem> {
    app.read_latest(|view| Ok(Servers::load(view)?)).await
}

fn find(servers: &Servers, name: &ServerName) -> Result<u64, Rejection> {
    let found = servers
        .members
        .iter()
        .find(|(id, server)| server.info.name == *name || name.as_str().parse() == Ok(**id));
    found.map(|(id, _)| *id).ok_or_else(|| ServerRejection::Unknown(name.to_string()).into())
}
