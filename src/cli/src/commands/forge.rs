//! `swell forge`: manages the forges, such as GitHub, whose pushes trigger builds.

use clap::builder::PossibleValuesParser;
use serde_json::json;

use super::or_dash;
use crate::{
    context::Context,
    failure::{Exit, Result},
    input::{parse, parse_optional},
    output::table,
};
use swell_api::pipeline::forge::{ForgeSummary, ForgeView};
use swell_client::{Answer, api};
use swell_records::trigger::Provider;

/// Subcommands of `swell forge`
#[derive(Debug, clap::Subcommand)]
pub enum ForgeCommand {
    /// Registers a forge, or replaces all of its settings; pipelines of its repositories then build
    /// every branch
    Set(SetArgs),
    /// Lists the registered forges
    Ls,
    /// Removes a forge, so that Groundswell no longer follows its pushes
    Rm {
        /// Name of the forge
        name: String,
    },
}

/// `swell forge set NAME`
#[derive(Debug, clap::Args)]
pub struct SetArgs {
    /// Name of the forge
    pub name: String,
    /// Software that the forge runs
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(Provider::ALL.map(Provider::name)))]
    pub provider: String,
    /// Base URL of the forge; pipelines whose repository URLs begin with it belong to the forge
    #[arg(long, value_name = "URL")]
    pub url: String,
    /// Apply only to the repositories of this organization, group or project
    #[arg(long, value_name = "NAME")]
    pub owner: Option<String>,
    /// Host name in the forge's ssh addresses, if it differs from the host in --url
    #[arg(long, value_name = "HOST")]
    pub ssh_host: Option<String>,
    /// URL of the forge's API, if it differs from the provider's usual one
    #[arg(long, value_name = "URL")]
    pub api_url: Option<String>,
    /// Name of the secret that signs the forge's webhooks; without it, repositories are only polled
    #[arg(long, value_name = "NAME")]
    pub hook_secret: Option<String>,
    /// Name of the secret that holds a token, or USER:PASSWORD, with permission to write commit
    /// statuses
    #[arg(long, value_name = "NAME")]
    pub token_secret: Option<String>,
}

/// Runs `swell forge`.
pub async fn run(context: &Context, command: ForgeCommand) -> Result<Exit> {
    let client = context.client()?;
    match command {
        ForgeCommand::Set(args) => {
            let request = ForgeView {
                name: parse(&args.name)?,
                provider: parse(&args.provider)?,
                url: args.url,
                owner: args.owner,
                ssh_host: args.ssh_host,
                api_url: args.api_url,
                hook_secret: parse_optional(args.hook_secret)?,
                token_secret: parse_optional(args.token_secret)?,
            };
            let forge = client.send(api::set_forge(&request)).await?;

            context.output.result(&forge.value, || text(vec![forge.view]))?;
            context.output.progress(
                "its pipelines now build every branch that has their file, and deploy as that says",
            );
            if request.hook_secret.is_some() {
                context.output.progress(format!(
                    "let it send pushes and pull requests to {}/hooks/{}",
                    client.addr(),
                    args.provider
                ));
            }
        }
        ForgeCommand::Ls => {
            let (forges, items) = Answer::unzip(client.list_all(api::list_forges()).await?);
            context.output.result(&json!({ "items": items }), || text(forges))?;
        }
        ForgeCommand::Rm { name } => {
            client.send(api::remove_forge(&name)).await?;
            context
                .output
                .result(&json!({ "removed": name }), || format!("removed forge {name}\n"))?;
        }
    }
    Ok(Exit::Done)
}

fn text(forges: Vec<ForgeSummary>) -> String {
    let rows = forges.into_iter().map(|forge| {
        [
            forge.name,
            forge.provider.to_string(),
            forge.url,
            or_dash(forge.owner),
            or_dash(forge.hook_secret),
            or_dash(forge.token_secret),
        ]
    });
    table(
        ["FORGE", "PROVIDER", "URL", "OWNER", "HOOK SECRET", "TOKEN SECRET"],
        rows,
        "no forges; register one with `swell forge set`",
    )
}
