//! Provides the images that a build, an upload or a change of settings names, by pulling those that
//! the cluster lacks.

use std::{collections::BTreeSet, time::Duration};

use axum::{Json, body::Bytes, extract::State};
use futures::future::try_join_all;
use hyper::StatusCode;
use tokio::time::Instant;

use super::attempts::{runner_of, stale};
use crate::{
    app::App,
    auth::caller::Caller,
    input::At,
    problem::Problem,
    pulls::{self, Question},
};
use swell_pipeline_file::PipelineFile;
use swell_rules::{
    artifact::image::pulls::{Availability, availability},
    build::assignment::assigned_build,
};
use swell_system::clock::unix_ms;
use swell_values::{
    ids::{BuildId, PipelineName},
    image::{ImageName, architecture},
    units::ByteSize,
};
use swell_wire::build::images::{IMAGE_NAMES_MAX, ImageRequest, ImageStatus, MissingImage};

/// How long an upload waits for its images.
pub(super) const UPLOAD_WAITS: Duration = Duration::from_secs(2 * 3600);
/// How long a request that is no upload waits, which is less than its timeout.
pub(super) const REQUEST_WAITS: Duration = Duration::from_secs(5);

/// The attempt of a build, or the request, that waits for images. Its pipeline decides which images
/// it may use, and nothing is pulled for the build of a fork.
struct Asker {
    pipeline: PipelineName,
    /// See [`Question::asker`].
    id: String,
    is_of_fork: bool,
}

/// Tells a runner the status of each image that its attempt needs.
pub async fn of_attempt(
    State(app): State<App>,
    caller: Caller,
    At((build, number)): At<(BuildId, u32)>,
    body: Bytes,
) -> Result<Json<Vec<ImageStatus>>, Problem> {
    let runner = runner_of(&caller.0)?;
    let request = rmp_serde::from_slice(&body).map_err(|error| {
        Problem::invalid(
            format!("the request for images is unreadable: {error}"),
            "upgrade the runner",
        )
    })?;
    let attempt = (build, number);
    let assigned = app.read_latest(move |view| Ok(assigned_build(view, &runner, attempt)?)).await?;
    let assigned = assigned.ok_or_else(|| stale(attempt))?;
    let asker = Asker {
        is_of_fork: assigned.is_of_fork(),
        pipeline: assigned.pipeline,
        id: format!("{build}/{number}"),
    };
    statuses(&app, &asker, &request).await.map(Json)
}

/// The images that the services and accessories of `file` name.
pub(super) fn named_in(file: &PipelineFile) -> BTreeSet<ImageName> {
    file.programs().filter_map(|service| service.image.clone()).collect()
}

/// Makes sure that `pipeline` can use all of `names`. The caller has checked that the request may
/// make a release of that pipeline.
///
/// # Errors
/// All images that are missing, or one whose pull goes on after `waits`.
pub(super) async fn ensure(
    app: &App,
    pipeline: &PipelineName,
    names: BTreeSet<ImageName>,
    waits: Duration,
) -> Result<(), Problem> {
    let id = format!("{pipeline}@{}", unix_ms());
    let asker = Asker { pipeline: pipeline.clone(), id, is_of_fork: false };
    let architecture = architecture(std::env::consts::ARCH).to_owned();
    let mut request = ImageRequest { names: names.into_iter().collect(), architecture };
    let begun = Instant::now();
    let mut missing = Vec::new();
    while !request.names.is_empty() {
        let answers = statuses(app, &asker, &request).await?;
        for (name, status) in std::mem::take(&mut request.names).into_iter().zip(answers) {
            match status {
                ImageStatus::Found(_) => {}
                ImageStatus::Missing(image) => missing.push(image),
                ImageStatus::Pulling { done_bytes, .. } if begun.elapsed() > waits => {
                    let detail = format!("pulling {name}: {} so far", ByteSize(done_bytes));
                    let hint = "nothing was changed; the pull goes on, so repeat the request";
                    return Err(Problem::new(StatusCode::CONFLICT, "image_pulling", detail, hint));
                }
                ImageStatus::Pulling { .. } => request.names.push(name),
            }
        }
    }

    let hint = match &missing[..] {
        [] => return Ok(()),
        [one] => one.remedy.clone(),
        several => several.iter().map(MissingImage::line).collect::<Vec<_>>().join(". "),
    };
    let detail = MissingImage::summary(&missing);
    Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "image_missing", detail, hint))
}

async fn statuses(
    app: &App,
    asker: &Asker,
    request: &ImageRequest,
) -> Result<Vec<ImageStatus>, Problem> {
    if request.names.len() > IMAGE_NAMES_MAX {
        let detail = format!("a pipeline can name at most {IMAGE_NAMES_MAX} images");
        return Err(Problem::unprocessable(detail, "use fewer images"));
    }
    let mut pending = Vec::new();
    for name in &request.names {
        pending.push(status(app, asker, name, &request.architecture));
    }
    try_join_all(pending).await
}

async fn status(
    app: &App,
    asker: &Asker,
    name: &ImageName,
    architecture: &str,
) -> Result<ImageStatus, Problem> {
    let question = Question {
        pipeline: asker.pipeline.clone(),
        name: name.clone(),
        architecture: architecture.to_owned(),
        asker: asker.id.clone(),
    };
    let asked = question.clone();
    let found = app.read_latest(move |view| Ok(availability(view, &asked.pipeline, &asked.name)?));
    match found.await? {
        Availability::Stored(image) => Ok(ImageStatus::Found(image)),
        Availability::Missing(why) => Ok(ImageStatus::Missing(pulls::refused(name, &why))),
        Availability::Pullable(_) if asker.is_of_fork => {
            Ok(ImageStatus::Missing(pulls::of_fork(name)))
        }
        Availability::Pullable(_) => app.pulls.ask(&question).await,
    }
}
