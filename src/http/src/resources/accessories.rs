//! Lists the accessories of a pipeline, and applies their definitions.

use axum::{Json, extract::State};

use super::{password_search, rollouts};
use crate::{
    app::{Answer, App, existing},
    auth::caller::Caller,
    input::{At, Body, Guards},
    problem::Problem,
};
use swell_api::{
    fleet::accessory::{AccessoriesView, CreateAccessoryRollout},
    rollout::RolloutView,
};
use swell_records::{
    accessory::ApplyAccessory, command::Action, fleet::connected, pipeline::Pipeline,
    restore::Consent, rollout::RolloutAction, tables::key,
};
use swell_values::{
    ids::{DeploymentId, PipelineName},
    subject::Subject,
};
use swell_views::accessory::accessory_views;

/// Lists the accessories of a pipeline in all environments, with their pending changes.
#[utoipa::path(
    get, path = "/v1/pipelines/{name}/accessories", operation_id = "listAccessories",
    tag = "pipelines",
    params(("name" = String, Path)),
    responses((status = OK, body = AccessoriesView)),
)]
pub async fn list(
    State(app): State<App>,
    At(name): At<PipelineName>,
) -> Result<Json<AccessoriesView>, Problem> {
    app.read(move |view| {
        let _: Pipeline = existing(view, &key(name.as_str()), || Subject::Pipeline(name.clone()))?;
        Ok(Json(AccessoriesView { items: accessory_views(view, &name, &connected(view)?)? }))
    })
    .await
}

/// Starts a rollout that restarts an accessory in place, with its definition and the current
/// versions of its secrets. A protected environment needs an operator, and its approvals.
#[utoipa::path(
    post, path = "/v1/accessory-rollouts", operation_id = "createAccessoryRollout",
    tag = "rollouts",
    request_body = CreateAccessoryRollout,
    responses((status = CREATED, body = RolloutView)),
)]
pub async fn apply(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<CreateAccessoryRollout>,
) -> Result<Answer<RolloutView>, Problem> {
    let request = ApplyAccessory {
        deployment: DeploymentId::new(&wanted.pipeline, &wanted.environment),
        accessory: wanted.name,
        release: wanted.release,
        force: wanted.force,
        consent: Consent {
            migration: None,
            allows_empty_data: wanted.allow_empty_data,
            allows_older: wanted.allow_older,
        },
        why: wanted.why,
    };
    let action = RolloutAction::ApplyAccessory(Box::new(request));
    let action = Action::with_data_loss(action, wanted.allow_data_loss);
    // Secrets of version 0.2.0 were never searched, and the search after a `set` may have failed.
    app.authorize(&caller, &action).await?;
    password_search::run(&app, &wanted.pipeline).await?;
    rollouts::start(&app, caller, guards, action).await
}
