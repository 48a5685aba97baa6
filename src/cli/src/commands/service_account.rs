//! `swell service-account`: the identities of programs that work for a team.

use serde_json::json;

use crate::{
    context::Context,
    failure::{Exit, Result},
};
use swell_api::access::team::CreateServiceAccount;
use swell_client::api;
use swell_records::team::{ServiceAccountId, TeamRole};

/// Subcommands of `swell service-account`
#[derive(Debug, clap::Subcommand)]
pub enum ServiceAccountCommand {
    /// Creates a service account, which `swell team show` then lists
    Create {
        /// Team and name of the account, such as payments/ci
        #[arg(value_name = "TEAM/NAME")]
        account: ServiceAccountId,
        /// Its role on the whole team: viewer, developer, operator or owner [default: none]
        #[arg(long, value_name = "ROLE")]
        role: Option<TeamRole>,
    },
    /// Removes a service account with its grants, and revokes its tokens
    Rm {
        /// Team and name of the account
        #[arg(value_name = "TEAM/NAME")]
        account: ServiceAccountId,
    },
}

/// Runs `swell service-account`.
pub async fn run(context: &Context, command: ServiceAccountCommand) -> Result<Exit> {
    let client = context.client()?;
    match command {
        ServiceAccountCommand::Create { account, role } => {
            let body = CreateServiceAccount { name: account.name.clone(), role };
            let request = api::create_service_account(account.team.as_str(), &body);
            let team = client.send(request).await?;
            context
                .output
                .result(&team.value, || format!("created service account {account}\n"))?;
            context.output.progress(format!(
                "give it a token with `swell token create {account} --role service`"
            ));
        }
        ServiceAccountCommand::Rm { account } => {
            let ServiceAccountId { team, name } = &account;
            client.send(api::remove_service_account(team.as_str(), name.as_str())).await?;
            context.output.result(&json!({ "removed": account.to_string() }), || {
                format!("removed service account {account}, and revoked its tokens\n")
            })?;
        }
    }
    Ok(Exit::Done)
}
