//! `swell hold`: stops and resumes the automatic deploys of a pipeline to an environment.

use super::choose;
use crate::{
    context::Context,
    failure::{Exit, Result},
};
use swell_api::{request::Why, rollout::RolloutView};
use swell_client::api;

/// Subcommands of `swell hold`.
#[derive(Debug, clap::Subcommand)]
pub enum HoldCommand {
    /// Stops automatic deploys, as a rollback or an abort does; manual deploys stay possible
    Set {
        #[command(flatten)]
        place: Place,
        /// Reason, shown to everyone whose push is not deployed
        #[arg(long, value_name = "TEXT")]
        why: Option<String>,
    },
    /// Resumes automatic deploys, starting with the next release
    Lift(Place),
}

/// A pipeline in an environment.
#[derive(Debug, clap::Args)]
pub struct Place {
    /// Name of the pipeline
    pub pipeline: String,
    /// Name of the environment [default: the only one]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
}

/// Runs `swell hold`.
pub async fn run(context: &Context, command: HoldCommand) -> Result<Exit> {
    let client = context.client()?;
    let (Place { pipeline, env }, why, state) = match command {
        HoldCommand::Set { place, why } => (place, Some(Why { why }), "are on hold"),
        HoldCommand::Lift(place) => {
            (place, None, "resume with the next release; one that was skipped needs `swell deploy`")
        }
    };
    let environment = choose::environment(context, &client, env).await?;
    let request = match why {
        Some(why) => api::hold_deploys(&environment, &pipeline, &why),
        None => api::lift_hold(&environment, &pipeline),
    };
    let value = client.send(request).await?.value;

    context
        .output
        .result(&value, || format!("automatic deploys of {pipeline} to {environment} {state}\n"))?;
    Ok(Exit::Done)
}

/// Says so if automatic deploys stay on hold after `rollout`.
pub(super) fn mention(context: &Context, rollout: &RolloutView) {
    let RolloutView { pipeline, environment, hold_stays, .. } = rollout;
    if *hold_stays {
        let lift = format!("swell hold lift {pipeline} -e {environment}");
        context.output.progress(format!("automatic deploys are on hold; `{lift}` resumes them"));
    }
}
