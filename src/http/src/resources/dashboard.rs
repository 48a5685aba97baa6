//! `/` and `/ui/`: the dashboard. Every path that is not a file returns the page, which then shows
//! the view for that path.

use axum::{extract::State, response::Response};
use hyper::{HeaderMap, StatusCode, Uri};

use crate::{app::App, dashboard_files::INDEX, problem::Problem};

/// Serves the page or one of its files. No token is needed, because the files contain no data of
/// the cluster.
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
