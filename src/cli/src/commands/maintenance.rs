//! `swell maintenance`: shows users a page in place of a deployment.

use super::{choose, hold::Place};
use crate::{
    context::Context,
    failure::{Exit, Result},
};
use swell_api::traffic::domain::StartMaintenance;
use swell_client::{Client, api};

/// Subcommands of `swell maintenance`.
#[derive(Debug, clap::Subcommand)]
pub enum MaintenanceCommand {
    /// Answers every request with a page of status 503; instances and tasks keep running
    On {
        #[command(flatten)]
        place: Place,
        /// Text that users see
        #[arg(long, value_name = "TEXT")]
        message: Option<String>,
    },
    /// Lets users reach the services again
    Off(Place),
}

/// Runs `swell maintenance`.
pub async fn run(context: &Context, command: MaintenanceCommand) -> Result<Exit> {
    let client = context.client()?;
    let (MaintenanceCommand::On { place, .. } | MaintenanceCommand::Off(place)) = &command;
    let pipeline = &place.pipeline;
    let environment = choose::environment(context, &client, place.env.clone()).await?;

    let request = match &command {
        MaintenanceCommand::On { message, .. } => {
            let body = StartMaintenance { message: message.clone() };
            api::start_maintenance(&environment, pipeline, &body)
        }
        MaintenanceCommand::Off(_) => api::end_maintenance(&environment, pipeline),
    };
    let answer = client.send(request).await?;

    context.output.result(&answer.value, || match &answer.view.maintenance {
        Some(page) => format!("users of {pipeline} in {environment} now see: {}\n", page.message),
        None => format!("maintenance of {pipeline} in {environment} is off\n"),
    })?;

    // Maintenance has ended even if this lookup fails.
    if answer.view.maintenance.is_none()
        && let Some(id) = paused_rollout(&client, pipeline, &environment).await
    {
        context.output.progress(format!("{id} is paused; `swell resume {id}` continues it"));
    }
    Ok(Exit::Done)
}

async fn paused_rollout(client: &Client, pipeline: &str, environment: &str) -> Option<String> {
    let all = choose::deployments(client, Some(pipeline)).await.ok()?;
    let id = all.into_iter().find(|one| one.view.environment == environment)?.view.rollout?;
    let rollout = client.send(api::get_rollout(&id)).await.ok()?;
    rollout.view.paused.is_some().then_some(id)
}
