//! `/v1/rollbacks`: returns to an earlier release. The environment may be omitted if the pipeline
//! runs in only one.

use axum::extract::State;
use hyper::StatusCode;

use super::{releases, rollouts};
use crate::{
    app::{Answer, App, existing},
    auth::caller::Caller,
    input::{Body, Guards},
    problem::Problem,
};
use swell_api::rollout::{RolloutView, requests::CreateRollback};
use swell_raft::View;
use swell_records::{
    pipeline::Pipeline,
    rejection::Rejection,
    remedy::Look,
    rollout::{
        DeployOptions, Deployment, DeploymentByPipeline, Purpose, RolloutAction, default_goal,
        deployment_key,
    },
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, key},
};
use swell_rules::control_plane::detachment::check_attached;
use swell_values::{
    ids::{EnvironmentName, PipelineName, ReleaseId},
    subject::Subject,
};

/// Starts a rollback to an earlier release, or returns the rollback that is already in progress. A
/// rollback skips bakes, ignores freezes, and replaces a running deploy.
#[utoipa::path(
    post, path = "/v1/rollbacks", operation_id = "createRollback", tag = "rollouts",
    request_body = CreateRollback,
    responses((status = CREATED, body = RolloutView)),
)]
pub async fn create(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<CreateRollback>,
) -> Result<Answer<RolloutView>, Problem> {
    if let Some(outcome) = app.remembered(&guards).await? {
        return rollouts::started(&app, &outcome).await;
    }
    let CreateRollback { pipeline, environment, to, keep_secrets, why } = wanted;
    let (environment, release) =
        app.read_latest(move |view| goal(view, &pipeline, environment, to)).await?;
    let (environment, release) = app
        .read_latest(move |view| {
            rollouts::plannable(view, environment, release, Purpose::Rollback, None)
        })
        .await?;

    let action = RolloutAction::Create {
        environment,
        release,
        purpose: Purpose::Rollback,
        why,
        if_plan: None,
        force: false,
        options: DeployOptions { keeps_secrets: keep_secrets, ..DeployOptions::default() },
    };
    rollouts::start(&app, caller, guards, action).await
}

/// The environment of a rollback and the release that it returns to.
pub fn goal(
    view: &View,
    pipeline: &PipelineName,
    environment: Option<EnvironmentName>,
    to: Option<ReleaseId>,
) -> Result<(EnvironmentName, ReleaseId), Problem> {
    let deployment = chosen_deployment(view, pipeline, environment)?;
    check_attached(view, &deployment.environment, pipeline)?;
    let release = match to {
        Some(to) => releases::chosen(view, pipeline, Some(to))?,
        None => {
            let goal = default_goal(view, &deployment)?;
            goal.ok_or_else(|| {
                Rejection::NoFormerRelease(Subject::Environment(deployment.environment.clone()))
            })?
        }
    };
    Ok((deployment.environment, release))
}

/// Returns the deployment of `pipeline` in `environment`. Without an environment, returns the
/// pipeline's only deployment.
pub fn chosen_deployment(
    view: &View,
    pipeline: &PipelineName,
    environment: Option<EnvironmentName>,
) -> Result<Deployment, Problem> {
    let _: Pipeline =
        existing(view, &key(pipeline.owner().as_str()), || Subject::Pipeline(pipeline.clone()))?;
    let deployment = match environment {
        Some(environment) => {
            let subject = || Subject::Environment(environment.clone());
            existing(view, &deployment_key(&environment, pipeline), subject).map_err(|_| {
                not_deployed(format!("{pipeline} was never deployed in {environment}"))
            })?
        }
        None => only_deployment(view, pipeline)?,
    };
    Ok(deployment)
}

fn only_deployment(view: &View, pipeline: &PipelineName) -> Result<Deployment, Problem> {
    let mut deployments: Vec<Deployment> = Vec::new();
    for there in
        view.scan::<DeploymentByPipeline>(&Scan::prefix(key(pipeline.as_str())), SCAN_RECORDS_MAX)?
    {
        deployments.extend(view.get::<Deployment>(&deployment_key(&there.environment, pipeline))?);
    }

    // The record of an undeployed pipeline may remain in order to keep its quarantines.
    deployments.retain(|deployment| {
        !deployment.history.is_empty()
            || deployment.is_in_use()
            || deployment.open_rollouts().next().is_some()
    });

    // Nothing runs in an environment whose first deploy failed.
    let runs = |deployment: &Deployment| {
        deployment.is_in_use() || deployment.open_rollouts().next().is_some()
    };
    if deployments.iter().any(runs) {
        deployments.retain(runs);
    }

    match deployments.as_slice() {
        [] => Err(not_deployed(format!("{pipeline} is not deployed"))),
        [only] => Ok(only.clone()),
        [first, ..] => {
            let names: Vec<String> =
                deployments.iter().map(|deployment| deployment.environment.to_string()).collect();
            let detail =
                format!("{pipeline} runs in {} environments: {}", names.len(), names.join(", "));
            let hint = format!("name one: --env {}", first.environment);
            Err(Problem::new(StatusCode::CONFLICT, "ambiguous", detail, hint).choices(names))
        }
    }
}

fn not_deployed(detail: String) -> Problem {
    Problem::not_deployed(detail, Look::Overview.into())
}
