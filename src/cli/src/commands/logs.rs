//! `swell logs`: the output of services and tasks; the log of a build, also while it runs; or the
//! last output of a rollout's failed targets.

use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    log_excerpt::{self, ExcerptArgs},
    log_stream, service_logs,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    follow::{FollowedResource, ResourceKind, exit_of, failed_targets},
    human,
    past_time::PastTime,
};
use swell_api::build::log::{LogLine, LogQuery};
use swell_client::{Answer, Client, api};

/// `swell logs WHAT`
#[derive(Debug, clap::Args)]
pub struct LogsArgs {
    /// Pipeline (shop), one of its services or tasks (shop/web), run of a task (j5), build (b42) or
    /// rollout (r7)
    #[arg(value_name = "WHAT")]
    pub id: String,
    /// Print new output as it is written
    #[arg(long, short)]
    pub follow: bool,
    /// Start with the last N lines, per target for services [default: 100 for services without a
    /// filter, otherwise all]
    #[arg(long, short = 'n', value_name = "N")]
    pub tail: Option<u32>,
    /// Earliest time of the services' output, such as 02:14, '2027-01-01 02:14' or 2h (ago)
    #[arg(long, value_name = "TIME")]
    pub since: Option<PastTime>,
    /// Latest time of the services' output, in the same forms
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    pub until: Option<PastTime>,
    /// Environment of the services [default: the only one that the pipeline runs in]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Print only the output on this target [default: up to 50 targets, or 1,000 with a filter]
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
    let Some(kind) = ResourceKind::of(&args.id) else {
        return service_logs::run(context, &client, args).await;
    };
    let is_excerpt = args.excerpt.errors || args.excerpt.search.is_some();
    if is_excerpt && kind == ResourceKind::Rollout {
        let failure = Failure::usage(format!(
            "--errors and --search do not apply to a rollout such as {}",
            args.id
        ));
        return Err(failure.hint("name a build such as b42, or search the output of a pipeline"));
    }
    if is_excerpt && (args.follow || args.tail.is_some()) {
        let failure = Failure::usage("--search reads the whole log of a build, once");
        return Err(failure.hint("leave out --follow and --tail"));
    }
    if args.env.is_some() || args.target.is_some() || args.since.or(args.until).is_some() {
        let failure = Failure::usage(format!(
            "--env, --target, --since and --until are for services, and {} is a {}",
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
    let exit = exit_of(resource).unwrap_or(Exit::Done);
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
