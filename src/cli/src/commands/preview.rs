//! `swell preview`: the request header with which testers reach a release before its users do.

use super::choose;
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    follow::ResourceKind,
};
use swell_api::traffic::PreviewView;
use swell_client::{Answer, Client, api};

/// `swell preview PIPELINE|ROLLOUT`
#[derive(Debug, clap::Args)]
pub struct PreviewArgs {
    /// Name of the pipeline, or id of its rollout, such as r7
    #[arg(value_name = "PIPELINE|ROLLOUT")]
    pub id: String,
    /// Environment of the rollout [default: the only one with a rollout of the pipeline]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
}

/// Runs `swell preview`.
pub async fn run(context: &Context, args: PreviewArgs) -> Result<Exit> {
    let client = context.client()?;
    let id = match ResourceKind::of(&args.id) {
        Some(ResourceKind::Rollout) => args.id,
        _ => {
            running_rollout(&client, &args.id, choose::named_environment(context, args.env)).await?
        }
    };
    let Answer { view, value } = client.send(api::get_rollout_preview(&id)).await?;
    let PreviewView { header, token } = view;
    context.output.result(&value, || {
        format!(
            "{header}: {token}\n\nA request with this header reaches the new release until {id} ends. For example:\n  \
             curl -H '{header}: {token}' http://HOST-OF-YOUR-SERVICE/\n"
        )
    })?;
    Ok(Exit::Done)
}

async fn running_rollout(
    client: &Client,
    pipeline: &str,
    environment: Option<String>,
) -> Result<String> {
    // Report a mistyped name as an unknown pipeline, not as a pipeline without a rollout.
    client.send(api::get_pipeline(pipeline)).await?;
    let deployments = choose::deployments(client, Some(pipeline)).await?.into_iter();
    let mut running: Vec<(String, String)> =
        deployments.filter_map(|one| Some((one.view.environment, one.view.rollout?))).collect();
    running.retain(|(name, _)| environment.as_ref().is_none_or(|wanted| wanted == name));
    match running.as_slice() {
        [(_, id)] => Ok(id.clone()),
        [] => {
            let place = environment.map(|name| format!(" in {name}")).unwrap_or_default();
            Err(Failure::new(Exit::Conflict, "not_on_trial", format!("{pipeline} has no running rollout{place}"))
                .hint(format!("start one with `swell deploy {pipeline}`; `swell pause` then holds it while you test")))
        }
        [(first, _), ..] => {
            let names: Vec<&str> = running.iter().map(|(name, _)| name.as_str()).collect();
            Err(Failure::new(
                Exit::Usage,
                "ambiguous",
                format!("{pipeline} has running rollouts in {}", names.join(", ")),
            )
            .hint(format!("add --env {first}")))
        }
    }
}
