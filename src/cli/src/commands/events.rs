//! `swell events`: past events, newest last, and new ones with `--follow`.

use serde_json::{Value, json};

use crate::{
    client::{Client, PAGE_ITEMS, PAGES_MAX},
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    output::Tone,
    sse::{Feed, Item},
    views::{self, Cluster, Event},
};

/// How many pages the search for the newest events reads, for each page of events that is asked for.
const SEARCH_PAGES_MAX: usize = 100;
/// The code of the failure that ends a search at its last page.
const OUT_OF_PAGES: &str = "out_of_pages";

/// Selection of events to print.
#[derive(Debug, clap::Args)]
pub struct EventsArgs {
    /// Print new events as they happen
    #[arg(long, short)]
    pub follow: bool,
    /// Subject of the events, such as rollout/r7, or a kind, such as build/; separate several by commas
    #[arg(long, short, value_name = "SUBJECT")]
    pub subject: Option<String>,
    /// Start after this event, such as 120.3; 0.0 starts with the oldest
    #[arg(long, value_name = "SEQ")]
    pub after: Option<String>,
    /// Number of events to print; without --after, the newest
    #[arg(long, short = 'n', default_value_t = 20, value_name = "N")]
    pub limit: usize,
}

/// Runs `swell events`.
pub async fn run(context: &Context, args: EventsArgs) -> Result<Exit> {
    let client = context.client()?;
    let mut query: Vec<(&str, String)> = args.subject.clone().map(|subject| ("subject", subject)).into_iter().collect();
    // Read before the list, so that no event between the list and the stream is missed.
    let newest = newest_index(&client).await?;
    let found = match &args.after {
        Some(after) => {
            query.push(("after", after.clone()));
            let (found, rest) = client.search(&["v1", "events"], &query, args.limit, PAGES_MAX).await?;
            // A stream goes on by itself.
            if let Some(rest) = rest.filter(|_| !args.follow) {
                context.output.warn(format!("later events were not searched; go on with --after {rest}"));
            }
            found
        }
        None => {
            let pages = SEARCH_PAGES_MAX.saturating_mul(args.limit.div_ceil(PAGE_ITEMS).max(1));
            let (found, unsearched) = search_back(&client, &query, newest, args.limit, pages).await?;
            if let Some(index) = unsearched {
                context.output.warn(format!("events up to {index}.0 were not searched; --after 0.0 starts with the oldest"));
            }
            found
        }
    };
    if !args.follow {
        let events: Vec<Event> = views::read_all(&found)?;
        context.output.result(&json!({ "items": found }), || events.iter().map(|event| line(context, event)).collect())?;
        return Ok(Exit::Done);
    }
    for value in &found {
        show(context, value)?;
    }
    let last = found.last().and_then(|event| event.get("seq")?.as_str()).map(str::to_owned);
    let cursor = match (last, &args.after) {
        (Some(last), _) => last,
        (None, Some(after)) => after.clone(),
        (None, None) => format!("{newest}.{}", u32::MAX),
    };
    let mut feed = Feed::start(client.clone(), args.subject, Some(cursor));
    loop {
        tokio::select! {
            item = feed.next() => match item {
                Item::Event(event) => show(context, &event)?,
                Item::Begun => {}
                Item::Lost(failure) => context.output.progress(format!("lost the server ({}), reconnecting", failure.code())),
                Item::Back => context.output.progress("reconnected; no event was missed"),
                Item::Gap => {
                    context.output.warn("some events were deleted before they could be read; continuing with new ones");
                    if context.output.json {
                        context.output.json_line("gap", json!({}))?;
                    }
                }
                Item::End(failure) => return Err(failure),
            },
            () = context.interrupt.pressed() => break,
        }
    }
    if context.output.json {
        context.output.json_line("result", json!({ "exit": 0 }))?;
    }
    Ok(Exit::Done)
}

fn show(context: &Context, value: &Value) -> Result<()> {
    if context.output.json {
        return context.output.json_line("event", value.clone());
    }
    context.output.print(&line(context, &views::read(value)?))
}

/// The log index of the newest event.
pub async fn newest_index(client: &Client) -> Result<u64> {
    let cluster: Cluster = views::read(&client.get(&["v1", "cluster"], &[]).await?)?;
    let index = cluster.last_event.split_once('.').and_then(|(index, _)| index.parse().ok());
    Ok(index.unwrap_or_default())
}

/// The newest `limit` events, however far back they are.
pub async fn tail(client: &Client, query: &[(&str, String)], newest: u64, limit: usize) -> Result<Vec<Value>> {
    Ok(search_back(client, query, newest, limit, usize::MAX).await?.0)
}

/// The newest `limit` events. The API lists forwards, so this starts a little before the end, and further back until it has enough.
/// Where `pages_left` are too few for that, also the log index up to which it has not searched.
async fn search_back(
    client: &Client,
    query: &[(&str, String)],
    newest: u64,
    limit: usize,
    mut pages_left: usize,
) -> Result<(Vec<Value>, Option<u64>)> {
    let (mut searched, mut reach) = ((Vec::new(), Some(newest)), (limit as u64).max(1).saturating_mul(2));
    loop {
        let mut from = newest.saturating_sub(reach);
        let mut found: Vec<Value> = Vec::new();
        let mut keep_newest = |page: &[Value]| -> Result<()> {
            pages_left = pages_left.checked_sub(1).ok_or_else(|| Failure::new(Exit::Failed, OUT_OF_PAGES, "too many pages"))?;
            found.extend_from_slice(page);
            found.drain(..found.len().saturating_sub(limit));
            Ok(())
        };
        let mut read = each_page(client, query, format!("{from}.0"), &mut keep_newest).await;
        if read.as_ref().is_err_and(|failure| failure.code() == "cursor_too_old") {
            // Older events were deleted: start with the oldest.
            from = 0;
            read = each_page(client, query, "0.0".to_owned(), keep_newest).await;
        }
        match read {
            // A round that is cut short lacks the newest events.
            Err(failure) if failure.code() == OUT_OF_PAGES => return Ok(searched),
            read => read?,
        }
        if found.len() >= limit || from == 0 {
            return Ok((found, None));
        }
        (searched, reach) = ((found, Some(from)), reach.saturating_mul(8));
    }
}

/// Calls `each` with every page of the events after `after`, up to the newest.
pub async fn each_page(
    client: &Client,
    query: &[(&str, String)],
    after: String,
    mut each: impl FnMut(&[Value]) -> Result<()>,
) -> Result<()> {
    let mut position = ("after", after);
    loop {
        let page = client.get(&["v1", "events"], &[query, &[position, ("limit", PAGE_ITEMS.to_string())]].concat()).await?;
        each(page["items"].as_array().map(Vec::as_slice).unwrap_or_default())?;
        let Some(next) = page["next"].as_str() else { return Ok(()) };
        position = ("cursor", next.to_owned());
    }
}

/// An event on a line.
pub fn line(context: &Context, event: &Event) -> String {
    let when = context.output.paint(Tone::Faint, &human::date_time(event.at, &context.zone));
    let change = match (&event.from, &event.to) {
        (Some(from), Some(to)) => format!(" {} -> {}", from, context.output.state(to)),
        (None, Some(to)) => format!(" {}", context.output.state(to)),
        _ => String::new(),
    };
    let why = event.why.as_ref().map(|why| format!(": {}", human::one_line(why, 200))).unwrap_or_default();
    format!("{when}  {}  {}{change}{why}  ({})\n", event.subject, event.kind, event.by)
}
