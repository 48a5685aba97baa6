//! `swell build`: builds a commit.

use super::{finish, status};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    follow::{FollowArgs, exit_of, follow},
    input::{parse, parse_optional},
};
use swell_api::build::CreateBuild;
use swell_client::api;
use swell_values::ids::BuildId;

/// `swell build NAME`
#[derive(Debug, clap::Args)]
pub struct BuildArgs {
    /// Name of the pipeline to build, or the word `show` followed by the id of a build
    pub pipeline: String,
    /// Build to show with its phases, caches and network traffic, such as b42
    #[arg(conflicts_with_all = ["git_ref", "commit", "again", "no_cache"])]
    pub id: Option<BuildId>,
    /// Branch or tag to build [default: the default branch]
    #[arg(long = "ref", value_name = "REF")]
    pub git_ref: Option<String>,
    /// Full hash of the commit to build
    #[arg(long, value_name = "SHA")]
    pub commit: Option<String>,
    /// Build the commit even if it was built before or its inputs are unchanged
    #[arg(long)]
    pub again: bool,
    /// Build again without caches, so that every step of a Dockerfile runs
    #[arg(long)]
    pub no_cache: bool,
    /// Build a second time without caches, on another runner if possible, and fail unless both
    /// artifacts are identical
    #[arg(long, conflicts_with = "detach")]
    pub verify: bool,
    #[command(flatten)]
    pub follow: FollowArgs,
}

/// Requests the build and follows it.
pub async fn run(context: &Context, args: BuildArgs) -> Result<Exit> {
    // `show` is not a clap subcommand, so that a pipeline can be named "show".
    if let Some(id) = args.id {
        if args.pipeline != "show" {
            return Err(Failure::usage(format!("unexpected argument `{id}`"))
                .hint(format!("to see that build: `swell build show {id}`")));
        }
        return status::run(
            context,
            status::StatusArgs {
                id: Some(id.to_string()),
                watch: false,
                timeout: None,
                search: None,
                at: None,
            },
        )
        .await;
    }

    let client = context.client()?;
    let request = CreateBuild {
        pipeline: parse(&args.pipeline)?,
        commit: parse_optional(args.commit)?,
        git_ref: args.git_ref,
        again: args.again,
        no_cache: args.no_cache,
    };
    let mut build = client.send(api::create_build(&request)).await?;

    if args.verify {
        let first = follow(context, &client, build.convert(), args.follow.timeout, false).await?;
        if exit_of(&first.resource) != Some(Exit::Done) {
            context.output.result(&first.value, || first.resource.sentence() + "\n")?;
            return Ok(first.exit);
        }
        context.output.progress(first.resource.sentence());
        build = client.send(api::verify_build(first.resource.id())).await?;
    }
    finish::started(context, &client, build.convert(), &args.follow).await
}
