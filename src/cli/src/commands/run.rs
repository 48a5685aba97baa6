//! `swell run`: runs a command of the stable release on one target, attached to this terminal.

use std::{
    convert::Infallible,
    io::{self, IsTerminal as _, Read as _},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};
use serde_json::Value;
use tokio::sync::mpsc;

use super::{choose, task::follow_output};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    input::{parse, parse_optional},
};
use swell_api::{
    open::Open,
    request::Why,
    rollout::task::{CreateTask, TaskInput, TaskView, TerminalSize},
};
use swell_client::{Answer, Client, api};
use swell_pipeline_file::{PipelineFile, Task};
use swell_records::task::TaskState;
use swell_values::units::Millis;
use swell_wire::task::messages::INPUT_BYTES_MAX;

/// Arguments of `swell run`.
#[derive(Debug, clap::Args)]
pub struct RunArgs {
    /// Name of the pipeline
    pub pipeline: String,
    /// Environment to run the command in [default: the only one that the pipeline runs in]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Run this task from swell.toml instead of a command
    #[arg(
        long,
        value_name = "NAME",
        conflicts_with = "command",
        required_unless_present = "command"
    )]
    pub task: Option<String>,
    /// Use the image, variables and secrets of this service [default: the first HTTP service]
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    /// Run the command on this target
    #[arg(long, value_name = "NAME")]
    pub target: Option<String>,
    /// Stop the command after this time [default: 1h, or the task's timeout]
    #[arg(long, value_name = "TIME")]
    pub timeout: Option<Millis>,
    /// Start the command without input, and do not wait for it to finish
    #[arg(long, short = 'd')]
    pub detach: bool,
    /// The program and its arguments, after `--`
    #[arg(last = true)]
    pub command: Vec<String>,
}

/// How a command is connected to this program.
pub(super) struct Console {
    /// Whether it gets this program's input, and prints to its output.
    pub is_attached: bool,
    pub terminal: Option<TerminalSize>,
}

impl Console {
    pub fn new(context: &Context, is_detached: bool) -> Self {
        let is_attached = !is_detached && !context.output.json;
        let has_terminal = is_attached && io::stdin().is_terminal() && io::stdout().is_terminal();
        Self { is_attached, terminal: has_terminal.then(size_of_terminal) }
    }
}

/// How a followed run has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RunEnd {
    Succeeded,
    /// It succeeded, but its redirected output is incomplete. That may be a dump, which must not
    /// pass for a whole one.
    OutputDropped,
    Failed,
}

/// Runs `swell run`.
pub async fn run(context: &Context, args: RunArgs) -> Result<Exit> {
    let client = context.client()?;
    let console = Console::new(context, args.detach);
    let request = CreateTask {
        pipeline: parse(&args.pipeline)?,
        environment: parse_optional(choose::named_environment(context, args.env))?,
        command: args.command,
        task: args.task,
        service: parse_optional(args.service)?,
        target: parse_optional(args.target)?,
        timeout: args.timeout,
        input: console.is_attached,
        terminal: console.terminal.clone(),
    };

    let Answer { view, value } = client.send(api::create_task(&request)).await?;
    let TaskView { id, release, environment, target, summary, .. } = view;
    if args.detach {
        context.output.result(&value, || {
            format!("{id}: {summary}; follow it with `swell task logs {id}`\n")
        })?;
        return Ok(Exit::Done);
    }

    context.output.progress(target.map_or(format!("{id}: {summary}"), |target| {
        format!("{id}: {release} in {environment}, on {target}")
    }));
    match follow_run(context, &client, &id, &console, |_| {}).await? {
        RunEnd::Failed if request.service.is_none() && request.task.is_none() => {
            explain_missing_program(context, &client, &id).await;
            Ok(Exit::Failed)
        }
        RunEnd::Failed => Ok(Exit::Failed),
        RunEnd::OutputDropped if !request.command.is_empty() => Err(output_dropped(&id)
            .hint("let the command write into its data, and get that with `swell data export`")),
        RunEnd::Succeeded | RunEnd::OutputDropped => Ok(Exit::Done),
    }
}

pub(super) fn output_dropped(id: &str) -> Failure {
    let detail = format!("{id} succeeded, but parts of its output are lost");
    Failure::new(Exit::Failed, "output_dropped", detail)
}

/// Connects the run `id` to this program until it ends, and prints the result. `see` gets the
/// output too. Ctrl-C cancels the run.
pub(super) async fn follow_run(
    context: &Context,
    client: &Client,
    id: &str,
    console: &Console,
    mut see: impl FnMut(&[u8]),
) -> Result<RunEnd> {
    let mut kept = Vec::new();
    let take = |bytes: &[u8]| {
        see(bytes);
        if console.is_attached {
            return context.output.bytes(&Value::Null, bytes);
        }
        kept.extend_from_slice(bytes);
        Ok(())
    };
    let is_whole = tokio::select! {
        followed = attach(context, client, id, console, take) => followed?,
        () = context.interrupt.pressed() => {
            let why = Why { why: Some("interrupted".to_owned()) };
            client.send(api::cancel_task(id, &why)).await?;
            return Err(Failure::new(Exit::Failed, "canceled", format!("{id} is being canceled")));
        }
    };

    let Answer { view: task, mut value } = client.send(api::get_task(id)).await?;
    value["output"] = String::from_utf8_lossy(&kept).into();
    context.output.result(&value, String::new)?;
    if task.state != TaskState::Succeeded {
        context.output.error_line(format!("{id}: {}", task.summary));
        return Ok(RunEnd::Failed);
    }
    let is_dropped = !is_whole && !io::stdout().is_terminal();
    Ok(if is_dropped { RunEnd::OutputDropped } else { RunEnd::Succeeded })
}

/// A program may be missing only because the command ran in another service than the user meant.
async fn explain_missing_program(context: &Context, client: &Client, id: &str) {
    let Ok(Answer { view: task, .. }) = client.send(api::get_task(id)).await else { return };
    let is_missing = task.exit_status == Some(127) || task.summary.contains("is not in PATH");
    if is_missing
        && let Ok(release) = client.send(api::get_release(&task.release)).await
        && let Some(Open::Known(file)) = release.view.file
        && let Some(advice) = other_services(&file)
    {
        context.output.error_line(format!("  hint: {advice}"));
    }
}

/// Names the service in which a command runs by default, if `file` has others.
fn other_services(file: &PipelineFile) -> Option<String> {
    let task = Task::of(Vec::new());
    let used = file.service_of_task(&task)?;
    let others = file.service.keys().filter(|name| *name != used);
    let options = Vec::from_iter(others.map(|name| format!("`--service {name}`"))).join(" or ");
    (!options.is_empty())
        .then(|| format!("it ran in the service {used}; for another, add {options}"))
}

fn size_of_terminal() -> TerminalSize {
    match terminal_size::terminal_size() {
        Some((columns, rows)) => TerminalSize { rows: rows.0, columns: columns.0 },
        None => TerminalSize { rows: 24, columns: 80 },
    }
}

/// Passes input and output until the command has ended. Returns whether `take` has got all output.
async fn attach(
    context: &Context,
    client: &Client,
    id: &str,
    console: &Console,
    take: impl FnMut(&[u8]) -> Result<()>,
) -> Result<bool> {
    // Leave the terminal unchanged while the command is queued, so that Ctrl-C still reaches this
    // program.
    while client.send(api::get_task(id)).await?.view.state == TaskState::Queued {
        tokio::time::sleep(context.pace.events_pause).await;
    }

    let _raw = console.terminal.is_some().then(RawTerminal::enter);
    tokio::select! {
        followed = follow_output(context, client, id, take) => followed,
        never = send_input(context, client, id), if console.is_attached => match never {},
    }
}

/// Sends standard input to the command. A chunk that was not accepted is sent again until the
/// command ends.
async fn send_input(context: &Context, client: &Client, id: &str) -> Infallible {
    let (sender, mut chunks) = mpsc::channel(1);
    // Read on a separate thread, because a read of standard input cannot be canceled. An empty
    // chunk marks the end of the input.
    std::thread::spawn(move || {
        let mut bytes = vec![0; INPUT_BYTES_MAX];
        loop {
            let count = io::stdin().read(&mut bytes).unwrap_or(0);
            if sender.blocking_send(bytes[..count].to_vec()).is_err() || count == 0 {
                return;
            }
        }
    });

    let mut offset = 0;
    while let Some(chunk) = chunks.recv().await {
        offset = send_chunk(context, client, id, offset, chunk).await;
    }
    std::future::pending().await
}

/// Sends `chunk` until the command has accepted it, and returns the offset of the next one. An
/// empty chunk ends the input.
pub(super) async fn send_chunk(
    context: &Context,
    client: &Client,
    id: &str,
    mut offset: u64,
    mut chunk: Vec<u8>,
) -> u64 {
    let is_last = chunk.is_empty();
    loop {
        let input = TaskInput { offset, data: STANDARD.encode(&chunk), last: is_last };
        if let Ok(taken) = client.send(api::send_task_input(id, &input)).await {
            let next = taken.view.next;
            chunk.drain(..chunk.len().min(next.saturating_sub(offset) as usize));
            offset = next;
            if chunk.is_empty() {
                return offset;
            }
        }
        tokio::time::sleep(context.pace.events_pause).await;
    }
}

/// Puts the terminal in raw mode until this value is dropped. The command's own terminal then does
/// the echoing and interprets the keys.
struct RawTerminal(Option<Termios>);

impl RawTerminal {
    fn enter() -> Self {
        let before = tcgetattr(io::stdin()).ok();
        if let Some(mut raw) = before.clone() {
            cfmakeraw(&mut raw);
            tcsetattr(io::stdin(), SetArg::TCSANOW, &raw).ok();
        }
        Self(before)
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        if let Some(before) = &self.0 {
            tcsetattr(io::stdin(), SetArg::TCSANOW, before).ok();
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn missing_program_names_the_service_that_lacks_it_and_the_others() {
        let section = |name| format!("[service.{name}]\nimage = 'a'\nports.http = 'auto'\n");
        let advice = |text: String| other_services(&PipelineFile::parse(&text).unwrap());
        assert_eq!(
            advice(section("nginx") + &section("web")).unwrap(),
            "it ran in the service nginx; for another, add `--service web`"
        );
        assert_eq!(advice(section("web")), None);
    }
}
