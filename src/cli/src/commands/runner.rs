//! The subcommands of `swell runner`: list, label, drain and remove runners.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};

use super::{labels, or_dash, poll};
use crate::{
    context::Context,
    failure::{Exit, Result},
    human,
    output::table,
    roles::RunnerCommand,
    views,
};
use swell_api::fleet::RunnerView;
use swell_model::build::RunnerState;

/// Polling interval while a runner drains. The timeouts of its builds limit the total wait.
const DRAINED_EVERY: Duration = Duration::from_secs(1);

/// Runs a subcommand of `swell runner`.
pub async fn run(context: &Context, command: RunnerCommand) -> Result<Exit> {
    match command {
        RunnerCommand::Ls => {
            let items = context.client()?.list_all(&["v1", "runners"], &[]).await?;
            let runners = views::read_all(&items)?;
            context.output.result(&json!({ "items": items }), || text(runners))?;
        }
        RunnerCommand::Label { name, labels } => {
            edit(context, &name, json!({ "labels": BTreeMap::from_iter(labels) }), false).await?
        }
        RunnerCommand::Drain { name, detach } => {
            edit(context, &name, json!({ "drained": true }), !detach).await?
        }
        RunnerCommand::Resume { name } => {
            edit(context, &name, json!({ "drained": false }), false).await?
        }
        RunnerCommand::Rm { name } => {
            context.client()?.change(&["v1", "runners", &name], &[], None).await?;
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

async fn edit(context: &Context, name: &str, request: Value, waits: bool) -> Result<()> {
    let client = context.client()?;
    let path = ["v1", "runners", name];
    let mut value = client.post(&["v1", "runners", name, "edit"], &request).await?;
    let mut announced = Vec::new();
    loop {
        let runner: RunnerView = views::read(&value)?;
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
        let answered = poll::answer(context, || client.get(&path, &[])).await;
        value = answered
            .map_err(|failure| failure.after_change(&format!("{name} takes no further builds")))?;
    }
}

fn text(runners: Vec<RunnerView>) -> String {
    let row = |runner: RunnerView| {
        let cpus = f64::from(runner.cpu_millis) / 1000.0;
        let builds = or_dash(Some(runner.builds.join(",")));
        [
            runner.name,
            views::name(runner.state),
            cpus.to_string(),
            human::bytes(runner.memory_bytes),
            labels(&runner.labels),
            builds,
        ]
    };
    let header = ["RUNNER", "STATE", "CPUS", "MEMORY", "LABELS", "BUILDS"];
    table(header, runners.into_iter().map(row), "no runners; start one with `swell runner`")
}
