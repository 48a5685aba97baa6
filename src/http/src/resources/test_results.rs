//! `/v1/builds/{id}/tests`: the results in the JUnit reports of a build.

use axum::{Json, extract::State};
use hyper::StatusCode;

use super::builds;
use crate::{app::App, input::At, problem::Problem};
use swell_api::build::test_results::TestResultsView;
use swell_artifacts::store::{StoreError, read_small};
use swell_records::build::test_results::{FAILED_TESTS_BYTES_MAX, FAILED_TESTS_MAX, FailedTest};
use swell_values::{digest::Digest, ids::BuildId};

/// Returns the test results of a build's last attempt, once that attempt has ended.
#[utoipa::path(
    get, path = "/v1/builds/{id}/tests", operation_id = "getBuildTests", tag = "builds",
    params(("id" = String, Path)),
    responses((status = OK, body = TestResultsView)),
)]
pub async fn get(
    State(app): State<App>,
    At(id): At<BuildId>,
) -> Result<Json<TestResultsView>, Problem> {
    let build = builds::live_or_archived(&app, id).await?;
    let summary = build.attempts.last().and_then(|attempt| attempt.facts.tests).ok_or_else(|| {
        let hint = "a build has them at its end, if it ran [test] and `reports` there names its JUnit files";
        // This is not 404, which would mean that the build does not exist.
        Problem::new(StatusCode::CONFLICT, "no_tests", format!("{id} has no test results"), hint)
    })?;
    let failures = match summary.failures {
        Some(digest) => failures(&app, digest).await?,
        None => Vec::new(),
    };
    let failures = failures.into_iter().take(FAILED_TESTS_MAX).map(Into::into).collect();
    Ok(Json(TestResultsView { counts: summary.into(), failures }))
}

/// Reads the stored list of failed tests. The result is empty if the list was deleted, or if the
/// runner's digest refers to something else.
async fn failures(app: &App, digest: Digest) -> Result<Vec<FailedTest>, Problem> {
    match read_small(&*app.content, digest, FAILED_TESTS_BYTES_MAX).await {
        Ok(bytes) => Ok(rmp_serde::from_slice(&bytes).unwrap_or_default()),
        Err(StoreError::NotFound(_) | StoreError::TooLarge(_)) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}
