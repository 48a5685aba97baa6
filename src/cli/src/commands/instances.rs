//! `swell scale`: changes how many instances a service has. Also has the wait for changed
//! instances, which `swell data reset` and `swell data confirm` share.

use std::collections::BTreeMap;

use super::{
    change::{Change, ChangeArgs},
    choose, health, poll,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    input::parse,
};
use swell_api::fleet::{
    DeploymentView,
    services::{ScaleServices, ServiceHealthView},
};
use swell_client::{Answer, Client, api};

/// `swell scale PIPELINE SERVICE=N…`
#[derive(Debug, clap::Args)]
pub struct ScaleArgs {
    /// Name of the pipeline
    pub pipeline: String,
    /// Services with their new numbers of instances, such as web=4
    #[arg(value_name = "SERVICE=N", value_parser = service_count, required = true)]
    pub instances: Vec<(String, u32)>,
    /// Go ahead even if that discards a database file that is outside the service's data
    #[arg(long)]
    pub allow_data_loss: bool,
    #[command(flatten)]
    pub common: InstanceArgs,
}

/// The flags of commands that change instances.
#[derive(Debug, clap::Args)]
pub struct InstanceArgs {
    /// Environment of the service [default: the only one that the pipeline runs in]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
    /// Do not wait until the instances serve
    #[arg(long)]
    pub detach: bool,
    #[command(flatten)]
    pub flags: ChangeArgs,
}

fn service_count(text: &str) -> std::result::Result<(String, u32), String> {
    let parts = text.split_once('=');
    let parsed = parts.and_then(|(service, count)| Some((service.to_owned(), count.parse().ok()?)));
    parsed.ok_or_else(|| "write a service and a number, such as web=4".to_owned())
}

/// Scales, and waits until the instances serve.
pub async fn scale(context: &Context, args: ScaleArgs) -> Result<Exit> {
    let ScaleArgs { pipeline, instances, allow_data_loss, common } = args;
    let instances = BTreeMap::from_iter(instances);
    let changed = Changed::find(context, &common, &pipeline).await?;

    let object = format!("{pipeline} in {}", changed.environment);
    let counts = instances.iter().map(|(service, count)| Ok((parse(service)?, *count)));
    let body = ScaleServices {
        pipeline: parse(&pipeline)?,
        instances: counts.collect::<Result<_>>()?,
        allow_data_loss,
        why: common.why.clone(),
    };
    let request = api::scale_services(&changed.environment, &body);
    let change = Change::of_instances("scale", object, &changed.environment, request);
    change.run(context, common.flags).await?;
    changed.wait(context, &common, &Vec::from_iter(instances.into_keys())).await
}

/// The deployment whose instances a command changes.
pub(super) struct Changed {
    client: Client,
    pipeline: String,
    pub environment: String,
    /// Its services before the change.
    pub services: Vec<ServiceHealthView>,
    /// The time of the failure that the deployment showed before the change, if it had one.
    failed_at: Option<u64>,
}

impl Changed {
    /// Chooses the environment, and reads the deployment as it is before the change.
    pub async fn find(context: &Context, args: &InstanceArgs, pipeline: &str) -> Result<Self> {
        let client = context.client()?;
        let (deployments, _) = Answer::unzip(choose::deployments(&client, Some(pipeline)).await?);
        let named = choose::named_environment(context, args.env.clone());
        let running = Vec::from_iter(deployments.iter().filter(|one| one.stable.is_some()));
        let environment = match (named, running.as_slice()) {
            (None, [only]) => only.environment.clone(),
            (named, _) => choose::environment(context, &client, named).await?,
        };

        let before = deployments.into_iter().find(|one| one.environment == environment);
        let health =
            before.map(|deployment| (deployment.health.services, deployment.health.failure));
        let (services, failure) = health.unwrap_or_default();
        Ok(Self {
            client,
            pipeline: pipeline.to_owned(),
            environment,
            services,
            failed_at: failure.map(|failure| failure.at),
        })
    }

    /// Waits until all instances of the services `names` serve.
    pub async fn wait(
        &self,
        context: &Context,
        args: &InstanceArgs,
        names: &[String],
    ) -> Result<Exit> {
        if args.detach || args.flags.dry_run {
            return Ok(Exit::Done);
        }
        let timeout = args.flags.timeout;
        let waited = tokio::time::timeout(timeout.as_duration(), self.follow(context, names)).await;
        waited.map_err(|_| {
            Failure::new(
                Exit::TimedOut,
                "timed_out",
                format!("not all instances serve after {timeout}"),
            )
            .hint(format!("the change stays; `swell why {}` shows its state", self.pipeline))
        })?
    }

    async fn follow(&self, context: &Context, names: &[String]) -> Result<Exit> {
        let mut shown = String::new();
        while let Some(deployment) = self.deployment(context).await? {
            let all = deployment.health.services.iter();
            let services = Vec::from_iter(all.filter(|one| names.contains(&one.name)));
            let counts = services
                .iter()
                .map(|one| format!("{}: {} of {} serving", one.name, one.serving, one.wanted));
            let line = Vec::from_iter(counts).join(", ");
            if line != shown {
                context.output.progress(&line);
                shown = line;
            }
            if services.iter().all(|service| service.serving >= service.wanted) {
                break;
            }

            // A failure from before the change may be the very thing that the change mends.
            let failed_at = deployment.health.failure.as_ref().map(|failure| failure.at);
            let is_old_failure = failed_at.is_some() && failed_at == self.failed_at;
            if services.iter().all(|service| service.starting == 0) && !is_old_failure {
                context.output.error_line(health::explanation(&deployment, context.now_ms()));
                return Ok(Exit::Failed);
            }
            tokio::time::sleep(context.pace.retry_every).await;
        }
        Ok(Exit::Done)
    }

    async fn deployment(&self, context: &Context) -> Result<Option<DeploymentView>> {
        let pipeline = Some(self.pipeline.as_str());
        let all = poll::answer(context, || choose::deployments(&self.client, pipeline)).await?;
        Ok(all.into_iter().map(|one| one.view).find(|one| one.environment == self.environment))
    }
}
