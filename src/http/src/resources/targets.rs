//! `/v1/targets`: the machines that releases run on.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use axum::{Json, extract::State};
use roaring::RoaringBitmap;

use crate::{
    app::{Answer, App, existing},
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::fleet::{
    ChunkRecords, ObservationView, TargetView,
    requests::{CordonTarget, TargetFilter},
};
use swell_raft::View;
use swell_records::{
    fleet::{
        self, Environment, FleetAction, ObservedTargets, Target, TargetByName,
        chunk::chunk_of,
        connected, connected_of,
        observation::{Observation, observation_key},
    },
    pipeline::Pipeline,
    tables::{Key, ReadTables, key},
};
use swell_rules::authorization::access::Rights;
use swell_values::{
    ids::{DeploymentId, EnvironmentName, TargetName},
    subject::Subject,
};

/// Lists targets by name, without their agents' reports.
#[utoipa::path(
    get, path = "/v1/targets", operation_id = "listTargets", tag = "fleet",
    params(TargetFilter), responses((status = OK, body = Page<TargetView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<TargetFilter>,
) -> Result<Json<Page<TargetView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<TargetName> = page::cursor(&query.cursor)?;
    app.read(move |view| {
        let connected = connected(view)?;
        let members = members(view, query.environment.as_ref())?;
        let may_be_wanted = |index: u32| {
            members.as_ref().is_none_or(|members| members.contains(index))
                && query.connected.is_none_or(|wanted| wanted == connected.contains(index))
        };
        let wanted = |target: &Target| {
            query.region.as_ref().is_none_or(|region| target.info.region == *region)
                && query.zone.as_ref().is_none_or(|zone| target.info.zone == *zone)
        };
        let find = |named: &TargetByName| match may_be_wanted(named.index) {
            true => Ok(view.get::<Target>(&key(named.index))?.filter(wanted)),
            false => Ok(None),
        };
        let prefix = query.prefix.as_deref().unwrap_or_default();

        let (mut targets, last) = match query.index {
            Some(index) => (
                view.get(&key(index))?
                    .filter(|target| may_be_wanted(index) && wanted(target))
                    .into_iter()
                    .collect(),
                None,
            ),
            None => {
                let start = after.map(|name| name.to_string()).max(before_names_with(prefix));
                page::collect_indexed(
                    view,
                    page::scan(Key::all(), start.as_deref().map(key)),
                    limit,
                    find,
                )?
            }
        };

        targets.retain(|target| target.info.name.as_str().starts_with(prefix));
        let last = last.filter(|last| last.name.as_str().starts_with(prefix));
        let mut items = Vec::new();
        let mut chunks = BTreeMap::new();
        for target in targets {
            let chunk = match chunks.entry(chunk_of(target.index)) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(visible_chunk(view, &rights, target.index)?),
            };
            items.push(TargetView::brief(target, &connected, chunk));
        }

        Ok(Json(Page {
            items,
            next: last.map(|last| last.name.to_string()),
            as_of: view.applied(),
        }))
    })
    .await
}

/// Returns a string that sorts just before all names that begin with `prefix`. This relies on names
/// having no character that sorts after `~`.
fn before_names_with(prefix: &str) -> Option<String> {
    let mut text = prefix.to_owned();
    let last = text.pop()?;
    Some(format!("{text}{}~", char::from_u32(u32::from(last).checked_sub(1)?)?))
}

fn members(
    view: &View,
    environment: Option<&EnvironmentName>,
) -> Result<Option<RoaringBitmap>, Problem> {
    let Some(name) = environment else { return Ok(None) };
    let environment: Environment =
        existing(view, &key(name.as_str()), || Subject::Environment(name.clone()))?;
    Ok(Some(fleet::members(view, &environment.name)?))
}

/// Shows a target with its last report about each deployment.
#[utoipa::path(
    get, path = "/v1/targets/{name}", operation_id = "getTarget", tag = "fleet",
    params(("name" = String, Path)),
    responses((status = OK, body = TargetView)),
)]
pub async fn get(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    At(name): At<TargetName>,
) -> Result<Answer<TargetView>, Problem> {
    shown(&app, rights, name).await
}

async fn shown(
    app: &App,
    rights: Arc<Rights>,
    name: TargetName,
) -> Result<Answer<TargetView>, Problem> {
    app.read(move |view| {
        let by_name: TargetByName =
            existing(view, &key(name.as_str()), || Subject::Target(name.clone()))?;
        let target: Target = existing(view, &key(by_name.index), || Subject::Target(name.clone()))?;
        let revision = target.revision;
        let index = target.index;
        let chunk = visible_chunk(view, &rights, index)?;
        let mut shown = TargetView::brief(target, &connected_of(view, &[index].into())?, &chunk);
        shown
            .observations
            .extend(observations(view, chunk, index)?.into_iter().map(ObservationView::from));
        Ok(Answer::read(view, shown, Some(revision)))
    })
    .await
}

/// The records of the chunk of `target`, without the deployments that `rights` do not cover.
pub(super) fn visible_chunk(
    view: &View,
    rights: &Rights,
    target: u32,
) -> Result<ChunkRecords, Problem> {
    let mut chunk = ChunkRecords::of(view, target)?;
    for observed in std::mem::take(&mut chunk.observed) {
        if rights.sees_pipeline(view, &observed.pipeline)? {
            chunk.observed.push(observed);
        }
    }
    Ok(chunk)
}

/// The last reports of the target `index` on the deployments in `chunk`.
pub(super) fn observations(
    view: &View,
    chunk: ChunkRecords,
    index: u32,
) -> Result<Vec<Observation>, Problem> {
    let mut found = Vec::new();
    for ObservedTargets { pipeline, environment, .. } in
        chunk.observed.into_iter().filter(|observed| observed.releases.get(index).is_some())
    {
        // An agent may report on a pipeline that this cluster never had.
        if view.get::<Pipeline>(&key(pipeline.owner().as_str()))?.is_some() {
            let deployment = DeploymentId { pipeline, environment };
            let observed: Option<Observation> = view.get(&observation_key(&deployment, index))?;
            let has_environment =
                view.get::<Environment>(&key(deployment.environment.as_str()))?.is_some();
            let observed =
                observed.filter(|seen| has_environment || !seen.report.instances.is_empty());
            found.extend(observed);
        }
    }
    Ok(found)
}

/// Excludes a target from rollouts, and from the traffic of gateways while other targets serve.
#[utoipa::path(
    post, path = "/v1/targets/{name}/cordon", operation_id = "cordonTarget", tag = "fleet",
    params(("name" = String, Path)),
    request_body = CordonTarget,
    responses((status = OK, body = TargetView)),
)]
pub async fn cordon(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    caller: Caller,
    guards: Guards,
    At(name): At<TargetName>,
    Body(CordonTarget { why }): Body<CordonTarget>,
) -> Result<Answer<TargetView>, Problem> {
    if why.trim().is_empty() {
        return Err(Problem::unprocessable(
            "`why` is empty",
            "say why the target is cordoned, so that other operators know",
        ));
    }
    let outcome =
        app.propose(caller, guards, FleetAction::Cordon { name: name.clone(), why }).await?;
    Ok(shown(&app, rights, name).await?.after(&outcome))
}

/// Returns a cordoned target to rollouts and traffic, and a drained target to its environments.
#[utoipa::path(
    post, path = "/v1/targets/{name}/uncordon", operation_id = "uncordonTarget", tag = "fleet",
    params(("name" = String, Path)),
    responses((status = OK, body = TargetView)),
)]
pub async fn uncordon(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    caller: Caller,
    guards: Guards,
    At(name): At<TargetName>,
) -> Result<Answer<TargetView>, Problem> {
    let outcome = app.propose(caller, guards, FleetAction::Uncordon { name: name.clone() }).await?;
    Ok(shown(&app, rights, name).await?.after(&outcome))
}
