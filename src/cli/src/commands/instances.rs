//! `swell scale` and `swell move`: change how many instances a service has, and where one with data
//! runs.

use std::collections::BTreeMap;

use super::{
    change::{Change, ChangeArgs},
    choose, health, poll,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    input::{parse, parse_optional},
};
use swell_api::fleet::{
    DeploymentView,
    services::{MoveInstance, ScaleServices},
};
use swell_client::{Answer, Client, api};
use swell_records::placement::MovedData;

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

/// `swell move PIPELINE SERVICE`
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("contents").required(true))]
pub struct MoveArgs {
    /// Name of the pipeline
    pub pipeline: String,
    /// Name of the service
    pub service: String,
    /// Target that runs the instance from now on
    #[arg(long, value_name = "TARGET")]
    pub to: String,
    /// Target that had the instance [default: the only one that can be meant]
    #[arg(long, value_name = "TARGET")]
    pub from: Option<String>,
    /// You have copied the data to the new target; the instance does not start without it
    #[arg(long, group = "contents")]
    pub copied: bool,
    /// Start without data; the old directories are not deleted
    #[arg(long, group = "contents")]
    pub empty: bool,
    /// Go ahead even if that discards a database file that is outside the service's data
    #[arg(long)]
    pub allow_data_loss: bool,
    #[command(flatten)]
    pub common: InstanceArgs,
}

/// The flags that both commands have.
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
    let changed = Changed::find(context, &common, &pipeline, instances.keys()).await?;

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
    changed.wait(context, &common).await
}

/// Binds the instance to its new target, and waits until it serves.
pub async fn move_instance(context: &Context, args: MoveArgs) -> Result<Exit> {
    let MoveArgs { pipeline, service, to, from, copied, allow_data_loss, common, .. } = args;
    let changed = Changed::find(context, &common, &pipeline, [&service].into_iter()).await?;

    let data = if copied { MovedData::Copied } else { MovedData::Empty };
    let object = format!("{service} of {pipeline} in {} to {to}", changed.environment);
    let body = MoveInstance {
        pipeline: parse(&pipeline)?,
        service: parse(&service)?,
        from: parse_optional(from)?,
        to: parse(&to)?,
        data,
        allow_data_loss,
        why: common.why.clone(),
    };
    let request = api::move_instance(&changed.environment, &body);
    let change = Change::of_instances("move", object, &changed.environment, request);
    change.run(context, common.flags).await?;
    changed.wait(context, &common).await
}

/// The services that a command changes.
struct Changed {
    client: Client,
    pipeline: String,
    environment: String,
    services: Vec<String>,
    /// The time of the failure that the deployment showed before the change, if it had one.
    failed_at: Option<u64>,
}

impl Changed {
    async fn find(
        context: &Context,
        args: &InstanceArgs,
        pipeline: &str,
        services: impl Iterator<Item = &String>,
    ) -> Result<Self> {
        let client = context.client()?;
        let (deployments, _) = Answer::unzip(choose::deployments(&client, Some(pipeline)).await?);
        let named = choose::named_environment(context, args.env.clone());
        let running = Vec::from_iter(deployments.iter().filter(|one| one.stable.is_some()));
        let environment = match (named, running.as_slice()) {
            (None, [only]) => only.environment.clone(),
            (named, _) => choose::environment(context, &client, named).await?,
        };

        let before = deployments.into_iter().find(|one| one.environment == environment);
        let failure = before.and_then(|deployment| deployment.health.failure);
        Ok(Self {
            client,
            pipeline: pipeline.to_owned(),
            environment,
            services: services.cloned().collect(),
            failed_at: failure.map(|failure| failure.at),
        })
    }

    async fn wait(&self, context: &Context, args: &InstanceArgs) -> Result<Exit> {
        if args.detach || args.flags.dry_run {
            return Ok(Exit::Done);
        }
        let timeout = args.flags.timeout;
        let waited = tokio::time::timeout(timeout.as_duration(), self.follow(context)).await;
        waited.map_err(|_| {
            Failure::new(
                Exit::TimedOut,
                "timed_out",
                format!("not all instances serve after {timeout}"),
            )
            .hint(format!("the change stays; `swell why {}` shows its state", self.pipeline))
        })?
    }

    async fn follow(&self, context: &Context) -> Result<Exit> {
        let mut shown = String::new();
        while let Some(deployment) = self.deployment(context).await? {
            let all = deployment.health.services.iter();
            let services = Vec::from_iter(all.filter(|one| self.services.contains(&one.name)));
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
