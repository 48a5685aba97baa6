//! `/v1/rollouts/{id}/errors`: the errors that began with a rollout. They are output of a
//! service, so no other response contains them.

use axum::{Json, extract::State};

use super::rollouts;
use crate::{app::App, input::At, problem::Problem};
use swell_api::processes::{NewErrorView, NewErrorsView};
use swell_artifacts::store::{StoreError, read_small};
use swell_values::ids::RolloutId;
use swell_wire::processes::NewError;

/// The largest stored list, in bytes.
const LIST_BYTES_MAX: u64 = 64 << 10;

/// Lists the errors that began with a rollout, and how often each release printed them. The
/// list is deleted after the rollout is archived, and is not part of a backup.
#[utoipa::path(
    get, path = "/v1/rollouts/{id}/errors", operation_id = "getRolloutErrors", tag = "rollouts",
    params(("id" = String, Path)),
    responses((status = OK, body = NewErrorsView)),
)]
pub async fn get(
    State(app): State<App>,
    At(id): At<RolloutId>,
) -> Result<Json<NewErrorsView>, Problem> {
    let rollout = rollouts::live_or_archived(&app, id).await?;
    let Some(digest) = rollout.findings.new_errors else {
        return Ok(Json(NewErrorsView { errors: Vec::new() }));
    };

    let stored: Vec<NewError> = match read_small(&*app.content, digest, LIST_BYTES_MAX).await {
        Ok(json) => serde_json::from_slice(&json).unwrap_or_default(),
        Err(StoreError::NotFound(_)) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    Ok(Json(NewErrorsView { errors: stored.into_iter().map(view).collect() }))
}

fn view(NewError { service, example, count, old_count, .. }: NewError) -> NewErrorView {
    NewErrorView {
        service: service.to_string(),
        message: example.message,
        location: example.location.map(|source| format!("{}, line {}", source.file, source.line)),
        count,
        old_count,
    }
}
