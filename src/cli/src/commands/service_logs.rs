//! `swell logs` for services and tasks: builds the query, and prints the lines with their origins.
//! The targets and the server do the filtering.

use serde_json::{Value, json};
use tokio::time::Instant;

use super::{choose, log_stream, logs::LogsArgs, printed_lines::PrintedLines};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    input::{parse, parse_optional},
    output::Tone,
    past_time::PastTime,
};
use swell_api::{
    build::log::{ServiceLogEntry, ServiceLogQuery},
    open::Open,
};
use swell_client::{Answer, Client, ErrorKind, api};
use swell_values::ids::TaskId;

/// Extra time that is requested when a log is resumed. A server measures `since_ms` from when it
/// handles the request, which may be delayed by timeouts at other servers and by an election.
const RESUME_OVERLAP_MS: u64 = 120_000;

/// Prints the output of a pipeline, of one of its services or tasks, or of a task's run.
pub async fn run(context: &Context, client: &Client, args: LogsArgs) -> Result<Exit> {
    refuse_flags_of_builds(&args)?;
    let mut query = filters(context, &args)?;
    let pipeline = if let Ok(id) = args.id.parse::<TaskId>() {
        let task = client.send(api::get_task(&args.id)).await?.view;
        query.environment = Some(parse(&task.environment)?);
        query.task_run = Some(id.0);
        task.pipeline
    } else {
        let (pipeline, service) = args.id.split_once('/').unwrap_or((&args.id, ""));
        query.environment = parse_optional(choose::named_environment(context, args.env.clone()))?;
        query.service = if service.is_empty() { None } else { Some(parse(service)?) };
        pipeline.to_owned()
    };

    tokio::select! {
        printed = print(context, client, &pipeline, query) => printed?,
        () = context.interrupt.pressed(), if args.follow => {}
    }
    if args.follow && context.output.json {
        context.output.json_line("result", json!({ "exit": Exit::Done.code() }))?;
    }
    Ok(Exit::Done)
}

fn refuse_flags_of_builds(args: &LogsArgs) -> Result<()> {
    let (flag, hint) = if args.attempt.is_some() {
        ("--attempt", "write an id such as b42")
    } else if args.excerpt.errors {
        ("--errors", "write an id such as b42, or search with --search error")
    } else if args.excerpt.context.is_some() {
        ("--context", "read the lines around a match by their time, with --since and --until")
    } else {
        return Ok(());
    };
    Err(Failure::usage(format!("{flag} is for builds, but `{}` is not a build", args.id))
        .hint(hint))
}

fn filters(context: &Context, args: &LogsArgs) -> Result<ServiceLogQuery> {
    let now = context.now_ms();
    let resolve =
        |time: Option<PastTime>| time.map(|time| time.resolve(now, &context.zone)).transpose();
    let since = resolve(args.since)?;
    // Lines are printed with whole seconds, so a time includes the rest of its second.
    let until = resolve(args.until)?.map(|until| until - until % 1000 + 999);
    if let Some((since, until)) = since.zip(until).filter(|(since, until)| since > until) {
        let [since, until] = [since, until].map(|at| human::date_time(at, &context.zone));
        let failure =
            Failure::usage(format!("--since is {since}, which is after --until, {until}"));
        return Err(failure.hint("swap them, or add the day to each, as in '2027-01-01 02:14'"));
    }

    // Each target measures an age with its own clock, which may differ from this machine's.
    let age = if let Some(PastTime::Age(age)) = args.since { Some(age.0) } else { None };
    Ok(ServiceLogQuery {
        target: parse_optional(args.target.clone())?,
        tail: args.tail,
        since_ms: age,
        since: if age.is_some() { None } else { since },
        until,
        search: args.excerpt.search.clone(),
        follow: args.follow,
        ..ServiceLogQuery::default()
    })
}

/// Prints the log. If a followed log is interrupted, it is requested again from before it was first
/// opened, and lines that were already printed are skipped.
async fn print(
    context: &Context,
    client: &Client,
    pipeline: &str,
    query: ServiceLogQuery,
) -> Result<()> {
    let follow = query.follow;
    let mut response = client.download(api::get_service_logs(pipeline, &query)).await?;
    let opened = Instant::now();
    let mut printed = PrintedLines::default();
    loop {
        let text_of = |entry: &mut Value| entry_text(context, &mut printed, entry);
        let ended = log_stream::print(&context.output, response, follow, text_of).await;
        if !follow && ended.is_ok() && printed.is_empty() && query.is_filtered() {
            context.output.progress("no line matched");
        }
        if !follow || ended.as_ref().is_err_and(|failure| failure.exit() != Exit::Unreachable) {
            return ended;
        }

        context.output.progress("lost the server, reconnecting");
        printed.rewind();
        let lost = Instant::now();
        response = loop {
            tokio::time::sleep(context.pace.retry_every).await;
            let resumed = resumed(&query, opened.elapsed().as_millis() as u64);
            match client.download(api::get_service_logs(pipeline, &resumed)).await {
                Err(error)
                    if error.kind == ErrorKind::Unreachable
                        && lost.elapsed() < context.pace.away_max => {}
                answered => break answered?,
            }
        };
    }
}

/// The query that continues `first`, which was sent `elapsed_ms` ago. The break may have come in
/// the middle of the past lines, so a query for all of them asks for all of them again.
fn resumed(first: &ServiceLogQuery, elapsed_ms: u64) -> ServiceLogQuery {
    let since_opened = elapsed_ms + RESUME_OVERLAP_MS;
    let since_ms = if first.tail.is_none() && first.is_filtered() {
        first.since_ms.map(|age| age.saturating_add(since_opened))
    } else {
        Some(since_opened)
    };
    ServiceLogQuery { tail: None, since_ms, ..first.clone() }
}

/// Formats one log entry. Every line begins with its origin, even after a carriage return, so that
/// one service cannot forge the output of another. Returns `None` for a line in `printed`.
fn entry_text(
    context: &Context,
    printed: &mut PrintedLines,
    entry: &mut Value,
) -> Result<Option<String>> {
    let printable = |text: &str| human::printable(text.trim_end_matches('\r'));
    let parsed: Open<ServiceLogEntry> = Answer::read(entry.clone())?.view;
    let (at, target, service, text, is_partial) = match parsed {
        Open::Known(ServiceLogEntry::Log { at, target, service, run, text, partial, .. }) => {
            if !printed.insert(&target, run, at) {
                return Ok(None);
            }
            (at, target, service, printable(&text), partial)
        }
        Open::Known(ServiceLogEntry::Notice { text }) => {
            context.output.error_line(printable(&text));
            return Ok(Some(String::new()));
        }
        Open::Unknown(kind) => {
            return Ok(Some(format!("(an entry of the unknown type `{kind}`)\n")));
        }
    };

    let origin = context.output.paint(
        Tone::Faint,
        &format!("{} {target} {service} |", human::date_time(at, &context.zone)),
    );
    let mark =
        if is_partial { context.output.paint(Tone::Faint, " [continues]") } else { "".into() };
    let shown = format!("{text}{mark}");
    let lines = shown.split('\n').map(|line| format!("{origin} {line}\n")).collect();
    entry["text"] = text.into();
    Ok(Some(lines))
}
