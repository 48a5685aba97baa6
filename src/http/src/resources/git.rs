//! `/git/{repository}/…`: git's smart HTTP protocol for hosted repositories, passed on to their
//! store.

use axum::{
    body::Body,
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use hyper::StatusCode;

use super::attempts;
use crate::{
    app::App,
    auth::{caller::Caller, rights::CallerRights},
    input::At,
    problem::Problem,
};
use swell_repositories::Access;
use swell_rules::authorization::access::{Permission, Resource};
use swell_values::{
    ids::{IdError, RepositoryName},
    principal::Role,
};

/// Serves fetches and pushes. `shop` and `shop.git` are the same repository.
pub async fn serve(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Caller(caller): Caller,
    At((name, sub_path)): At<(String, String)>,
    request: Request,
) -> Result<Response, Problem> {
    let Some(hosted) = &app.git else {
        let hint = "create a pipeline for an external repository with `swell pipeline create NAME --url URL`";
        return Err(Problem::new(
            StatusCode::NOT_FOUND,
            "not_hosted",
            "this server hosts no repositories",
            hint,
        ));
    };

    let name: RepositoryName =
        name.strip_suffix(".git").unwrap_or(&name).parse().map_err(|error: IdError| {
            Problem::invalid(error.to_string(), "check the name in the repository's address")
        })?;
    if caller.role == Role::Runner {
        attempts::check_fetch(&app, &caller, name.clone()).await?;
    }

    // Access follows from the decision, regardless of how the guard classified the request.
    let repository = Resource::Repository(name.clone());
    let may_push = app.read(move |view| Ok(rights.allows(view, Permission::Push, &repository)?));
    let access = if may_push.await? {
        Access::Write { pusher: caller }
    } else {
        Access::Read { fetcher: caller }
    };
    Ok(hosted.serve(&name, &sub_path, access, request).await.map(Body::new).into_response())
}
