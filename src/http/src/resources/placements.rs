//! `/v1/placements`: the releases that ran at a past time.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Json, extract::State};

use super::rollouts;
use crate::{
    app::{App, existing},
    auth::rights::CallerRights,
    input::Params,
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::fleet::placement::{PlacementQuery, PlacementView};
use swell_records::{
    pipeline::Pipeline,
    rollout::{Rollout, deployments_of},
    tables::{Key, key},
};
use swell_rules::{
    authorization::access::{Permission, Resource, Rights},
    rollout::past_release::placement_at,
};
use swell_values::{
    ids::{EnvironmentName, PipelineName, RolloutId},
    subject::Subject,
    units::Timestamp,
};
use swell_views::placement::placement_view;

/// Sizes of the successive reads of one pipeline's rollouts. Most queries are about the last few
/// days, which the small first read covers.
const READS: [usize; 11] = [20, 500, 500, 500, 500, 500, 500, 500, 500, 500, 500];

/// Lists which releases ran at a given time, by pipeline and environment. Reads up to 5,000
/// rollouts of each pipeline, including archived ones. Omits pipelines that have since been
/// removed, and environments in which no rollout had begun by then.
#[utoipa::path(
    get, path = "/v1/placements", operation_id = "listPlacements", tag = "rollouts",
    params(PlacementQuery), responses((status = OK, body = Page<PlacementView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<PlacementQuery>,
) -> Result<Json<Page<PlacementView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after = page::cursor::<PipelineName>(&query.cursor)?;
    if let Some(name) = &query.pipeline {
        let pipeline = Resource::Pipeline(name.clone());
        app.read_here(|view| Ok(rights.check(view, Permission::Read, &pipeline)?))?;
    }

    let reader = Arc::clone(&rights);
    let read = app.read(move |view| match query.pipeline {
        Some(name) => Ok((
            vec![existing(view, &key(name.as_str()), || Subject::Pipeline(name.clone()))?],
            None,
        )),
        None => page::collect_visible(
            view,
            page::scan(Key::all(), after.map(|name| key(name.as_str()))),
            limit,
            |one: &Pipeline| reader.sees_pipeline(view, &one.name),
        ),
    });

    let (pipelines, last) = read.await?;
    let mut items = Vec::new();
    for pipeline in pipelines.into_iter().filter(|pipeline| pipeline.created_at.0 <= query.at) {
        items.extend(of_pipeline(&app, &rights, pipeline.name, Timestamp(query.at)).await?);
    }

    Ok(Json(Page {
        items,
        next: last.map(|last| last.name.to_string()),
        as_of: app.node.view().applied(),
    }))
}

async fn of_pipeline(
    app: &App,
    rights: &Arc<Rights>,
    pipeline: PipelineName,
    at: Timestamp,
) -> Result<Vec<PlacementView>, Problem> {
    let deployments = app.read_here(|view| Ok(deployments_of(view, &pipeline)?))?;
    let mut by_environment: BTreeMap<EnvironmentName, Vec<Rollout>> =
        deployments.iter().map(|deployment| (deployment.environment.clone(), Vec::new())).collect();
    let had_begun = |rollout: &Rollout| rollout.started_at.is_some_and(|started| started <= at);
    let mut before = None;
    for count in READS {
        let part = rollouts::newest(app, rights, Some(pipeline.clone()), None, None, before, count)
            .await?;
        for rollout in part.items {
            by_environment.entry(rollout.environment.clone()).or_default().push(rollout);
        }
        before = part.more_below.map(RolloutId);
        if before.is_none()
            || by_environment.values().all(|rollouts| rollouts.iter().any(had_begun))
        {
            break;
        }
    }

    let placement = |(environment, rollouts): (&EnvironmentName, &Vec<Rollout>)| {
        let present = deployments.iter().find(|deployment| deployment.environment == *environment);
        let placement =
            placement_at(rollouts, present.and_then(|deployment| deployment.stable.as_ref()), at)?;
        Some(placement_view(&pipeline, environment, placement))
    };
    Ok(by_environment.iter().filter_map(placement).collect())
}
