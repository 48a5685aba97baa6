//! `swell status --at`: what ran where at a past time.

use serde_json::json;

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    output::table,
    past_time::PastTime,
    views,
};
use swell_api::placement::PlacementView;

/// Lists the placements of one pipeline or all, by environment and then by pipeline.
pub async fn run(context: &Context, at: PastTime, pipeline: Option<String>) -> Result<Exit> {
    let now = context.now_ms();
    let at = at.resolve(now, &context.zone)?;
    let shown = human::date_time(at, &context.zone);
    if at > now {
        return Err(Failure::usage(format!("{shown} is in the future"))
            .hint("leave out --at to see what runs now"));
    }

    let mut query = vec![("at", at.to_string())];
    query.extend(pipeline.map(|name| ("pipeline", name)));
    let mut items = context.client()?.list_all(&["v1", "placements"], &query).await?;
    // The server sorts by pipeline. This sort is stable, so that order is kept within each
    // environment.
    items.sort_by(|a, b| a["environment"].as_str().cmp(&b["environment"].as_str()));

    let placements: Vec<PlacementView> = views::read_all(&items)?;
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
