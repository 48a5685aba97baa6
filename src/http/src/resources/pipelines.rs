//! `/v1/pipelines`: repositories that are built and deployed.

use axum::{Json, extract::State};

use crate::{
    app::{Answer, App, existing},
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::{
    page::Listing,
    pipeline::{CreatePipeline, PipelineView},
};
use swell_records::{
    cluster::actor_failure::{ActorFailure, actor_failure_key},
    pipeline::{Pipeline, PipelineAction, Retention},
    tables::{Key, ReadTables as _, key},
};
use swell_values::{ids::PipelineName, subject::Subject};
use swell_views::{skipped_push::skipped_pushes, team::pipeline_view};

/// Lists pipelines by name.
#[utoipa::path(
    get, path = "/v1/pipelines", operation_id = "listPipelines", tag = "pipelines",
    params(Listing),
    responses((status = OK, body = Page<PipelineView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<Listing>,
) -> Result<Json<Page<PipelineView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<PipelineName> = page::cursor(&query.cursor)?;
    app.read(move |view| {
        let scan = page::scan(Key::all(), after.map(|name| key(name.as_str())));
        let (pipelines, last) = page::collect_visible(view, scan, limit, |one: &Pipeline| {
            rights.sees_pipeline(view, &one.name)
        })?;
        let items = pipelines.into_iter().map(|one| pipeline_view(view, one));
        let items = items.collect::<Result<_, _>>()?;
        Ok(Json(Page {
            items,
            next: last.map(|last| last.name.to_string()),
            as_of: view.applied(),
        }))
    })
    .await
}

/// Shows a pipeline.
#[utoipa::path(
    get, path = "/v1/pipelines/{name}", operation_id = "getPipeline", tag = "pipelines",
    params(("name" = String, Path)),
    responses((status = OK, body = PipelineView)),
)]
pub async fn get(
    State(app): State<App>,
    At(name): At<PipelineName>,
) -> Result<Answer<PipelineView>, Problem> {
    shown(&app, name)
}

fn shown(app: &App, name: PipelineName) -> Result<Answer<PipelineView>, Problem> {
    app.read_here(|view| {
        let pipeline: Pipeline =
            existing(view, &key(name.as_str()), || Subject::Pipeline(name.clone()))?;
        let revision = pipeline.revision;
        let skipped_pushes = skipped_pushes(view, &pipeline)?;
        let failure = view
            .get::<ActorFailure>(&actor_failure_key(&Subject::Pipeline(name.clone())))?
            .map(|failure| failure.why);
        Ok(Answer::read(
            view,
            PipelineView { skipped_pushes, failure, ..pipeline_view(view, pipeline)? },
            Some(revision),
        ))
    })
}

/// Creates a pipeline.
#[utoipa::path(
    post, path = "/v1/pipelines", operation_id = "createPipeline", tag = "pipelines",
    request_body = CreatePipeline,
    responses((status = CREATED, body = PipelineView)),
)]
pub async fn create(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<CreatePipeline>,
) -> Result<Answer<PipelineView>, Problem> {
    let CreatePipeline {
        team,
        name,
        source,
        file,
        concurrency,
        supersede,
        retention_releases,
        retention_age,
        retention_history,
    } = wanted;

    app.commits.check_source(&source)?;
    let team = super::teams::chosen(&app, &caller, team, Some(source.clone())).await?;
    let default = Retention::default();
    let retention = Retention {
        releases: retention_releases.unwrap_or(default.releases),
        age: retention_age.unwrap_or(default.age),
        history: retention_history.unwrap_or(default.history),
    };
    let action = PipelineAction::Create {
        name: name.clone(),
        source,
        file,
        concurrency,
        supersede,
        retention,
        team: Some(team),
    };

    let outcome = app.propose(caller, guards, action).await?;
    let location = format!("/v1/pipelines/{name}");
    Ok(shown(&app, name)?.after(&outcome).created(location))
}
