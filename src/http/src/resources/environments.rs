//! `/v1/environments`: sets of targets, the policy for changing them, and what runs there.

use std::str::FromStr;

use axum::{Json, extract::State};

use crate::{
    app::{Answer, App, existing},
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::{
    fleet::{
        DeploymentView, EnvironmentView,
        lifecycle::ConsequenceView,
        requests::{CreateEnvironment, DeploymentFilter, FreezeEnvironment},
        targets::NAMED_MAX,
    },
    page::Listing,
};
use swell_raft::View;
use swell_records::{
    command::{Action, Outcome},
    fleet::{Environment, EnvironmentAction, PolicyLimits},
    rollout::{Deployment, DeploymentByPipeline, deployment_key},
    tables::{Key, ReadTables, key},
};
use swell_values::{
    ids::{EnvironmentName, IdError, PipelineName, ReleaseId},
    subject::Subject,
};
use swell_views::fleet::{deployment_views, environment_view};

/// Lists environments by name, with the number of their targets.
#[utoipa::path(
    get, path = "/v1/environments", operation_id = "listEnvironments", tag = "environments",
    params(Listing),
    responses((status = OK, body = Page<EnvironmentView>)),
)]
pub async fn list(
    State(app): State<App>,
    Params(query): Params<Listing>,
) -> Result<Json<Page<EnvironmentView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<EnvironmentName> = page::cursor(&query.cursor)?;
    app.read(move |view| {
        let scan = page::scan(Key::all(), after.map(|name| key(name.as_str())));
        let (environments, last) = page::collect::<_, Environment>(view, scan, limit, |_| true)?;
        let items: Result<_, _> =
            environments.into_iter().map(|kept| environment_view(view, kept, 0)).collect();
        Ok(Json(Page {
            items: items?,
            next: last.map(|last| last.name.to_string()),
            as_of: view.applied(),
        }))
    })
    .await
}

/// Shows an environment.
#[utoipa::path(
    get, path = "/v1/environments/{name}", operation_id = "getEnvironment", tag = "environments",
    params(("name" = String, Path)),
    responses((status = OK, body = EnvironmentView)),
)]
pub async fn get(
    State(app): State<App>,
    At(name): At<EnvironmentName>,
) -> Result<Answer<EnvironmentView>, Problem> {
    with_names(&app, name).await
}

/// Shows the environment with the names of its first targets. Each name costs one record to read.
async fn with_names(app: &App, name: EnvironmentName) -> Result<Answer<EnvironmentView>, Problem> {
    app.read(move |view| shown(view, &name, NAMED_MAX)).await
}

/// The response to a change that affects no target. It reads one record, however large the
/// environment is.
pub(super) fn changed(
    app: &App,
    name: &EnvironmentName,
    outcome: &Outcome,
) -> Result<Answer<EnvironmentView>, Problem> {
    Ok(app.read_here(|view| shown(view, name, 0))?.after(outcome))
}

/// Makes a change that may weaken a protection. The response has a warning for each loss.
pub(super) async fn change_policy(
    app: &App,
    caller: Caller,
    guards: Guards,
    name: &EnvironmentName,
    action: Action,
) -> Result<Answer<EnvironmentView>, Problem> {
    let tried = action.clone();
    let principal = caller.0.clone();
    let losses = app
        .read_latest(move |view| Ok(swell_rules::apply::effects(view, &tried, &principal)?))
        .await?;
    let outcome = app.propose(caller, guards, action).await?;

    app.read_here(|view| {
        let environment: Environment =
            existing(view, &key(name.as_str()), || Subject::Environment(name.clone()))?;
        let mut shown = environment_view(view, environment, 0)?;
        shown.warnings.extend(losses.iter().map(|loss| ConsequenceView::from(loss).detail));
        let revision = shown.revision;
        Ok(Answer::read(view, shown, Some(revision)).after(&outcome))
    })
}

fn shown(
    view: &View,
    name: &EnvironmentName,
    named_max: usize,
) -> Result<Answer<EnvironmentView>, Problem> {
    let environment: Environment =
        existing(view, &key(name.as_str()), || Subject::Environment(name.clone()))?;
    let revision = environment.revision;
    Ok(Answer::read(view, environment_view(view, environment, named_max)?, Some(revision)))
}

/// Lists the deployments of an environment, by pipeline: health, stable release, open rollout,
/// history and quarantined releases.
#[utoipa::path(
    get, path = "/v1/environments/{name}/deployments", operation_id = "listEnvironmentDeployments", tag = "environments",
    params(("name" = String, Path), Listing),
    responses((status = OK, body = Page<DeploymentView>)),
)]
pub async fn deployments(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    At(name): At<EnvironmentName>,
    Params(query): Params<Listing>,
) -> Result<Json<Page<DeploymentView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<PipelineName> = page::cursor(&query.cursor)?;
    let recent = app.sessions.recent_traffic(None).await;
    app.read(move |view| {
        let _: Environment =
            existing(view, &key(name.as_str()), || Subject::Environment(name.clone()))?;
        let scan =
            page::scan(key(name.as_str()), after.map(|pipeline| deployment_key(&name, &pipeline)));
        let (deployments, last) = page::collect_visible(view, scan, limit, |one: &Deployment| {
            rights.sees_pipeline(view, &one.pipeline)
        })?;
        let items = deployment_views(view, deployments, &recent)?;
        Ok(Json(Page {
            items,
            next: last.map(|last| last.pipeline.to_string()),
            as_of: view.applied(),
        }))
    })
    .await
}

/// The cursor in the list of all deployments: `ENVIRONMENT/PIPELINE`.
struct Position(EnvironmentName, PipelineName);

impl FromStr for Position {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let (environment, pipeline) = text.split_once('/').unwrap_or((text, ""));
        Ok(Self(environment.parse()?, pipeline.parse()?))
    }
}

/// Lists the deployments of all environments, by environment and pipeline.
#[utoipa::path(
    get, path = "/v1/deployments", operation_id = "listDeployments", tag = "environments",
    params(DeploymentFilter),
    responses((status = OK, body = Page<DeploymentView>)),
)]
pub async fn all_deployments(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<DeploymentFilter>,
) -> Result<Json<Page<DeploymentView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<Position> = page::cursor(&query.cursor)?;
    let recent = app.sessions.recent_traffic(query.pipeline.clone()).await;
    app.read(move |view| {
        let after =
            after.map(|Position(environment, pipeline)| deployment_key(&environment, &pipeline));
        let (deployments, last) = match rights.listed_pipelines(view, query.pipeline.as_ref())? {
            Some(pipelines) => page_of_pipelines(view, &pipelines, after.as_ref(), limit)?,
            None => {
                page::collect(view, page::scan(Key::all(), after), limit, |_: &Deployment| true)?
            }
        };

        let next = last.map(|last| format!("{}/{}", last.environment, last.pipeline));
        Ok(Json(Page {
            items: deployment_views(view, deployments, &recent)?,
            next,
            as_of: view.applied(),
        }))
    })
    .await
}

/// A page of the deployments of `pipelines`, and its last item if more follow.
fn page_of_pipelines(
    view: &View,
    pipelines: &[PipelineName],
    after: Option<&Key>,
    limit: usize,
) -> Result<(Vec<Deployment>, Option<Deployment>), Problem> {
    let mut keys = Vec::new();
    for scan in page::scans_of(pipelines, None) {
        view.for_each(scan, |listed: DeploymentByPipeline| {
            keys.push(deployment_key(&listed.environment, &listed.pipeline));
        })?;
    }
    keys.retain(|key| Some(key) > after);
    keys.sort();

    let mut deployments: Vec<Deployment> = Vec::new();
    for key in keys.iter().take(limit) {
        deployments.extend(view.get::<Deployment>(key)?);
    }
    let last = if keys.len() > limit { deployments.last().cloned() } else { None };
    Ok((deployments, last))
}

/// Creates an environment.
#[utoipa::path(
    post, path = "/v1/environments", operation_id = "createEnvironment", tag = "environments",
    request_body = CreateEnvironment,
    responses((status = CREATED, body = EnvironmentView)),
)]
pub async fn create(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<CreateEnvironment>,
) -> Result<Answer<EnvironmentView>, Problem> {
    let CreateEnvironment {
        name,
        selector,
        min_bake,
        max_first_wave,
        pause_inconclusive,
        forbid_recording,
    } = wanted;
    let action = EnvironmentAction::Create {
        name: name.clone(),
        selector,
        policy: PolicyLimits {
            min_bake,
            max_first_wave,
            pause_inconclusive,
            forbid_recording,
            ..PolicyLimits::default()
        },
    };

    let outcome = app.propose(caller, guards, action).await?;
    let location = format!("/v1/environments/{name}");
    Ok(with_names(&app, name).await?.after(&outcome).created(location))
}

/// Forbids deploys to an environment. Rollbacks stay possible.
#[utoipa::path(
    post, path = "/v1/environments/{name}/freeze", operation_id = "freezeEnvironment", tag = "environments",
    params(("name" = String, Path)),
    request_body = FreezeEnvironment,
    responses((status = OK, body = EnvironmentView)),
)]
pub async fn freeze(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<EnvironmentName>,
    Body(FreezeEnvironment { why }): Body<FreezeEnvironment>,
) -> Result<Answer<EnvironmentView>, Problem> {
    let outcome =
        app.propose(caller, guards, EnvironmentAction::Freeze { name: name.clone(), why }).await?;
    changed(&app, &name, &outcome)
}

/// Allows deploys to a frozen environment again.
#[utoipa::path(
    post, path = "/v1/environments/{name}/unfreeze", operation_id = "unfreezeEnvironment", tag = "environments",
    params(("name" = String, Path)),
    responses((status = OK, body = EnvironmentView)),
)]
pub async fn unfreeze(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<EnvironmentName>,
) -> Result<Answer<EnvironmentView>, Problem> {
    let outcome =
        app.propose(caller, guards, EnvironmentAction::Unfreeze { name: name.clone() }).await?;
    changed(&app, &name, &outcome)
}

/// Allows a quarantined release to be deployed to the environment again.
#[utoipa::path(
    post, path = "/v1/environments/{name}/quarantine/{release}/clear", operation_id = "clearQuarantine", tag = "environments",
    params(("name" = String, Path), ("release" = String, Path)),
    responses((status = OK, body = EnvironmentView)),
)]
pub async fn clear_quarantine(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At((name, release)): At<(EnvironmentName, ReleaseId)>,
) -> Result<Answer<EnvironmentView>, Problem> {
    let outcome = app
        .propose(caller, guards, EnvironmentAction::ClearQuarantine { name: name.clone(), release })
        .await?;
    changed(&app, &name, &outcome)
}
