//! `swell changes`: what changed in a span of time and who changed it, without the routine steps of
//! builds and rollouts.

use serde_json::json;

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    input::parse_optional,
    output::table,
    past_time::PastTime,
};
use swell_api::event::{EventQuery, EventView, Only, Order};
use swell_client::{Answer, PAGE_ITEMS, api};

/// Maximum number of pages to read per page of requested changes. The server's pages may be short
/// or empty.
const SEARCH_PAGES_MAX: usize = 40;

/// Selection of changes to list.
#[derive(Debug, clap::Args)]
pub struct ChangesArgs {
    /// Earliest time, such as 02:14, '2027-01-01 02:14' or 2h (ago) [default: 24h before --until]
    #[arg(long, value_name = "TIME")]
    pub since: Option<PastTime>,
    /// Latest time, in the same forms [default: now]
    #[arg(long, value_name = "TIME")]
    pub until: Option<PastTime>,
    /// List only changes made by this person
    #[arg(long, value_name = "NAME")]
    pub by: Option<String>,
    /// List only the changes of this pipeline
    #[arg(long, value_name = "NAME")]
    pub pipeline: Option<String>,
    /// Number of changes to list
    #[arg(long, short = 'n', default_value_t = 100, value_name = "N")]
    pub limit: usize,
}

/// Runs `swell changes`.
pub async fn run(context: &Context, args: ChangesArgs) -> Result<Exit> {
    const DAY_MS: u64 = 86_400_000;
    let now = context.now_ms();
    let resolve =
        |time: Option<PastTime>| time.map(|time| time.resolve(now, &context.zone)).transpose();
    let shown = |at| human::date_time(at, &context.zone);
    let until = resolve(args.until)?;
    let since = resolve(args.since)?.unwrap_or(until.unwrap_or(now).saturating_sub(DAY_MS));
    if let Some(until) = until.filter(|until| *until < since) {
        let failure = Failure::usage(format!(
            "--since is {}, which is after --until, {}",
            shown(since),
            shown(until)
        ));
        return Err(failure.hint("swap them, or add the day to each, as in '2027-01-01 02:14'"));
    }
    let query = EventQuery {
        order: Some(Order::Newest),
        only: Some(Only::Changes),
        since: Some(since),
        until,
        by: args.by,
        pipeline: parse_optional(args.pipeline)?,
        ..Default::default()
    };

    let pages = SEARCH_PAGES_MAX.saturating_mul(args.limit.div_ceil(PAGE_ITEMS).max(1));
    let (mut items, unsearched) = context
        .client()?
        .search(api::list_events(&query), args.limit.saturating_add(1), pages)
        .await?;
    let has_more = items.len() > args.limit;
    items.truncate(args.limit);
    let (events, items) = Answer::unzip(items);
    let nothing = match unsearched {
        Some(_) => "no changes among the events that were searched".to_owned(),
        None => format!(
            "no changes from {} to {}",
            shown(since),
            until.map_or_else(|| "now".to_owned(), shown)
        ),
    };
    let row = |event: EventView| {
        let [summary, why] =
            [event.summary, event.why.unwrap_or_default()].map(|text| human::one_line(&text, 200));
        [shown(event.at), event.by, summary, why]
    };
    context.output.result(
        &json!({ "items": items, "truncated": has_more || unsearched.is_some() }),
        || table(["WHEN", "WHO", "WHAT", "WHY"], events.into_iter().map(row), &nothing),
    )?;
    if has_more {
        context
            .output
            .warn(format!("only the newest {} are listed; raise --limit to see more", args.limit));
    } else if unsearched.is_some() {
        context
            .output
            .warn("older events were not searched; choose an earlier --until to see them");
    }
    Ok(Exit::Done)
}
