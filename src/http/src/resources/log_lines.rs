//! `/v1/builds/{id}/log/lines`: a stored log by line number, so that a client can show any part of a long one.

use std::sync::Arc;

use axum::{Json, extract::State};
use futures::TryStreamExt as _;
use hyper::StatusCode;
use serde::Deserialize;
use utoipa::IntoParams;

use super::logs;
use crate::{
    app::App,
    input::{At, Params},
    problem::Problem,
};
use swell_api::log::{LogLinesView, NumberedLineView};
use swell_artifacts::log::{LogLines, read_lines};
use swell_model::ids::BuildId;

const COUNT_DEFAULT: usize = 200;
const COUNT_MAX: usize = 1000;

/// No further line is added to an answer with so much text.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// Lines of a log to return.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct LinesQuery {
    /// Number of the attempt. Default: the last.
    attempt: Option<u32>,
    /// Number of the first line. Default: 1.
    #[param(minimum = 1)]
    from: Option<u64>,
    /// Number of lines. Default: 200.
    #[param(minimum = 1, maximum = 1000)]
    count: Option<usize>,
}

/// Reads lines of the log of an attempt that has ended, and says where its first error is.
#[utoipa::path(
    get, path = "/v1/builds/{id}/log/lines", operation_id = "getBuildLogLines", tag = "builds",
    params(("id" = String, Path), LinesQuery),
    responses((status = OK, body = LogLinesView)),
)]
pub async fn get(
    State(app): State<App>,
    At(id): At<BuildId>,
    Params(query): Params<LinesQuery>,
) -> Result<Json<LogLinesView>, Problem> {
    let (from, count) = (query.from.unwrap_or(1), query.count.unwrap_or(COUNT_DEFAULT));
    if from == 0 || !(1..=COUNT_MAX).contains(&count) {
        return Err(Problem::invalid(
            "`from` or `count` is out of range",
            format!("lines count from 1; ask for 1 to {COUNT_MAX}"),
        ));
    }
    let attempt = logs::attempt(&app, id, query.attempt).await?;
    let digest = attempt.log.ok_or_else(|| {
        let detail = format!("attempt {} of {id} has no stored log", attempt.number);
        Problem::new(StatusCode::CONFLICT, "no_log", detail, format!("while it runs, follow it with `swell logs {id} -f`"))
    })?;
    let LogLines { line_count, first_error, mut chunks } =
        read_lines(Arc::clone(&app.content), digest, from - 1).await.map_err(logs::unreadable)?;
    let (mut lines, mut bytes) = (Vec::new(), 0);
    'read: while let Some(chunk) = chunks.try_next().await.map_err(logs::unreadable)? {
        for text in chunk.text.lines() {
            let number = from + lines.len() as u64;
            lines.push(NumberedLineView {
                number,
                at: chunk.at.0,
                phase: chunk.phase.clone(),
                stderr: chunk.stderr,
                text: text.to_owned(),
            });
            bytes += text.len() + chunk.phase.len();
            if lines.len() == count || bytes >= TEXT_BYTES_MAX {
                break 'read;
            }
        }
    }
    Ok(Json(LogLinesView { line_count, first_error, lines }))
}
