//! `/` and `/ui/`: the dashboard. Every path that is not a file gets the page, which shows what the
//! path names.

use axum::{extract::State, response::Response};
use hyper::{HeaderMap, StatusCode, Uri};

use crate::{app::App, dashboard_files::INDEX, problem::Problem};

/// Serves the page or one of its files, to anybody: they hold no data.
pub async fn get(
    State(app): State<App>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let name = uri.path().strip_prefix("/ui/assets/").unwrap_or(INDEX);
    app.dashboard.answer(name, &headers).ok_or_else(|| {
        let detail = format!("the dashboard of this server has no file {name}");
        Problem::new(
            StatusCode::NOT_FOUND,
            "no_route",
            detail,
            "reload the page; the server may have been upgraded",
        )
    })
}
