//! `/v1/artifacts`: the output of builds.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::State,
    response::{IntoResponse, Response},
};
use http_body_util::BodyExt as _;
use hyper::{HeaderMap, Method, StatusCode, header::CONTENT_LENGTH};

use crate::{
    app::{Answer, App, existing},
    auth::{caller::Caller, rights::CallerRights},
    enforcement::authentication::token_of,
    input::{At, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::build::release::{ArtifactFilter, ArtifactView, Reader};
use swell_artifacts::{
    lanes::is_early,
    serve::{serve_content, serve_sized},
    store::Stored,
};
use swell_raft::View;
use swell_records::{
    rejection::Rejection,
    release::{Artifact, ArtifactByPipeline},
    tables::{Key, ReadTables, key},
};
use swell_rules::{
    authentication::token::{may_download, may_download_for},
    authorization::access::Rights,
};
use swell_values::{digest::Digest, principal::Role, subject::Subject};
use swell_wire::distribution::ArtifactRef;

/// Number of hexadecimal digits of a digest.
const DIGITS: usize = 64;

/// Lists artifacts by digest.
#[utoipa::path(
    get, path = "/v1/artifacts", operation_id = "listArtifacts", tag = "artifacts",
    params(ArtifactFilter),
    responses((status = OK, body = Page<ArtifactView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<ArtifactFilter>,
) -> Result<Json<Page<ArtifactView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<Digest> = page::cursor(&query.cursor)?;
    let pipeline = query.pipeline;
    let digits = query.prefix.unwrap_or_default();
    if digits.len() >= DIGITS
        || !digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
    {
        let hint = "write the first digits of a digest, in lower case and without `sha256:`";
        return Err(Problem::invalid(
            format!("`prefix` must be the first hexadecimal digits of a digest, not `{digits}`"),
            hint,
        ));
    }

    app.read(move |view| {
        // All digests with the prefix sort directly after the prefix itself.
        let from =
            after.map(|digest| digest.hex()).or((!digits.is_empty()).then(|| digits.clone()));
        let (mut artifacts, mut last) = match rights.listed_pipelines(view, pipeline.as_ref())? {
            Some(pipelines) => {
                let scans = page::scans_of(&pipelines, from.as_deref().map(Into::into));
                let position = |listed: &ArtifactByPipeline| listed.digest;
                let listed = |listed: &ArtifactByPipeline| {
                    view.get::<Artifact>(&key(listed.digest.hex().as_str()))
                };
                let (artifacts, last) = page::collect_merged(view, scans, limit, position, listed)?;
                (artifacts, last.map(|listed: ArtifactByPipeline| listed.digest))
            }
            None => {
                let scan = page::scan(Key::all(), from.map(|from| key(from.as_str())));
                let (artifacts, last) = page::collect(view, scan, limit, |_: &Artifact| true)?;
                (artifacts, last.map(|artifact: Artifact| artifact.digest))
            }
        };

        if let Some(end) =
            artifacts.iter().position(|artifact| !artifact.digest.hex().starts_with(&digits))
        {
            artifacts.truncate(end);
            last = None;
        }
        let items = artifacts.into_iter().map(ArtifactView::from).collect();
        Ok(Json(Page { items, next: last.map(|last| last.to_string()), as_of: view.applied() }))
    })
    .await
}

/// Shows an artifact.
#[utoipa::path(
    get, path = "/v1/artifacts/{digest}", operation_id = "getArtifact", tag = "artifacts",
    params(("digest" = String, Path)),
    responses((status = OK, body = ArtifactView)),
)]
pub async fn get(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    At(digest): At<Digest>,
) -> Result<Answer<ArtifactView>, Problem> {
    app.read(move |view| {
        let artifact = visible(view, &rights, digest)?;
        Ok(Answer::read(view, artifact.into(), None))
    })
    .await
}

/// Downloads an artifact, whole or by range. A request with `Priority: u=7` has the lowest
/// priority, and may be answered with 503.
#[utoipa::path(
    get, path = "/v1/artifacts/{digest}/content", operation_id = "getArtifactContent", tag = "artifacts",
    params(("digest" = String, Path), Reader),
    responses(
        (status = OK, content_type = "application/octet-stream"),
        (status = PARTIAL_CONTENT, content_type = "application/octet-stream"),
    ),
)]
pub async fn content(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    At(digest): At<Digest>,
    Params(reader): Params<Reader>,
    caller: Caller,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    // Only agents count, so that a person's slow download does not delay agents' early fetches.
    let lane = (caller.0.role == Role::Agent).then(|| app.artifact_lanes.enter(is_early(&headers)));
    if let Some(None) = lane {
        let busy = Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "busy",
            "this server is busy with downloads of a higher priority",
            "retry in a moment",
        );
        return Err(busy.retryable());
    }

    let artifact = known(&app, rights, caller, reader, digest).await?;
    let expected = Stored { digest: artifact.digest, size: artifact.size.0 };
    let answer = serve_sized(&*app.content, expected, &headers, &method).await;
    // The closure holds the lane for as long as the body lives.
    let answer =
        answer.map(|body| Body::new(body.map_frame(move |frame| (frame, &lane).0))).into_response();
    if answer.status().is_success() && method == Method::GET {
        let length = answer
            .headers()
            .get(CONTENT_LENGTH)
            .and_then(|length| length.to_str().ok()?.parse().ok());
        app.meters.artifact_served(length.unwrap_or_default());
    }
    Ok(answer)
}

/// Downloads the manifest of an artifact: its pieces and their hashes.
#[utoipa::path(
    get, path = "/v1/artifacts/{digest}/manifest", operation_id = "getArtifactManifest", tag = "artifacts",
    params(("digest" = String, Path), Reader),
    responses((status = OK, content_type = "application/octet-stream")),
)]
pub async fn manifest(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    At(digest): At<Digest>,
    Params(reader): Params<Reader>,
    caller: Caller,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    // A manifest names the pipeline that built these bytes first.
    let subject = Subject::Artifact(digest);
    if caller.0.role.is_person() && !app.read_here(|view| Ok(rights.sees(view, &subject)?))? {
        return Err(Rejection::NotFound(subject).into());
    }

    let artifact = known(&app, rights, caller, reader, digest).await?;
    Ok(serve(&app, artifact.manifest, &method, &headers).await)
}

/// Returns the artifact with this digest, if the caller may download it. An agent that may download
/// an artifact may also download the patches to it. Other objects in the content store have their
/// own endpoints and roles.
async fn known(
    app: &App,
    rights: Arc<Rights>,
    Caller(caller): Caller,
    reader: Reader,
    digest: Digest,
) -> Result<ArtifactRef, Problem> {
    let grant = token_of(app, &caller)?.grant;
    let patch = if caller.role == Role::Agent { app.patches.find(digest) } else { None };
    app.read(move |view| {
        let artifact = if caller.role.is_person() {
            visible(view, &rights, digest)?
        } else {
            stored(view, patch.map_or(digest, |(_, rebuilt)| rebuilt))?
        };
        if patch.is_some() && artifact.deleted_at.is_some() {
            return Err(Rejection::NotFound(Subject::Artifact(digest)).into());
        }
        let (is_allowed, target) = match (&reader.target, reader.peer_key) {
            (Some(name), Some(key)) => {
                (may_download_for(view, &grant, name, key, &artifact)?, name.as_str())
            }
            _ => (may_download(view, &grant, &artifact)?, caller.name.as_str()),
        };
        if is_allowed {
            return Ok(patch.map_or(ArtifactRef::from(&artifact), |(patch, _)| patch));
        }
        let detail = format!("the artifact is not deployed to an environment of target {target}");
        Err(Problem::new(
            StatusCode::FORBIDDEN,
            "forbidden",
            detail,
            "deploy its pipeline there first",
        ))
    })
    .await
}

fn stored(view: &View, digest: Digest) -> Result<Artifact, Problem> {
    existing(view, &key(digest.hex().as_str()), || Subject::Artifact(digest))
}

fn visible(view: &View, rights: &Rights, digest: Digest) -> Result<Artifact, Problem> {
    let artifact = rights.visible_artifact(view, stored(view, digest)?)?;
    artifact.ok_or_else(|| Rejection::NotFound(Subject::Artifact(digest)).into())
}

/// Responds with the content of `digest`.
pub async fn serve(app: &App, digest: Digest, method: &Method, headers: &HeaderMap) -> Response {
    serve_content(&*app.content, digest, headers, method).await.map(Body::new).into_response()
}
