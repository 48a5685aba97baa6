//! `swell why`: explains the state of a build or rollout, or the health of a pipeline.

use serde_json::json;

use super::{choose, events, health, skipped_deploys, status};
use crate::{
    context::Context,
    failure::{Exit, Result},
    follow::{FollowedResource, ResourceKind, failed_targets, failure_details},
    views::{self, Pipeline, Why},
};
use swell_model::ids::ReleaseId;

/// `swell why ID`
#[derive(Debug, clap::Args)]
pub struct WhyArgs {
    /// Build (b42), rollout (r7), release (shop@12) or pipeline
    pub id: String,
}

/// Runs `swell why`.
pub async fn run(context: &Context, args: WhyArgs) -> Result<Exit> {
    if args.id.parse::<ReleaseId>().is_ok() {
        return status::release(context, &args.id).await;
    }
    if ResourceKind::of(&args.id).is_none() {
        return of_pipeline(context, &args.id).await;
    }
    let client = context.client()?;
    let value = client.get(&["v1", "why", &args.id], &[]).await?;
    let why: Why = views::read(&value)?;
    let not_deployed = skipped_deploys::text(&client, why.build.as_ref().and_then(|build| build.release.as_deref())).await;
    context.output.result(&value, || text(context, why, &not_deployed))?;
    Ok(Exit::Done)
}

async fn of_pipeline(context: &Context, name: &str) -> Result<Exit> {
    let client = context.client()?;
    // A mistyped name is an error, not a pipeline that runs nowhere.
    let pipeline: Pipeline = views::read(&client.get(&["v1", "pipelines", name], &[]).await?)?;
    let not_deployed = skipped_deploys::text(&client, pipeline.newest_release.as_deref()).await;
    let (deployments, values): (Vec<_>, Vec<_>) = choose::deployments(&client, Some(name)).await?.into_iter().unzip();
    context.output.result(&json!({ "deployments": values }), || match deployments.as_slice() {
        [] => format!("{name} is not deployed; `swell history {name}` lists its builds\n{not_deployed}"),
        deployments => deployments.iter().map(health::explanation).collect::<Vec<_>>().join("\n") + &not_deployed,
    })?;
    Ok(Exit::Done)
}

fn text(context: &Context, why: Why, not_deployed: &str) -> String {
    let mut out = format!("{}\n{not_deployed}", why.summary);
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
