//! `/v1/fleet/layout` and `/v1/fleet/map`: the location and state of every target, for drawing the
//! whole fleet.

use std::{collections::HashSet, sync::Arc};

use axum::{Json, extract::State};

use crate::{
    app::{App, existing},
    auth::rights::CallerRights,
    input::Params,
    problem::Problem,
    reads::summaries::MapScope,
};
use swell_api::fleet::map::{FleetLayoutView, FleetMapView, MapQuery};
use swell_records::{pipeline::Pipeline, tables::key};
use swell_rules::authorization::access::{Permission, Resource};
use swell_values::subject::Subject;

/// Shows the zone of every target. Fetch the layout again when `layout` in the fleet map differs
/// from the `tag` returned here.
#[utoipa::path(
    get, path = "/v1/fleet/layout", operation_id = "getFleetLayout", tag = "fleet",
    responses((status = OK, body = FleetLayoutView)),
)]
pub async fn layout(State(app): State<App>) -> Result<Json<FleetLayoutView>, Problem> {
    let summaries = Arc::clone(&app.summaries);
    app.read(move |view| Ok(Json(summaries.map(view, MapScope::default())?.0.clone()))).await
}

/// Shows the state of every target, in one byte each. Designed to be polled once a second.
#[utoipa::path(
    get, path = "/v1/fleet/map", operation_id = "getFleetMap", tag = "fleet",
    params(MapQuery), responses((status = OK, body = FleetMapView)),
)]
pub async fn map(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<MapQuery>,
) -> Result<Json<FleetMapView>, Problem> {
    let summaries = Arc::clone(&app.summaries);
    app.read(move |view| {
        if let Some(name) = &query.pipeline {
            rights.check(view, Permission::Read, &Resource::Pipeline(name.clone()))?;
            existing::<Pipeline>(view, &key(name.owner().as_str()), || {
                Subject::Pipeline(name.clone())
            })?;
        }
        let known: HashSet<&str> = query.known.iter().flat_map(|tags| tags.split('.')).collect();
        let only = rights.listed_pipelines(view, query.pipeline.as_ref())?;
        let mut map = summaries.map(view, MapScope { pipeline: query.pipeline, only })?.1.clone();
        map.chunks.retain(|chunk| !known.contains(chunk.tag.as_str()));
        Ok(Json(map))
    })
    .await
}
