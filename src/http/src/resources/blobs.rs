//! `/v1/blobs`: the output of failed instances, uploaded by agents and addressed by digest.

use axum::RequestExt as _;
use axum::{
    Json,
    body::Bytes,
    extract::{DefaultBodyLimit, Request, State},
    response::Response,
};
use hyper::{HeaderMap, Method, StatusCode};

use super::{artifacts::serve, targets};
use crate::{
    app::App,
    auth::rights::CallerRights,
    input::{At, Params},
    problem::Problem,
};
use swell_api::build::release::{BlobQuery, BlobView};
use swell_artifacts::store::{StoreError, read_small, stream_of};
use swell_raft::View;
use swell_records::{
    fleet::{TargetByName, observation::TargetFailure},
    rollout::Rollout,
    tables::{ReadTables as _, key},
};
use swell_rules::authorization::access::{Permission, Resource, Rights};
use swell_values::digest::Digest;

/// The largest blob, in bytes.
pub const BLOB_BYTES_MAX: usize = 64 << 10;

/// Stores 1 byte to 64 KiB of output.
#[utoipa::path(
    post, path = "/v1/blobs", operation_id = "createBlob", tag = "artifacts",
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = CREATED, body = BlobView)),
)]
pub async fn create(
    State(app): State<App>,
    mut request: Request,
) -> Result<(StatusCode, Json<BlobView>), Problem> {
    DefaultBodyLimit::max(BLOB_BYTES_MAX).apply(&mut request);
    let bytes: Bytes = request.extract().await.map_err(|_| {
        let detail = format!("the blob exceeds {BLOB_BYTES_MAX} bytes");
        Problem::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "too_large",
            detail,
            "send the end of the output",
        )
    })?;

    if bytes.is_empty() {
        return Err(Problem::invalid("the blob is empty", "send at least one byte"));
    }
    let stored = app.content.put_unsynced(stream_of(bytes)).await?;
    Ok((
        StatusCode::CREATED,
        Json(BlobView { digest: stored.digest.to_string(), size_bytes: stored.size }),
    ))
}

/// Downloads the output of a failed instance.
#[utoipa::path(
    get, path = "/v1/blobs/{digest}", operation_id = "getBlob", tag = "artifacts",
    params(("digest" = String, Path), BlobQuery),
    responses((status = OK, content_type = "application/octet-stream")),
)]
pub async fn get(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    At(digest): At<Digest>,
    Params(query): Params<BlobQuery>,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    if !app.read(move |view| may_read(view, &rights, &query, digest)).await? {
        return Err(no_blob(digest));
    }

    // Read the whole blob before responding, because a power failure may have damaged data that was
    // not synced.
    match read_small(&*app.content, digest, BLOB_BYTES_MAX as u64).await {
        Ok(_) => Ok(serve(&app, digest, &method, &headers).await),
        Err(StoreError::NotFound(_) | StoreError::TooLarge(_) | StoreError::Mismatch { .. }) => {
            Err(no_blob(digest))
        }
        Err(error) => Err(error.into()),
    }
}

/// Knowing a digest is not enough, because the content store holds the objects of all teams.
fn may_read(
    view: &View,
    rights: &Rights,
    query: &BlobQuery,
    digest: Digest,
) -> Result<bool, Problem> {
    let has_blob = |failure: &TargetFailure| failure.output_blob == Some(digest);
    let mut deployments = Vec::new();

    if let Some(id) = query.rollout
        && let Some(rollout) = Rollout::load(view, id)?
        && rollout.failures.iter().any(|failed| has_blob(&failed.failure))
    {
        deployments.push(Resource::deployment(&rollout.environment, &rollout.pipeline));
    }
    if let Some(name) = &query.target
        && let Some(target) = view.get::<TargetByName>(&key(name.as_str()))?
    {
        let chunk = targets::visible_chunk(view, rights, target.index)?;
        for seen in targets::observations(view, chunk, target.index)? {
            if seen.report.failure.as_ref().is_some_and(has_blob) {
                deployments
                    .push(Resource::deployment(&seen.report.environment, &seen.report.pipeline));
            }
        }
    }

    for deployment in &deployments {
        if rights.allows(view, Permission::ReadOutput, deployment)? {
            return Ok(true);
        }
    }
    Ok(rights.is_administrator())
}

fn no_blob(digest: Digest) -> Problem {
    let hint = "add the failure's `rollout` or `target`; artifacts are under `/v1/artifacts`";
    Problem::new(StatusCode::NOT_FOUND, "no_content", format!("there is no blob {digest}"), hint)
}
