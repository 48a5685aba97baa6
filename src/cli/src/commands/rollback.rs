//! `swell rollback`: returns an environment to an earlier release, and names that release before it
//! starts.

use super::{choose, finish};
use crate::{
    context::Context,
    failure::{Exit, Result},
    follow::FollowArgs,
    input::{parse, parse_optional},
};
use swell_api::rollout::requests::{CreatePlan, CreateRollback};
use swell_client::api;

/// `swell rollback PIPELINE`
#[derive(Debug, clap::Args)]
pub struct RollbackArgs {
    /// Name of the pipeline
    pub pipeline: String,
    /// Environment to roll back [default: the only one that the pipeline runs in]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Release to return to, as shop@11 or 11 [default: the last good one]
    #[arg(long, value_name = "RELEASE")]
    pub to: Option<String>,
    /// Keep the running versions of secrets, instead of those that the release had
    #[arg(long)]
    pub keep_secrets: bool,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
    /// Only print the plan, with what is known against it; exits with 10
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub follow: FollowArgs,
}

/// Starts the rollback and follows it.
pub async fn run(context: &Context, args: RollbackArgs) -> Result<Exit> {
    let client = context.client()?;
    let pipeline = args.pipeline.as_str();
    let environment = choose::named_environment(context, args.env);
    let to = args.to.map(|text| choose::release(pipeline, &text)).transpose()?;
    let wanted = CreatePlan {
        pipeline: parse(pipeline)?,
        environment: parse_optional(environment)?,
        release: parse_optional(to)?,
        rollback: true,
        keep_secrets: args.keep_secrets,
    };

    let answer = choose::plan(&client, wanted).await?;
    if args.dry_run {
        return super::plan::show(context, &answer);
    }

    let plan = answer.view;
    let environment = &plan.environment;
    // During a deploy, the rollback returns to the stable release. In that case, do not say that it
    // leaves the stable release.
    let from = plan
        .stable
        .as_ref()
        .filter(|stable| **stable != plan.release)
        .map(|stable| format!(" from {stable}"))
        .unwrap_or_default();

    if let Some(warning) = &plan.warning {
        context.output.warn(warning);
    }
    context.output.progress(format!("rolling back {environment}{from} to {}", plan.release));

    let request = CreateRollback {
        pipeline: parse(pipeline)?,
        environment: Some(parse(environment)?),
        to: Some(parse(&plan.release)?),
        keep_secrets: args.keep_secrets,
        why: args.why,
    };
    let rollout = client.send(api::create_rollback(&request)).await?;
    context.output.progress(format!(
        "automatic deploys are on hold until you deploy from a terminal, or run `swell hold lift {pipeline} -e {environment}`"
    ));
    finish::started(context, &client, rollout.convert(), &args.follow).await
}
