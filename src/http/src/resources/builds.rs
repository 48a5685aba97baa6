//! `/v1/builds`: builds of commits.

use std::{cmp::Reverse, sync::Arc};

use axum::{Json, extract::State};

use crate::{
    app::{Answer, App, existing},
    auth::{caller::Caller, rights::CallerRights},
    history::archive::{self, Part},
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::{
        page::{self, Page},
        waits::Waits,
    },
};
use swell_api::{
    build::{BuildFilter, BuildView, CreateBuild},
    request::Why,
};
use swell_artifacts::segments::records::Order;
use swell_raft::View;
use swell_records::{
    archive::ArchiveKind,
    build::{Build, BuildAction, BuildByPipeline, BuildState, Cause, OpenBuild, Verification},
    command::Outcome,
    pipeline::{Pipeline, Source},
    rejection::{RefusedStep, Rejection},
    tables::{ReadTables, Scan, key},
};
use swell_repositories::{FoundCommit, ResolveError};
use swell_rules::{build::queue::expected_resources, source::tags::tag_name};
use swell_values::{
    ids::{BuildId, PipelineName},
    subject::Subject,
};
use swell_views::build::{brief_build, full_build};

/// Lists builds, newest first, without their attempts. The list includes archived builds: an ended
/// build is archived when its pipeline's history retention has passed. If few builds match a
/// filter, a page may be short and still have a cursor.
#[utoipa::path(
    get, path = "/v1/builds", operation_id = "listBuilds", tag = "builds",
    params(BuildFilter), responses((status = OK, body = Page<BuildView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<BuildFilter>,
) -> Result<Json<Page<BuildView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let before: Option<BuildId> = page::cursor(&query.cursor)?;
    let state = query
        .state
        .as_deref()
        .map(|name| {
            page::states(name, "builds", &BuildState::ALL, BuildState::name, BuildState::is_end)
        })
        .transpose()?;

    let pipeline = query.pipeline;
    let waits = Arc::clone(&app.waits);
    let only_open = state.as_ref().is_some_and(|states| states.iter().all(|state| !state.is_end()));
    let order =
        Order::Number { pipeline: pipeline.clone(), before: before.map_or(u64::MAX, |id| id.0) };
    let of_state = state.clone();
    let reader = Arc::clone(&rights);
    let mut part = app
        .read(move |view| {
            let pipelines = reader.listed_pipelines(view, pipeline.as_ref())?;
            live(view, pipelines.as_deref(), of_state.as_deref(), before, limit)
        })
        .await?;
    if !only_open {
        let is_wanted = state.map(|states| move |build: &Build| states.contains(&build.state));
        part = archive::continued(&app, rights, &order, limit, part, is_wanted).await?;
    }

    app.read(move |view| {
        let Part { items: builds, more_below: last } = part;
        let mut of_builds = waits.of_builds(view, &builds)?;
        let items =
            builds.iter().map(|build| brief_build(build, of_builds.remove(&build.id))).collect();
        Ok(Json(Page {
            items,
            next: last.map(|last| BuildId(last).to_string()),
            as_of: view.applied(),
        }))
    })
    .await
}

/// Returns the part of the list that is in state: builds older than `before`, newest first.
fn live(
    view: &View,
    pipelines: Option<&[PipelineName]>,
    states: Option<&[BuildState]>,
    before: Option<BuildId>,
    limit: usize,
) -> Result<Part<Build, u64>, Problem> {
    let is_wanted = |state: BuildState| states.is_none_or(|states| states.contains(&state));
    let only_open = states.is_some_and(|states| states.iter().all(|state| !state.is_end()));
    let of = |id: BuildId| view.get::<Build>(&key(id.0));
    let (items, more_below) = match pipelines {
        Some(pipelines) if !only_open => {
            let scans = page::newest_of(pipelines, before.map(|id| id.0));
            let position = |listed: &BuildByPipeline| Reverse(listed.build);
            let found = |listed: &BuildByPipeline| {
                if is_wanted(listed.state) { of(listed.build) } else { Ok(None) }
            };
            let (builds, last) = page::collect_merged(view, scans, limit, position, found)?;
            (builds, last.map(|listed: BuildByPipeline| listed.build))
        }
        _ => {
            let scan = Scan { after: before.map(|id| key(id.0)), ..Scan::all().backwards() };
            if only_open {
                let found = |open: &OpenBuild| match pipelines {
                    Some(names) if names.binary_search(&open.pipeline).is_err() => Ok(None),
                    _ => Ok(of(open.build)?.filter(|build| is_wanted(build.state))),
                };
                let (builds, last) = page::collect_indexed(view, scan, limit, found)?;
                (builds, last.map(|open: OpenBuild| open.build))
            } else {
                let (builds, last) =
                    page::collect(view, scan, limit, |build: &Build| is_wanted(build.state))?;
                (builds, last.map(|build: Build| build.id))
            }
        }
    };
    Ok(Part { items, more_below: more_below.map(|id| id.0) })
}

/// Shows a build with its attempts, even if it is archived.
#[utoipa::path(
    get, path = "/v1/builds/{id}", operation_id = "getBuild", tag = "builds",
    params(("id" = String, Path)),
    responses((status = OK, body = BuildView)),
)]
pub async fn get(
    State(app): State<App>,
    At(id): At<BuildId>,
) -> Result<Answer<BuildView>, Problem> {
    shown(&app, id).await
}

/// The response to a request for one build.
pub async fn shown(app: &App, id: BuildId) -> Result<Answer<BuildView>, Problem> {
    let waits = Arc::clone(&app.waits);
    let build = live_or_archived(app, id).await?;
    app.read(move |view| {
        let revision = build.revision;
        Ok(Answer::read(view, full(view, &waits, build)?, Some(revision)))
    })
    .await
}

/// Reads the build `id` from state or else from the archive. Fails if it is in neither.
pub async fn live_or_archived(app: &App, id: BuildId) -> Result<Build, Problem> {
    if let Some(build) = app.read(move |view| Ok(view.get::<Build>(&key(id.0))?)).await? {
        return Ok(build);
    }
    let archived = archive::find(app, ArchiveKind::Builds, None, id.0).await?;
    archived.ok_or_else(|| Rejection::NotFound(Subject::Build(id)).into())
}

/// The view of a build with its attempts and what it waits for.
pub fn full(view: &View, waits: &Waits, build: Build) -> Result<BuildView, Problem> {
    let wait = waits.of_builds(view, std::slice::from_ref(&build))?.remove(&build.id);
    Ok(full_build(build, wait))
}

/// Requests a build of a commit. Returns the existing build if the commit has one for that ref,
/// unless `again` is set.
#[utoipa::path(
    post, path = "/v1/builds", operation_id = "createBuild", tag = "builds",
    request_body = CreateBuild,
    responses((status = CREATED, body = BuildView)),
)]
pub async fn create(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<CreateBuild>,
) -> Result<Answer<BuildView>, Problem> {
    if let Some(outcome) = app.remembered(&guards).await? {
        return created(&app, &outcome).await;
    }
    let CreateBuild { pipeline, commit, git_ref, again, no_cache } = wanted;
    let name = pipeline.clone();
    let (resources, registered) = app
        .read_latest(move |view| {
            let pipeline: Pipeline =
                existing(view, &key(name.as_str()), || Subject::Pipeline(name.clone()))?;
            Ok((expected_resources(view, &pipeline.name)?, pipeline))
        })
        .await?;

    let found = match commit {
        Some(commit) => {
            let git_ref = match git_ref {
                None => "HEAD".to_owned(),
                Some(full) if full == "HEAD" || full.starts_with("refs/") => full,
                Some(branch) => format!("refs/heads/{branch}"),
            };
            FoundCommit { commit, git_ref }
        }
        None => peeled(&app, &registered, app.commits.resolve(&registered, git_ref).await?).await?,
    };

    let FoundCommit { commit, git_ref } = found;
    let action = BuildAction::Request {
        pipeline,
        commit,
        git_ref,
        cause: Cause::Manual,
        again,
        no_cache,
        resources,
    };
    let outcome = app.propose(caller, guards, action).await?;
    created(&app, &outcome).await
}

/// Replaces an annotated tag of a hosted repository with the commit that it tags.
pub async fn peeled(
    app: &App,
    pipeline: &Pipeline,
    found: FoundCommit,
) -> Result<FoundCommit, Problem> {
    let Source::Hosted(repository) = &pipeline.source else { return Ok(found) };
    let Some(hosted) = &app.git else { return Ok(found) };
    if tag_name(&found.git_ref).is_none() {
        return Ok(found);
    }
    let files = hosted.commit_files(repository).await.map_err(ResolveError::from)?;
    let commits = files.peel(std::slice::from_ref(&found.commit)).await;
    let commit = commits.map_err(ResolveError::from)?.pop().flatten();
    Ok(FoundCommit { commit: commit.unwrap_or(found.commit), git_ref: found.git_ref })
}

async fn created(app: &App, outcome: &Outcome) -> Result<Answer<BuildView>, Problem> {
    let id = build_id(outcome)?;
    Ok(shown(app, id).await?.after(outcome).created(format!("/v1/builds/{id}")))
}

/// The build that an outcome is about.
pub fn build_id(outcome: &Outcome) -> Result<BuildId, Problem> {
    match &outcome.subject {
        Subject::Build(id) => Ok(*id),
        other => {
            Err(Problem::internal(format_args!("the command returned {other} instead of a build")))
        }
    }
}

/// Checks that a build is reproducible: builds its commit again without caches, on another runner
/// if there is one. The new build makes no release, and fails unless its artifact has the same
/// digest.
#[utoipa::path(
    post, path = "/v1/builds/{id}/verify", operation_id = "verifyBuild", tag = "builds",
    params(("id" = String, Path)),
    responses((status = OK, body = BuildView)),
)]
pub async fn verify(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(id): At<BuildId>,
) -> Result<Answer<BuildView>, Problem> {
    let first = live_or_archived(&app, id).await?;
    let Some(artifact) = first.artifact else {
        return Err(Rejection::Illegal {
            subject: Subject::Build(id),
            state: first.state.to_string(),
            step: RefusedStep::Verify,
        }
        .into());
    };

    // A build with unchanged inputs reused the artifact of an earlier build, which may have had
    // another runner and commit.
    let maker = live_or_archived(&app, first.reuse.unchanged_since.unwrap_or(id)).await?;
    let runner = maker.attempts.last().map(|attempt| attempt.runner.clone());
    let cause = Cause::Verify(Box::new(Verification { build: maker.id, artifact, runner }));
    let Build { pipeline, commit, git_ref, resources, .. } = maker;
    let outcome = app
        .propose(
            caller,
            guards,
            BuildAction::Request {
                pipeline,
                commit,
                git_ref,
                cause,
                again: true,
                no_cache: false,
                resources,
            },
        )
        .await?;
    Ok(shown(&app, build_id(&outcome)?).await?.after(&outcome))
}

/// Cancels a build.
#[utoipa::path(
    post, path = "/v1/builds/{id}/cancel", operation_id = "cancelBuild", tag = "builds",
    params(("id" = String, Path)),
    request_body = Why,
    responses((status = OK, body = BuildView)),
)]
pub async fn cancel(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(id): At<BuildId>,
    Body(Why { why }): Body<Why>,
) -> Result<Answer<BuildView>, Problem> {
    let outcome = app.propose(caller, guards, BuildAction::Cancel { build: id, why }).await?;
    Ok(shown(&app, id).await?.after(&outcome))
}

/// Queues a failed build again. The response may be a new build of the same commit.
#[utoipa::path(
    post, path = "/v1/builds/{id}/retry", operation_id = "retryBuild", tag = "builds",
    params(("id" = String, Path)),
    responses((status = OK, body = BuildView)),
)]
pub async fn retry(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(id): At<BuildId>,
) -> Result<Answer<BuildView>, Problem> {
    let outcome = app.propose(caller, guards, BuildAction::Retry { build: id }).await?;
    let id = build_id(&outcome)?;
    Ok(shown(&app, id).await?.after(&outcome))
}
