//! `swell events`: past events, newest last, and new ones with `--follow`.

use serde_json::{Value, json};

use crate::{
    context::Context,
    failure::{Exit, Result},
    human,
    output::Tone,
};
use swell_api::event::{EventQuery, EventView};
use swell_client::{
    Answer, Client, PAGE_ITEMS, PAGES_MAX, api,
    sse::{Feed, Item},
};

/// Maximum number of pages that the search for the newest events reads, per page of requested
/// events.
const SEARCH_PAGES_MAX: usize = 100;

/// Selection of events to print.
#[derive(Debug, clap::Args)]
pub struct EventsArgs {
    /// Print new events as they happen
    #[arg(long, short)]
    pub follow: bool,
    /// Print only events about this subject, such as rollout/r7, or kind of subject, such as
    /// build/; separate several with commas
    #[arg(long, short, value_name = "SUBJECT")]
    pub subject: Option<String>,
    /// Start after this event, such as 120.3; 0.0 starts with the oldest
    #[arg(long, value_name = "SEQ")]
    pub after: Option<String>,
    /// Number of events to print; without --after, the newest ones are printed
    #[arg(long, short = 'n', default_value_t = 20, value_name = "N")]
    pub limit: usize,
}

/// Runs `swell events`.
pub async fn run(context: &Context, args: EventsArgs) -> Result<Exit> {
    let client = context.client()?;
    let query = EventQuery {
        subject: args.subject.clone(),
        after: args.after.clone(),
        ..Default::default()
    };
    // Read before the list, so that no event between the list and the stream is missed.
    let newest = newest_index(&client).await?;
    let (found, is_truncated) = match &args.after {
        Some(_) => {
            let (found, rest) =
                client.search(api::list_events(&query), args.limit, PAGES_MAX).await?;
            // With `--follow` the stream delivers the remaining events, so no warning is needed.
            if !args.follow
                && let Some(rest) = &rest
            {
                context
                    .output
                    .warn(format!("later events were not searched; go on with --after {rest}"));
            }
            (found, rest.is_some())
        }
        None => {
            let (found, unsearched) = tail(&client, &query, newest, args.limit).await?;
            if let Some(index) = unsearched {
                context.output.warn(format!(
                    "events up to {index}.0 were not searched; --after 0.0 starts with the oldest"
                ));
            }
            (found, unsearched.is_some())
        }
    };

    if !args.follow {
        let (events, found) = Answer::unzip(found);
        let value = json!({ "items": found, "truncated": is_truncated });
        context
            .output
            .result(&value, || events.iter().map(|event| line(context, event)).collect())?;
        return Ok(Exit::Done);
    }

    let last = found.last().map(|event| event.view.seq.clone());
    for event in found {
        show(context, event.value)?;
    }

    let cursor = match (last, &args.after) {
        (Some(last), _) => last,
        (None, Some(after)) => after.clone(),
        (None, None) => format!("{newest}.{}", u32::MAX),
    };
    follow(context, Feed::start(client, args.subject, Some(cursor))).await
}

/// Prints new events until the user presses Ctrl-C.
async fn follow(context: &Context, mut feed: Feed) -> Result<Exit> {
    loop {
        tokio::select! {
            item = feed.next() => match item {
                Item::Event(event) => show(context, event)?,
                Item::Begun => {}
                Item::Lost(failure) => context.output.progress(format!("lost the server ({}), reconnecting", failure.code)),
                Item::Back => context.output.progress("reconnected; no event was missed"),
                Item::Gap => {
                    context.output.warn("some events were deleted before they could be read; continuing with new ones");
                    if context.output.json {
                        context.output.json_line("gap", json!({}))?;
                    }
                }
                Item::End(failure) => return Err(failure.into()),
            },
            () = context.interrupt.pressed() => break,
        }
    }

    if context.output.json {
        context.output.json_line("result", json!({ "exit": 0 }))?;
    }
    Ok(Exit::Done)
}

fn show(context: &Context, value: Value) -> Result<()> {
    if context.output.json {
        return context.output.json_line("event", value);
    }
    context.output.print(&line(context, &Answer::<EventView>::read(value)?.view))
}

/// The log index of the newest event.
pub async fn newest_index(client: &Client) -> Result<u64> {
    let cluster = client.send(api::get_cluster()).await?.view;
    let index = cluster.last_event.split_once('.').and_then(|(index, _)| index.parse().ok());
    Ok(index.unwrap_or_default())
}

/// Returns the newest `limit` events. The API only lists forward, so the search starts shortly
/// before the end and moves further back until it has enough. If it gives up before reaching the
/// oldest event, it also returns the log index at which the unsearched part ends.
pub async fn tail(
    client: &Client,
    query: &EventQuery,
    newest: u64,
    limit: usize,
) -> Result<(Vec<Answer<EventView>>, Option<u64>)> {
    let mut pages_left = SEARCH_PAGES_MAX.saturating_mul(limit.div_ceil(PAGE_ITEMS).max(1));
    let mut found = Vec::new();
    let mut searched_from = newest;
    let mut reach = (limit as u64).max(1).saturating_mul(2);
    loop {
        let mut from = newest.saturating_sub(reach);
        let mut read = last_after(client, query, from, limit, &mut pages_left).await;
        if read.as_ref().is_err_and(|failure| failure.code() == "cursor_too_old") {
            // Older events were deleted: start with the oldest.
            from = 0;
            read = last_after(client, query, from, limit, &mut pages_left).await;
        }
        let Some(read) = read? else { return Ok((found, Some(searched_from))) };
        if read.len() >= limit || from == 0 {
            return Ok((read, None));
        }
        found = read;
        searched_from = from;
        reach = reach.saturating_mul(8);
    }
}

/// The last `limit` events after the log index `from`. Returns `None` if `pages_left` runs out
/// before the newest event.
async fn last_after(
    client: &Client,
    query: &EventQuery,
    from: u64,
    limit: usize,
    pages_left: &mut usize,
) -> Result<Option<Vec<Answer<EventView>>>> {
    let query = EventQuery { after: Some(format!("{from}.0")), ..query.clone() };
    let mut pages = client.pages(api::list_events(&query));
    let mut found = Vec::new();
    while *pages_left > 0
        && let Some(page) = pages.read(PAGE_ITEMS).await?
    {
        *pages_left -= 1;
        found.extend(page);
        found.drain(..found.len().saturating_sub(limit));
    }
    Ok(pages.is_at_end().then_some(found))
}

/// Formats an event as one line.
pub fn line(context: &Context, event: &EventView) -> String {
    let when = context.output.paint(Tone::Faint, &human::date_time(event.at, &context.zone));
    let change = match (&event.from, &event.to) {
        (Some(from), Some(to)) => format!(" {} -> {}", from, context.output.state(to)),
        (None, Some(to)) => format!(" {}", context.output.state(to)),
        _ => String::new(),
    };
    let why = event
        .why
        .as_ref()
        .map(|why| format!(": {}", human::one_line(why, 200)))
        .unwrap_or_default();
    format!("{when}  {}  {}{change}{why}  ({})\n", event.subject, event.kind, event.by)
}
