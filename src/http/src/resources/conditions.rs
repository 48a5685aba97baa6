//! `/v1/conditions`: what is wrong now.

use axum::{Json, extract::State};

use crate::{app::App, auth::rights::CallerRights, problem::Problem, reads::page::LIMIT_MAX};
use swell_api::cluster::ConditionsView;

/// Shows what is broken or needs a person, most severe first.
#[utoipa::path(
    get, path = "/v1/conditions", operation_id = "getConditions", tag = "cluster",
    responses((status = OK, body = ConditionsView)),
)]
pub async fn get(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
) -> Result<Json<ConditionsView>, Problem> {
    let reader = app.clone();
    let now = app.node.now();
    app.read(move |view| {
        let all = reader.summaries.pipelines(view, &reader.waits, now)?;
        let conditions = all.conditions(view, &rights, now)?;

        let count = conditions.len();
        let items = conditions.into_iter().take(LIMIT_MAX).cloned().collect();
        Ok(Json(ConditionsView { items, count }))
    })
    .await
}
