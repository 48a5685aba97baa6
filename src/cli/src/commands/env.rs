//! `swell env`: environments, and the policy for changing them.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{
    change::{self, Change, ChangeArgs, Kind},
    health, labels, or_dash, protect,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    flag_values::key_value,
    human,
    input::parse,
    output::{info, table},
};
use swell_api::{
    access::protection::ProtectionView,
    fleet::{
        DeploymentView, EnvironmentView,
        requests::{CreateEnvironment, EditEnvironment, FreezeEnvironment},
    },
};
use swell_client::{Answer, Client, api};
use swell_values::units::{Amount, Millis};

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
        #[command(flatten)]
        reason: protect::WeakeningArgs,
    },
    /// Manages freeze windows: scheduled times in which no deploy starts
    #[command(subcommand)]
    Window(protect::WindowCommand),
    /// Renames an environment that runs nothing
    Rename(change::RenameArgs),
    /// Removes an environment that runs nothing
    Rm {
        #[command(flatten)]
        args: change::RemoveArgs,
        #[command(flatten)]
        reason: protect::WeakeningArgs,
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
    /// Whether gateways may keep a few GET requests, with their cookies, to rehearse migrations
    /// [default: allow]
    #[arg(long, value_name = "POLICY")]
    pub recording: Option<Recording>,
}

/// Value of `--recording`
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Recording {
    Allow,
    Forbid,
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
    /// Go ahead even if that discards a database file that is outside the service's data
    #[arg(long)]
    pub allow_data_loss: bool,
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
    /// Whether gateways may keep a few GET requests, with their cookies, to rehearse migrations
    #[arg(long, group = "edits", value_name = "POLICY")]
    pub recording: Option<Recording>,
    /// Let this other environment use the same targets while this one is protected; can be repeated
    #[arg(long, group = "edits", value_name = "ENVIRONMENT")]
    pub share_with: Vec<String>,
    /// End such a permission; can be repeated
    #[arg(long, group = "edits", value_name = "ENVIRONMENT")]
    pub stop_sharing_with: Vec<String>,
    #[command(flatten)]
    pub reason: protect::WeakeningArgs,
    #[command(flatten)]
    pub flags: ChangeArgs,
}

/// Runs `swell env`.
pub async fn run(context: &Context, command: EnvCommand) -> Result<Exit> {
    let client = context.client()?;
    let request = match command {
        EnvCommand::Ls => return list(context, &client).await,
        EnvCommand::Show { name } => return show(context, &client, &name).await,
        EnvCommand::Edit(args) => return edit(context, args).await,
        EnvCommand::Rename(args) => return change::rename(context, Kind::Environment, args).await,
        EnvCommand::Rm { args, reason } => {
            let request = |name: &str| api::remove_environment(name, &reason.query());
            return change::remove(context, Kind::Environment, args, request).await;
        }
        EnvCommand::Create(args) => api::create_environment(&CreateEnvironment {
            name: parse(&args.name)?,
            selector: args.select.into_iter().collect(),
            min_bake: args.min_bake,
            max_first_wave: args.max_first_wave,
            pause_inconclusive: args.inconclusive == Some(Inconclusive::Pause),
            forbid_recording: args.recording == Some(Recording::Forbid),
        }),
        EnvCommand::Freeze { name, why } => {
            if why.trim().is_empty() {
                let failure =
                    Failure::usage("--why is required: everyone who cannot deploy sees it");
                return Err(failure.hint(format!("run `swell env freeze {name} --why TEXT`")));
            }
            api::freeze_environment(&name, &FreezeEnvironment { why })
        }
        EnvCommand::Unfreeze { name } => api::unfreeze_environment(&name),
        EnvCommand::Protect(args) => {
            api::protect_environment(&args.name, &args.request(), &args.reason.query())
        }
        EnvCommand::Unprotect { name, reason } => {
            api::protect_environment(&name, &ProtectionView::default(), &reason.query())
        }
        EnvCommand::Window(command) => protect::window_request(command),
        EnvCommand::Unquarantine { name, release } => api::clear_quarantine(&name, &release),
    };

    let environment = client.send(request).await?;
    context.output.result(&environment.value, || text(context, &environment.view))?;
    Ok(Exit::Done)
}

async fn edit(context: &Context, args: EditArgs) -> Result<Exit> {
    let mut shares_with = BTreeMap::new();
    for other in args.share_with.iter().chain(&args.stop_sharing_with) {
        shares_with.insert(parse(other)?, !args.stop_sharing_with.contains(other));
    }

    let selector = BTreeMap::from_iter(args.select);
    let settings = EditEnvironment {
        selector: (args.select_all || !selector.is_empty()).then_some(selector),
        min_bake: args.min_bake,
        max_first_wave: args.max_first_wave,
        pause_inconclusive: args.inconclusive.map(|action| action == Inconclusive::Pause),
        forbid_recording: args.recording.map(|policy| policy == Recording::Forbid),
        allow_outage: args.allow_outage,
        allow_data_loss: args.allow_data_loss,
        shares_with,
        why: args.reason.why,
    };
    let request = api::edit_environment(&args.name, &settings);
    Change::edit(Kind::Environment, &args.name, request).run(context, args.flags).await
}

async fn list(context: &Context, client: &Client) -> Result<Exit> {
    let (environments, items) = Answer::unzip(client.list_all(api::list_environments()).await?);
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
    let Answer { view: environment, mut value } = client.send(api::get_environment(name)).await?;
    let (deployments, items) =
        Answer::unzip(client.list_all(api::list_environment_deployments(name)).await?);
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
        (
            "recording",
            if environment.forbid_recording { "forbidden".to_owned() } else { String::new() },
        ),
    ];
    info(lines.into_iter().chain(protect::lines(context, environment)))
}
