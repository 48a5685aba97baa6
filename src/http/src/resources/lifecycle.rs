//! Edits, renames and removals of resources, as well as undeploys and drains. Each supports a dry
//! run, and responds with its effect on dependent resources.

use std::str::FromStr;

use axum::{
    Json,
    extract::{FromRequestParts, State},
};
use hyper::http::request::Parts;

use crate::{
    app::{Answer, App},
    auth::caller::Caller,
    input::{At, Body, Guards, Params},
    problem::Problem,
};
use swell_api::{
    fleet::{
        lifecycle::{DryRun, ImpactView, LeftoverKind, LeftoversView, RemovalQuery, Rename},
        requests::{DrainTarget, EditEnvironment, Undeploy},
        targets::NAMED_MAX,
    },
    pipeline::{EditPipeline, EditRepository},
};
use swell_records::{
    command::Action,
    fleet::{EnvironmentAction, EnvironmentEdit, FleetAction},
    pipeline::{PipelineAction, PipelineEdit, SourceAccessEdit},
    repository::RepositoryAction,
};
use swell_rules::{
    apply,
    control_plane::lifecycle::{Leftovers, consequences},
    source::pipeline::access_apply::check_access_edit,
};
use swell_values::{
    ids::{EnvironmentName, IdError, PipelineName, RepositoryName, TargetName},
    subject::Subject,
};
use swell_views::{data::mention_snapshots, targets::target_set};

pub(super) type Impact = Result<Answer<ImpactView>, Problem>;

/// The parts that all these requests have in common, apart from the change itself.
pub struct Change {
    app: App,
    caller: Caller,
    guards: Guards,
    is_dry_run: bool,
}

impl FromRequestParts<App> for Change {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Problem> {
        let caller = Caller::from_request_parts(parts, app).await?;
        let guards = Guards::from_request_parts(parts, app).await?;
        let Params(DryRun { dry_run }) = Params::from_request_parts(parts, app).await?;
        Ok(Self { app: app.clone(), caller, guards, is_dry_run: dry_run == Some(true) })
    }
}

impl Change {
    /// Checks the new name, and makes the change that `action` builds from it.
    async fn rename<N: FromStr<Err = IdError>, A: Into<Action>>(
        self,
        rename: &Rename,
        action: impl FnOnce(N) -> A,
    ) -> Impact {
        let action = action(parsed(&rename.to)?);
        self.make(action).await
    }

    pub(super) async fn make(self, action: impl Into<Action>) -> Impact {
        let action: Action = action.into();
        let Self { app, caller, guards, is_dry_run } = self;
        let tried = action.clone();
        let principal = caller.0.clone();
        let if_revision = guards.if_revision;
        let now = app.node.now();
        let impact = app.read_latest(move |view| {
            let mut all = apply::effects(view, &tried, &principal)?;
            all.extend(consequences(view, tried.plain())?);
            all.sort_by_key(|consequence| !consequence.is_destructive());
            let mut impact = ImpactView::new(is_dry_run, &all);
            mention_snapshots(view, &all, &mut impact, now)?;
            if is_dry_run {
                apply::dry_run(view, tried, principal, if_revision)?;
            }
            Ok(impact)
        });

        let impact = impact.await?;
        if is_dry_run {
            return Ok(Answer::read(&app.node.view(), impact, None));
        }
        let outcome = app.propose(caller, guards, action).await?;
        Ok(Answer::read(&app.node.view(), impact, None).after(&outcome))
    }
}

fn parsed<N: FromStr<Err = IdError>>(name: &str) -> Result<N, Problem> {
    N::from_str(name).map_err(|error| Problem::invalid(error.to_string(), "correct the name"))
}

/// Changes the selector or the policy of an environment. Services start immediately on targets that
/// enter the environment, and stop on those that leave it.
#[utoipa::path(
    post, path = "/v1/environments/{name}/edit", operation_id = "editEnvironment", tag = "environments",
    params(("name" = String, Path), DryRun), request_body = EditEnvironment, responses((status = OK, body = ImpactView)),
)]
pub async fn edit_environment(
    change: Change,
    At(name): At<EnvironmentName>,
    Body(edit): Body<EditEnvironment>,
) -> Impact {
    let EditEnvironment {
        selector,
        min_bake,
        max_first_wave,
        pause_inconclusive,
        forbid_recording,
        allow_outage,
        shares_with,
        why,
        allow_data_loss,
    } = edit;
    let edit = EnvironmentEdit {
        selector,
        min_bake,
        max_first_wave,
        pause_inconclusive,
        forbid_recording,
        allow_outage,
        shares_with,
        why,
    };
    change
        .make(Action::with_data_loss(EnvironmentAction::Edit { name, edit }, allow_data_loss))
        .await
}

/// Renames an environment in which nothing is deployed.
#[utoipa::path(
    post, path = "/v1/environments/{name}/rename", operation_id = "renameEnvironment", tag = "environments",
    params(("name" = String, Path), DryRun), request_body = Rename, responses((status = OK, body = ImpactView)),
)]
pub async fn rename_environment(
    change: Change,
    At(name): At<EnvironmentName>,
    Body(rename): Body<Rename>,
) -> Impact {
    change.rename(&rename, |to| EnvironmentAction::Rename { name, to }).await
}

/// Removes an environment in which nothing is deployed. Its targets stay in the fleet.
#[utoipa::path(
    delete, path = "/v1/environments/{name}", operation_id = "removeEnvironment", tag = "environments",
    params(("name" = String, Path), RemovalQuery), responses((status = OK, body = ImpactView)),
)]
pub async fn remove_environment(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<EnvironmentName>,
    Params(RemovalQuery { dry_run, why }): Params<RemovalQuery>,
) -> Impact {
    let change = Change { app, caller, guards, is_dry_run: dry_run == Some(true) };
    change.make(EnvironmentAction::Remove { name, why }).await
}

/// Stops a pipeline in an environment. Its routes are removed first, and then its instances are
/// stopped. Declared data stays on the targets.
#[utoipa::path(
    post, path = "/v1/environments/{name}/undeploy", operation_id = "undeployPipeline", tag = "environments",
    params(("name" = String, Path), DryRun), request_body = Undeploy, responses((status = OK, body = ImpactView)),
)]
pub async fn undeploy_pipeline(
    change: Change,
    At(name): At<EnvironmentName>,
    Body(wanted): Body<Undeploy>,
) -> Impact {
    let Undeploy { pipeline, why, allow_data_loss } = wanted;
    let undeploy = EnvironmentAction::Undeploy { name, pipeline, why };
    change.make(Action::with_data_loss(undeploy, allow_data_loss)).await
}

/// Changes the settings of a pipeline.
#[utoipa::path(
    post, path = "/v1/pipelines/{name}/edit", operation_id = "editPipeline", tag = "pipelines",
    params(("name" = String, Path), DryRun), request_body = EditPipeline, responses((status = OK, body = ImpactView)),
)]
pub async fn edit_pipeline(
    change: Change,
    At(name): At<PipelineName>,
    Body(edit): Body<EditPipeline>,
) -> Impact {
    let EditPipeline {
        scheduling,
        login,
        logout,
        submodule_repos,
        source,
        file,
        concurrency,
        supersede,
        retention_releases,
        retention_age,
        retention_history,
    } = edit;

    let access =
        Box::new(SourceAccessEdit { login, logout, submodule_repositories: submodule_repos });

    check_access_edit(&access)?;
    let scheduling = scheduling.unwrap_or_default();

    let hint = "write minute, hour, day, month and weekday, such as `30 2 * * MON-FRI`, and a zone such as `Europe/Berlin`";
    let scheduling =
        scheduling.checked().map_err(|error| Problem::unprocessable(error.to_string(), hint))?;
    if let Some(source) = &source {
        change.app.commits.check_source(source)?;
    }

    let edit = PipelineEdit {
        scheduling,
        access,
        source,
        file,
        concurrency,
        supersede,
        retention_releases,
        retention_age,
        retention_history,
    };
    change.make(PipelineAction::Edit { name, edit }).await
}

/// Renames a pipeline that is not deployed anywhere, with its builds, rollouts and releases.
#[utoipa::path(
    post, path = "/v1/pipelines/{name}/rename", operation_id = "renamePipeline", tag = "pipelines",
    params(("name" = String, Path), DryRun), request_body = Rename, responses((status = OK, body = ImpactView)),
)]
pub async fn rename_pipeline(
    change: Change,
    At(name): At<PipelineName>,
    Body(rename): Body<Rename>,
) -> Impact {
    change.rename(&rename, |to| PipelineAction::Rename { name, to }).await
}

/// Removes a pipeline that is not deployed anywhere, with its builds, rollouts, releases and
/// artifacts.
#[utoipa::path(
    delete, path = "/v1/pipelines/{name}", operation_id = "removePipeline", tag = "pipelines",
    params(("name" = String, Path), DryRun), responses((status = OK, body = ImpactView)),
)]
pub async fn remove_pipeline(change: Change, At(name): At<PipelineName>) -> Impact {
    change.make(PipelineAction::Remove { name }).await
}

/// Changes the default branch of a hosted repository.
#[utoipa::path(
    post, path = "/v1/repositories/{name}/edit", operation_id = "editRepository", tag = "repositories",
    params(("name" = String, Path), DryRun), request_body = EditRepository, responses((status = OK, body = ImpactView)),
)]
pub async fn edit_repository(
    change: Change,
    At(name): At<RepositoryName>,
    Body(edit): Body<EditRepository>,
) -> Impact {
    change.make(RepositoryAction::SetDefaultBranch { name, branch: edit.default_branch }).await
}

/// Renames a hosted repository. Its pipelines are updated, but existing clones need the new
/// address.
#[utoipa::path(
    post, path = "/v1/repositories/{name}/rename", operation_id = "renameRepository", tag = "repositories",
    params(("name" = String, Path), DryRun), request_body = Rename, responses((status = OK, body = ImpactView)),
)]
pub async fn rename_repository(
    change: Change,
    At(name): At<RepositoryName>,
    Body(rename): Body<Rename>,
) -> Impact {
    change.rename(&rename, |to| RepositoryAction::Rename { name, to }).await
}

/// Removes a hosted repository that no pipeline builds, with all of its commits.
#[utoipa::path(
    delete, path = "/v1/repositories/{name}", operation_id = "removeRepository", tag = "repositories",
    params(("name" = String, Path), DryRun), responses((status = OK, body = ImpactView)),
)]
pub async fn remove_repository(change: Change, At(name): At<RepositoryName>) -> Impact {
    change.make(RepositoryAction::Remove { name }).await
}

/// Stops the instances of a target, once their replacements serve. The target stays drained until
/// it is uncordoned. An agent may drain its own target.
#[utoipa::path(
    post, path = "/v1/targets/{name}/drain", operation_id = "drainTarget", tag = "fleet",
    params(("name" = String, Path), DryRun), request_body = DrainTarget, responses((status = OK, body = ImpactView)),
)]
pub async fn drain_target(
    change: Change,
    At(name): At<TargetName>,
    Body(DrainTarget { why, allow_outage, allow_data_loss }): Body<DrainTarget>,
) -> Impact {
    let drain = FleetAction::Drain { name, why, allow_outage };
    change.make(Action::with_data_loss(drain, allow_data_loss)).await
}

/// Renames a target while its agent is stopped. Its instances keep serving.
#[utoipa::path(
    post, path = "/v1/targets/{name}/rename", operation_id = "renameTarget", tag = "fleet",
    params(("name" = String, Path), DryRun), request_body = Rename, responses((status = OK, body = ImpactView)),
)]
pub async fn rename_target(
    change: Change,
    At(name): At<TargetName>,
    Body(rename): Body<Rename>,
) -> Impact {
    change.rename(&rename, |to| FleetAction::Rename { name, to }).await
}

/// Removes a target that is drained, cordoned or lost. Its agent must be stopped. No agent can join
/// under its name until the name is admitted.
#[utoipa::path(
    delete, path = "/v1/targets/{name}", operation_id = "removeTarget", tag = "fleet",
    params(("name" = String, Path), DryRun), responses((status = OK, body = ImpactView)),
)]
pub async fn remove_target(change: Change, At(name): At<TargetName>) -> Impact {
    change.make(FleetAction::Remove { name }).await
}

/// Lets an agent join under the name of a removed target. It becomes a new target, and first stops
/// all that it still runs.
#[utoipa::path(
    post, path = "/v1/targets/{name}/admit", operation_id = "admitTarget", tag = "fleet",
    params(("name" = String, Path), DryRun), responses((status = OK, body = ImpactView)),
)]
pub async fn admit_target(change: Change, At(name): At<TargetName>) -> Impact {
    change.make(FleetAction::Admit { name }).await
}

/// Shows the work that remains after an undeploy, a drain, a rename or a removal of the named
/// resource. The result is empty for an unknown name.
#[utoipa::path(
    get, path = "/v1/leftovers/{kind}/{name}", operation_id = "getLeftovers", tag = "cluster",
    params(("kind" = inline(LeftoverKind), Path), ("name" = String, Path)), responses((status = OK, body = LeftoversView)),
)]
pub async fn leftovers(
    State(app): State<App>,
    At((kind, name)): At<(LeftoverKind, String)>,
) -> Result<Json<LeftoversView>, Problem> {
    let subject = match kind {
        LeftoverKind::Pipeline => Subject::Pipeline(parsed(&name)?),
        LeftoverKind::Repository => Subject::Repository(parsed(&name)?),
        LeftoverKind::Target => Subject::Target(parsed(&name)?),
    };
    app.read(move |view| {
        let Leftovers { stopping, unreachable, is_cleaning_up: cleaning_up, awaited_gateway } =
            Leftovers::of(view, &subject)?;
        let stopping = target_set(view, &stopping, NAMED_MAX)?;
        let unreachable = target_set(view, &unreachable, NAMED_MAX)?;
        Ok(Json(LeftoversView { stopping, unreachable, cleaning_up, awaited_gateway }))
    })
    .await
}
