//! `swell logs`: the output of running services; the log of a build, also while it runs; or the
//! last output of a rollout's failed targets.

use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    choose,
    log_excerpt::{self, ExcerptArgs},
    log_stream,
    printed_lines::PrintedLines,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    follow::{FollowedResource, ResourceKind, failed_targets},
    human,
    input::{parse, parse_optional},
    output::Tone,
};
use swell_api::{
    build::log::{LogLine, LogQuery, ServiceLogEntry, ServiceLogQuery},
    open::Open,
};
use swell_client::{Answer, Client, ErrorKind, api};
use swell_values::units::Millis;

/// `swell logs WHAT`
#[derive(Debug, clap::Args)]
pub struct LogsArgs {
    /// Pipeline (shop), one of its services (shop/web), build (b42) or rollout (r7)
    #[arg(value_name = "WHAT")]
    pub id: String,
    /// Print new output as it is written
    #[arg(long, short)]
    pub follow: bool,
    /// Start with the last N lines, per target for services [default: 100 for services, all for a
    /// build]
    #[arg(long, short = 'n', value_name = "N")]
    pub tail: Option<u32>,
    /// Start with the services' output from this long ago, such as 10m (up to 10,000 lines per
    /// target)
    #[arg(long, value_name = "TIME")]
    pub since: Option<Millis>,
    /// Environment of the services [default: the only one that the pipeline runs in]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Print only the output on this target [default: up to 50 targets, the unhealthy ones first]
    #[arg(long, value_name = "NAME")]
    pub target: Option<String>,
    /// Number of the build's attempt [default: the last]
    #[arg(long, value_name = "N")]
    pub attempt: Option<u32>,
    #[command(flatten)]
    pub excerpt: ExcerptArgs,
}

/// Runs `swell logs`.
pub async fn run(context: &Context, args: LogsArgs) -> Result<Exit> {
    let client = context.client()?;
    let is_excerpt = args.excerpt.errors || args.excerpt.search.is_some();
    if is_excerpt && ResourceKind::of(&args.id) != Some(ResourceKind::Build) {
        let failure = Failure::usage(format!(
            "--errors and --search are for builds, but `{}` is not a build",
            args.id
        ));
        return Err(failure.hint("write an id such as b42"));
    }

    let Some(kind) = ResourceKind::of(&args.id) else {
        return of_services(context, &client, args).await;
    };
    if args.env.is_some() || args.target.is_some() || args.since.is_some() {
        let failure = Failure::usage(format!(
            "--env, --target and --since are for services, and {} is a {}",
            args.id,
            kind.name()
        ));
        return Err(
            failure.hint(format!("leave them out; for a pipeline of this name write {}/", args.id))
        );
    }

    if kind == ResourceKind::Rollout {
        let Answer { view: rollout, value } = client.send(api::get_rollout(&args.id)).await?;
        let failures = value.get("failures").cloned().unwrap_or_else(|| json!([]));
        context.output.result(&json!({ "failures": failures }), || {
            match failed_targets(&rollout.failures) {
                text if text.is_empty() => format!("no target failed in {}\n", args.id),
                text => text,
            }
        })?;
        return Ok(Exit::Done);
    }

    if is_excerpt {
        return log_excerpt::print(context, &client, &args.id, args.attempt, args.excerpt).await;
    }
    if args.follow {
        return followed(context, &client, &args).await;
    }

    Reader { context, start: 0, tail: args.tail }
        .read(&client, &args.id, args.attempt, false)
        .await?;
    Ok(Exit::Done)
}

async fn of_services(context: &Context, client: &Client, args: LogsArgs) -> Result<Exit> {
    if args.attempt.is_some() {
        return Err(Failure::usage(format!(
            "--attempt is for builds, but `{}` is not a build",
            args.id
        ))
        .hint("write an id such as b42"));
    }

    let (pipeline, service) = args.id.split_once('/').unwrap_or((&args.id, ""));
    let query = ServiceLogQuery {
        environment: parse_optional(choose::named_environment(context, args.env))?,
        service: if service.is_empty() { None } else { Some(parse(service)?) },
        target: parse_optional(args.target)?,
        tail: args.tail,
        since_ms: args.since.map(|age| age.0),
        follow: args.follow,
    };
    tokio::select! {
        printed = print_services(context, client, pipeline, query) => printed?,
        () = context.interrupt.pressed(), if args.follow => {}
    }
    if args.follow && context.output.json {
        context.output.json_line("result", json!({ "exit": Exit::Done.code() }))?;
    }
    Ok(Exit::Done)
}

/// Extra time that is requested when a log is resumed. A server measures `since_ms` from when it
/// handles the request, which may be delayed by timeouts at other servers and by an election.
const RESUME_OVERLAP_MS: u64 = 120_000;

/// Prints the log of services. If a followed log is interrupted, it is requested again from before
/// it was first opened, and lines that were already printed are skipped.
async fn print_services(
    context: &Context,
    client: &Client,
    pipeline: &str,
    mut query: ServiceLogQuery,
) -> Result<()> {
    let follow = query.follow;
    let mut response = client.download(api::get_service_logs(pipeline, &query)).await?;
    let opened = Instant::now();
    let mut printed = PrintedLines::default();
    loop {
        let text_of = |entry: &mut Value| service_text(context, &mut printed, entry);
        let ended = log_stream::print(&context.output, response, follow, text_of).await;
        if !follow || ended.as_ref().is_err_and(|failure| failure.exit() != Exit::Unreachable) {
            return ended;
        }

        context.output.progress("lost the server, reconnecting");
        printed.rewind();
        let lost = Instant::now();
        response = loop {
            tokio::time::sleep(context.pace.retry_every).await;
            query.tail = None;
            query.since_ms = Some(opened.elapsed().as_millis() as u64 + RESUME_OVERLAP_MS);
            match client.download(api::get_service_logs(pipeline, &query)).await {
                Err(error)
                    if error.kind == ErrorKind::Unreachable
                        && lost.elapsed() < context.pace.away_max => {}
                answered => break answered?,
            }
        };
    }
}

/// Formats one log entry. Every line begins with its origin, even after a carriage return, so that
/// one service cannot forge the output of another. Returns `None` for a line in `printed`.
fn service_text(
    context: &Context,
    printed: &mut PrintedLines,
    entry: &mut Value,
) -> Result<Option<String>> {
    let printable = |text: &str| human::printable(text.trim_end_matches('\r'));
    let parsed: Open<ServiceLogEntry> = Answer::read(entry.clone())?.view;
    let (at, target, service, text) = match parsed {
        Open::Known(ServiceLogEntry::Log { at, target, service, run, text, .. }) => {
            if !printed.insert(&target, run, at) {
                return Ok(None);
            }
            (at, target, service, printable(&text))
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
    let lines = text.split('\n').map(|line| format!("{origin} {line}\n")).collect();
    entry["text"] = text.into();
    Ok(Some(lines))
}

/// Prints the logs of the requested attempt and later ones until the build ends. A broken
/// connection is resumed.
async fn followed(context: &Context, client: &Client, args: &LogsArgs) -> Result<Exit> {
    let mut attempt = args.attempt;
    let mut reader = Reader { context, start: 0, tail: args.tail };
    let mut away_since: Option<Instant> = None;

    loop {
        let read = tokio::select! {
            read = follow_attempt(client, args, &mut reader, &mut attempt) => read,
            () = context.interrupt.pressed() => break,
        };
        match read {
            Ok(Step::End(exit)) => return Ok(exit),
            Ok(Step::NextAttempt) => continue,
            Ok(Step::SameAttempt) => away_since = None,
            Err(failure) if failure.exit() == Exit::Unreachable => {
                let since = *away_since.get_or_insert_with(|| {
                    context.output.progress("lost the server, reconnecting");
                    Instant::now()
                });
                if since.elapsed() > context.pace.away_max {
                    return Err(failure);
                }
            }
            Err(failure) => return Err(failure),
        }

        tokio::select! {
            () = tokio::time::sleep(context.pace.retry_every) => {}
            () = context.interrupt.pressed() => break,
        }
    }

    if context.output.json {
        context.output.json_line("result", json!({ "exit": Exit::TimedOut.code() }))?;
    }
    context.output.progress(format!(
        "stopped waiting; {} continues. Follow it: swell logs {} -f",
        args.id, args.id
    ));
    Ok(Exit::TimedOut)
}

/// How following continues after the stream of an attempt's log has ended.
enum Step {
    SameAttempt,
    NextAttempt,
    End(Exit),
}

/// Prints the log of `attempt`, by default the newest one, until its stream ends.
async fn follow_attempt(
    client: &Client,
    args: &LogsArgs,
    reader: &mut Reader<'_>,
    attempt: &mut Option<u32>,
) -> Result<Step> {
    // Fetch the build's state before reading the log, so that output written after this state is
    // read in the next round.
    let Answer { view: build, value } = client.send_once(api::get_build(&args.id)).await?;
    let number = *attempt.get_or_insert(build.attempts.last().map_or(1, |last| last.number));
    let attempt_ended = build.attempts.iter().any(|one| one.number == number && one.end.is_some());
    let has_next = attempt_ended && args.attempt.is_none() && build.attempt_count > number;
    let is_over = build.ended || (attempt_ended && args.attempt.is_some());

    if let Err(failure) = reader.read(client, &args.id, Some(number), true).await {
        if !matches!(failure.code(), "no_log" | "not_found") {
            return Err(failure);
        }
        // Until the attempt has ended, a missing log may still appear.
        if has_next || is_over {
            let hint = failure.hint_text().map(|hint| format!("; {hint}")).unwrap_or_default();
            reader.context.output.warn(format!("{}{hint}", failure.detail()));
        }
    }

    if has_next {
        *attempt = Some(number + 1);
        reader.start = 0;
        reader.tail = None;
        return Ok(Step::NextAttempt);
    }
    if is_over {
        return over(reader.context, &build.into(), &value).map(Step::End);
    }
    Ok(Step::SameAttempt)
}

fn over(context: &Context, resource: &FollowedResource, value: &Value) -> Result<Exit> {
    let exit = resource.exit().unwrap_or(Exit::Done);
    match context.output.json {
        true => {
            context.output.json_line("result", json!({ "exit": exit.code(), "build": value }))?
        }
        false => context.output.progress(resource.sentence()),
    }
    Ok(exit)
}

/// Reads a log, and resumes where it stopped.
struct Reader<'a> {
    context: &'a Context,
    start: u64,
    tail: Option<u32>,
}

impl Reader<'_> {
    async fn read(
        &mut self,
        client: &Client,
        id: &str,
        attempt: Option<u32>,
        follow: bool,
    ) -> Result<()> {
        let tail = if self.start == 0 { self.tail } else { None };
        let query = LogQuery { attempt, follow, start: self.start, tail };
        let response = client.download(api::get_build_log(id, &query)).await?;
        let output = &self.context.output;
        let text_of = |entry: &mut Value| {
            let parsed: LogLine = Answer::read(entry.clone())?.view;
            self.start = self.start.max(parsed.end);
            entry["type"] = "log".into();
            let text = if output.json { String::new() } else { human::printable(&parsed.text) };
            Ok(Some(if text.ends_with('\n') { text } else { text + "\n" }))
        };
        log_stream::print(output, response, follow, text_of).await
    }
}
