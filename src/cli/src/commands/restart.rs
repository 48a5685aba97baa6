//! `swell restart`: replaces a pipeline's instances with new ones of the same release, and follows
//! the restart until it ends.

use std::time::Duration;

use tokio::time::sleep;

use super::{choose, health, poll};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result, unknown_state},
    follow::FollowArgs,
    input::{parse, parse_optional},
};
use swell_api::{
    fleet::{DeploymentView, health::RestartView},
    open::Open,
    rollout::requests::CreateRestart,
};
use swell_client::{Answer, Client, api};
use swell_records::rollout::RestartState;
use swell_values::units::Millis;

/// `swell restart PIPELINE`
#[derive(Debug, clap::Args)]
pub struct RestartArgs {
    /// Name of the pipeline
    pub pipeline: String,
    /// Environment to restart the pipeline in [default: the only one that the pipeline runs in]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Restart only on this target [default: all targets that are not cordoned]
    #[arg(long, value_name = "NAME")]
    pub target: Option<String>,
    /// Go ahead even if that discards a database file that is outside the service's data
    #[arg(long)]
    pub allow_data_loss: bool,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
    #[command(flatten)]
    pub follow: FollowArgs,
}

/// Begins the restart and follows it.
pub async fn run(context: &Context, args: RestartArgs) -> Result<Exit> {
    let client = context.client()?;
    let pipeline = &args.pipeline;
    let environment = choose::named_environment(context, args.env);
    let request = CreateRestart {
        pipeline: parse(pipeline)?,
        environment: parse_optional(environment)?,
        target: parse_optional(args.target)?,
        allow_data_loss: args.allow_data_loss,
        why: args.why,
    };

    let mut answer = client.send(api::create_restart(&request)).await?;
    if !args.follow.detach {
        tokio::select! {
            ended = follow(context, &client, &mut answer) => ended?,
            () = sleep(args.follow.timeout.map_or(Duration::MAX, Millis::as_duration)) => {}
            () = context.interrupt.pressed() => {}
        }
    }

    let Answer { view: deployment, value } = answer;
    let restart = restart_of(&deployment)?;
    let state = match &restart.state {
        Open::Known(state) => *state,
        Open::Unknown(state) => return Err(unknown_state("the restart", state)),
    };
    context.output.result(&value, || {
        format!("{pipeline} in {}: {}\n", deployment.environment, restart.summary)
    })?;
    Ok(match state {
        RestartState::Restarted => Exit::Done,
        RestartState::Restarting => {
            context.output.progress("the restart continues. Follow it: swell status --watch");
            if args.follow.detach { Exit::Done } else { Exit::TimedOut }
        }
        RestartState::Superseded => Exit::Conflict,
        RestartState::Failed => {
            let hint = "the restart has stopped; repair or cordon the targets that failed, and restart again";
            context.output.error_line(health::explanation(&deployment, context.now_ms()) + hint);
            Exit::Failed
        }
    })
}

/// Follows the restart that gives an application a new password, if one is running or due.
pub(super) async fn follow_new_password(
    context: &Context,
    client: &Client,
    mut answer: Answer<DeploymentView>,
    timeout: Option<Millis>,
) -> Result<Exit> {
    let is_open = |restart: &RestartView| restart.state == RestartState::Restarting;
    let is_restarting = answer.view.restart.as_ref().is_some_and(is_open);
    if is_restarting {
        tokio::select! {
            ended = follow(context, client, &mut answer) => ended?,
            () = sleep(timeout.map_or(Duration::MAX, Millis::as_duration)) => {}
            () = context.interrupt.pressed() => {}
        }
    }

    let deployment = &answer.view;
    let DeploymentView { pipeline, environment, .. } = deployment;
    if is_restarting && let Some(restart) = &deployment.restart {
        context.output.progress(format!("{pipeline} in {environment}: {}", restart.summary));
        if restart.state == RestartState::Failed {
            let hint = format!("repair that, and run `swell restart {pipeline} -e {environment}`");
            context.output.error_line(health::explanation(deployment, context.now_ms()) + &hint);
            return Ok(Exit::Failed);
        }
        if is_open(restart) {
            return Ok(Exit::TimedOut);
        }
    }
    let Some(notice) = health::outdated(deployment) else { return Ok(Exit::Done) };
    context.output.warn(notice);
    Ok(Exit::TimedOut)
}

fn restart_of(deployment: &DeploymentView) -> Result<RestartView> {
    deployment.restart.clone().ok_or_else(superseded)
}

fn superseded() -> Failure {
    Failure::new(
        Exit::Conflict,
        "superseded",
        "the restart has ended, and another change has taken its place",
    )
    .hint("`swell events` says how it ended")
}

/// Polls the deployment in `answer`, and keeps `answer` up to date until the restart has ended.
async fn follow(
    context: &Context,
    client: &Client,
    answer: &mut Answer<DeploymentView>,
) -> Result<()> {
    let first = answer.view.clone();
    let mut restart = restart_of(&first)?;
    let mut shown = None;
    while restart.state == RestartState::Restarting {
        if shown.as_ref() != Some(&restart.summary) {
            context.output.progress(shown.insert(restart.summary.clone()));
        }
        sleep(context.pace.retry_every).await;
        let answered =
            poll::answer(context, || choose::deployments(client, Some(first.pipeline.as_str())))
                .await;
        let deployments =
            answered.map_err(|failure| failure.after_change("the restart has begun"))?;
        *answer = deployments
            .into_iter()
            .find(|Answer { view: one, .. }| {
                one.restart.as_ref().is_some_and(|its| its.number == restart.number)
                    && one.environment == first.environment
            })
            .ok_or_else(superseded)?;
        restart = restart_of(&answer.view)?;
    }
    Ok(())
}
