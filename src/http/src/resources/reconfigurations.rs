//! `/v1/reconfigurations` and `/v1/rotations`: new settings or secret versions without a build.

use std::sync::Arc;

use axum::extract::State;
use hyper::StatusCode;

use super::{image_pulls, releases, rollouts};
use crate::{
    app::{Answer, App, existing},
    auth::caller::Caller,
    input::{Body, Guards},
    problem::Problem,
};
use swell_api::rollout::{
    RolloutView, RotationView,
    requests::{CreateReconfiguration, CreateRotation},
};
use swell_raft::View;
use swell_records::{
    command::Action,
    fleet::EnvironmentAction,
    pipeline::Pipeline,
    remedy::{Remedy, Wait},
    restore::Consent,
    rollout::{DeployOptions, Deployment, Rollout, RolloutAction, deployment_key},
    tables::{ReadTables as _, key},
};
use swell_rules::rollout::reconfigurable;
use swell_values::{ids::DeploymentId, subject::Subject};

/// Makes a new release from the artifact that an environment runs and the changed run-time
/// settings, and starts its rollout. The release keeps the secret versions that are running. After
/// a failed first deploy, the artifact is that deploy's, and the secrets are the current ones.
#[utoipa::path(
    post, path = "/v1/reconfigurations", operation_id = "createReconfiguration", tag = "rollouts",
    request_body = CreateReconfiguration,
    responses((status = CREATED, body = RolloutView)),
)]
pub async fn create(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<CreateReconfiguration>,
) -> Result<Answer<RolloutView>, Problem> {
    if let Some(outcome) = app.remembered(&guards).await? {
        return rollouts::started(&app, &outcome).await;
    }
    let allow_data_loss = wanted.allow_data_loss;
    let action = app.read_latest(move |view| action(view, wanted)).await?;
    pull_new_images(&app, &caller, &action).await?;
    rollouts::start(&app, caller, guards, Action::with_data_loss(action, allow_data_loss)).await
}

/// Provides the images that the running release has not pinned.
async fn pull_new_images(
    app: &App,
    caller: &Caller,
    action: &RolloutAction,
) -> Result<(), Problem> {
    let RolloutAction::Reconfigure { release, file, .. } = action else { return Ok(()) };
    let running = release.clone();
    let base = app.read(move |view| releases::of(view, &running)).await?;
    let new = &image_pulls::named_in(file) - &image_pulls::named_in(&base.file);
    if new.is_empty() {
        return Ok(());
    }
    app.authorize(caller, &action.clone().into()).await?;
    image_pulls::ensure(app, &release.pipeline, new, image_pulls::REQUEST_WAITS).await
}

fn action(view: &View, wanted: CreateReconfiguration) -> Result<RolloutAction, Problem> {
    let CreateReconfiguration { pipeline, environment, file, variables, now, why, .. } = wanted;
    let _: Pipeline =
        existing(view, &key(pipeline.owner().as_str()), || Subject::Pipeline(pipeline.clone()))?;
    rollouts::check_unfrozen(view, &environment, Wait::Freeze.into())?;

    let deployment: Option<Deployment> = view.get(&deployment_key(&environment, &pipeline))?;
    let Some(release) = deployment.as_ref().and_then(reconfigurable).cloned() else {
        let deploy = Remedy::start(&DeploymentId::new(&pipeline, &environment), Consent::default());
        return Err(Problem::not_deployed(
            format!("{environment} does not run {pipeline}"),
            deploy,
        ));
    };
    let mut file = match file {
        Some(text) => releases::parse_file(&text)?,
        None => releases::of(view, &release)?.file,
    };

    if !variables.is_empty() {
        file = file.with_variables(&environment, variables).map_err(|found| {
            let hint = found.help.unwrap_or_else(|| {
                format!("`swell status {release} --json` shows the present settings")
            });
            Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid_file", found.message, hint)
        })?;
    }
    let options = DeployOptions { skips_bakes: now, ..DeployOptions::default() };
    let file = Box::new(file);
    Ok(RolloutAction::Reconfigure { environment, release, file, why, options })
}

/// Rolls out the current version of a secret to one deployment. While a rollout is open there, the
/// rotation is queued.
#[utoipa::path(
    post, path = "/v1/rotations", operation_id = "createRotation", tag = "rollouts",
    request_body = CreateRotation,
    responses((status = OK, body = RotationView)),
)]
pub async fn rotate(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<CreateRotation>,
) -> Result<Answer<RotationView>, Problem> {
    let CreateRotation { pipeline, environment, secret, why, allow_data_loss } = wanted;
    let place = deployment_key(&environment, &pipeline);
    let action = EnvironmentAction::RotateSecret { name: environment, pipeline, secret, why };
    let outcome =
        app.propose(caller, guards, Action::with_data_loss(action, allow_data_loss)).await?;

    let waits = Arc::clone(&app.waits);
    app.read(move |view| {
        let started = match outcome.subject {
            Subject::Rollout(id) => Rollout::load(view, id)?,
            _ => None,
        };
        let rollout = started.map(|it| rollouts::full(view, &waits, &it, None)).transpose()?;
        let queued = view.get::<Deployment>(&place)?.is_some_and(|there| there.rotation.is_some());
        Ok(Answer::read(view, RotationView { rollout, queued }, None).after(&outcome))
    })
    .await
}
