//! `/v1/pipelines/{name}/trigger`: how a pipeline follows a remote repository.

use axum::extract::State;

use crate::{
    app::{Answer, App, existing},
    auth::caller::Caller,
    input::{At, Body, Guards},
    problem::Problem,
};
use swell_api::pipeline::{SetTrigger, TriggerView};
use swell_records::{
    pipeline::{Pipeline, Source},
    secret::Purpose,
    tables::{ReadTables as _, key},
    trigger::{Trigger, TriggerAction, TriggerSettings},
};
use swell_values::{ids::PipelineName, subject::Subject};
use swell_wire::interfaces::SecretSource as _;

/// Shows the trigger of a pipeline, and its error if it is failing.
#[utoipa::path(
    get, path = "/v1/pipelines/{name}/trigger", operation_id = "getTrigger", tag = "triggers",
    params(("name" = String, Path)), responses((status = OK, body = TriggerView)),
)]
pub async fn get(
    State(app): State<App>,
    At(name): At<PipelineName>,
) -> Result<Answer<TriggerView>, Problem> {
    app.read_here(|view| {
        let pipeline: Pipeline =
            existing(view, &key(name.as_str()), || Subject::Pipeline(name.clone()))?;
        let without = TriggerView {
            builds_pushes: matches!(pipeline.source, Source::Hosted(_)),
            ..TriggerView::default()
        };
        Ok(Answer::read(
            view,
            view.get::<Trigger>(&key(name.as_str()))?.map_or(without, TriggerView::from),
            None,
        ))
    })
}

/// Replaces the settings of a pipeline's trigger, and then checks the repository for changes.
#[utoipa::path(
    post, path = "/v1/pipelines/{name}/trigger", operation_id = "setTrigger", tag = "triggers",
    params(("name" = String, Path)), request_body = SetTrigger, responses((status = OK, body = TriggerView)),
)]
pub async fn set(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<PipelineName>,
    Body(wanted): Body<SetTrigger>,
) -> Result<Answer<TriggerView>, Problem> {
    let SetTrigger { poll, hook_secret, forks } = wanted;
    let settings = TriggerSettings { poll, hook_secret, forks };
    if let Some(secret) = &settings.hook_secret {
        app.secrets.open(secret, Purpose::Webhook { pipeline: name.clone() }).await?;
    }
    let action = TriggerAction::Set { pipeline: name.clone(), settings };
    let outcome = app.propose(caller, guards, action).await?;
    Ok(get(State(app), At(name)).await?.after(&outcome))
}
