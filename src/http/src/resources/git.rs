//! `/git/{repository}/…`: git's smart HTTP protocol for hosted repositories, passed on to their
//! store.

use axum::{
    Extension,
    body::Body,
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use hyper::StatusCode;

use super::{attempts, followed_pushes};
use crate::{
    app::App,
    auth::{caller::Caller, rights::CallerRights},
    input::At,
    limits::{connections::Stopping, request_classes::Slot},
    problem::Problem,
};
use swell_repositories::{Access, with_messages};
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
    Extension(slot): Extension<Slot>,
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
        Access::Write { pusher: caller.clone() }
    } else {
        Access::Read { fetcher: caller.clone() }
    };
    let stopping = request.extensions().get::<Stopping>().cloned().unwrap_or_default();
    let response = hosted.serve(&name, &sub_path, access, request).await;
    let response = with_messages(response, move |pushed| {
        // The transfer is over, and others need its slot.
        slot.release();
        followed_pushes::follow(app, caller, pushed, stopping)
    });
    Ok(response.map(Body::new).into_response())
}
