//! `/v1/backup`, `/v1/cluster/seal-key` and `/v1/cluster/resume-access`: everything needed to
//! restore the cluster after its servers are lost.

use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use hyper::{StatusCode, header::CONTENT_TYPE};

use crate::{
    app::App,
    auth::caller::Caller,
    input::{Body, Guards},
    problem::Problem,
};
use swell_api::cluster::{
    BackupStatusView, DestinationView, NewBackup, SealKeyView, SetDestination,
};
use swell_backup::{Address, BackupError, Backups, DestinationAccess, Recipients};
use swell_records::{
    backup::BackupStatus,
    data::{Destination, DestinationAction},
    restore::RestoreAction,
};

/// Shows when the cluster was last backed up, and its destination.
#[utoipa::path(
    get, path = "/v1/backup", operation_id = "getBackupStatus", tag = "cluster",
    responses((status = OK, body = BackupStatusView)),
)]
pub async fn status(State(app): State<App>) -> Result<Json<BackupStatusView>, Problem> {
    let (status, destination) =
        app.read_latest(|view| Ok((BackupStatus::load(view)?, Destination::load(view)?))).await?;
    Ok(Json(BackupStatusView {
        created_at: status.created_at.map(|at| at.0),
        missing_objects: status.missing_objects,
        seal_key_exported_at: status.seal_key_exported_at.map(|at| at.0),
        destination: destination.map(DestinationView::from),
    }))
}

/// Streams an encrypted backup. If the backup fails midway, the connection is aborted.
#[utoipa::path(
    post, path = "/v1/backup", operation_id = "createBackup", tag = "cluster",
    request_body = NewBackup, responses((status = OK, content_type = "application/octet-stream")),
)]
pub async fn create(
    State(app): State<App>,
    Caller(by): Caller,
    Body(request): Body<NewBackup>,
) -> Result<Response, Problem> {
    let recipients = Recipients::parse(&request.recipients).map_err(problem)?;
    let stream = backups(&app)?.stream(recipients, by).await.map_err(problem)?;
    Ok(([(CONTENT_TYPE, "application/octet-stream")], axum::body::Body::from_stream(stream))
        .into_response())
}

/// Names the destination of backups and snapshots, or replaces its settings. The server first
/// writes to it and reads back. A destination of another cluster is refused.
#[utoipa::path(
    post, path = "/v1/backup/destination", operation_id = "setDestination", tag = "cluster",
    request_body = SetDestination, responses((status = OK, body = DestinationView)),
)]
pub async fn set_destination(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<SetDestination>,
) -> Result<Json<DestinationView>, Problem> {
    let SetDestination { location, endpoint, region, credentials, recipients } = wanted;
    let address = Address { location, endpoint, region, credentials: credentials.map(Into::into) };
    let settings = access(&app)?.claim(address, recipients).await.map_err(problem)?;
    app.propose(caller, guards, DestinationAction::Set(Box::new(settings))).await?;
    Ok(Json(destination(&app).await?.into()))
}

/// Ends the copying to the destination. What it holds stays there.
#[utoipa::path(
    delete, path = "/v1/backup/destination", operation_id = "removeDestination", tag = "cluster",
    responses((status = NO_CONTENT)),
)]
pub async fn remove_destination(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
) -> Result<StatusCode, Problem> {
    app.propose(caller, guards, DestinationAction::Remove).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Confirms that the clusters of the other generations are gone. The leader deletes their backups
/// as soon as this generation has everything. Refused while one of them still writes.
#[utoipa::path(
    post, path = "/v1/backup/destination/prune", operation_id = "pruneDestination", tag = "cluster",
    responses((status = OK, body = DestinationView)),
)]
pub async fn prune_destination(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
) -> Result<Json<DestinationView>, Problem> {
    let generations = access(&app)?.abandoned_generations(destination(&app).await?).await;
    let action = DestinationAction::Prune { generations: generations.map_err(problem)? };
    app.propose(caller, guards, action).await?;
    Ok(Json(destination(&app).await?.into()))
}

async fn destination(app: &App) -> Result<Destination, Problem> {
    app.read_latest(|view| Ok(Destination::load(view)?)).await?.ok_or_else(|| {
        let hint = "name one with `swell backup destination set`";
        Problem::unprocessable("the cluster has no destination", hint)
    })
}

/// Reveals the seal key, and records who asked.
#[utoipa::path(
    post, path = "/v1/cluster/seal-key", operation_id = "exportSealKey", tag = "cluster",
    responses((status = OK, body = SealKeyView)),
)]
pub async fn export_seal_key(
    State(app): State<App>,
    Caller(by): Caller,
) -> Result<Json<SealKeyView>, Problem> {
    Ok(Json(SealKeyView { seal_key: backups(&app)?.export_seal_key(by).await.map_err(problem)? }))
}

/// Accepts sign-ins and earlier tokens again after a restore or a recovery.
#[utoipa::path(
    post, path = "/v1/cluster/resume-access", operation_id = "resumeAccess", tag = "cluster",
    responses((status = NO_CONTENT)),
)]
pub async fn resume_access(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
) -> Result<StatusCode, Problem> {
    app.propose(caller, guards, RestoreAction::ResumeAccess).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn backups(app: &App) -> Result<&Backups, Problem> {
    app.backups.as_ref().ok_or_else(no_seal_key)
}

fn access(app: &App) -> Result<&DestinationAccess, Problem> {
    app.destination.as_ref().ok_or_else(no_seal_key)
}

fn no_seal_key() -> Problem {
    Problem::unprocessable("this server has no seal key", "ask another server")
}

fn problem(error: BackupError) -> Problem {
    match error {
        BackupError::Propose(error) => error.into(),
        BackupError::Recipients(_) => {
            Problem::unprocessable(error.to_string(), "send public keys, never a recovery key")
        }
        BackupError::Io(cause) => Problem::unprocessable(
            format!("the destination cannot be used: {cause}"),
            "correct that, and run the command again",
        ),
        BackupError::StillAlive(_) => Problem::unprocessable(
            error.to_string(),
            "if this cluster is a drill, do not prune; otherwise stop the other, and wait a minute",
        ),
        BackupError::Busy => Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "busy",
            error.to_string(),
            "wait, or ask another server",
        )
        .retryable(),
        error => Problem::internal(error),
    }
}
