//! `swell deploy`: deploys a release to an environment, and first uploads it if it was built
//! elsewhere.

use std::{
    io::{self, IsTerminal as _},
    path::PathBuf,
};

use super::{
    automatic_deploys::newest_rollouts,
    choose, finish, hold,
    upload::{self, Content, Upload},
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    follow::{FollowArgs, FollowedResource},
    input::{parse, parse_optional},
};
use swell_api::rollout::requests::CreateRollout;
use swell_client::{Answer, Client, api};
use swell_records::rollout::RolloutState;

/// `swell deploy PIPELINE`
#[derive(Debug, clap::Args)]
pub struct DeployArgs {
    /// Name of the pipeline
    pub pipeline: String,
    /// Environment to deploy to [default: the only one]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Release to deploy, as shop@12 or 12 [default: the newest of the default branch]
    #[arg(long, value_name = "RELEASE")]
    pub release: Option<String>,
    /// Deploy the release that currently runs in this other environment
    #[arg(long, value_name = "ENVIRONMENT", conflicts_with = "release")]
    pub from: Option<String>,
    #[command(flatten)]
    pub upload: UploadArgs,
    /// Deploy the release even if it was rolled back in another environment
    #[arg(long, requires = "why")]
    pub force: bool,
    /// Deploy only if the plan still has this hash, printed by `swell plan`
    #[arg(long, value_name = "HASH")]
    pub if_plan: Option<String>,
    /// Wait for the end of a freeze instead of failing
    #[arg(long)]
    pub queue: bool,
    /// Skip every bake, and the rehearsal; probes, approvals and freezes still apply
    #[arg(long, requires = "why")]
    pub now: bool,
    /// Run the migration without rehearsing it on a copy of the data
    #[arg(long, requires = "why")]
    pub skip_rehearsal: bool,
    /// Rehearse the migration on a copy of the data, and deploy nothing
    #[arg(long, conflicts_with_all = ["now", "skip_rehearsal"])]
    pub rehearse_only: bool,
    /// After a restore: run the release's migration, or skip it because it has run
    #[arg(long, value_name = "CHOICE", value_parser = ["run", "skip"])]
    pub migration: Option<String>,
    /// After a restore: start a service even if no target reports its data
    #[arg(long)]
    pub allow_empty_data: bool,
    /// After a restore: deploy the release even if the targets run a newer one
    #[arg(long)]
    pub allow_older: bool,
    /// Go ahead even if that discards a database file that is outside the service's data
    #[arg(long)]
    pub allow_data_loss: bool,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
    #[command(flatten)]
    pub follow: FollowArgs,
}

/// The flags that deploy something that was built elsewhere.
#[derive(Debug, clap::Args)]
pub struct UploadArgs {
    /// Upload this directory, and deploy it
    #[arg(long, value_name = "DIR", group = "built", conflicts_with_all = ["release", "from"])]
    pub dir: Option<PathBuf>,
    /// Upload and deploy an image: a file of `docker save`, an OCI layout, or a name in an allowed
    /// registry
    #[arg(long, value_name = "IMAGE", group = "built", conflicts_with_all = ["release", "from"])]
    pub image: Option<String>,
    /// CPU architecture of the image, such as arm64 [default: the server's]
    #[arg(long, value_name = "NAME", requires = "image")]
    pub arch: Option<String>,
    /// Full hash of the commit that the upload was built from [default: the checked-out one]
    #[arg(long, value_name = "SHA", requires = "built")]
    pub commit: Option<String>,
    /// Ref of that commit, such as refs/heads/main [default: the CI job's, or the current branch]
    #[arg(long = "ref", value_name = "REF", requires = "built")]
    pub git_ref: Option<String>,
    /// Pipeline file of the upload [default: swell.toml]
    #[arg(long, value_name = "FILE", requires = "built")]
    pub file: Option<PathBuf>,
}

/// Starts the rollout and follows it.
pub async fn run(context: &Context, args: DeployArgs) -> Result<Exit> {
    let client = context.client()?;
    let environment = choose::environment(context, &client, args.env).await?;
    let release = args.release.map(|text| choose::release(&args.pipeline, &text)).transpose()?;
    let uploaded = send_upload(context, &client, &args.pipeline, args.upload).await?;
    if let Some(release) = &uploaded
        && !args.rehearse_only
        && let Some(earlier) =
            earlier_deploy(&client, &args.pipeline, &environment, release).await?
        && (earlier.view.ended() || !(args.now || args.skip_rehearsal))
    {
        context.output.progress(format!("{} is the deploy of this upload", earlier.view.id()));
        return finish::started(context, &client, earlier, &args.follow).await;
    }

    let request = CreateRollout {
        release: parse_optional(uploaded.or(release))?,
        from: parse_optional(args.from)?,
        force: args.force,
        if_plan: parse_optional(args.if_plan)?,
        queue: args.queue,
        now: args.now,
        skip_rehearsal: args.skip_rehearsal,
        rehearse_only: args.rehearse_only,
        lift_hold: is_typed_by_person(context) && !args.rehearse_only,
        migration: parse_optional(args.migration)?,
        allow_empty_data: args.allow_empty_data,
        allow_older: args.allow_older,
        allow_data_loss: args.allow_data_loss,
        why: args.why,
        ..request(&args.pipeline, &environment)?
    };

    let rollout = client.send(api::create_rollout(&request)).await?;
    hold::mention(context, &rollout.view);
    finish::started(context, &client, rollout.convert(), &args.follow).await
}

/// The request of a deploy without any option.
pub(super) fn request(pipeline: &str, environment: &str) -> Result<CreateRollout> {
    Ok(CreateRollout {
        pipeline: parse(pipeline)?,
        environment: parse(environment)?,
        release: None,
        from: None,
        force: false,
        if_plan: None,
        queue: false,
        now: false,
        skip_rehearsal: false,
        rehearse_only: false,
        lift_hold: false,
        migration: None,
        allow_empty_data: false,
        allow_older: false,
        allow_data_loss: false,
        why: None,
    })
}

/// Uploads what `args` name, if anything, and returns its release.
async fn send_upload(
    context: &Context,
    client: &Client,
    pipeline: &str,
    args: UploadArgs,
) -> Result<Option<String>> {
    let Some(content) = Content::of(args.dir, args.image)? else { return Ok(None) };
    let upload = Upload {
        pipeline: pipeline.to_owned(),
        content,
        commit: args.commit,
        git_ref: args.git_ref.unwrap_or_else(|| upload::current_ref(context)),
        file: args.file.unwrap_or_else(|| "swell.toml".into()),
        architecture: args.arch,
        skips_auto: true,
    };

    let build = upload::send(context, client, upload).await?.view;
    let Some(release) = build.release.clone() else {
        return Err(Failure::usage(format!("`{}` makes no release", build.git_ref))
            .hint("give --ref a branch or a tag, such as refs/heads/main"));
    };
    context.output.progress(FollowedResource::from(build).sentence());
    Ok(Some(release))
}

/// The rollout that is deploying `release` to the environment, or has made it the stable release.
/// A job that runs again then follows that rollout, instead of starting another.
async fn earlier_deploy(
    client: &Client,
    pipeline: &str,
    environment: &str,
    release: &str,
) -> Result<Option<Answer<FollowedResource>>> {
    let newest = newest_rollouts(client, pipeline, release).await?.remove(environment);
    let Some(listed) = newest else { return Ok(None) };
    let rollout = client.send(api::get_rollout(&listed.id)).await?;
    let is_stable = rollout.view.state == RolloutState::Deployed && rollout.view.health.is_some();
    let only_rehearses = rollout.view.rehearsal.as_ref().is_some_and(|it| it.only);
    let is_deploying = !rollout.view.ended && !only_rehearses;
    Ok(if is_stable || is_deploying { Some(rollout.convert()) } else { None })
}

/// Whether a person runs this command, and not a script. Some CI systems give jobs a terminal.
fn is_typed_by_person(context: &Context) -> bool {
    io::stdin().is_terminal() && (context.var)("CI").is_none()
}
