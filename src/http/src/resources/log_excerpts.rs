//! `/v1/builds/{id}/log/excerpt`: searches a log on the server, or reduces it to its errors, so
//! that a client need not download it.

use std::time::Duration;

use axum::{Json, extract::State};
use futures::{StreamExt as _, stream::BoxStream};
use tokio::{
    sync::Semaphore,
    task::spawn_blocking,
    time::{Instant, timeout_at},
};

use super::logs;
use crate::{
    app::App,
    input::{At, Params},
    problem::Problem,
};
use swell_api::build::log::{ExcerptLineView, ExcerptQuery, ExcerptView};
use swell_values::ids::BuildId;
use swell_wire::build::{
    excerpt::{CONTEXT_LINES_MAX, Excerpt, ExcerptLine, LineFilter, SEARCH_CHARS_MAX},
    messages::LogChunk,
};

/// Timeout for reading one log. It is shorter than a client's timeout.
const READ_WITHIN: Duration = Duration::from_secs(20);

/// Number of chunks that are searched as one batch. With a well-behaved runner this is at most a
/// megabyte.
const BATCH_CHUNKS: usize = 64;

/// Limits the threads that search concurrently. Requests take turns batch by batch, so a long log
/// does not delay a short one.
static SEARCHING: Semaphore = Semaphore::const_new(2);

/// Default number of lines shown around an error.
const ERROR_CONTEXT: u32 = 5;

/// Searches the log of an attempt, or returns the lines around its errors.
#[utoipa::path(
    get, path = "/v1/builds/{id}/log/excerpt", operation_id = "getBuildLogExcerpt", tag = "builds",
    params(("id" = String, Path), ExcerptQuery),
    responses((status = OK, body = ExcerptView)),
)]
pub async fn get(
    State(app): State<App>,
    At(id): At<BuildId>,
    Params(query): Params<ExcerptQuery>,
) -> Result<Json<ExcerptView>, Problem> {
    let context = query.context.unwrap_or(if query.search.is_some() { 0 } else { ERROR_CONTEXT });
    let filter = LineFilter::new(query.search.as_deref(), context).ok_or_else(|| {
        let hint = format!("search for up to {SEARCH_CHARS_MAX} characters, with up to {CONTEXT_LINES_MAX} lines of context");
        Problem::invalid("`search` is too long or `context` too high", hint)
    })?;
    let attempt = logs::attempt(&app, id, query.attempt).await?;
    let (Excerpt { lines, line_count, match_count }, was_read) =
        read(filter, logs::so_far(&app, id, &attempt).await?).await?;
    let view = |ExcerptLine { number, at, text, is_match }| ExcerptLineView {
        number,
        at: at.0,
        text,
        matches: is_match,
    };

    let complete = was_read && attempt.log.is_some();
    Ok(Json(ExcerptView {
        lines: lines.into_iter().map(view).collect(),
        line_count,
        match_count,
        complete,
    }))
}

/// Returns the excerpt, and whether all chunks were read before the timeout.
async fn read(
    mut filter: LineFilter,
    chunks: BoxStream<'static, Result<LogChunk, Problem>>,
) -> Result<(Excerpt, bool), Problem> {
    let deadline = Instant::now() + READ_WITHIN;
    let mut batches = chunks.ready_chunks(BATCH_CHUNKS);
    while Instant::now() < deadline {
        let Ok(batch) = timeout_at(deadline, batches.next()).await else { break };
        let Some(batch) = batch else { return Ok((filter.finish(), true)) };
        let batch = batch.into_iter().collect::<Result<Vec<_>, _>>()?;
        let Ok(turn) = timeout_at(deadline, SEARCHING.acquire()).await else { break };
        let searched = spawn_blocking(move || {
            let _turn = turn;
            for chunk in batch {
                filter.push(chunk);
            }
            filter
        });
        filter = searched.await.map_err(Problem::internal)?;
    }
    Ok((filter.finish(), false))
}
