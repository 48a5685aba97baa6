//! `swell env`: environments, and the policy for changing them.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{
    body,
    change::{Change, ChangeArgs, Kind},
    health, labels, or_dash, protect,
};
use crate::{
    client::Client,
    context::Context,
    failure::{Exit, Failure, Result},
    flag_values::key_value,
    human,
    output::{info, table},
    views,
};
use swell_api::fleet::{DeploymentView, EnvironmentView};
use swell_model::units::{Amount, Millis};

/// How many targets are listed by name.
const NAMED_MAX: usize = 20;

/// Subcommands of `swell env`
#[derive(Debug, clap::Subcommand)]
pub enum EnvCommand {
    /// Creates an environment
    Create(CreateArgs),
    /// Lists the environments of the cluster
    Ls,
    /// Shows an environment and what runs there
    Show {
        /// Name of the environment
        name: String,
    },
    /// Changes the selector or the policy of an environment
    Edit(EditArgs),
    /// Sets the requirements that releases must meet to enter an environment, replacing earlier
    /// ones
    Protect(protect::ProtectArgs),
    /// Removes the protection of an environment
    Unprotect {
        /// Name of the environment
        name: String,
    },
    /// Manages freeze windows: scheduled times in which no deploy starts
    #[command(subcommand)]
    Window(protect::WindowCommand),
    /// Renames an environment that runs nothing
    Rename {
        /// Name of the environment
        name: String,
        /// New name of the environment
        new_name: String,
        #[command(flatten)]
        flags: ChangeArgs,
    },
    /// Removes an environment that runs nothing
    Rm {
        /// Name of the environment
        name: String,
        #[command(flatten)]
        flags: ChangeArgs,
    },
    /// Forbids deploys to an environment; rollbacks stay possible
    Freeze {
        /// Name of the environment
        name: String,
        /// Reason, shown to everyone who tries to deploy (required)
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        why: String,
    },
    /// Allows deploys to a frozen environment again
    Unfreeze {
        /// Name of the environment
        name: String,
    },
    /// Allows a release that was rolled back to be deployed again
    Unquarantine {
        /// Name of the environment
        name: String,
        /// Quarantined release, such as shop@12
        release: String,
    },
}

/// `swell env create NAME`
#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// Name of the environment
    pub name: String,
    /// Label that a target must have to belong to the environment; repeat it for each label
    /// [default: every target]
    #[arg(long = "select", value_name = "NAME=VALUE", value_parser = key_value)]
    pub select: Vec<(String, String)>,
    /// Minimum duration of every bake, such as 5m
    #[arg(long, value_name = "TIME")]
    pub min_bake: Option<Millis>,
    /// Maximum size of the first wave: a number of targets such as 3, or a share such as 10%
    #[arg(long, value_name = "AMOUNT")]
    pub max_first_wave: Option<Amount>,
    /// What to do after a bake with too few requests to judge; `proceed` lets the pipeline file
    /// decide
    #[arg(long, value_name = "ACTION")]
    pub inconclusive: Option<Inconclusive>,
}

/// Value of `--inconclusive`
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Inconclusive {
    Pause,
    Proceed,
}

/// `swell env edit NAME`
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("edits").required(true).multiple(true)))]
pub struct EditArgs {
    /// Name of the environment
    pub name: String,
    /// Label that a target must have to belong to the environment; repeat it for each label;
    /// replaces the whole selector
    #[arg(long, group = "edits", value_name = "NAME=VALUE", value_parser = key_value)]
    pub select: Vec<(String, String)>,
    /// Select every target
    #[arg(long, group = "edits", conflicts_with = "select")]
    pub select_all: bool,
    /// Change the selector even if a service goes down, or an instance with data stops
    #[arg(long)]
    pub allow_outage: bool,
    /// Minimum duration of every bake, such as 5m; 0s removes the limit
    #[arg(long, group = "edits", value_name = "TIME")]
    pub min_bake: Option<Millis>,
    /// Maximum size of the first wave, such as 3 or 10%; 100% removes the limit
    #[arg(long, group = "edits", value_name = "AMOUNT")]
    pub max_first_wave: Option<Amount>,
    /// What to do after a bake with too few requests to judge; `proceed` lets the pipeline file
    /// decide
    #[arg(long, group = "edits", value_name = "ACTION")]
    pub inconclusive: Option<Inconclusive>,
    #[command(flatten)]
    pub flags: ChangeArgs,
}

/// Runs `swell env`.
pub async fn run(context: &Context, command: EnvCommand) -> Result<Exit> {
    let client = context.client()?;
    match command {
        EnvCommand::Ls => list(context, &client).await,
        EnvCommand::Show { name } => show(context, &client, &name).await,
        EnvCommand::Create(args) => {
            let selector: BTreeMap<String, String> = args.select.into_iter().collect();
            let request = body([
                ("name", Some(json!(args.name))),
                ("selector", Some(json!(selector))),
                ("min_bake", args.min_bake.map(|bake| json!(bake))),
                ("max_first_wave", args.max_first_wave.map(|most| json!(most))),
                (
                    "pause_inconclusive",
                    args.inconclusive.map(|action| json!(action == Inconclusive::Pause)),
                ),
            ]);
            done(context, client.post(&["v1", "environments"], &request).await?)
        }
        EnvCommand::Edit(args) => {
            let selector: BTreeMap<String, String> = args.select.into_iter().collect();
            let request = body([
                ("allow_outage", args.allow_outage.then_some(json!(true))),
                ("selector", (args.select_all || !selector.is_empty()).then(|| json!(selector))),
                ("min_bake", args.min_bake.map(|bake| json!(bake))),
                ("max_first_wave", args.max_first_wave.map(|most| json!(most))),
                (
                    "pause_inconclusive",
                    args.inconclusive.map(|action| json!(action == Inconclusive::Pause)),
                ),
            ]);
            Change::edit(Kind::Environment, &args.name, request).run(context, args.flags).await
        }
        EnvCommand::Rename { name, new_name, flags } => {
            Change::rename(Kind::Environment, &name, &new_name).run(context, flags).await
        }
        EnvCommand::Rm { name, flags } => {
            Change::remove(Kind::Environment, &name).run(context, flags).await
        }
        EnvCommand::Freeze { name, why } => {
            if why.trim().is_empty() {
                let failure =
                    Failure::usage("--why is required: everyone who cannot deploy sees it");
                return Err(failure.hint(format!("run `swell env freeze {name} --why TEXT`")));
            }
            done(
                context,
                client
                    .post(&["v1", "environments", &name, "freeze"], &json!({ "why": why }))
                    .await?,
            )
        }
        EnvCommand::Protect(args) => done(
            context,
            client.post(&["v1", "environments", &args.name, "protection"], &args.request()).await?,
        ),
        EnvCommand::Unprotect { name } => done(
            context,
            client.post(&["v1", "environments", &name, "protection"], &json!({})).await?,
        ),
        EnvCommand::Window(command) => {
            done(context, protect::change_window(&client, command).await?)
        }
        EnvCommand::Unfreeze { name } => done(
            context,
            client.post(&["v1", "environments", &name, "unfreeze"], &json!({})).await?,
        ),
        EnvCommand::Unquarantine { name, release } => {
            let path = ["v1", "environments", &name, "quarantine", &release, "clear"];
            done(context, client.post(&path, &json!({})).await?)
        }
    }
}

async fn list(context: &Context, client: &Client) -> Result<Exit> {
    let items = client.list_all(&["v1", "environments"], &[]).await?;
    let environments: Vec<EnvironmentView> = views::read_all(&items)?;
    let row = |environment: EnvironmentView| {
        let frozen = environment
            .frozen
            .as_ref()
            .map(|freeze| human::attribution(&freeze.by, Some(&freeze.why)));
        let window = environment.freeze_windows.iter().find(|window| window.active);
        let frozen = frozen.or(window.map(|window| format!("by its window {}", window.name)));
        [
            environment.name,
            environment.members.count.to_string(),
            labels(&environment.selector),
            or_dash(frozen),
        ]
    };

    let header = ["ENVIRONMENT", "TARGETS", "SELECTS", "FROZEN"];
    context.output.result(&json!({ "items": items }), || {
        table(
            header,
            environments.into_iter().map(row),
            "no environments; create one with `swell env create production`",
        )
    })?;
    Ok(Exit::Done)
}

async fn show(context: &Context, client: &Client, name: &str) -> Result<Exit> {
    let mut value = client.get(&["v1", "environments", name], &[]).await?;
    let environment: EnvironmentView = views::read(&value)?;
    let items = client.list_all(&["v1", "environments", name, "deployments"], &[]).await?;
    let deployments: Vec<DeploymentView> = views::read_all(&items)?;
    if let Value::Object(fields) = &mut value {
        fields.insert("deployments".to_owned(), Value::Array(items));
    }

    context.output.result(&value, || {
        let alerts = health::alerts(&deployments);
        let row = |deployment: DeploymentView| {
            let [releases, state, restarts] = health::columns(context, &deployment);
            let quarantined: Vec<String> =
                deployment.quarantined.into_iter().map(|kept| kept.release).collect();
            [
                deployment.pipeline,
                releases,
                state,
                restarts,
                or_dash(deployment.former),
                or_dash(deployment.rollout.or(deployment.next)),
                or_dash(Some(quarantined.join(" "))),
            ]
        };

        let header =
            ["PIPELINE", "RELEASE", "HEALTH", "RESTARTS", "ROLLBACK TO", "ROLLOUT", "QUARANTINED"];
        text(context, &environment)
            + "\n"
            + &table(header, deployments.into_iter().map(row), "nothing is deployed here")
            + &alerts
    })?;
    Ok(Exit::Done)
}

fn done(context: &Context, value: Value) -> Result<Exit> {
    let environment: EnvironmentView = views::read(&value)?;
    context.output.result(&value, || text(context, &environment))?;
    Ok(Exit::Done)
}

fn text(context: &Context, environment: &EnvironmentView) -> String {
    let names: Vec<&str> =
        environment.members.names.iter().take(NAMED_MAX).map(String::as_str).collect();
    let more = environment.members.count.saturating_sub(names.len() as u64);
    let more =
        if more > 0 && !names.is_empty() { format!(" and {more} more") } else { String::new() };
    let lines = [
        ("environment", environment.name.clone()),
        (
            "selects",
            if environment.selector.is_empty() {
                "every target".to_owned()
            } else {
                labels(&environment.selector)
            },
        ),
        (
            "targets",
            format!("{} {}{more}", environment.members.count, names.join(", "))
                .trim_end()
                .to_owned(),
        ),
        (
            "frozen",
            environment
                .frozen
                .as_ref()
                .map(|freeze| human::attribution(&freeze.by, Some(&freeze.why)))
                .unwrap_or_default(),
        ),
        ("min bake", environment.min_bake_ms.map(human::setting).unwrap_or_default()),
        (
            "first wave",
            environment
                .max_first_wave
                .as_ref()
                .map(|most| format!("at most {most}"))
                .unwrap_or_default(),
        ),
        (
            "inconclusive",
            if environment.pause_inconclusive { "pause".to_owned() } else { String::new() },
        ),
    ];
    info(lines.into_iter().chain(protect::lines(context, environment)))
}
