//! `/v1/releases`: releases of pipelines.

use std::sync::Arc;

use axum::{Json, extract::State};
use hyper::StatusCode;

use crate::{
    app::{Answer, App, existing},
    auth::rights::CallerRights,
    history::archive::{self, Part},
    input::{At, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::build::release::{ReleaseFilter, ReleaseView};
use swell_artifacts::segments::records::Order;
use swell_pipeline_file::{PipelineFile, render_all};
use swell_raft::View;
use swell_records::{
    accessory::AccessoryRejection,
    archive::ArchiveKind,
    pipeline::Pipeline,
    rejection::Rejection,
    release::{Release, release_key},
    tables::{Key, ReadTables, Scan, key},
};
use swell_rules::artifact::release::default::default_release;
use swell_system::cron::schedule_mistake;
use swell_values::{
    ids::{PipelineName, ReleaseId},
    subject::Subject,
};

/// Maximum number of pipelines that are read one by one for a page.
const PIPELINES_MAX: usize = 20;

/// Lists releases, newest first within each pipeline, without their pipeline files. The list
/// includes archived releases.
#[utoipa::path(
    get, path = "/v1/releases", operation_id = "listReleases", tag = "releases",
    params(ReleaseFilter),
    responses((status = OK, body = Page<ReleaseView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<ReleaseFilter>,
) -> Result<Json<Page<ReleaseView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let before: Option<ReleaseId> = page::cursor(&query.cursor)?;

    let reader = Arc::clone(&rights);
    let wanted = query.pipeline;
    let listed = app.read(move |view| Ok(reader.listed_pipelines(view, wanted.as_ref())?));
    let Part { items: releases, more_below: last } = match listed.await? {
        Some(pipelines) => newest_of_each(&app, pipelines, before, limit).await?,
        None => newest(&app, None, before, limit).await?,
    };

    app.read(move |view| {
        let mut items = Vec::new();
        for release in &releases {
            if rights.sees_pipeline(view, &release.id.pipeline)? {
                items.push(ReleaseView::brief(release));
            }
        }
        Ok(Json(Page { items, next: last.map(|last| last.to_string()), as_of: view.applied() }))
    })
    .await
}

/// Reads the releases of one pipeline after another, until the page is full.
async fn newest_of_each(
    app: &App,
    mut pipelines: Vec<PipelineName>,
    mut before: Option<ReleaseId>,
    limit: usize,
) -> Result<Part<Release, ReleaseId>, Problem> {
    pipelines.retain(|name| before.as_ref().is_none_or(|before| *name <= before.pipeline));

    let mut items = Vec::new();
    let mut read = 0;
    while let Some(pipeline) = pipelines.pop() {
        let before = before.take_if(|before| before.pipeline == pipeline);
        let part = newest(app, Some(pipeline.clone()), before, limit - items.len()).await?;
        items.extend(part.items);
        read += 1;

        if part.more_below.is_some() {
            return Ok(Part { items, more_below: part.more_below });
        }
        if (items.len() >= limit || read == PIPELINES_MAX) && !pipelines.is_empty() {
            return Ok(Part { items, more_below: Some(ReleaseId { pipeline, number: 1 }) });
        }
    }
    Ok(Part { items, more_below: None })
}

/// Reads the releases of one pipeline or of all, from state and the archive.
async fn newest(
    app: &App,
    pipeline: Option<PipelineName>,
    before: Option<ReleaseId>,
    limit: usize,
) -> Result<Part<Release, ReleaseId>, Problem> {
    let order = match &pipeline {
        Some(pipeline) => {
            let before = before.as_ref().map_or(u64::MAX, |id| id.number);
            Order::Number { pipeline: Some(pipeline.clone()), before }
        }
        None => {
            Order::PipelineAndNumber { before: before.clone().map(|id| (id.pipeline, id.number)) }
        }
    };

    let live = app.read(move |view| {
        let prefix = pipeline.map_or_else(Key::all, |pipeline| key(pipeline.as_str()));
        let scan = Scan { prefix, after: before.map(|id| release_key(&id)), backwards: true };
        let (items, last) = page::collect::<_, Release>(view, scan, limit, |_| true)?;
        let has_archive = !archive::roots(view, ArchiveKind::Releases)?.is_empty();
        Ok((Part { items, more_below: last.map(|last| last.id) }, has_archive))
    });
    let (live, has_archive) = live.await?;

    let part = if has_archive && !is_gapless(&live, &order) {
        let read = archive::page::<Release>(app, ArchiveKind::Releases, &order, limit).await?;
        let read = archive::until_former_pipeline(app, &order, read, |release| release.created_at)?;
        let more_below = read.more_after.map(|(pipeline, number)| ReleaseId { pipeline, number });
        let items = read.records.into_iter().map(with_uploader).collect();
        archive::merge(live, Part { items, more_below }, limit, |release| release.id.clone())
    } else {
        live
    };
    Ok(part)
}

/// Whether the page of one pipeline's releases from state has no gaps in its numbers, so that the
/// archive has nothing to add. Gaps arise because a release that is in use stays in state while
/// newer ones are archived. The newest release always stays in state.
fn is_gapless(live: &Part<Release, ReleaseId>, order: &Order) -> bool {
    let Order::Number { before, .. } = order else { return false };
    let Some(first) = live.items.first() else { return false };
    let Some(last) = &live.more_below else { return false };
    let end = if *before == u64::MAX { first.id.number + 1 } else { *before };
    last.number + live.items.len() as u64 == end
}

/// Shows a release with its pipeline file, even if it is archived.
#[utoipa::path(
    get, path = "/v1/releases/{id}", operation_id = "getRelease", tag = "releases",
    params(("id" = String, Path)),
    responses((status = OK, body = ReleaseView)),
)]
pub async fn get(
    State(app): State<App>,
    At(id): At<ReleaseId>,
) -> Result<Answer<ReleaseView>, Problem> {
    let release = live_or_archived(&app, id).await?;
    app.read(move |view| Ok(Answer::read(view, ReleaseView::full(release), None))).await
}

/// Reads the release `id` from state or else from the archive. Fails if it is in neither.
pub async fn live_or_archived(app: &App, id: ReleaseId) -> Result<Release, Problem> {
    let wanted = id.clone();
    if let Some(release) =
        app.read(move |view| Ok(view.get::<Release>(&release_key(&wanted))?)).await?
    {
        return Ok(release);
    }
    let archived = archive::find(app, ArchiveKind::Releases, Some(&id.pipeline), id.number).await?;
    archived.map(with_uploader).ok_or_else(|| Rejection::NotFound(Subject::Release(id)).into())
}

/// Version 0.1.0 archived releases without their uploader, but only uploads lack a provenance.
fn with_uploader(mut release: Release) -> Release {
    if release.provenance.is_none() && release.uploaded_by.is_none() {
        release.uploaded_by = Some(release.by.clone());
    }
    release
}

/// Reads the release `id` from state. Fails if it is not there.
pub fn of(view: &View, id: &ReleaseId) -> Result<Release, Problem> {
    existing(view, &release_key(id), || Subject::Release(id.clone()))
}

/// Returns the release `wanted`, which must belong to the pipeline. Without `wanted`, returns the
/// newest release of the default branch.
pub fn chosen(
    view: &View,
    pipeline: &PipelineName,
    wanted: Option<ReleaseId>,
) -> Result<ReleaseId, Problem> {
    // A mistyped pipeline must be reported as unknown, not as having no releases.
    let record: Pipeline =
        existing(view, &key(pipeline.owner().as_str()), || Subject::Pipeline(pipeline.clone()))?;
    match wanted {
        None if pipeline.is_accessory() => {
            Err(Rejection::Accessory(Box::new(AccessoryRejection::NoPipeline(pipeline.clone())))
                .into())
        }
        Some(wanted) if wanted.pipeline != *pipeline => Err(Problem::unprocessable(
            format!("{wanted} is not a release of {pipeline}"),
            format!("`swell history {pipeline}` lists its releases"),
        )),
        Some(wanted) => Ok(wanted),
        None => match default_release(view, &record)? {
            Some(release) => Ok(release.id),
            None => Err(no_default(
                pipeline,
                view.scan(&Scan::prefix(key(pipeline.as_str())).backwards(), 1)?.pop(),
            )),
        },
    }
}

fn no_default(pipeline: &PipelineName, newest: Option<Release>) -> Problem {
    let (detail, hint) = match newest {
        None => (
            format!("pipeline {pipeline} has no release"),
            format!("build one with `swell build {pipeline}`"),
        ),
        Some(Release { id, git_ref, .. }) => (
            format!(
                "pipeline {pipeline} has no release of its default branch; the newest, {id}, is of {git_ref}"
            ),
            format!("merge it, or name it with --release {id}"),
        ),
    };
    Problem::new(StatusCode::CONFLICT, "no_release", detail, hint)
}

/// Parses the pipeline file of a release that is made without a build.
pub fn parse_file(text: &str) -> Result<PipelineFile, Problem> {
    PipelineFile::parse_with_calendar(text, schedule_mistake).map_err(|found| {
        let detail =
            format!("the pipeline file is invalid:\n{}", render_all(&found, "swell.toml", text));
        Problem::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "invalid_file",
            detail,
            "`swell validate` checks it offline",
        )
    })
}
