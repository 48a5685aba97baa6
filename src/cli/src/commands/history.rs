//! `swell history`: builds and rollouts, newest first.

use serde_json::{Value, json};

use super::or_dash;
use crate::{
    client::{Client, PAGE_ITEMS},
    context::Context,
    failure::{Exit, Result},
    follow::short_ref,
    human,
    output::table,
    views,
};
use swell_api::{build::BuildView, rollout::RolloutView};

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
    let mut query: Vec<(&str, String)> =
        args.pipeline.clone().map(|name| ("pipeline", name)).into_iter().collect();
    let pages = args.limit / PAGE_ITEMS * 4 + SEARCHED_PAGES;
    let (builds, older_builds) = match args.env {
        Some(_) => (Vec::new(), None),
        None => client.search(&["v1", "builds"], &query, args.limit, pages).await?,
    };
    query.extend(args.env.clone().map(|name| ("environment", name)));

    let (rollouts, older_rollouts) =
        client.search(&["v1", "rollouts"], &query, args.limit, pages).await?;
    let mut items: Vec<(u64, &str, &Value)> = Vec::new();
    items.extend(builds.iter().map(|value| (created_at(value), "build", value)));
    items.extend(rollouts.iter().map(|value| (created_at(value), "rollout", value)));
    items.sort_by_key(|(at, ..)| std::cmp::Reverse(*at));
    items.truncate(args.limit);
    if items.is_empty() {
        // An unknown name is an error only if the list is empty, because a removed resource may
        // still have a history.
        must_exist(&client, "pipelines", args.pipeline).await?;
        must_exist(&client, "environments", args.env).await?;
    }

    let rows = items
        .iter()
        .map(|(_, kind, value)| row(kind, value, context.now_ms()))
        .collect::<Result<Vec<_>>>()?;
    let value = json!({ "items": items.iter().map(|(_, kind, value)| json!({ "kind": kind, *kind: value })).collect::<Vec<_>>() });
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

async fn must_exist(client: &Client, collection: &str, name: Option<String>) -> Result<()> {
    match name {
        Some(name) => client.get(&["v1", collection, &name], &[]).await.map(drop),
        None => Ok(()),
    }
}

fn created_at(value: &Value) -> u64 {
    value.get("created_at").and_then(Value::as_u64).unwrap_or_default()
}

fn row(kind: &str, value: &Value, now: u64) -> Result<[String; 7]> {
    if kind == "build" {
        let build: BuildView = views::read(value)?;
        let what = format!("build {} {}", build.pipeline, human::short(&build.commit));
        let place = short_ref(&build.git_ref).to_owned();
        return Ok([
            build.id,
            human::ago(build.created_at, now),
            what,
            build.state.to_string(),
            or_dash(build.release),
            place,
            build.by,
        ]);
    }

    let rollout: RolloutView = views::read(value)?;
    let what = format!("{} {}", rollout.purpose.name(), rollout.pipeline);
    let age = human::ago(rollout.created_at, now);
    Ok([
        rollout.id,
        age,
        what,
        rollout.state.to_string(),
        rollout.release,
        rollout.environment,
        rollout.by,
    ])
}
