//! `/v1/permissions`: what the caller may do, so that no client has to interpret roles.

use axum::{Json, extract::State};

use crate::{app::App, auth::rights::CallerRights, input::Params, problem::Problem};
use swell_api::access::permission::{PermissionQuery, PermissionsView};
use swell_rules::authorization::access::{Permission, Resource};

/// Shows what the caller may do with a team, a pipeline or a deployment, or else with the cluster.
#[utoipa::path(
    get, path = "/v1/permissions", operation_id = "getPermissions", tag = "teams",
    params(PermissionQuery),
    responses((status = OK, body = PermissionsView)),
)]
pub async fn get(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<PermissionQuery>,
) -> Result<Json<PermissionsView>, Problem> {
    let resource = resource_of(query)?;
    app.read(move |view| {
        if resource != Resource::Site {
            rights.check(view, Permission::Read, &resource)?;
        }

        let mut shown = PermissionsView::default();
        for permission in Permission::ALL.iter().filter(|one| **one != Permission::Report) {
            let name = permission.name().to_owned();
            match rights.check_somewhere(view, *permission, &resource) {
                Ok(()) => shown.allowed.push(name),
                Err(refusal) => {
                    shown.refused.insert(name, Problem::from(refusal).detail.clone());
                }
            }
        }
        Ok(Json(shown))
    })
    .await
}

fn resource_of(query: PermissionQuery) -> Result<Resource, Problem> {
    match (query.team, query.pipeline, query.environment) {
        (None, None, None) => Ok(Resource::Site),
        (Some(team), None, None) => Ok(Resource::Team(team)),
        (None, Some(pipeline), None) => Ok(Resource::Pipeline(pipeline)),
        (None, Some(pipeline), Some(name)) => Ok(Resource::deployment(&name, &pipeline)),
        _ => Err(Problem::unprocessable(
            "the query does not name one resource",
            "give `team`, or `pipeline` with or without `environment`",
        )),
    }
}
