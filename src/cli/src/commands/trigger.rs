//! `swell trigger`: how a pipeline detects pushes to an external repository.

use crate::{
    context::Context,
    failure::{Exit, Result},
    follow::short_ref,
    human,
    input::parse_optional,
    output::info,
};
use swell_api::pipeline::{SetTrigger, TriggerView};
use swell_client::{Answer, api};
use swell_values::units::Millis;

/// Subcommands of `swell trigger`
#[derive(Debug, clap::Subcommand)]
pub enum TriggerCommand {
    /// Replaces all settings of a pipeline's trigger; with no settings, pushes are built only if
    /// their forge is registered
    Set {
        /// Name of the pipeline
        pipeline: String,
        /// Interval at which the repository is polled, from 5s to 1d; 10m unless set
        #[arg(long, value_name = "TIME")]
        poll: Option<Millis>,
        /// Name of the secret that signs webhooks to /hooks/PROVIDER/PIPELINE
        #[arg(long, value_name = "NAME")]
        hook_secret: Option<String>,
        /// Build pull requests from forks, without secrets, cache writes or a release; requires an
        /// admin
        #[arg(long)]
        forks: bool,
    },
    /// Shows the trigger of a pipeline, and its last errors if there are any
    Show {
        /// Name of the pipeline
        pipeline: String,
    },
}

/// Runs `swell trigger`.
pub async fn run(context: &Context, command: TriggerCommand) -> Result<Exit> {
    let (TriggerCommand::Set { pipeline, .. } | TriggerCommand::Show { pipeline }) = &command;
    let client = context.client()?;
    let request = match &command {
        TriggerCommand::Set { poll, hook_secret, forks, .. } => {
            let hook_secret = parse_optional(hook_secret.as_ref())?;
            api::set_trigger(pipeline, &SetTrigger { poll: *poll, hook_secret, forks: *forks })
        }
        TriggerCommand::Show { .. } => api::get_trigger(pipeline),
    };

    let Answer { view, value } = client.send(request).await?;
    context.output.result(&value, || text(context, client.addr(), pipeline, view))?;
    Ok(Exit::Done)
}

fn text(context: &Context, server: &str, pipeline: &str, trigger: TriggerView) -> String {
    let poll = match trigger.poll_ms {
        Some(poll) => poll,
        None if trigger.builds_pushes => {
            return format!("{pipeline} builds every push to its hosted repository\n");
        }
        None => {
            return format!(
                "{pipeline} builds no pushes; run `swell trigger set {pipeline} --poll 1m`, or `swell forge set`\n"
            );
        }
    };

    let hook = trigger
        .hook_secret
        .map(|secret| format!("{server}/hooks/PROVIDER/{pipeline}, with the secret {secret}"));
    info([
        ("pipeline", pipeline.to_owned()),
        ("forge", trigger.forge.unwrap_or_default()),
        ("own hook", hook.unwrap_or_default()),
        ("polls every", human::setting(poll)),
        ("forks", if trigger.forks { "built" } else { "not built" }.to_owned()),
        ("default branch", short_ref(&trigger.default_ref.unwrap_or_default()).to_owned()),
        (
            "last delivery",
            trigger
                .delivered_at
                .map_or_else(|| "none".to_owned(), |at| human::ago(at, context.now_ms())),
        ),
        ("polling fails", trigger.poll_failure.unwrap_or_default()),
        ("statuses fail", trigger.status_failure.unwrap_or_default()),
    ])
}
