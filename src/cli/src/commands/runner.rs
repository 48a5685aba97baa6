//! The subcommands of `swell runner`: list, label, drain and remove runners.

use std::{collections::BTreeMap, time::Duration};

use serde_json::json;

use super::{labels, or_dash, poll};
use crate::{
    context::Context,
    failure::{Exit, Result, unknown_state},
    human,
    output::table,
    roles::RunnerCommand,
};
use swell_api::{
    fleet::{RunnerView, requests::EditRunner},
    open::Open,
};
use swell_client::{Answer, api};
use swell_records::build::RunnerState;

/// Polling interval while a runner drains. The timeouts of its builds limit the total wait.
const DRAINED_EVERY: Duration = Duration::from_secs(1);

/// Runs a subcommand of `swell runner`.
pub async fn run(context: &Context, command: RunnerCommand) -> Result<Exit> {
    match command {
        RunnerCommand::Ls => {
            let (runners, items) =
                Answer::unzip(context.client()?.list_all(api::list_runners()).await?);
            context.output.result(&json!({ "items": items }), || text(runners))?;
        }
        RunnerCommand::Label { name, labels } => {
            let labels = Some(BTreeMap::from_iter(labels));
            edit(context, &name, EditRunner { labels, drained: None }, false).await?
        }
        RunnerCommand::Drain { name, detach } => {
            edit(context, &name, EditRunner { labels: None, drained: Some(true) }, !detach).await?
        }
        RunnerCommand::Resume { name } => {
            edit(context, &name, EditRunner { labels: None, drained: Some(false) }, false).await?
        }
        RunnerCommand::Rm { name } => {
            context.client()?.send(api::remove_runner(&name)).await?;
            context
                .output
                .result(&json!({ "removed": name }), || format!("removed runner {name}\n"))?;
            context.output.progress(format!(
                "it returns if it connects again; prevent that with `swell token revoke {name}`"
            ));
        }
    }
    Ok(Exit::Done)
}

async fn edit(context: &Context, name: &str, request: EditRunner, waits: bool) -> Result<()> {
    let client = context.client()?;
    let mut answer = client.send(api::edit_runner(name, &request)).await?;
    let mut announced = Vec::new();
    loop {
        let Answer { view: runner, value } = answer;
        if waits && let Open::Unknown(state) = &runner.state {
            return Err(unknown_state(name, state));
        }
        if !waits || runner.state != RunnerState::Draining {
            return context.output.result(&value, || text(vec![runner]));
        }
        if runner.builds != announced {
            context.output.progress(format!(
                "{name} takes no further builds; waiting for {}",
                runner.builds.join(", ")
            ));
            announced = runner.builds;
        }
        tokio::time::sleep(DRAINED_EVERY).await;
        let answered = poll::answer(context, || client.send(api::get_runner(name))).await;
        answer = answered
            .map_err(|failure| failure.after_change(&format!("{name} takes no further builds")))?;
    }
}

fn text(runners: Vec<RunnerView>) -> String {
    let row = |runner: RunnerView| {
        let cpus = f64::from(runner.cpu_millis) / 1000.0;
        let builds = or_dash(Some(runner.builds.join(",")));
        [
            runner.name,
            runner.state.to_string(),
            cpus.to_string(),
            human::bytes(runner.memory_bytes),
            labels(&runner.labels),
            builds,
        ]
    };
    let header = ["RUNNER", "STATE", "CPUS", "MEMORY", "LABELS", "BUILDS"];
    table(header, runners.into_iter().map(row), "no runners; start one with `swell runner`")
}
