//! Receives the image of an upload, from the body or from a registry. It records nothing: only the
//! release of that upload refers to the image.

use std::sync::Arc;

use axum::body::Bytes;
use hyper::StatusCode;

use super::images::pull_failed;
use crate::{app::App, problem::Problem, pulls};
use swell_api::build::release::ImportQuery;
use swell_artifacts::{
    image::{artifact_naming, configuration_of, import},
    store::ByteStream,
};
use swell_pipeline_file::PipelineFile;
use swell_rules::artifact::image::{pulls::plan_for, upload};
use swell_values::{
    ids::PipelineName,
    image::{Image, ImageName, architecture},
};

/// Maximum size of an image's configuration, which its release may keep.
const CONFIGURATION_BYTES_MAX: usize = 256 << 10;

/// Stores the image that `query` names, or else the one in `body`, and pins it in `file`. Returns
/// the archive of the release's artifact, which only names the image.
pub(super) async fn receive(
    app: &App,
    pipeline: &PipelineName,
    query: &ImportQuery,
    body: ByteStream,
    file: &mut PipelineFile,
) -> Result<Bytes, Problem> {
    let wanted = architecture(query.architecture.as_deref().unwrap_or(std::env::consts::ARCH));
    let (name, image) = match &query.pull {
        Some(reference) => (reference.clone(), pull(app, pipeline, reference, wanted).await?),
        None => {
            let name = if upload::needs_name(file) { None } else { "upload".parse().ok() };
            import(Arc::clone(&app.content), body, name, wanted).await?
        }
    };

    let configuration = configuration_of(&*app.content, &image).await?;
    if configuration.len() > CONFIGURATION_BYTES_MAX {
        let detail = format!("the image's configuration exceeds {CONFIGURATION_BYTES_MAX} bytes");
        return Err(Problem::unprocessable(detail, "use fewer variables, labels or steps"));
    }
    upload::give(file, &name, &image, configuration)?;
    artifact_naming(image.digest).map(Bytes::from).map_err(Problem::internal)
}

/// Pulls `reference` afresh, because a CI system moves its tags.
async fn pull(
    app: &App,
    pipeline: &PipelineName,
    reference: &ImageName,
    architecture: &str,
) -> Result<Image, Problem> {
    let owner = pipeline.clone();
    let name = reference.clone();
    let planned = app.read_latest(move |view| Ok(plan_for(view, &owner, &name)?)).await?;
    let plan = planned.map_err(|why| {
        let missing = pulls::refused(reference, &why);
        let detail = format!("`{reference}` cannot be pulled: {}", missing.why);
        let hint = format!("upload the file of `docker save` instead; or {}", missing.remedy);
        Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "no_registry", detail, hint)
    })?;

    let pulled = app.pulls.puller.fetch(&plan, architecture, &Arc::default()).await;
    pulled.map_err(|why| pull_failed(format!("failed to pull `{reference}` {why}")))
}
