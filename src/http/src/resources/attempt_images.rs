//! `/v1/attempts/{build}/{attempt}/image`: the image that an attempt built from a Dockerfile. Of
//! what the runner claims, only the configuration and the order of the layers are taken as given.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json,
    body::{Body, to_bytes},
    extract::State,
};
use tokio::time::timeout;

use super::attempts::{runner_of, stale};
use crate::{
    app::App,
    auth::caller::Caller,
    input::{At, Guards},
    problem::Problem,
};
use swell_artifacts::{
    image::{describe_layer, from_configuration},
    store::Stored,
};
use swell_pipeline_file::BuiltImage;
use swell_records::build::{Attempt, BuildAction};
use swell_rules::{artifact::image::built::known_layers, build::assignment::assigned_build};
use swell_values::{
    digest::Digest,
    image::{LAYERS_MAX, Layer},
};
use swell_wire::build::{
    assignment::AttemptKey,
    report::{ClaimedLayer, ImageClaim},
};

/// Where the bytes of a claimed layer come from.
enum Origin {
    /// The layer was verified earlier, and the pipeline can read it.
    Known(Layer),
    /// The attempt sent all of the layer's bytes to this server.
    Uploaded(Stored),
}

/// Answers an [`ImageClaim`] with the layers that the runner must upload first. If there are none,
/// verifies and records the image.
pub async fn claim(
    State(app): State<App>,
    caller: Caller,
    At(attempt): At<AttemptKey>,
    body: Body,
) -> Result<Json<Vec<Digest>>, Problem> {
    let runner = runner_of(&caller.0)?;
    let claim = receive(&app, body).await?;

    let name = runner.clone();
    let bases = claim.bases.clone();
    let (build, known) = app
        .read_latest(move |view| {
            let build = assigned_build(view, &name, attempt)?.ok_or_else(|| stale(attempt))?;
            let known = known_layers(view, &build.pipeline, &bases)?;
            Ok((build, known))
        })
        .await?;
    let mut recorded = build.live_attempt().into_iter().flat_map(Attempt::products);
    if recorded
        .any(|(name, built)| name == claim.name && built.configuration == claim.configuration)
    {
        return Ok(Json(Vec::new()));
    }

    let uploaded = app.attempt_uploads.layers(&runner, attempt);
    let mut origins = Vec::new();
    let mut missing = Vec::new();
    for layer in &claim.layers {
        match origin_of(&app, layer.digest, &known, &uploaded).await {
            Some(origin) => origins.push(origin),
            None if missing.contains(&layer.digest) => {}
            None => missing.push(layer.digest),
        }
    }
    if !missing.is_empty() {
        return Ok(Json(missing));
    }

    let name = claim.name.clone();
    let built = Box::new(verify(&app, claim, origins).await?);
    let (build, attempt) = attempt;
    let guards = Guards { idempotency_key: None, fingerprint: None, if_revision: None };
    app.propose(caller, guards, BuildAction::RecordImage { build, attempt, built, name }).await?;
    Ok(Json(Vec::new()))
}

async fn receive(app: &App, body: Body) -> Result<ImageClaim, Problem> {
    let too_large = || {
        let detail = format!(
            "the image's description was cut off, or exceeds {} bytes or {LAYERS_MAX} layers",
            ImageClaim::BYTES_MAX
        );
        Problem::invalid(detail, "use fewer layers, variables or labels")
    };
    let read = timeout(app.options.request_timeout, to_bytes(body, ImageClaim::BYTES_MAX)).await;
    let Ok(Ok(bytes)) = read else { return Err(too_large()) };

    let hint = "upgrade the older of runner and server";
    let claim: ImageClaim = rmp_serde::from_slice(&bytes)
        .map_err(|error| Problem::invalid(format!("failed to parse the image: {error}"), hint))?;
    if claim.layers.len() > LAYERS_MAX { Err(too_large()) } else { Ok(claim) }
}

/// None if the layer must be uploaded. That is also the answer for another team's layer, so a
/// runner does not learn whether it is stored.
async fn origin_of(
    app: &App,
    digest: Digest,
    known: &BTreeMap<Digest, Layer>,
    uploaded: &BTreeMap<Digest, u64>,
) -> Option<Origin> {
    if let Some(size) = uploaded.get(&digest) {
        return Some(Origin::Uploaded(Stored { digest, size: *size }));
    }
    let layer = known.get(&digest)?;
    for object in [layer.digest, layer.manifest] {
        // An error counts as missing, because storing an object again does no harm.
        if !matches!(app.content.lease(object).await, Ok(true)) {
            return None;
        }
    }
    Some(Origin::Known(*layer))
}

/// Reads each new layer, so that no target unpacks other files under its chain id.
async fn verify(app: &App, claim: ImageClaim, origins: Vec<Origin>) -> Result<BuiltImage, Problem> {
    let ImageClaim { configuration, layers: claimed, bases, .. } = claim;
    let mut layers = Vec::new();
    for (ClaimedLayer { diff_id, .. }, origin) in claimed.into_iter().zip(origins) {
        layers.push(match origin {
            Origin::Known(layer) => layer,
            Origin::Uploaded(stored) => describe_layer(&*app.content, stored, diff_id).await?,
        });
    }
    let image = Arc::new(from_configuration(configuration.as_bytes(), layers)?.for_service());
    Ok(BuiltImage { image, configuration, bases })
}
