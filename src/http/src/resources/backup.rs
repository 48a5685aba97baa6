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
use swell_api::cluster::{BackupStatusView, NewBackup, SealKeyView};
use swell_backup::{BackupError, Backups, Recipients};
use swell_records::{backup::BackupStatus, restore::RestoreAction};

/// Shows when the cluster was last backed up.
#[utoipa::path(
    get, path = "/v1/backup", operation_id = "getBackupStatus", tag = "cluster",
    responses((status = OK, body = BackupStatusView)),
)]
pub async fn status(State(app): State<App>) -> Result<Json<BackupStatusView>, Problem> {
    let status = app.read_latest(|view| Ok(BackupStatus::load(view)?)).await?;
    Ok(Json(BackupStatusView {
        created_at: status.created_at.map(|at| at.0),
        missing_objects: status.missing_objects,
        seal_key_exported_at: status.seal_key_exported_at.map(|at| at.0),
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
    app.backups
        .as_ref()
        .ok_or_else(|| Problem::unprocessable("this server has no seal key", "ask another server"))
}

fn problem(error: BackupError) -> Problem {
    match error {
        BackupError::Propose(error) => error.into(),
        BackupError::Recipients(_) => {
            Problem::unprocessable(error.to_string(), "send public keys, never a recovery key")
        }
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
