//! The protection of environments: requirements for releases, freeze windows, holds, approvals and
//! overrides.

use axum::extract::State;

use super::{
    environments::{change_policy, changed},
    releases,
    rollouts::act,
};
use crate::{
    app::{Answer, App, existing},
    auth::caller::Caller,
    input::{At, Body, Guards, Params},
    problem::Problem,
};
use swell_api::{
    access::protection::{AddWindow, ProtectionView, WeakeningQuery},
    fleet::EnvironmentView,
    request::Why,
    rollout::{RolloutView, review::ReviewView},
};
use swell_records::{
    protection::{FreezeWindow, Period, Promotion, Protection, ProtectionAction},
    rollout::RolloutHead,
    tables::key,
};
use swell_system::cron::window_at;
use swell_values::{
    ids::{EnvironmentName, PipelineName, RolloutId},
    subject::Subject,
    units::{Millis, Timestamp},
};
use swell_views::review::review_view;

/// Replaces an environment's requirements for releases. An empty object removes its protection.
#[utoipa::path(
    post, path = "/v1/environments/{name}/protection", operation_id = "protectEnvironment", tag = "environments",
    params(("name" = String, Path), WeakeningQuery),
    request_body = ProtectionView,
    responses((status = OK, body = EnvironmentView)),
)]
pub async fn protect(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<EnvironmentName>,
    Params(WeakeningQuery { why }): Params<WeakeningQuery>,
    Body(wanted): Body<ProtectionView>,
) -> Result<Answer<EnvironmentView>, Problem> {
    let ProtectionView {
        branches,
        from,
        healthy_for_ms,
        approvals,
        approvers,
        uploaders,
        private_networks,
        operators,
    } = wanted;
    let promotion = match from.map(|from| from.parse::<EnvironmentName>()) {
        Some(Ok(from)) => Some(Promotion { from, healthy_for: Millis(healthy_for_ms) }),
        None if healthy_for_ms == 0 => None,
        _ => {
            return Err(Problem::invalid(
                "`from` does not name an environment",
                "name the one in which releases must be healthy first",
            ));
        }
    };

    let protection = Protection {
        branches,
        promotion,
        approvals,
        approvers,
        uploaders,
        private_networks,
        operators,
    };
    let action = ProtectionAction::Protect { environment: name.clone(), protection, why };
    change_policy(&app, caller, guards, &name, action.into()).await
}

/// Adds a freeze window. A deploy that becomes due during the window waits until it ends. Rollbacks
/// do not wait.
#[utoipa::path(
    post, path = "/v1/environments/{name}/freeze-windows", operation_id = "addFreezeWindow", tag = "environments",
    params(("name" = String, Path), WeakeningQuery),
    request_body = AddWindow,
    responses((status = OK, body = EnvironmentView)),
)]
pub async fn add_window(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(environment): At<EnvironmentName>,
    Params(WeakeningQuery { why }): Params<WeakeningQuery>,
    Body(AddWindow { name, from, until, time_zone }): Body<AddWindow>,
) -> Result<Answer<EnvironmentView>, Problem> {
    let time_zone = time_zone.unwrap_or_else(|| "UTC".to_owned());
    let now = app.node.now();
    let hint = "write two local times such as 2027-12-24T12:00, or two cron expressions such as \"0 18 * * FRI\"";
    let (begins, ends) = window_at(&from, &until, &time_zone, now.0)
        .map_err(|error| Problem::unprocessable(error.to_string(), hint))?;
    let period = Period { from: Timestamp(begins), until: Timestamp(ends) };
    let window = FreezeWindow { name, from, until, time_zone, period, is_open: period.from <= now };
    let action = ProtectionAction::AddWindow { environment: environment.clone(), window, why };
    change_policy(&app, caller, guards, &environment, action.into()).await
}

/// Removes a freeze window.
#[utoipa::path(
    delete, path = "/v1/environments/{name}/freeze-windows/{window}", operation_id = "removeFreezeWindow", tag = "environments",
    params(("name" = String, Path), ("window" = String, Path), WeakeningQuery),
    responses((status = OK, body = EnvironmentView)),
)]
pub async fn remove_window(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At((environment, name)): At<(EnvironmentName, String)>,
    Params(WeakeningQuery { why }): Params<WeakeningQuery>,
) -> Result<Answer<EnvironmentView>, Problem> {
    let action = ProtectionAction::RemoveWindow { environment: environment.clone(), name, why };
    change_policy(&app, caller, guards, &environment, action.into()).await
}

/// Stops automatic deploys of a pipeline to an environment. A manual rollback sets the same hold.
#[utoipa::path(
    post, path = "/v1/environments/{name}/deployments/{pipeline}/hold", operation_id = "holdDeploys", tag = "environments",
    params(("name" = String, Path), ("pipeline" = String, Path)),
    request_body = Why,
    responses((status = OK, body = EnvironmentView)),
)]
pub async fn hold(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At((name, pipeline)): At<(EnvironmentName, PipelineName)>,
    Body(Why { why }): Body<Why>,
) -> Result<Answer<EnvironmentView>, Problem> {
    let outcome = app
        .propose(
            caller,
            guards,
            ProtectionAction::Hold { environment: name.clone(), pipeline, why },
        )
        .await?;
    changed(&app, &name, &outcome)
}

/// Resumes automatic deploys, starting with the next release. Releases that were skipped during the
/// hold are not deployed.
#[utoipa::path(
    delete, path = "/v1/environments/{name}/deployments/{pipeline}/hold", operation_id = "liftHold", tag = "environments",
    params(("name" = String, Path), ("pipeline" = String, Path)),
    responses((status = OK, body = EnvironmentView)),
)]
pub async fn lift_hold(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At((name, pipeline)): At<(EnvironmentName, PipelineName)>,
) -> Result<Answer<EnvironmentView>, Problem> {
    let outcome = app
        .propose(caller, guards, ProtectionAction::LiftHold { environment: name.clone(), pipeline })
        .await?;
    changed(&app, &name, &outcome)
}

/// Shows what an approval of a rollout covers: the origin of its release, and the settings, secrets
/// and images that change.
#[utoipa::path(
    get, path = "/v1/rollouts/{id}/review", operation_id = "getRolloutReview", tag = "rollouts",
    params(("id" = String, Path)),
    responses((status = OK, body = ReviewView)),
)]
pub async fn review(
    State(app): State<App>,
    At(id): At<RolloutId>,
) -> Result<Answer<ReviewView>, Problem> {
    app.read(move |view| {
        let rollout: RolloutHead = existing(view, &key(id.0), || Subject::Rollout(id))?;
        let release = releases::of(view, &rollout.release)?;
        Ok(Answer::read(view, review_view(view, &rollout, &release)?, None))
    })
    .await
}

/// Approves a rollout that waits for approval. You cannot approve a release that you pushed or
/// requested yourself.
#[utoipa::path(
    post, path = "/v1/rollouts/{id}/approve", operation_id = "approveRollout", tag = "rollouts",
    params(("id" = String, Path)),
    request_body = Why,
    responses((status = OK, body = RolloutView)),
)]
pub async fn approve(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(id): At<RolloutId>,
    Body(Why { why }): Body<Why>,
) -> Result<Answer<RolloutView>, Problem> {
    act(&app, caller, guards, id, ProtectionAction::Approve { rollout: id, why }).await
}

/// Lets a waiting rollout begin during a freeze. Requires a reason. Required approvals are still
/// needed.
#[utoipa::path(
    post, path = "/v1/rollouts/{id}/override-freeze", operation_id = "overrideFreeze", tag = "rollouts",
    params(("id" = String, Path)),
    request_body = Why,
    responses((status = OK, body = RolloutView)),
)]
pub async fn override_freeze(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(id): At<RolloutId>,
    Body(Why { why }): Body<Why>,
) -> Result<Answer<RolloutView>, Problem> {
    act(
        &app,
        caller,
        guards,
        id,
        ProtectionAction::OverrideFreeze { rollout: id, why: why.unwrap_or_default() },
    )
    .await
}
