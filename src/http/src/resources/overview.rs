//! `/v1/overview`: the data for the dashboard's first page and for `swell status`, in one response
//! of bounded size.

use axum::{Json, extract::State};
use futures::future::try_join_all;

use super::rollouts;
use crate::{app::App, auth::rights::CallerRights, input::Params, problem::Problem, reads::page};
use swell_api::{
    build::BuildView,
    cluster::overview::{OverviewPipelineView, OverviewQuery, OverviewView},
    rollout::RolloutView,
};
use swell_raft::View;
use swell_records::{
    build::{Build, BuildByPipeline, OpenBuild},
    cluster::Cluster,
    fleet::{Environment, connected},
    gate::Gate,
    pipeline::Pipeline,
    rollout::{OpenRollout, Rollout, RolloutHead, deployments_of},
    tables::{Key, ReadTables, Scan, key},
    team::Owned,
};
use swell_rules::authorization::access::Rights;
use swell_values::ids::PipelineName;
use swell_views::{
    accessory::accessory_views,
    build::brief_build,
    fleet::{deployment_view, environment_view},
};
use swell_wire::routing::traffic::RecentTotals;

/// Maximum number of items in each list of work in progress, and in the list of conditions.
const LISTED_MAX: usize = 50;

/// Maximum number of rollouts whose bakes are shown with measurements. Each requires a query to
/// every server.
const MEASURED_MAX: usize = 5;

/// Shows conditions, work in progress, and a page of pipelines with their deployments.
#[utoipa::path(
    get, path = "/v1/overview", operation_id = "getOverview", tag = "pipelines",
    params(OverviewQuery), responses((status = OK, body = OverviewView)),
)]
pub async fn get(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(mut query): Params<OverviewQuery>,
) -> Result<Json<OverviewView>, Problem> {
    query.search =
        query.search.map(|text| text.trim().to_lowercase()).filter(|text| !text.is_empty());
    let recent = app.sessions.recent_traffic(query.pipeline.clone()).await;
    let reader = app.clone();
    let (mut overview, heads) =
        app.read(move |view| read(&reader, view, &rights, &query, &recent)).await?;
    let baking = heads
        .iter()
        .zip(&mut overview.rollouts)
        .filter(|(head, shown)| head.gate == Gate::Bake && shown.traffic.is_some());
    let add_figures = async |(head, shown): (&RolloutHead, &mut RolloutView)| {
        shown.add_figures(head, rollouts::measured(&app, head).await?.as_ref());
        Ok::<_, Problem>(())
    };
    let measuring: Vec<_> = baking.take(MEASURED_MAX).map(add_figures).collect();
    try_join_all(measuring).await?;
    Ok(Json(overview))
}

/// Returns the overview without the measurements of bakes, and the heads of its rollouts.
fn read(
    app: &App,
    view: &View,
    rights: &Rights,
    query: &OverviewQuery,
    recent: &RecentTotals,
) -> Result<(OverviewView, Vec<RolloutHead>), Problem> {
    let now = app.node.now();
    let all = app.summaries.pipelines(view, &app.waits, now)?;
    let listed = rights.listed_pipelines(view, query.pipeline.as_ref())?;
    let is_selected = |name: &PipelineName| {
        query.matches(name.as_str())
            && listed.as_ref().is_none_or(|names| names.binary_search(&name.owner()).is_ok())
    };
    let (names, next) = page_of_names(view, query, listed.as_deref(), &all.names)?;
    let mut conditions = all.conditions(view, rights, now)?;
    conditions.retain(|one| one.pipeline.as_ref().is_none_or(|name| query.matches(name)));

    let mut open_rollouts = Vec::new();
    let mut open_builds = Vec::new();
    view.for_each(Scan::all(), |open: OpenRollout| {
        if is_selected(&open.pipeline) {
            open_rollouts.push(open.rollout);
        }
    })?;
    view.for_each(Scan::all(), |open: OpenBuild| {
        if is_selected(&open.pipeline) {
            open_builds.push(open.build.0);
        }
    })?;
    open_rollouts.sort();
    let heads = open_rollouts
        .iter()
        .rev()
        .take(LISTED_MAX)
        .filter_map(|id| view.get(&key(id.0)).transpose());
    let heads: Vec<RolloutHead> = heads.collect::<Result<_, _>>()?;
    let rollouts = heads.iter().map(|head| {
        rollouts::listed(view, &app.waits, &Rollout::without_targets(view, head.clone())?)
    });

    let connected = connected(view)?;
    let mut pipelines = Vec::new();
    for name in names {
        let newest: Vec<BuildByPipeline> =
            view.scan(&Scan::prefix(key(name.as_str())).backwards(), 1)?;
        let mut deployments = Vec::new();
        for deployment in deployments_of(view, &name)? {
            let mut shown = deployment_view(view, deployment, &connected, recent)?;
            shown.history.truncate(1);
            deployments.push(shown);
        }
        let last_build = builds(app, view, newest.iter().map(|listed| listed.build.0))?.pop();
        let team = Owned::Pipeline(name.clone()).team(view)?.map(|team| team.to_string());
        pipelines.push(OverviewPipelineView {
            accessories: accessory_views(view, &name, &connected)?,
            name: name.to_string(),
            team,
            last_build,
            deployments,
        });
    }
    let environments = view.scan::<Environment>(&Scan::all(), page::LIMIT_MAX)?.into_iter();
    let overview = OverviewView {
        condition_count: conditions.len(),
        conditions: conditions.into_iter().take(LISTED_MAX).cloned().collect(),
        rollout_count: open_rollouts.len(),
        rollouts: rollouts.collect::<Result<_, _>>()?,
        build_count: open_builds.len(),
        builds: builds(app, view, open_builds.into_iter().rev().take(LISTED_MAX))?,
        environments: environments
            .map(|environment| environment_view(view, environment, 0))
            .collect::<Result<_, _>>()?,
        pipeline_count: all
            .names
            .iter()
            .filter(|name| is_selected(name))
            .count()
            .max(pipelines.len()),
        pipelines,
        next: next.map(|name| name.to_string()),
        targets: Cluster::load(view)?.target_count,
        targets_connected: connected.len(),
        as_of: view.applied(),
    };
    Ok((overview, heads))
}

/// Returns the pipeline names on the page, and the last name if more follow. Only a search uses
/// `known`, which may lack the newest pipelines.
fn page_of_names(
    view: &View,
    query: &OverviewQuery,
    listed: Option<&[PipelineName]>,
    known: &[PipelineName],
) -> Result<(Vec<PipelineName>, Option<PipelineName>), Problem> {
    let limit = page::limit(query.limit)?;
    let after = page::cursor::<PipelineName>(&query.cursor)?;
    let mut names: Vec<PipelineName> = match (listed, &query.search) {
        (None, Some(_)) => known.to_vec(),
        (Some([only]), _) if view.get::<Pipeline>(&key(only.as_str()))?.is_none() => Vec::new(),
        (Some(listed), _) => listed.to_vec(),
        (None, None) => {
            let scan = page::scan(Key::all(), after.as_ref().map(|name| key(name.as_str())));
            view.scan::<Pipeline>(&scan, limit + 1)?
                .into_iter()
                .map(|pipeline| pipeline.name)
                .collect()
        }
    };

    names.retain(|name| !name.is_accessory());
    names.retain(|name| query.matches(name.as_str()) && Some(name) > after.as_ref());
    let next = (names.len() > limit).then(|| names[limit - 1].clone());
    names.truncate(limit);
    Ok((names, next))
}

fn builds(
    app: &App,
    view: &View,
    numbers: impl Iterator<Item = u64>,
) -> Result<Vec<BuildView>, Problem> {
    let builds: Vec<Build> = numbers
        .filter_map(|number| view.get(&key(number)).transpose())
        .collect::<Result<_, _>>()?;
    let mut waits = app.waits.of_builds(view, &builds)?;
    Ok(builds.iter().map(|build| brief_build(build, waits.remove(&build.id))).collect())
}
