//! `/v1/plans`: dry runs of rollouts and rollbacks.

use std::time::Duration;

use axum::{Json, extract::State};
use serde::Deserialize;
use utoipa::ToSchema;

use super::{commits, releases, rollbacks};
use crate::{app::App, input::Body, problem::Problem};
use swell_api::plan::PlanView;
use swell_model::{
    ids::{EnvironmentName, PipelineName, ReleaseId},
    pipeline::{Pipeline, Source},
    rollout::{Purpose, planning::planned},
    routing::traffic::RecentTotals,
    tables::{ReadTables as _, key},
};

/// Time for reading the commit's subject: the plan of a rollback does not wait for a repository.
const SUBJECT_WITHIN: Duration = Duration::from_secs(2);

/// A plan to compute.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreatePlan {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pipeline: PipelineName,
    /// Environment to plan for. May be omitted with `rollback` if the pipeline runs in only one.
    #[schema(value_type = Option<String>)]
    environment: Option<EnvironmentName>,
    /// Release to plan for. Default: the newest of the default branch, or with `rollback` the last
    /// good one.
    #[schema(value_type = Option<String>)]
    release: Option<ReleaseId>,
    /// Plans a rollback.
    #[serde(default)]
    rollback: bool,
}

/// Computes the waves, gates, least duration and blocking reason of a rollout without starting it.
/// Its `digest` is for `if_plan`: it is valid until the plan changes, for example because a target
/// joins or disconnects.
#[utoipa::path(
    post, path = "/v1/plans", operation_id = "createPlan", tag = "rollouts",
    request_body = CreatePlan, responses((status = OK, body = PlanView)),
)]
pub async fn create(
    State(app): State<App>,
    Body(wanted): Body<CreatePlan>,
) -> Result<Json<PlanView>, Problem> {
    let CreatePlan { pipeline, environment, release, rollback } = wanted;
    // A rollback judges no traffic, so its plan does not wait for other servers.
    let recent = if rollback {
        RecentTotals::default()
    } else {
        app.sessions.recent_traffic(Some(pipeline.clone())).await
    };
    let read = app.read_latest(move |view| {
        let (purpose, environment, release) = match environment {
            environment if rollback => {
                let (environment, release) =
                    rollbacks::goal(view, &pipeline, environment, release)?;
                (Purpose::Rollback, environment, release)
            }
            Some(environment) => {
                (Purpose::Deploy, environment, releases::chosen(view, &pipeline, release)?)
            }
            None => {
                return Err(Problem::unprocessable(
                    "`environment` is missing",
                    "name one; `swell env ls` lists environments",
                ));
            }
        };
        let planned = planned(view, &environment, &release, purpose)?;
        let release = releases::of(view, &release)?;
        let pipeline: Option<Pipeline> = view.get(&key(pipeline.as_str()))?;
        Ok((
            PlanView::new(view, &planned, &environment, &release, purpose, &recent)?,
            pipeline,
            release.commit,
        ))
    });
    let (mut plan, pipeline, commit) = read.await?;
    // A rollback does not wait for a repository elsewhere.
    if let Some(pipeline) = pipeline.filter(|pipeline| matches!(pipeline.source, Source::Hosted(_)))
    {
        plan.subject = commits::described(&app, &pipeline, &[commit], SUBJECT_WITHIN)
            .await
            .pop()
            .map(|commit| commit.subject);
    }
    Ok(Json(plan))
}
