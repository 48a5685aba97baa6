//! `swell history`: builds and rollouts, newest first.

use serde_json::{Value, json};

use super::or_dash;
use crate::{
    context::Context,
    failure::{Exit, Result},
    follow::{FollowedResource, ResourceKind, short_ref},
    human,
    input::parse_optional,
    output::table,
};
use swell_api::{build::BuildFilter, rollout::requests::RolloutFilter};
use swell_client::{Answer, PAGE_ITEMS, api};

/// Base number of pages to search. Four more are added for each full page that `--limit` asks for.
/// The server examines up to 500 entries per page.
const SEARCHED_PAGES: usize = 40;

/// `swell history [PIPELINE]`
#[derive(Debug, clap::Args)]
pub struct HistoryArgs {
    /// List only builds and rollouts of this pipeline
    pub pipeline: Option<String>,
    /// List only rollouts in this environment
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Number of entries to list
    #[arg(long, short = 'n', default_value_t = 30, value_name = "N")]
    pub limit: usize,
}

/// Runs `swell history`.
pub async fn run(context: &Context, args: HistoryArgs) -> Result<Exit> {
    let client = context.client()?;
    let pipeline = parse_optional(args.pipeline.as_ref())?;
    let query = BuildFilter { pipeline, ..Default::default() };
    let pages = args.limit / PAGE_ITEMS * 4 + SEARCHED_PAGES;
    let (builds, older_builds) = match args.env {
        Some(_) => (Vec::new(), None),
        None => client.search(api::list_builds(&query), args.limit, pages).await?,
    };
    let environment = parse_optional(args.env.as_ref())?;
    let query = RolloutFilter { pipeline: query.pipeline, environment, ..Default::default() };

    let (rollouts, older_rollouts) =
        client.search(api::list_rollouts(&query), args.limit, pages).await?;
    let mut items: Vec<Answer<FollowedResource>> =
        builds.into_iter().map(Answer::convert).collect();
    items.extend(rollouts.into_iter().map(Answer::convert::<FollowedResource>));
    items.sort_by_key(|item| std::cmp::Reverse(item.view.created_at()));
    items.truncate(args.limit);
    if items.is_empty() {
        // An unknown name is an error only if the list is empty, because a removed resource may
        // still have a history.
        if let Some(name) = &args.pipeline {
            client.send(api::get_pipeline(name)).await?;
        }
        if let Some(name) = &args.env {
            client.send(api::get_environment(name)).await?;
        }
    }

    let value = json!({ "items": Vec::from_iter(items.iter().map(tagged)) });
    let rows = items.into_iter().map(|item| row(item.view, context.now_ms()));
    let header = ["ID", "AGE", "ACTION", "STATE", "RELEASE", "REF/ENV", "BY"];
    context.output.result(&value, || {
        table(header, rows, "no builds or rollouts; push, or run `swell build PIPELINE`")
    })?;
    if older_builds.or(older_rollouts).is_some() {
        context.output.warn(
            "older entries were not searched; name a pipeline, or raise --limit by thousands",
        );
    }
    Ok(Exit::Done)
}

/// An entry of the list for `--json`.
fn tagged(item: &Answer<FollowedResource>) -> Value {
    let kind = ResourceKind::of_resource(&item.view).name();
    json!({ "kind": kind, kind: item.value })
}

fn row(resource: FollowedResource, now: u64) -> [String; 7] {
    match resource {
        FollowedResource::Build(build) => {
            let kind = if build.is_upload() { "upload" } else { "build" };
            let commit = human::commit(human::short(&build.commit), build.is_upload());
            let what = format!("{kind} {} {commit}", build.pipeline);
            let place = short_ref(&build.git_ref).to_owned();
            [
                build.id,
                human::ago(build.created_at, now),
                what,
                build.state.to_string(),
                or_dash(build.release),
                place,
                build.by,
            ]
        }
        FollowedResource::Rollout(rollout) => {
            let what = format!("{} {}", rollout.purpose, rollout.pipeline);
            let age = human::ago(rollout.created_at, now);
            [
                rollout.id,
                age,
                what,
                rollout.state.to_string(),
                rollout.release,
                rollout.environment,
                rollout.by,
            ]
        }
    }
}
