//! `/v1/pipelines/{name}/flags`: feature flags.

use axum::extract::State;

use super::rollbacks::chosen_deployment;
use crate::{
    app::{Answer, App, existing},
    auth::caller::Caller,
    input::{At, Body, Guards, Params},
    problem::Problem,
};
use swell_api::access::protection::{ChangeFlag, FlagFilter, FlagOperation, FlagView, FlagsView};
use swell_records::{
    flag::{FlagAction, FlagEdit, FlagSet},
    fleet::Environment,
    pipeline::Pipeline,
    tables::{ReadTables as _, SCAN_RECORDS_MAX, Scan, key},
};
use swell_values::{
    ids::{EnvironmentName, FlagName, PipelineName},
    subject::Subject,
};

/// Lists the feature flags of a pipeline.
#[utoipa::path(
    get, path = "/v1/pipelines/{name}/flags", operation_id = "listFlags", tag = "flags",
    params(("name" = String, Path), FlagFilter),
    responses((status = OK, body = FlagsView)),
)]
pub async fn list(
    State(app): State<App>,
    At(name): At<PipelineName>,
    Params(query): Params<FlagFilter>,
) -> Result<Answer<FlagsView>, Problem> {
    shown(&app, name, query.environment).await
}

async fn shown(
    app: &App,
    pipeline: PipelineName,
    only: Option<EnvironmentName>,
) -> Result<Answer<FlagsView>, Problem> {
    app.read(move |view| {
        let _: Pipeline =
            existing(view, &key(pipeline.as_str()), || Subject::Pipeline(pipeline.clone()))?;
        let environments: Vec<Environment> = match only {
            Some(name) => {
                vec![existing(view, &key(name.as_str()), || Subject::Environment(name.clone()))?]
            }
            None => view.scan(&Scan::all(), SCAN_RECORDS_MAX)?,
        };
        let mut items = Vec::new();
        for Environment { name, .. } in environments {
            items.extend(
                view.get::<FlagSet>(&key(name.as_str()).then(pipeline.as_str()))?
                    .iter()
                    .flat_map(FlagView::all),
            );
        }
        Ok(Answer::read(view, FlagsView { items }, None))
    })
    .await
}

/// Sets or removes a flag, or undoes its last change, and returns the environment's flags. In a
/// protected environment, only operators and admins may do this.
#[utoipa::path(
    post, path = "/v1/pipelines/{name}/flags/{flag}", operation_id = "changeFlag", tag = "flags",
    params(("name" = String, Path), ("flag" = String, Path)),
    request_body = ChangeFlag,
    responses((status = OK, body = FlagsView)),
)]
pub async fn change(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At((pipeline, name)): At<(PipelineName, FlagName)>,
    Body(ChangeFlag { environment, operation, variants, users, unlist, why }): Body<ChangeFlag>,
) -> Result<Answer<FlagsView>, Problem> {
    let environment = match environment {
        Some(environment) => environment,
        None => app.read_here(|view| chosen_deployment(view, &pipeline, None))?.environment,
    };
    let edit = match operation.unwrap_or_default() {
        FlagOperation::Set => FlagEdit::Set { shares: variants, users, unlisted: unlist },
        FlagOperation::Remove => FlagEdit::Remove,
        FlagOperation::Undo => FlagEdit::Undo,
    };
    let action = FlagAction {
        environment: environment.clone(),
        pipeline: pipeline.clone(),
        name,
        edit,
        why,
    };
    let outcome = app.propose(caller, guards, action).await?;
    Ok(shown(&app, pipeline, Some(environment)).await?.after(&outcome))
}
