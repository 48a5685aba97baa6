//! `/v1/pipelines/{name}/commits`: the authors and subjects of commits, read from git on demand.

use std::time::Duration;

use axum::{Json, extract::State};
use tokio::sync::Semaphore;

use super::releases;
use crate::{
    app::{App, existing},
    input::{At, Params},
    problem::Problem,
};
use swell_api::build::release::{CommitQuery, CommitView, CommitsView};
use swell_records::{
    pipeline::{Pipeline, Source},
    repository::CommitId,
    tables::key,
};
use swell_repositories::{CommitFiles, CommitSummary, ResolveError};
use swell_values::{ids::PipelineName, subject::Subject};

/// Maximum number of commits that can be requested by id. The next constant limits those listed
/// between two releases.
const IDS_MAX: usize = 50;
const BETWEEN_MAX: usize = 100;

/// Timeout for reading commits, which may include a fetch.
const READ_WITHIN: Duration = Duration::from_secs(10);

/// Limits the requests that run git concurrently; further ones queue. Hosted and remote
/// repositories have separate limits, so that a slow forge does not delay hosted repositories.
static READING_HOSTED: Semaphore = Semaphore::const_new(8);
static READING_REMOTE: Semaphore = Semaphore::const_new(8);

/// Describes commits of a pipeline's repository, either by id or as the commits that one release
/// has and another lacks.
#[utoipa::path(
    get, path = "/v1/pipelines/{name}/commits", operation_id = "listCommits", tag = "pipelines",
    params(("name" = String, Path), CommitQuery), responses((status = OK, body = CommitsView)),
)]
pub async fn list(
    State(app): State<App>,
    At(name): At<PipelineName>,
    Params(query): Params<CommitQuery>,
) -> Result<Json<CommitsView>, Problem> {
    let pipeline: Pipeline = app.read_here(|view| {
        existing(view, &key(name.owner().as_str()), || Subject::Pipeline(name.clone()))
    })?;
    let mut warning = None;
    let mut commits = match query {
        CommitQuery { ids: Some(ids), from: None, to: None } => {
            let ids: Vec<CommitId> =
                ids.split(',').map(str::parse).collect::<Result<_, _>>().unwrap_or_default();
            if !(1..=IDS_MAX).contains(&ids.len()) {
                let hint = format!("write 1 to {IDS_MAX} full ids of commits, separated by commas");
                return Err(Problem::unprocessable("`ids` is not a list of commits", hint));
            }
            described(&app, &pipeline, &ids, READ_WITHIN).await
        }
        CommitQuery { ids: None, from: Some(from), to: Some(to) }
            if from.pipeline == name && to.pipeline == name =>
        {
            let ends = [
                releases::live_or_archived(&app, from).await?,
                releases::live_or_archived(&app, to).await?,
            ];
            let upload = ends.iter().rfind(|release| release.uploaded_by.is_some());
            warning = upload.map(|upload| {
                format!("{} was uploaded, so its commits are only claimed", upload.id)
            });

            let ends = ends.map(|release| release.commit);
            let between = async |files: CommitFiles| {
                files.between(&ends[0], &ends[1], BETWEEN_MAX + 1).await.ok()
            };
            let Some(commits) = read(&app, &pipeline, &ends, READ_WITHIN, between).await else {
                let why = format!(
                    "the repository of {name} lacks a commit of these releases, or cannot be read now"
                );
                return Ok(Json(CommitsView {
                    commits: Vec::new(),
                    more: false,
                    unavailable: Some(why),
                    warning,
                }));
            };
            commits
        }
        _ => {
            return Err(Problem::unprocessable(
                "the query names no commits",
                format!("give `ids`, or two releases of {name} as `from` and `to`"),
            ));
        }
    };

    let more = commits.len() > BETWEEN_MAX;
    commits.truncate(BETWEEN_MAX);
    let view = |CommitSummary { id, at, author, subject }| CommitView {
        id: id.to_string(),
        author,
        subject,
        at: at.0,
    };

    Ok(Json(CommitsView {
        commits: commits.into_iter().map(view).collect(),
        more,
        unavailable: None,
        warning,
    }))
}

/// Describes the commits in `ids` that can be read within the timeout.
pub async fn described(
    app: &App,
    pipeline: &Pipeline,
    ids: &[CommitId],
    within: Duration,
) -> Vec<CommitSummary> {
    read(app, pipeline, ids, within, async |files: CommitFiles| files.describe(ids).await.ok())
        .await
        .unwrap_or_default()
}

async fn read<F: Future<Output = Option<Vec<CommitSummary>>>>(
    app: &App,
    pipeline: &Pipeline,
    wanted: &[CommitId],
    within: Duration,
    read: impl FnOnce(CommitFiles) -> F,
) -> Option<Vec<CommitSummary>> {
    let reading = async {
        let turns = if matches!(pipeline.source, Source::Hosted(_)) {
            &READING_HOSTED
        } else {
            &READING_REMOTE
        };
        let _turn = turns.acquire().await.ok()?;
        let files = match &pipeline.source {
            Source::Hosted(repository) => {
                app.git.as_ref()?.commit_files(repository).await.map_err(ResolveError::from)
            }
            Source::Remote(url) => app.commits.mirrored(pipeline, url, wanted).await,
        };
        read(files.inspect_err(|error| tracing::debug!(pipeline = %pipeline.name, %error, "failed to read commits")).ok()?).await
    };
    tokio::time::timeout(within, reading).await.ok()?
}
