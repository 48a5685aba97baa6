//! The signed provenance of releases, and the key that verifies it. Servers write and sign it;
//! runners have no key.

use axum::{Json, extract::State};
use hyper::StatusCode;
use serde_json::Value;

use super::releases;
use crate::{
    app::{App, existing},
    input::At,
    problem::Problem,
};
use swell_api::cluster::SigningKeyView;
use swell_artifacts::{
    manifest::Manifest,
    store::{read_small, stream_of},
};
use swell_records::{
    build::{Build, provenance::Provenance},
    pipeline::Pipeline,
    tables::key,
};
use swell_security::provenance::{ENVELOPE_BYTES_MAX, SigningKey};
use swell_system::clock::unix_ms;
use swell_values::{digest::Digest, ids::ReleaseId, subject::Subject};

/// Shows the public key that verifies provenance.
#[utoipa::path(
    get, path = "/v1/cluster/signing-key", operation_id = "getSigningKey", tag = "cluster",
    responses((status = OK, body = SigningKeyView)),
)]
pub async fn public_key(State(app): State<App>) -> Result<Json<SigningKeyView>, Problem> {
    let missing = || {
        Problem::new(
            StatusCode::NOT_FOUND,
            "not_found",
            "this server has no seal key",
            "use another server",
        )
    };
    let signer = signing_key(&app)?.ok_or_else(missing)?;
    Ok(Json(SigningKeyView { id: signer.id().to_string(), public_key: signer.public_pem() }))
}

/// Downloads the provenance of a release's artifact: a DSSE envelope with a SLSA v1 statement.
#[utoipa::path(
    get, path = "/v1/releases/{id}/provenance", operation_id = "getProvenance", tag = "releases",
    params(("id" = String, Path)), responses((status = OK, body = Object)),
)]
pub async fn get(State(app): State<App>, At(id): At<ReleaseId>) -> Result<Json<Value>, Problem> {
    let digest = app.read_here(|view| releases::of(view, &id))?.provenance.ok_or_else(|| {
        let detail = format!("{id} has no provenance: its artifact was built elsewhere");
        Problem::new(
            StatusCode::NOT_FOUND,
            "no_provenance",
            detail,
            "build its commit here with `swell build --again`",
        )
    })?;
    serde_json::from_slice(&read_small(&*app.content, digest, ENVELOPE_BYTES_MAX).await?)
        .map(Json)
        .map_err(Problem::internal)
}

/// Signs and stores the provenance of the live attempt of `build`, which ran the pipeline file
/// `file`. A fork's commit never gets provenance.
pub(super) async fn store(
    app: &App,
    build: &Build,
    manifest: &Manifest,
    file: &str,
) -> Result<Option<Digest>, Problem> {
    let Some(signer) = signing_key(app)? else { return Ok(None) };
    let Some(attempt) = build.live_attempt() else { return Ok(None) };
    if build.is_of_fork() {
        return Ok(None);
    }

    let name = &build.pipeline;
    let pipeline: Pipeline = app.read_here(|view| {
        existing(view, &key(name.as_str()), || Subject::Pipeline(name.clone()))
    })?;
    let time = |ms: u64| {
        jiff::Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default().to_string()
    };

    let provenance = Provenance {
        artifact: manifest.digest,
        pipeline: &pipeline,
        build,
        attempt,
        file: Digest::of(file.as_bytes()),
        host: manifest.host_fingerprint.as_deref(),
        cluster: signer.id(),
        times: [attempt.assigned_at.0, unix_ms()].map(time),
    };
    let envelope = signer.sign(provenance.statement().to_string().as_bytes());
    Ok(Some(app.content.put(stream_of(envelope), None).await?.digest))
}

fn signing_key(app: &App) -> Result<Option<SigningKey>, Problem> {
    app.options
        .identity
        .as_ref()
        .map(|server| SigningKey::of(&server.seal_key))
        .transpose()
        .map_err(Problem::internal)
}
