//! `swell team`: teams, and what they own and may use.

use serde_json::json;

use super::grant;
use crate::{
    context::Context,
    failure::{Exit, Result},
    output::{info, table},
};
use swell_api::access::team::{CreateTeam, EditTeam, TeamAllowance, TeamView, TransferToTeam};
use swell_client::{Answer, api};
use swell_values::ids::{EnvironmentName, PipelineName, RepositoryName, TeamName};

/// Subcommands of `swell team`
#[derive(Debug, clap::Subcommand)]
pub enum TeamCommand {
    /// Creates a team; requires an administrator
    Create {
        #[command(flatten)]
        args: AllowanceArgs,
        /// Person, or group:NAME, who owns the team; repeat it for each owner
        #[arg(long = "owner", value_name = "NAME")]
        owners: Vec<String>,
    },
    /// Lists the teams in which you have a role
    Ls,
    /// Shows a team with its members and with what it owns
    Show {
        /// Name of the team
        name: String,
    },
    /// Lets a team use environments, domains or sources; requires an administrator
    Allow(AllowanceArgs),
    /// Takes environments, domains or sources from a team; what runs keeps running
    Deny(AllowanceArgs),
    /// Gives a pipeline or a repository to a team; requires an administrator
    Transfer {
        /// Name of the team that gets it
        name: String,
        /// Pipeline to move, with its hosted repository unless other pipelines build that
        #[arg(long, value_name = "NAME", required_unless_present = "repo")]
        pipeline: Option<PipelineName>,
        /// Hosted repository to move, with the pipelines that build it
        #[arg(long, value_name = "NAME", conflicts_with = "pipeline")]
        repo: Option<RepositoryName>,
    },
    /// Removes a team that owns nothing, with its grants and service accounts
    Rm {
        /// Name of the team
        name: String,
    },
}

/// A team, and what it is allowed or denied.
#[derive(Debug, clap::Args)]
pub struct AllowanceArgs {
    /// Name of the team
    name: TeamName,
    /// Environment for the team's pipelines; repeat it for each environment
    #[arg(long = "env", short = 'e', value_name = "NAME")]
    environments: Vec<EnvironmentName>,
    /// Every environment, including later ones
    #[arg(long, conflicts_with = "environments")]
    all_envs: bool,
    /// Host for the team's domains, with all names below it; repeat it for each host
    #[arg(long = "domain", value_name = "HOST")]
    domains: Vec<String>,
    /// Beginning of the addresses of the team's remote repositories or images; repeat it for each
    #[arg(long = "source", value_name = "ADDRESS")]
    sources: Vec<String>,
}

impl AllowanceArgs {
    fn allowance(&self) -> TeamAllowance {
        TeamAllowance {
            all_environments: self.all_envs,
            environments: self.environments.clone(),
            domains: self.domains.clone(),
            sources: self.sources.clone(),
        }
    }
}

/// Runs `swell team`.
pub async fn run(context: &Context, command: TeamCommand) -> Result<Exit> {
    let request = match command {
        TeamCommand::Create { args, owners } => {
            api::create_team(&CreateTeam { allow: args.allowance(), name: args.name, owners })
        }
        TeamCommand::Show { name } => api::get_team(&name),
        TeamCommand::Allow(args) => {
            let edit = EditTeam { allow: args.allowance(), ..EditTeam::default() };
            api::edit_team(args.name.as_str(), &edit)
        }
        TeamCommand::Deny(args) => {
            let edit = EditTeam { deny: args.allowance(), ..EditTeam::default() };
            api::edit_team(args.name.as_str(), &edit)
        }
        TeamCommand::Transfer { name, pipeline, repo } => {
            api::transfer_to_team(&name, &TransferToTeam { pipeline, repository: repo })
        }
        TeamCommand::Ls => return list(context).await,
        TeamCommand::Rm { name } => return remove(context, &name).await,
    };
    let Answer { view, value } = context.client()?.send(request).await?;
    context.output.result(&value, || text(view))?;
    Ok(Exit::Done)
}

async fn list(context: &Context) -> Result<Exit> {
    let (teams, items) = Answer::unzip(context.client()?.list_all(api::list_teams()).await?);
    let rows =
        teams.iter().map(|team| [team.name.clone(), environments(team), listed(&team.domains)]);
    context.output.result(&json!({ "items": items }), || {
        table(["TEAM", "ENVIRONMENTS", "DOMAINS"], rows, "you have no role on a whole team")
    })?;
    Ok(Exit::Done)
}

async fn remove(context: &Context, name: &str) -> Result<Exit> {
    context.client()?.send(api::remove_team(name)).await?;
    context.output.result(&json!({ "removed": name }), || format!("removed team {name}\n"))?;
    Ok(Exit::Done)
}

fn listed(names: &[String]) -> String {
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

fn environments(team: &TeamView) -> String {
    if team.all_environments { "all".to_owned() } else { listed(&team.environments) }
}

fn text(team: TeamView) -> String {
    let accounts: Vec<&str> = team.service_accounts.iter().map(|one| one.name.as_str()).collect();
    let facts = info([
        ("team", team.name.clone()),
        ("environments", environments(&team)),
        ("domains", listed(&team.domains)),
        ("sources", team.sources.join(", ")),
        ("repositories", team.repositories.join(", ")),
        ("pipelines", team.pipelines.join(", ")),
        ("service accounts", accounts.join(", ")),
    ]);
    format!("{facts}\n{}", grant::text(team.grants))
}

/// The name of a team for display. Empty for the default team, which a small site never meets.
pub fn unless_default(team: &str) -> String {
    if team == TeamName::default().as_str() { String::new() } else { team.to_owned() }
}
