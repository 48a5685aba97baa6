//! Starts a restored server, and lets this machine take the place of the lost one of its name.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{
    checks, cluster,
    machine::Machine,
    plan::{
        Step, restored,
        setup::{self, JOINING, Options},
    },
    steps::Installer,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
};
use swell_api::{access::token::TokenView, fleet::TargetView};
use swell_client::{Client, api};
use swell_records::{build::RunnerState, fleet::TargetState};
use swell_values::principal::Role;

/// The time within which a machine that still runs has found a server that has just started.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(60);
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Brings the machine back, and returns its roles beside the server. If the machine that it
/// replaces `was_server`, that is known to be lost.
pub async fn bring_back(
    context: &Context,
    installer: &Installer<'_>,
    machine: &Machine,
    options: &Options,
    was_server: bool,
) -> Result<Vec<Role>> {
    let server = restored::server(machine, options)?;
    checks::before(context, machine, &server)?;
    installer.run(&server).await?;

    let client = cluster::local_client(context)?;
    let machine = Machine::observe()?;
    let naming = &options.naming;
    let mut tokens = Vec::new();
    for role in JOINING {
        let name = restored::name_of(&machine, naming, role);
        tokens.extend(cluster::machine_tokens(&client, role, &name).await?);
    }
    let plan = restored::roles(&machine, naming, &tokens)?;
    checks::before(context, &machine, &plan)?;

    tokens.retain(|token| plan.steps.contains(&Step::Revoke(token.id.clone())));
    let address = setup::address(&machine, naming)?.to_string();
    check_lost(context, &client, &tokens, &address, was_server).await?;
    installer.run(&plan).await?;
    Ok(plan.files.iter().map(|file| file.role).collect())
}

/// Fails if a holder of `tokens` is connected. Unless it `was_server`, or its address was
/// `address`, which is now this machine's, it gets the time to connect.
async fn check_lost(
    context: &Context,
    client: &Client,
    tokens: &[TokenView],
    address: &str,
    was_server: bool,
) -> Result<()> {
    let Some(first) = tokens.first() else { return Ok(()) };
    let mut deadline = Instant::now();
    let former = target(client, &first.name).await?;
    if !was_server && former.is_none_or(|target| target.address != address) {
        context.output.progress(format!("waiting a minute, in case {} still runs", first.name));
        deadline += RECONNECTS_WITHIN;
    }

    loop {
        for token in tokens {
            if is_connected(client, token).await? {
                let detail = format!("the {} {} is still connected", token.role, token.name);
                return Err(Failure::new(Exit::Conflict, "name_taken", detail).hint(
                    "the server runs; to replace that machine, stop it and run this command again",
                ));
            }
        }
        if Instant::now() >= deadline {
            return Ok(());
        }
        sleep(ASK_EVERY).await;
    }
}

async fn is_connected(client: &Client, token: &TokenView) -> Result<bool> {
    let name = token.name.as_str();
    Ok(match token.role.known() {
        Some(Role::Runner) => {
            let runners = client.list_all(api::list_runners()).await?;
            runners.iter().any(|it| it.view.name == name && it.view.state == RunnerState::Ready)
        }
        Some(Role::Gateway) => {
            let gateways = client.list_all(api::list_gateways()).await?;
            gateways.iter().any(|it| it.view.name == name && it.view.connected)
        }
        _ => target(client, name).await?.is_some_and(|it| it.state == TargetState::Connected),
    })
}

async fn target(client: &Client, name: &str) -> Result<Option<TargetView>> {
    match client.send(api::get_target(name)).await.map_err(Failure::from) {
        Ok(answer) => Ok(Some(answer.view)),
        Err(failure) if failure.code() == "not_found" => Ok(None),
        Err(failure) => Err(failure),
    }
}
