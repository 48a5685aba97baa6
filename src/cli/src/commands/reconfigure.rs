//! `swell reconfigure`: changes run-time settings without a build, as a new release of the same
//! artifact.

use std::{collections::BTreeMap, path::PathBuf};

use super::{choose, finish, hold, validate};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    follow::FollowArgs,
    input::parse,
};
use swell_api::rollout::requests::CreateReconfiguration;
use swell_client::api;

/// `swell reconfigure PIPELINE`
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("changes").required(true).multiple(true))]
pub struct ReconfigureArgs {
    /// Name of the pipeline
    pub pipeline: String,
    /// Environment to change [default: the only one]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Set a variable for all services in this environment
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable, group = "changes")]
    pub set: Vec<(String, String)>,
    /// Remove a variable that was set for this environment
    #[arg(long, value_name = "NAME", group = "changes")]
    pub unset: Vec<String>,
    /// Take all settings from this pipeline file; its phases must be unchanged
    #[arg(long, value_name = "FILE", group = "changes")]
    pub file: Option<PathBuf>,
    /// Skip every bake; probes, approvals and freezes still apply
    #[arg(long, requires = "why")]
    pub now: bool,
    /// Go ahead even if that discards a database file that is outside the service's data
    #[arg(long)]
    pub allow_data_loss: bool,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
    #[command(flatten)]
    pub follow: FollowArgs,
}

pub(super) fn variable(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, such as LOG_LEVEL=debug")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Creates the release and follows its rollout.
pub async fn run(context: &Context, args: ReconfigureArgs) -> Result<Exit> {
    let client = context.client()?;
    let environment = choose::environment(context, &client, args.env).await?;
    let mut variables: BTreeMap<_, _> = args.unset.into_iter().map(|name| (name, None)).collect();
    variables.extend(args.set.into_iter().map(|(name, value)| (name, Some(value))));

    let request = CreateReconfiguration {
        pipeline: parse(&args.pipeline)?,
        environment: parse(&environment)?,
        variables,
        file: args.file.as_deref().map(validate::read).transpose()?,
        now: args.now,
        allow_data_loss: args.allow_data_loss,
        why: args.why,
    };

    // The server waits some seconds for each answer, and limits the time of a pull.
    let rollout = loop {
        let sent = client.send(api::create_reconfiguration(&request)).await;
        match sent.map_err(Failure::from) {
            Err(failure) if failure.code() == "image_pulling" => {
                context.output.progress("waiting for the servers to pull an image");
            }
            sent => break sent?,
        }
    };
    let release = &rollout.view.release;
    context
        .output
        .progress(format!("{release} has the new settings; commit them to swell.toml, or the next build is without them"));
    hold::mention(context, &rollout.view);
    finish::started(context, &client, rollout.convert(), &args.follow).await
}
