//! `/v1/plans`: dry runs of rollouts and rollbacks.

use std::time::Duration;

use axum::{Json, extract::State};

use super::{commits, releases, rollbacks};
use crate::{app::App, input::Body, problem::Problem};
use swell_api::rollout::{plan::PlanView, requests::CreatePlan};
use swell_records::{
    pipeline::{Pipeline, Source},
    rollout::{Deployment, Purpose},
    tables::{ReadTables as _, key},
};
use swell_rules::rollout::planning::planned_for_traffic;
use swell_values::ids::DeploymentId;
use swell_views::plan::plan_view;
use swell_wire::routing::traffic::RecentTotals;

/// Timeout for reading the commit's subject. It is short, so that a slow repository cannot delay
/// the plan of a rollback.
const SUBJECT_WITHIN: Duration = Duration::from_secs(2);

/// Computes the waves, gates and minimum duration of a rollout, and anything that blocks it,
/// without starting it. Pass the `digest` as `if_plan` to start exactly this plan. The digest is
/// valid until the plan changes, for example because a target joins or disconnects.
#[utoipa::path(
    post, path = "/v1/plans", operation_id = "createPlan", tag = "rollouts",
    request_body = CreatePlan, responses((status = OK, body = PlanView)),
)]
pub async fn create(
    State(app): State<App>,
    Body(wanted): Body<CreatePlan>,
) -> Result<Json<PlanView>, Problem> {
    let CreatePlan { pipeline, environment, release, rollback, keep_secrets } = wanted;
    // A rollback does not analyze traffic, so its plan need not wait for other servers'
    // measurements.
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

        let deployment = Deployment::load(view, &DeploymentId::new(&pipeline, &environment))?;
        let traffic = recent.last_minute(&deployment);
        let planned = planned_for_traffic(view, &environment, &release, purpose, Some(traffic))?;
        let release = releases::of(view, &release)?;
        let pipeline: Option<Pipeline> = view.get(&key(pipeline.as_str()))?;
        Ok((
            plan_view(
                view,
                &planned,
                &environment,
                &release,
                purpose,
                rollback && keep_secrets,
                &recent,
            )?,
            pipeline,
            release.commit,
        ))
    });

    let (mut plan, pipeline, commit) = read.await?;
    // A rollback must not wait for a remote repository.
    if let Some(pipeline) = pipeline.filter(|pipeline| matches!(pipeline.source, Source::Hosted(_)))
        && plan.uploaded_by.is_none()
    {
        plan.subject = commits::described(&app, &pipeline, &[commit], SUBJECT_WITHIN)
            .await
            .pop()
            .map(|commit| commit.subject);
    }
    Ok(Json(plan))
}
