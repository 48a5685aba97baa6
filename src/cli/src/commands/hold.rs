//! `swell hold`: stops and resumes the automatic deploys of a pipeline to an environment.

use serde_json::{Value, json};

use super::choose;
use crate::{
    context::Context,
    failure::{Exit, Result},
    views,
};
use swell_api::rollout::RolloutView;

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
    let (Place { pipeline, env }, request, state) = match command {
        HoldCommand::Set { place, why } => (place, Some(json!({ "why": why })), "are on hold"),
        HoldCommand::Lift(place) => {
            (place, None, "resume with the next release; one that was skipped needs `swell deploy`")
        }
    };
    let environment = choose::environment(context, &client, env).await?;
    let value = client
        .change(
            &["v1", "environments", &environment, "deployments", &pipeline, "hold"],
            &[],
            request.as_ref(),
        )
        .await?;

    context
        .output
        .result(&value, || format!("automatic deploys of {pipeline} to {environment} {state}\n"))?;
    Ok(Exit::Done)
}

/// Says so if automatic deploys stay on hold after `rollout`.
pub(super) fn mention(context: &Context, rollout: &Value) -> Result<()> {
    let RolloutView { pipeline, environment, hold_stays, .. } = views::read(rollout)?;
    if hold_stays {
        let lift = format!("swell hold lift {pipeline} -e {environment}");
        context.output.progress(format!("automatic deploys are on hold; `{lift}` resumes them"));
    }
    Ok(())
}
