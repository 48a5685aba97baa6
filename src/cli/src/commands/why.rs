//! `swell why`: explains the state of a build or rollout, or the health of a pipeline.

use serde_json::json;

use super::{choose, events, health};
use crate::{
    context::Context,
    failure::{Exit, Result},
    follow::{FollowedResource, ResourceKind, failed_targets, failure_details},
    views::{self, Why},
};

/// `swell why ID`
#[derive(Debug, clap::Args)]
pub struct WhyArgs {
    /// Id of the build or rollout, such as b42 or r7, or name of the pipeline
    pub id: String,
}

/// Runs `swell why`.
pub async fn run(context: &Context, args: WhyArgs) -> Result<Exit> {
    if ResourceKind::of(&args.id).is_none() {
        return of_pipeline(context, &args.id).await;
    }
    let value = context.client()?.get(&["v1", "why", &args.id], &[]).await?;
    let why: Why = views::read(&value)?;
    context.output.result(&value, || text(context, why))?;
    Ok(Exit::Done)
}

async fn of_pipeline(context: &Context, name: &str) -> Result<Exit> {
    let client = context.client()?;
    // A mistyped name is an error, not a pipeline that runs nowhere.
    client.get(&["v1", "pipelines", name], &[]).await?;
    let (deployments, values): (Vec<_>, Vec<_>) = choose::deployments(&client, Some(name)).await?.into_iter().unzip();
    context.output.result(&json!({ "deployments": values }), || match deployments.as_slice() {
        [] => format!("{name} is not deployed; `swell history {name}` lists its builds\n"),
        deployments => deployments.iter().map(health::explanation).collect::<Vec<_>>().join("\n"),
    })?;
    Ok(Exit::Done)
}

fn text(context: &Context, why: Why) -> String {
    let mut out = format!("{}\n", why.summary);
    if let Some(hint) = why.hint.filter(|hint| !hint.is_empty()) {
        out += &format!("hint: {hint}\n");
    }
    let resource = why
        .build
        .map(|build| FollowedResource::Build(Box::new(build)))
        .or(why.rollout.map(|rollout| FollowedResource::Rollout(Box::new(rollout))));
    if let Some(resource) = &resource {
        if let FollowedResource::Rollout(rollout) = resource {
            out += &failed_targets(rollout.health.as_ref().map_or(&[], |health| health.failure.as_slice()));
            for record in &rollout.verdicts {
                out += &format!("wave {} {}: {}: {}\n", record.wave, record.gate, record.verdict, record.evidence);
            }
        }
        if let Some(details) = failure_details(resource) {
            out += &format!("\n{details}");
        }
    }
    if !why.events.is_empty() {
        out += "\n";
    }
    if why.events_truncated {
        let kind = if matches!(resource, Some(FollowedResource::Build(_))) { "build" } else { "rollout" };
        out += &format!("older events are left out; list them with `swell events --subject {kind}/{} --after 0.0`\n", why.id);
    }
    for event in &why.events {
        out += &events::line(context, event);
    }
    out
}
