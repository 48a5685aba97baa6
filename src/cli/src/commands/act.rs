//! `swell promote | pause | resume | abort | retry`, `swell approve` and `swell override-freeze`:
//! actions on an existing build or rollout.

use std::io::{self, IsTerminal as _};

use super::{choose, finish, hold, review::Review};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    follow::{FollowArgs, FollowedResource, ResourceKind, exit_of},
};
use swell_api::{
    request::Why,
    rollout::{RolloutView, requests::Promote},
};
use swell_client::{Answer, Request, api};
use swell_records::rollout::RolloutState;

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
    require_rollout(&args.id, "promote")?;
    let request = Promote { all: args.all, force: args.force, why: args.why };
    let rollout = context.client()?.send(api::promote_rollout(&args.id, &request)).await?.convert();
    report(context, &rollout)?;
    // Promoting past the last gate ends the rollout, so the command exits with its result.
    Ok(exit_of(&rollout.view).unwrap_or(Exit::Done))
}

/// `swell pause`: pauses a rollout.
pub async fn pause(context: &Context, args: PauseArgs) -> Result<Exit> {
    require_rollout(&args.id, "pause")?;
    let request = api::pause_rollout(&args.id, &Why { why: args.why });
    report(context, &context.client()?.send(request).await?.convert())?;
    Ok(Exit::Done)
}

/// `swell resume`: resumes a paused rollout.
pub async fn resume(context: &Context, args: ResumeArgs) -> Result<Exit> {
    require_rollout(&args.id, "resume")?;
    let request = api::resume_rollout(&args.id);
    report(context, &context.client()?.send(request).await?.convert())?;
    Ok(Exit::Done)
}

/// `swell abort`: cancels a build, or stops a rollout and reverts what it changed.
pub async fn abort(context: &Context, args: AbortArgs) -> Result<Exit> {
    let kind = ResourceKind::named(&args.id)?;
    let client = context.client()?;
    let why = Why { why: args.why };
    let aborted = match kind {
        ResourceKind::Build => client.send(api::cancel_build(&args.id, &why)).await?.convert(),
        ResourceKind::Rollout => client.send(api::abort_rollout(&args.id, &why)).await?.convert(),
    };

    report(context, &aborted)?;
    if let FollowedResource::Rollout(rollout) = &aborted.view {
        if let Some(warning) = &rollout.data_at_risk {
            context.output.warn(warning);
        }
        hold::mention(context, rollout);
    }
    // An abort that ends a rollout has succeeded, whatever the final state.
    Ok(Exit::Done)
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
    let build = client.send(api::retry_build(&args.build)).await?;
    finish::started(context, &client, build.convert(), &args.follow).await
}

/// Arguments of `swell approve`.
#[derive(Debug, clap::Args)]
pub struct ApproveArgs {
    /// Id of the rollout, such as r7
    pub id: String,
    /// Show what the approval would cover, without approving
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation in a terminal
    #[arg(long, short)]
    pub yes: bool,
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
    let Review { text, value } = Review::read(context, &args.id).await?;
    if args.dry_run {
        context.output.result(&value, || text)?;
        return Ok(Exit::Done);
    }

    if !args.yes && io::stdin().is_terminal() {
        context.output.error_line(text);
        choose::confirm(&format!("approve {}", args.id), false)?;
    } else {
        context.output.progress(text);
    }
    let request = api::approve_rollout(&args.id, &Why { why: args.why });
    let_in(context, request, "is approved").await
}

/// Runs `swell override-freeze`.
pub async fn override_freeze(context: &Context, args: OverrideFreezeArgs) -> Result<Exit> {
    let request = api::override_freeze(&args.id, &Why { why: Some(args.why) });
    let_in(context, request, "may begin during the freeze").await
}

/// Sends an approval or a freeze override for a waiting rollout, and reports whether the rollout
/// still waits for something else.
async fn let_in(context: &Context, request: Request<RolloutView>, effect: &str) -> Result<Exit> {
    let Answer { view, value } = context.client()?.send(request).await?;
    let RolloutView { id, release, environment, state, wait_code, waits_for, .. } = view;
    let is_blocked = state == RolloutState::Blocked && wait_code.as_deref() != Some("planning");
    let next = match waits_for {
        Some(reason) if is_blocked => format!("it does not begin yet, because {reason}"),
        _ => format!("follow it with `swell status {id} --watch`"),
    };

    context
        .output
        .result(&value, || format!("{id}: {release} to {environment} {effect}; {next}\n"))?;
    Ok(Exit::Done)
}

fn require_rollout(id: &str, action: &str) -> Result<()> {
    if ResourceKind::named(id)? != ResourceKind::Rollout {
        return Err(Failure::usage(format!(
            "failed to {action} {id}: it is a build; only a rollout can be {action}d"
        ))
        .hint("`swell history` lists rollouts"));
    }
    Ok(())
}

/// Prints the state of a build or rollout after an action.
fn report(context: &Context, answer: &Answer<FollowedResource>) -> Result<()> {
    let resource = &answer.view;
    context.output.result(&answer.value, || match resource.waiting() {
        Some(waiting) => format!("{}; {waiting}\n", resource.sentence()),
        None => resource.result(),
    })
}
