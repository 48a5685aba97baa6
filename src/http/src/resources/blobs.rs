//! `/v1/blobs`: the output of failed instances, uploaded by agents and addressed by digest.

use axum::RequestExt as _;
use axum::{
    Json,
    body::Bytes,
    extract::{DefaultBodyLimit, Request, State},
    response::Response,
};
use hyper::{HeaderMap, Method, StatusCode};

use super::artifacts::serve;
use crate::{app::App, input::At, problem::Problem};
use swell_api::build::release::BlobView;
use swell_artifacts::store::{StoreError, read_small, stream_of};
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

/// Downloads a blob.
#[utoipa::path(
    get, path = "/v1/blobs/{digest}", operation_id = "getBlob", tag = "artifacts",
    params(("digest" = String, Path)),
    responses((status = OK, content_type = "application/octet-stream")),
)]
pub async fn get(
    State(app): State<App>,
    At(digest): At<Digest>,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    // Read the whole blob before responding, because a power failure may have damaged data that was
    // not synced.
    match read_small(&*app.content, digest, BLOB_BYTES_MAX as u64).await {
        Ok(_) => Ok(serve(&app, digest, &method, &headers).await),
        Err(StoreError::NotFound(_) | StoreError::TooLarge(_) | StoreError::Mismatch { .. }) => {
            Err(Problem::new(
                StatusCode::NOT_FOUND,
                "no_content",
                format!("there is no blob {digest}"),
                "artifacts are served under `/v1/artifacts`",
            ))
        }
        Err(error) => Err(error.into()),
    }
}
