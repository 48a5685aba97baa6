//! `swell status --at`: what ran where at a past time.

use serde_json::json;

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    input::parse_optional,
    output::table,
    past_time::PastTime,
};
use swell_api::fleet::placement::PlacementQuery;
use swell_client::{Answer, api};

/// Lists the placements of one pipeline or all, by environment and then by pipeline.
pub async fn run(context: &Context, at: PastTime, pipeline: Option<String>) -> Result<Exit> {
    let now = context.now_ms();
    let at = at.resolve(now, &context.zone)?;
    let shown = human::date_time(at, &context.zone);
    if at > now {
        return Err(Failure::usage(format!("{shown} is in the future"))
            .hint("leave out --at to see what runs now"));
    }

    let query =
        PlacementQuery { at, pipeline: parse_optional(pipeline)?, cursor: None, limit: None };
    let mut items = context.client()?.list_all(api::list_placements(&query)).await?;
    // The server sorts by pipeline. This sort is stable, so that order is kept within each
    // environment.
    items.sort_by(|a, b| a.view.environment.cmp(&b.view.environment));

    let (placements, items) = Answer::unzip(items);
    context.output.progress(format!("at {shown} ({})", human::ago(at, now)));
    context.output.result(&json!({ "at": at, "items": items }), || {
        let rows = placements
            .into_iter()
            .map(|placed| [placed.environment, placed.pipeline, placed.summary, placed.rollout]);
        table(
            ["ENVIRONMENT", "PIPELINE", "RELEASE", "ROLLOUT"],
            rows,
            "no deployment is recorded for that time",
        )
    })?;
    Ok(Exit::Done)
}
