//! `/v1/images`: the images in which builds and services run. Also serves their layers to runners
//! that have a live attempt.

use std::sync::Arc;

use axum::{Json, extract::State};
use hyper::StatusCode;

use super::{
    artifact_imports::incoming,
    attempts::{runner_of, stale},
};
use crate::{
    app::App,
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Guards, Params},
    problem::Problem,
    pulls,
    reads::page::{self, Page},
};
use swell_api::{
    build::release::{ImageQuery, ImageView},
    page::Listing,
};
use swell_artifacts::image::{self as transfer, ImageError};
use swell_records::{
    image::{ImageAction, StoredImage, find_stored},
    rejection::Rejection,
    tables::{Key, key},
};
use swell_rules::{
    artifact::image::pulls::plan,
    authorization::{
        access::{Permission, Resource, Rights, team_of_image_name},
        ownership,
    },
    build::assignment::assigned_build,
};
use swell_values::{
    digest::Digest,
    ids::BuildId,
    image::{Image, ImageName, architecture},
    subject::Subject,
};
use swell_wire::build::assignment::AttemptKey;

fn requested_architecture(query: &ImageQuery) -> &str {
    architecture(query.architecture.as_deref().unwrap_or(std::env::consts::ARCH))
}

/// Lists images by digest.
#[utoipa::path(
    get, path = "/v1/images", operation_id = "listImages", tag = "images",
    params(Listing), responses((status = OK, body = Page<ImageView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<Listing>,
) -> Result<Json<Page<ImageView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<Digest> = page::cursor(&query.cursor)?;
    app.read(move |view| {
        let scan = page::scan(Key::all(), after.map(|digest| key(digest.hex().as_str())));
        let sees = |name: String| rights.sees(view, &Subject::Image(name));
        let is_visible = |one: &StoredImage| sees(one.image.digest.to_string());
        let (images, last) = page::collect_visible(view, scan, limit, is_visible)?;

        let mut items = Vec::new();
        for image in images {
            items.push(ImageView::from(rights.with_visible_names(view, image)?));
        }
        Ok(Json(Page {
            items,
            next: last.map(|last| last.image.digest.to_string()),
            as_of: view.applied(),
        }))
    })
    .await
}

/// Imports an image from a tar file in the OCI layout or from `docker save`, plain or compressed
/// with gzip or Zstandard. If the name is in use, it then refers to the new image.
#[utoipa::path(
    post, path = "/v1/images", operation_id = "importImage", tag = "images", params(ImageQuery),
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = OK, body = ImageView)),
)]
pub async fn import(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Params(query): Params<ImageQuery>,
    body: axum::body::Body,
) -> Result<Json<ImageView>, Problem> {
    check_access(&app, &caller, query.image.clone(), None).await?;
    let imported = transfer::import(
        Arc::clone(&app.content),
        incoming(&app, body),
        query.image.clone(),
        requested_architecture(&query),
    );
    let (name, image) = imported.await?;
    record(&app, caller, guards, name, image).await
}

/// Pulls an image from an allowed registry or its mirrors. If the name is in use, it then refers to
/// the new image, so this also refreshes a tag.
#[utoipa::path(
    post, path = "/v1/image-pulls/{reference}", operation_id = "pullImage", tag = "images",
    params(("reference" = String, Path, description = "Name of the image, as Docker reads it"), ImageQuery),
    responses((status = OK, body = ImageView)),
)]
pub async fn pull(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(reference): At<ImageName>,
    Params(query): Params<ImageQuery>,
) -> Result<Json<ImageView>, Problem> {
    let asked = reference.clone();
    let planned = app.read_latest(move |view| Ok(plan(view, &asked)?)).await?;
    let kept_name = planned.as_ref().map_or(&reference, |plan| &plan.name);
    let name = query.image.clone().unwrap_or_else(|| kept_name.clone());
    let is_for_all_teams = planned.as_ref().is_ok_and(|plan| !plan.is_restricted);
    let restricted = if is_for_all_teams { None } else { Some(reference.clone()) };
    check_access(&app, &caller, Some(name.clone()), restricted).await?;

    let plan = planned.map_err(|why| {
        let missing = pulls::refused(&reference, &why);
        let detail = format!("`{reference}` cannot be pulled: {}", missing.why);
        Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "no_registry", detail, missing.remedy)
    })?;
    let progress = Arc::default();
    let pulled = app.pulls.puller.fetch(&plan, requested_architecture(&query), &progress).await;
    let image = pulled.map_err(|why| pull_failed(format!("failed to pull `{reference}` {why}")))?;
    record(&app, caller, guards, name, image).await
}

pub(super) fn pull_failed(detail: String) -> Problem {
    let hint = "check the image's name, and the settings that `swell registry ls` shows";
    Problem::new(StatusCode::FAILED_DEPENDENCY, "pull_failed", detail, hint)
}

/// Refuses an import before any layer is stored. Without a `name`, the file could choose any. A
/// team may pull from a private registry only what is among its own sources.
async fn check_access(
    app: &App,
    caller: &Caller,
    name: Option<ImageName>,
    pulled: Option<ImageName>,
) -> Result<(), Problem> {
    let principal = caller.0.clone();
    let name = name.map(|name| name.to_string()).unwrap_or_default();
    app.read_latest(move |view| {
        let rights = Rights::load(view, &principal)?;
        // A hidden team is refused in the same words as one that does not exist.
        let team = match team_of_image_name(view, &name)? {
            Some(team) if rights.sees(view, &Subject::Team(team.clone()))? => team,
            _ => return Ok(rights.check(view, Permission::ManageImages, &Resource::Site)?),
        };
        rights.check(view, Permission::ManageImages, &Resource::Team(team.clone()))?;

        if let Some(reference) = pulled
            && !rights.is_administrator()
        {
            let address =
                reference.reference().map(|it| format!("{}/{}", it.registry, it.repository));
            ownership::check_source(&ownership::team(view, &team)?, &address.unwrap_or_default())?;
        }
        Ok(())
    })
    .await
}

async fn record(
    app: &App,
    caller: Caller,
    guards: Guards,
    name: ImageName,
    image: Image,
) -> Result<Json<ImageView>, Problem> {
    let digest = image.digest;
    let principal = caller.0.clone();
    app.propose(caller, guards.and(digest), ImageAction::Import { name, image: Box::new(image) })
        .await?;
    app.read_here(|view| {
        let stored = find_stored(view, &digest.hex())?.ok_or_else(|| not_found(digest))?;
        Ok(Json(Rights::load(view, &principal)?.with_visible_names(view, stored)?.into()))
    })
}

/// Given a name, removes that name, and removes the image too if it has no other name. Given a
/// digest, removes the image with all its names.
#[utoipa::path(
    delete, path = "/v1/images/{image}", operation_id = "removeImage", tag = "images",
    params(("image" = String, Path)), responses((status = NO_CONTENT)),
)]
pub async fn remove(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<ImageName>,
) -> Result<StatusCode, Problem> {
    check_access(&app, &caller, Some(name.clone()), None).await?;
    app.propose(caller, guards, ImageAction::Remove { name }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Sends a layer of an image to a runner, starting at a byte offset.
pub async fn layer(
    State(app): State<App>,
    caller: Caller,
    At((build, number, image, digest, offset)): At<(BuildId, u32, Digest, Digest, u64)>,
) -> Result<axum::body::Body, Problem> {
    let layers = find_for(&app, caller, (build, number), image.hex())
        .await?
        .map(|image| image.layers)
        .unwrap_or_default();
    let layer =
        layers.into_iter().find(|layer| layer.digest == digest).ok_or_else(|| not_found(image))?;
    Ok(axum::body::Body::from_stream(
        app.content.get_range(digest, offset.min(layer.size)..layer.size).await?,
    ))
}

async fn find_for(
    app: &App,
    caller: Caller,
    attempt: AttemptKey,
    name: String,
) -> Result<Option<Image>, Problem> {
    let runner = runner_of(&caller.0)?;
    app.read_latest(move |view| {
        let build = assigned_build(view, &runner, attempt)?.ok_or_else(|| stale(attempt))?;
        Ok(ownership::image_for(view, &build.pipeline, &name)?)
    })
    .await
}

fn not_found(image: Digest) -> Problem {
    Rejection::NotFound(Subject::Image(image.to_string())).into()
}

impl From<ImageError> for Problem {
    fn from(error: ImageError) -> Self {
        let detail = error.to_string();
        match error {
            ImageError::Invalid(_) => {
                let hint = "use a whole OCI layout or tar of `docker save`; --name and --arch choose among its images";
                Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "not_an_image", detail, hint)
            }
            ImageError::Registry(_) => pull_failed(detail),
            ImageError::Store(error) => error.into(),
            ImageError::Interrupted(_) => Problem::internal(detail),
        }
    }
}
