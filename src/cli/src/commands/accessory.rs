//! `swell accessory`: lists the databases and caches of a pipeline, and applies their changes.

use super::{choose, finish, health, or_dash, restart};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    follow::FollowArgs,
    input::{parse, parse_optional},
    output::table,
};
use swell_api::fleet::{
    DeploymentView,
    accessory::{AccessoryView, CreateAccessoryRollout},
};
use swell_client::api;
use swell_values::ids::{ACCESSORY_SEPARATOR, PipelineName};

/// Subcommands of `swell accessory`.
#[derive(Debug, clap::Subcommand)]
pub enum AccessoryCommand {
    /// Lists accessories; logs, run, restart, data and undeploy take their names, such as shop+db
    Ls {
        /// Name of the pipeline
        pipeline: String,
    },
    /// Restarts an accessory in place with its pending change, and follows the rollout
    Apply(ApplyArgs),
}

/// `swell accessory apply ACCESSORY`
#[derive(Debug, clap::Args)]
pub struct ApplyArgs {
    /// Pipeline and name of the accessory, such as shop+db
    pub accessory: String,
    /// Environment to change [default: the only one]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Take the definition from this release of the pipeline [default: the deployed one]
    #[arg(long, value_name = "RELEASE")]
    pub release: Option<String>,
    /// Apply the definition even if it is unchanged, or was rolled back in another environment
    #[arg(long)]
    pub force: bool,
    /// Start the accessory empty, even if its data seems to be elsewhere
    #[arg(long)]
    pub allow_empty_data: bool,
    /// After a restore: apply the definition even if the target may run a newer one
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

/// Runs `swell accessory`.
pub async fn run(context: &Context, command: AccessoryCommand) -> Result<Exit> {
    match command {
        AccessoryCommand::Ls { pipeline } => list(context, &pipeline).await,
        AccessoryCommand::Apply(args) => apply(context, args).await,
    }
}

async fn list(context: &Context, pipeline: &str) -> Result<Exit> {
    let answer = context.client()?.send(api::list_accessories(owner(pipeline))).await?;
    let accessories = &answer.view.items;

    let row = |accessory: &AccessoryView| {
        let deployment = &accessory.deployment;
        let [_, state, _] = health::columns(context, deployment);
        let service = deployment.health.services.first();
        let targets = service.map(|service| service.data.as_ref().unwrap_or(&service.targets));
        [
            deployment.pipeline.clone(),
            deployment.environment.clone(),
            or_dash(accessory.image.clone()),
            or_dash(targets.map(|targets| targets.names.join(", "))),
            state,
            accessory.state.to_string(),
        ]
    };

    let header = ["ACCESSORY", "ENVIRONMENT", "IMAGE", "TARGET", "HEALTH", "DEFINITION"];
    let nothing = "no accessories; add a section [accessory.NAME] to swell.toml, and deploy";
    context.output.result(&answer.value, || {
        table(header, accessories.iter().map(row), nothing) + &notices(accessories)
    })?;
    Ok(Exit::Done)
}

async fn apply(context: &Context, args: ApplyArgs) -> Result<Exit> {
    let full_name: PipelineName = parse(&args.accessory)?;
    let Some(name) = full_name.accessory() else {
        return Err(Failure::usage(format!("`{full_name}` is not an accessory"))
            .hint("write PIPELINE+NAME, such as shop+db"));
    };
    let pipeline = full_name.owner();
    let release = args.release.map(|text| choose::release(pipeline.as_str(), &text)).transpose()?;

    let client = context.client()?;
    let environment = choose::environment(context, &client, args.env).await?;
    let request = CreateAccessoryRollout {
        pipeline,
        name,
        environment: parse(&environment)?,
        release: parse_optional(release)?,
        force: args.force,
        allow_empty_data: args.allow_empty_data,
        allow_older: args.allow_older,
        allow_data_loss: args.allow_data_loss,
        why: args.why,
    };

    let rollout = client.send(api::create_accessory_rollout(&request)).await?;
    let exit = finish::started(context, &client, rollout.convert(), &args.follow).await?;
    if exit != Exit::Done || args.follow.detach {
        return Ok(exit);
    }

    // With a new password, the change is complete only when the application has it too.
    let mut all = choose::deployments(&client, Some(request.pipeline.as_str())).await?.into_iter();
    let is_application = |view: &DeploymentView| {
        view.pipeline == request.pipeline.as_str() && view.environment == environment
    };
    let Some(application) = all.find(|it| is_application(&it.view)) else { return Ok(exit) };
    restart::follow_new_password(context, &client, application, args.follow.timeout).await
}

/// The pipeline in a name such as `shop` or `shop+db`.
pub fn owner(name: &str) -> &str {
    name.split(ACCESSORY_SEPARATOR).next().unwrap_or(name)
}

/// A paragraph for each accessory that waits for a person.
pub fn notices<'a>(accessories: impl IntoIterator<Item = &'a AccessoryView>) -> String {
    let mut out = String::new();
    for accessory in accessories {
        if let Some((notice, hint)) = accessory.notice.as_ref().zip(accessory.hint.as_ref()) {
            out += &format!("\n{notice}\n  hint: {hint}\n");
        }
    }
    out
}
