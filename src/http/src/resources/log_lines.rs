//! `/v1/builds/{id}/log/lines`: a stored log by line number, so that a client can show any part of
//! a long one.

use std::sync::Arc;

use axum::{Json, extract::State};
use futures::TryStreamExt as _;
use hyper::StatusCode;

use super::logs;
use crate::{
    app::App,
    input::{At, Params},
    problem::Problem,
};
use swell_api::build::log::{LinesQuery, LogLinesView, NumberedLineView};
use swell_artifacts::log::{LogLines, read_lines};
use swell_values::{ids::BuildId, text::cut};

const COUNT_DEFAULT: usize = 200;
const COUNT_MAX: usize = 1000;

/// Longer lines are shortened in the middle. The end is kept, because it has the final state of a
/// progress bar.
const LINE_BYTES_MAX: usize = 4000;

/// Maximum length of a phase's name. The limit is needed because a runner can upload anything as a
/// log.
const PHASE_BYTES_MAX: usize = 32;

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
    let from = query.from.unwrap_or(1);
    let count = query.count.unwrap_or(COUNT_DEFAULT);
    if from == 0 || !(1..=COUNT_MAX).contains(&count) {
        return Err(Problem::invalid(
            "`from` or `count` is out of range",
            format!("lines count from 1; ask for 1 to {COUNT_MAX}"),
        ));
    }

    let attempt = logs::attempt(&app, id, query.attempt).await?;
    let digest = attempt.log.ok_or_else(|| {
        let detail = format!("attempt {} of {id} has no stored log", attempt.number);
        Problem::new(
            StatusCode::CONFLICT,
            "no_log",
            detail,
            format!("while it runs, follow it with `swell logs {id} -f`"),
        )
    })?;

    let LogLines { line_count, first_error, mut chunks } =
        read_lines(Arc::clone(&app.content), digest, from - 1).await.map_err(logs::unreadable)?;
    let mut lines = Vec::new();
    'read: while let Some(chunk) = chunks.try_next().await.map_err(logs::unreadable)? {
        for text in chunk.text.lines() {
            let number = from + lines.len() as u64;
            lines.push(NumberedLineView {
                number,
                at: chunk.at.0,
                phase: cut(&chunk.phase, PHASE_BYTES_MAX),
                stderr: chunk.stderr,
                text: shortened(text),
            });
            if lines.len() == count {
                break 'read;
            }
        }
    }
    Ok(Json(LogLinesView { line_count, first_error, lines }))
}

fn shortened(line: &str) -> String {
    if line.len() <= LINE_BYTES_MAX {
        return line.to_owned();
    }
    cut(line, LINE_BYTES_MAX / 2)
        + &line[line.ceil_char_boundary(line.len() - LINE_BYTES_MAX / 2)..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_line_keeps_its_beginning_and_its_end() {
        let short = shortened(&format!("cc {} failed", "é".repeat(8000)));
        assert!(
            short.len() <= LINE_BYTES_MAX
                && short.starts_with("cc é")
                && short.contains("é…é")
                && short.ends_with("é failed")
        );
    }
}
