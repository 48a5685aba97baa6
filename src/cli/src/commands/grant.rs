//! `swell grant`: the roles of people, groups and service accounts.

use serde_json::json;

use crate::{
    context::Context,
    failure::{Exit, Result},
    output::table,
};
use swell_api::access::team::{AddGrant, GrantFilter, GrantScope, GrantView, RevokeGrant};
use swell_client::{Answer, api};
use swell_records::team::TeamRole;
use swell_values::ids::{EnvironmentName, PipelineName, TeamName};

/// Subcommands of `swell grant`
#[derive(Debug, clap::Subcommand)]
pub enum GrantCommand {
    /// Gives a role to a person, a group or a service account
    Add {
        /// Name of a person, group:NAME for a group, or TEAM/NAME for a service account
        grantee: String,
        /// Role to give: viewer, developer, operator or owner
        role: TeamRole,
        #[command(flatten)]
        scope: ScopeArgs,
        /// Give the role only in this environment; repeat it for each environment
        #[arg(long = "env", short = 'e', value_name = "NAME")]
        environments: Vec<EnvironmentName>,
    },
    /// Lists the grants on your teams and pipelines
    Ls {
        /// List only the grants of this person, group or service account
        grantee: Option<String>,
    },
    /// Takes roles away, with immediate effect
    Rm {
        /// Name of a person, group:NAME for a group, or TEAM/NAME for a service account
        grantee: String,
        /// Role to take away [default: all roles, with --team also those on the team's pipelines]
        role: Option<TeamRole>,
        #[command(flatten)]
        scope: ScopeArgs,
    },
}

/// What a grant applies to.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub struct ScopeArgs {
    /// Team to which the role applies
    #[arg(long, value_name = "NAME")]
    team: Option<TeamName>,
    /// Single pipeline to which the role applies
    #[arg(long, value_name = "NAME")]
    pipeline: Option<PipelineName>,
    /// Apply the role to every team; requires an administrator
    #[arg(long)]
    all_teams: bool,
}

impl From<ScopeArgs> for GrantScope {
    fn from(ScopeArgs { team, pipeline, all_teams }: ScopeArgs) -> Self {
        Self { team, pipeline, all_teams }
    }
}

/// Runs `swell grant`.
pub async fn run(context: &Context, command: GrantCommand) -> Result<Exit> {
    let client = context.client()?;
    match command {
        GrantCommand::Add { grantee, role, scope, environments } => {
            let body = AddGrant { grantee, role, scope: scope.into(), environments };
            let Answer { view, value } = client.send(api::add_grant(&body)).await?;
            context.output.result(&value, || text(vec![view]))?;
        }
        GrantCommand::Ls { grantee } => {
            let filter = GrantFilter { grantee, ..GrantFilter::default() };
            let (grants, items) = Answer::unzip(client.list_all(api::list_grants(&filter)).await?);
            context.output.result(&json!({ "items": items }), || text(grants))?;
        }
        GrantCommand::Rm { grantee, role, scope } => {
            let body = RevokeGrant { grantee: grantee.clone(), role, scope: scope.into() };
            client.send(api::revoke_grant(&body)).await?;

            let what = role.map_or_else(|| "roles".to_owned(), |role| format!("role {role}"));
            let said = format!("removed the {what} of {grantee}\n");
            context.output.result(&json!({ "removed": grantee }), || said)?;
        }
    }
    Ok(Exit::Done)
}

/// A table of grants.
pub fn text(grants: Vec<GrantView>) -> String {
    let rows = grants.into_iter().map(|grant| {
        let scope = match (grant.team, grant.pipeline) {
            (Some(team), _) => format!("team {team}"),
            (None, Some(pipeline)) => format!("pipeline {pipeline}"),
            (None, None) => "all teams".to_owned(),
        };
        let environments = match grant.environments {
            None => "all".to_owned(),
            Some(names) if names.is_empty() => "none".to_owned(),
            Some(names) => names.join(", "),
        };
        let note = if grant.unknown_person { " (no account or token yet)" } else { "" };
        [grant.grantee + note, grant.role.to_string(), scope, environments]
    });
    table(["WHO", "ROLE", "ON", "ENVIRONMENTS"], rows, "no grants; add one with `swell grant add`")
}
