//! The operations on builds and their logs.

use crate::{request::Request, response::Download};
use swell_api::{
    build::{
        BuildFilter, BuildView, CreateBuild,
        log::{ExcerptQuery, ExcerptView, LogQuery},
        test_results::TestResultsView,
    },
    page::Page,
    request::Why,
};

/// Lists builds, newest first, without their attempts.
pub fn list_builds(query: &BuildFilter) -> Request<Page<BuildView>> {
    Request::get("/v1/builds", &[]).query(query)
}

/// Requests a build of a commit.
pub fn create_build(body: &CreateBuild) -> Request<BuildView> {
    Request::post("/v1/builds", &[]).json(body)
}

/// Shows a build with its attempts, even if it is archived.
pub fn get_build(id: &str) -> Request<BuildView> {
    Request::get("/v1/builds/{id}", &[id])
}

/// Cancels a build.
pub fn cancel_build(id: &str, body: &Why) -> Request<BuildView> {
    Request::post("/v1/builds/{id}/cancel", &[id]).json(body)
}

/// Streams the log of an attempt, with one JSON object per line.
pub fn get_build_log(id: &str, query: &LogQuery) -> Request<Download> {
    Request::get("/v1/builds/{id}/log", &[id]).query(query)
}

/// Searches the log of an attempt, or returns the lines around its errors.
pub fn get_build_log_excerpt(id: &str, query: &ExcerptQuery) -> Request<ExcerptView> {
    Request::get("/v1/builds/{id}/log/excerpt", &[id]).query(query)
}

/// Queues a failed build again.
pub fn retry_build(id: &str) -> Request<BuildView> {
    Request::post("/v1/builds/{id}/retry", &[id])
}

/// Returns the test results of a build's last attempt, once that attempt has ended.
pub fn get_build_tests(id: &str) -> Request<TestResultsView> {
    Request::get("/v1/builds/{id}/tests", &[id])
}

/// Checks that a build is reproducible: builds its commit again without caches, on another runner
/// if there is one.
pub fn verify_build(id: &str) -> Request<BuildView> {
    Request::post("/v1/builds/{id}/verify", &[id])
}
