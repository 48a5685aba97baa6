//! `swell logs`: the output of running services; the log of a build, also while it runs; or the
//! last output of a rollout's failed targets.

use reqwest::header::HeaderMap;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    choose,
    log_excerpt::{self, ExcerptArgs},
    log_stream,
    printed_lines::PrintedLines,
};
use crate::{
    client::Client,
    context::Context,
    failure::{Exit, Failure, Result},
    follow::{FollowedResource, ResourceKind, failed_targets},
    human,
    output::Tone,
    views,
};
use swell_api::{
    log::{LogLine, ServiceLogEntry},
    rollout::RolloutView,
};
use swell_model::units::Millis;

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
            "--errors and --search are for builds, and `{}` is none",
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
        let value = client.get(&["v1", "rollouts", &args.id], &[]).await?;
        let rollout: RolloutView = views::read(&value)?;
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
        return Err(Failure::usage(format!("--attempt is for builds, and `{}` is none", args.id))
            .hint("write an id such as b42"));
    }

    let (pipeline, service) = args.id.split_once('/').unwrap_or((&args.id, ""));
    let query = [
        ("environment", choose::named_environment(context, args.env)),
        ("service", (!service.is_empty()).then(|| service.to_owned())),
        ("target", args.target),
        ("tail", args.tail.map(|lines| lines.to_string())),
        ("since_ms", args.since.map(|age| age.0.to_string())),
        ("follow", Some(args.follow.to_string())),
    ];

    let query: Vec<_> =
        query.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    let path = ["v1", "pipelines", pipeline, "logs"];
    tokio::select! {
        printed = print_services(context, client, &path, query, args.follow) => printed?,
        () = context.interrupt.pressed(), if args.follow => {}
    }
    if args.follow && context.output.json {
        context.output.json_line("result", json!({ "exit": Exit::Done.code() }))?;
    }
    Ok(Exit::Done)
}

/// Extra time that is requested when a log is resumed. A server measures `since_ms` from when it
/// handles the request, which may be delayed by timeouts at other servers and by an election.
const RESUME_OVERLAP_MS: u128 = 120_000;

/// Prints the log of services. If a followed log is interrupted, it is requested again from before
/// it was first opened, and lines that were already printed are skipped.
async fn print_services(
    context: &Context,
    client: &Client,
    path: &[&str],
    mut query: Vec<(&str, String)>,
    follow: bool,
) -> Result<()> {
    let mut response = client.stream(path, &query, HeaderMap::new()).await?;
    let opened = Instant::now();
    let mut printed = PrintedLines::default();
    loop {
        let text_of = |entry: &mut Value| {
            printed.insert(entry).then(|| service_text(context, entry)).transpose()
        };
        let ended = log_stream::print(&context.output, response, follow, text_of).await;
        if !follow || ended.as_ref().is_err_and(|failure| failure.exit() != Exit::Unreachable) {
            return ended;
        }

        context.output.progress("lost the server, reconnecting");
        printed.rewind();
        let lost = Instant::now();
        response = loop {
            tokio::time::sleep(context.pace.retry_every).await;
            query.retain(|(name, _)| !matches!(*name, "tail" | "since_ms"));
            query
                .push(("since_ms", (opened.elapsed().as_millis() + RESUME_OVERLAP_MS).to_string()));
            match client.stream(path, &query, HeaderMap::new()).await {
                Err(failure)
                    if failure.exit() == Exit::Unreachable
                        && lost.elapsed() < context.pace.away_max => {}
                answered => break answered?,
            }
        };
    }
}

/// Formats one log entry. Every line begins with its origin, even after a carriage return, so that
/// one service cannot forge the output of another.
fn service_text(context: &Context, entry: &mut Value) -> Result<String> {
    let printable = |text: &str| human::printable(text.trim_end_matches('\r'));
    let (at, target, service, text) = match views::read(entry)? {
        ServiceLogEntry::Log { at, target, service, text, .. } => {
            (at, target, service, printable(&text))
        }
        ServiceLogEntry::Notice { text } => {
            context.output.error_line(printable(&text));
            return Ok(String::new());
        }
    };

    let origin = context.output.paint(
        Tone::Faint,
        &format!("{} {target} {service} |", human::date_time(at, &context.zone)),
    );
    let lines = text.split('\n').map(|line| format!("{origin} {line}\n")).collect();
    entry["text"] = text.into();
    Ok(lines)
}

/// Prints the logs of the requested attempt and later ones until the build ends. A broken
/// connection is resumed.
async fn followed(context: &Context, client: &Client, args: &LogsArgs) -> Result<Exit> {
    let mut attempt = args.attempt;
    let mut reader = Reader { context, start: 0, tail: args.tail };
    let mut away_since: Option<Instant> = None;
    let path = ["v1", "builds", &args.id];
    loop {
        // Fetch the build's state before reading the log, so that output written after this state
        // is read in the next round.
        let seen = tokio::select! {
            seen = client.get_once(&path) => seen,
            () = context.interrupt.pressed() => break,
        };
        let read = match seen {
            Ok(value) => {
                let resource = FollowedResource::read(ResourceKind::Build, &value)?;
                let FollowedResource::Build(build) = &resource else { break };
                let number = *attempt
                    .get_or_insert(build.attempts.last().map_or(1, |attempt| attempt.number));
                let attempt_ended = build
                    .attempts
                    .iter()
                    .any(|attempt| attempt.number == number && attempt.end.is_some());
                let read = tokio::select! {
                    read = reader.read(client, &args.id, Some(number), true) => read,
                    () = context.interrupt.pressed() => break,
                };
                let is_missing = matches!(&read, Err(failure) if matches!(failure.code(), "no_log" | "not_found"));

                if is_missing || read.is_ok() {
                    let has_next =
                        attempt_ended && args.attempt.is_none() && build.attempt_count > number;
                    let is_over = resource.ended() || (attempt_ended && args.attempt.is_some());
                    // Warn about a missing log only after the attempt has ended. Until then the log
                    // may still appear.
                    if (has_next || is_over)
                        && let Err(failure) = &read
                    {
                        let hint =
                            failure.hint_text().map(|hint| format!("; {hint}")).unwrap_or_default();
                        context.output.warn(format!("{}{hint}", failure.detail()));
                    }

                    if has_next {
                        attempt = Some(number + 1);
                        (reader.start, reader.tail) = (0, None);
                        continue;
                    }
                    if is_over {
                        return over(context, &resource, &value);
                    }
                    Ok(())
                } else {
                    read
                }
            }
            Err(failure) => Err(failure),
        };

        match read {
            Ok(()) => away_since = None,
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
        let mut query = vec![("start", self.start.to_string()), ("follow", follow.to_string())];
        query.extend(attempt.map(|attempt| ("attempt", attempt.to_string())));
        query
            .extend(self.tail.filter(|_| self.start == 0).map(|lines| ("tail", lines.to_string())));

        let response =
            client.stream(&["v1", "builds", id, "log"], &query, HeaderMap::new()).await?;
        let output = &self.context.output;
        let text_of = |entry: &mut Value| {
            let parsed: LogLine = views::read(entry)?;
            self.start = self.start.max(parsed.end);
            entry["type"] = "log".into();
            let text = if output.json { String::new() } else { human::printable(&parsed.text) };
            Ok(Some(if text.ends_with('\n') { text } else { text + "\n" }))
        };
        log_stream::print(output, response, follow, text_of).await
    }
}
