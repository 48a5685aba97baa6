//! `swell promote | pause | resume | abort | retry`, `swell approve` and `swell override-freeze`:
//! actions on an existing build or rollout.

use serde_json::{Value, json};

use super::{finish, hold};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    follow::{FollowArgs, FollowedResource, ResourceKind},
    views,
};
use swell_api::rollout::RolloutView;
use swell_model::rollout::RolloutState;

/// `swell promote ID`
#[derive(Debug, clap::Args)]
pub struct PromoteArgs {
    /// Id of the rollout, such as r7
    pub id: String,
    /// Skip every remaining bake; probes, approvals and freezes still apply
    #[arg(long, requires = "why")]
    pub all: bool,
    /// Continue even if targets are not healthy
    #[arg(long, requires = "why")]
    pub force: bool,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
}

/// `swell pause ID`
#[derive(Debug, clap::Args)]
pub struct PauseArgs {
    /// Id of the rollout, such as r7
    pub id: String,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
}

/// `swell resume ID`
#[derive(Debug, clap::Args)]
pub struct ResumeArgs {
    /// Id of the rollout, such as r7
    pub id: String,
}

/// `swell abort ID`
#[derive(Debug, clap::Args)]
pub struct AbortArgs {
    /// Id of the build or rollout, such as b42 or r7
    pub id: String,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
}

/// `swell retry BUILD`
#[derive(Debug, clap::Args)]
pub struct RetryArgs {
    /// Id of the build, such as b42
    pub build: String,
    #[command(flatten)]
    pub follow: FollowArgs,
}

/// `swell promote`: skips the waiting time of the current gate.
pub async fn promote(context: &Context, args: PromoteArgs) -> Result<Exit> {
    let mut request = json!({ "force": args.force, "why": args.why });
    if args.all {
        request["all"] = true.into();
    }
    rollout(context, &args.id, "promote", request).await
}

/// `swell pause`: pauses a rollout.
pub async fn pause(context: &Context, args: PauseArgs) -> Result<Exit> {
    rollout(context, &args.id, "pause", json!({ "why": args.why })).await
}

/// `swell resume`: resumes a paused rollout.
pub async fn resume(context: &Context, args: ResumeArgs) -> Result<Exit> {
    rollout(context, &args.id, "resume", json!({})).await
}

/// `swell abort`: cancels a build, or stops a rollout and reverts what it changed.
pub async fn abort(context: &Context, args: AbortArgs) -> Result<Exit> {
    match ResourceKind::named(&args.id)? {
        ResourceKind::Build => {
            done(context, ResourceKind::Build, &args.id, "cancel", json!({ "why": args.why })).await
        }
        ResourceKind::Rollout => {
            done(context, ResourceKind::Rollout, &args.id, "abort", json!({ "why": args.why }))
                .await
        }
    }
}

/// `swell retry`: queues a failed build again and follows it.
pub async fn retry(context: &Context, args: RetryArgs) -> Result<Exit> {
    if ResourceKind::named(&args.build)? != ResourceKind::Build {
        return Err(Failure::usage(format!(
            "{} is a rollout; only builds can be retried",
            args.build
        ))
        .hint("start another rollout with `swell deploy`"));
    }
    let client = context.client()?;
    let build = client.post(&["v1", "builds", &args.build, "retry"], &json!({})).await?;
    finish::started(context, &client, ResourceKind::Build, build, &args.follow).await
}

/// Arguments of `swell approve`.
#[derive(Debug, clap::Args)]
pub struct ApproveArgs {
    /// Id of the rollout, such as r7
    pub id: String,
    /// Comment, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
}

/// Arguments of `swell override-freeze`.
#[derive(Debug, clap::Args)]
pub struct OverrideFreezeArgs {
    /// Id of the rollout, such as r7
    pub id: String,
    /// Description of the emergency, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: String,
}

/// Runs `swell approve`.
pub async fn approve(context: &Context, args: ApproveArgs) -> Result<Exit> {
    let_in(context, &args.id, ("approve", "is approved"), args.why).await
}

/// Runs `swell override-freeze`.
pub async fn override_freeze(context: &Context, args: OverrideFreezeArgs) -> Result<Exit> {
    let_in(context, &args.id, ("override-freeze", "may begin during the freeze"), Some(args.why))
        .await
}

/// Sends an approval or a freeze override for a waiting rollout, and reports whether the rollout
/// still waits for something else.
async fn let_in(
    context: &Context,
    id: &str,
    (action, effect): (&str, &str),
    why: Option<String>,
) -> Result<Exit> {
    let value =
        context.client()?.post(&["v1", "rollouts", id, action], &json!({ "why": why })).await?;
    let RolloutView { release, environment, state, wait_code, waits_for, .. } =
        views::read(&value)?;
    let next = match waits_for
        .filter(|_| state == RolloutState::Blocked && wait_code.as_deref() != Some("planning"))
    {
        Some(reason) => format!("it does not begin yet, because {reason}"),
        None => format!("follow it with `swell status {id} --watch`"),
    };

    context
        .output
        .result(&value, || format!("{id}: {release} to {environment} {effect}; {next}\n"))?;
    Ok(Exit::Done)
}

async fn rollout(context: &Context, id: &str, action: &str, body: Value) -> Result<Exit> {
    if ResourceKind::named(id)? != ResourceKind::Rollout {
        return Err(Failure::usage(format!(
            "failed to {action} {id}: it is a build; only a rollout can be {action}d"
        ))
        .hint("`swell history` lists rollouts"));
    }
    done(context, ResourceKind::Rollout, id, action, body).await
}

async fn done(
    context: &Context,
    kind: ResourceKind,
    id: &str,
    action: &str,
    body: Value,
) -> Result<Exit> {
    let value = context.client()?.post(&["v1", kind.collection(), id, action], &body).await?;
    let resource = FollowedResource::read(kind, &value)?;
    context.output.result(&value, || {
        let waiting = resource.waiting().map(|waiting| format!("; {waiting}")).unwrap_or_default();
        if waiting.is_empty() {
            resource.result()
        } else {
            format!("{}{waiting}\n", resource.sentence())
        }
    })?;

    if action == "abort" {
        hold::mention(context, &value)?;
    }
    // Promoting past the last gate ends the rollout, so `promote` exits with the rollout's result.
    // An abort that ends a rollout has succeeded, whatever the final state.
    Ok(resource.exit().filter(|_| action == "promote").unwrap_or(Exit::Done))
}
