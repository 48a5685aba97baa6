//! `swell task`: the runs of migrations, smoke tests, gates, scheduled jobs and commands.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;

use super::{choose, or_dash};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    input::{parse, parse_optional},
    output::{info, table},
};
use swell_api::{
    request::Why,
    rollout::task::{OutputQuery, ResolveTask, TaskFilter, TaskView, TasksView},
};
use swell_client::{Answer, Client, api};
use swell_records::task::TaskState;

/// Subcommands of `swell task`.
#[derive(Debug, clap::Subcommand)]
pub enum TaskCommand {
    /// Lists the newest runs of a pipeline's tasks, and its schedules
    Ls {
        /// Name of the pipeline
        pipeline: String,
        /// List only the runs and schedules in this environment
        #[arg(long, short = 'e', value_name = "NAME")]
        env: Option<String>,
    },
    /// Shows one run
    Show {
        /// Id of the run, such as j5
        id: String,
    },
    /// Prints the output of a run, and follows it until the run ends
    Logs {
        /// Id of the run, such as j5
        id: String,
    },
    /// Cancels a queued run, or stops a running one
    Cancel {
        /// Id of the run, such as j5
        id: String,
        /// Reason, recorded in the event log
        #[arg(long, value_name = "TEXT")]
        why: Option<String>,
    },
    /// Records the outcome of a run whose result is unknown, or lets it run again
    Resolve {
        /// Id of the run, such as j5
        id: String,
        /// Outcome to record, or `retry` to run the task again
        #[arg(value_parser = ["succeeded", "failed", "retry"])]
        decision: String,
        /// Evidence for your decision, recorded in the event log
        #[arg(long, value_name = "TEXT")]
        why: String,
    },
}

/// Runs `swell task`.
pub async fn run(context: &Context, command: TaskCommand) -> Result<Exit> {
    let client = context.client()?;
    let Answer { view: task, value } = match command {
        TaskCommand::Ls { pipeline, env } => return list(context, &client, &pipeline, env).await,
        TaskCommand::Logs { id } => {
            let mut all = String::new();
            follow_output(context, &client, &id, |bytes| match context.output.json {
                true => {
                    all.push_str(&String::from_utf8_lossy(bytes));
                    Ok(())
                }
                false => context.output.print(&String::from_utf8_lossy(bytes)),
            })
            .await?;
            context.output.result(&json!({ "output": all }), String::new)?;
            return Ok(Exit::Done);
        }
        TaskCommand::Show { id } => client.send(api::get_task(&id)).await?,
        TaskCommand::Cancel { id, why } => client.send(api::cancel_task(&id, &Why { why })).await?,
        TaskCommand::Resolve { id, decision, why } => {
            client
                .send(api::resolve_task(&id, &ResolveTask { decision: parse(&decision)?, why }))
                .await?
        }
    };

    context.output.result(&value, || text(context, &task))?;
    Ok(Exit::Done)
}

/// Passes the output of the run `id` to `take`, until there is no more. Returns whether `take` has
/// got all of it.
pub(super) async fn follow_output(
    context: &Context,
    client: &Client,
    id: &str,
    mut take: impl FnMut(&[u8]) -> Result<()>,
) -> Result<bool> {
    let mut offset = 0;
    let mut is_whole = true;
    loop {
        let part = client.send(api::get_task_output(id, &OutputQuery { offset })).await?.view;
        is_whole &= part.skipped == 0 && !part.cut_off;
        if part.skipped > 0 {
            context
                .output
                .warn(format!("{} of output are no longer kept", human::bytes(part.skipped)));
        }
        take(&STANDARD.decode(&part.data).map_err(|_| {
            Failure::new(Exit::Failed, "not_understood", "the server's output is not base64")
        })?)?;
        if part.cut_off {
            context.output.warn("the end of the output could not be stored");
        }
        if part.ended {
            return Ok(is_whole);
        }
        if std::mem::replace(&mut offset, part.next) == part.next {
            tokio::time::sleep(context.pace.events_pause).await;
        }
    }
}

async fn list(
    context: &Context,
    client: &Client,
    pipeline: &str,
    environment: Option<String>,
) -> Result<Exit> {
    let environment = parse_optional(choose::named_environment(context, environment))?;
    let query = TaskFilter { environment, limit: None };
    let Answer { view, value } = client.send(api::list_tasks(pipeline, &query)).await?;
    let TasksView { items, schedules } = view;
    context.output.result(&value, || {
        let row = |task: TaskView| {
            let when = human::ago(task.created_at, context.now_ms());
            let state = context.output.state(&task.state);
            [
                task.id,
                when,
                task.name,
                task.kind.to_string(),
                state,
                task.release,
                task.environment,
                or_dash(task.target),
            ]
        };

        let header = ["RUN", "WHEN", "TASK", "KIND", "STATE", "RELEASE", "ENVIRONMENT", "TARGET"];
        let mut text = table(header, items.into_iter().map(row), "no task has run");
        if !schedules.is_empty() {
            let rows = schedules.into_iter().map(|schedule| {
                let next = match (schedule.waits_for, schedule.next_at) {
                    (Some(run), _) => format!("when {run} has ended"),
                    (None, Some(at)) => human::date_time(at, &context.zone),
                    (None, None) => "never: check `cron` and `time_zone`".to_owned(),
                };
                [schedule.name, schedule.environment, schedule.cron, schedule.time_zone, next]
            });
            text += &format!(
                "\n{}",
                table(["SCHEDULE", "ENVIRONMENT", "CRON", "TIME ZONE", "NEXT"], rows, "")
            );
        }
        text
    })?;
    Ok(Exit::Done)
}

fn text(context: &Context, task: &TaskView) -> String {
    let id = &task.id;
    let took = task
        .started_at
        .zip(task.ended_at)
        .map(|(from, to)| human::duration(to.saturating_sub(from)));
    let decision = format!(
        "check what it did, then run `swell task resolve {id} DECISION --why TEXT` with succeeded, failed or retry"
    );

    info([
        ("run", format!("{id} ({})", task.kind)),
        ("state", format!("{}: {}", context.output.state(&task.state), task.summary)),
        ("command", human::one_line(&task.command.join(" "), 400)),
        ("release", format!("{} in {}", task.release, task.environment)),
        ("rollout", task.rollout.clone().unwrap_or_default()),
        ("created", format!("{} by {}", human::ago(task.created_at, context.now_ms()), task.by)),
        ("took", took.unwrap_or_default()),
        ("output", format!("swell task logs {id}")),
        (
            "next",
            if task.state == TaskState::Unknown && !task.ended { decision } else { String::new() },
        ),
    ])
}
