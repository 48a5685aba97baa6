//! `/v1/conditions`: what is wrong now.

use axum::{Json, extract::State};

use crate::{app::App, problem::Problem, reads::page::LIMIT_MAX};
use swell_api::cluster::ConditionsView;

/// Shows what is broken or needs a person, most severe first.
#[utoipa::path(
    get, path = "/v1/conditions", operation_id = "getConditions", tag = "cluster",
    responses((status = OK, body = ConditionsView)),
)]
pub async fn get(State(app): State<App>) -> Result<Json<ConditionsView>, Problem> {
    let reader = app.clone();
    let now = app.node.now();
    let all = app.read(move |view| reader.summaries.pipelines(view, &reader.waits, now)).await?;

    let items = all.conditions(now).take(LIMIT_MAX).cloned().collect();
    let count = all.conditions(now).count();
    Ok(Json(ConditionsView { items, count }))
}
