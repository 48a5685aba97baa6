//! `swell data reset` and `confirm`: bind an instance to a target without copying anything. They
//! need no volume, because a cluster that was restored may not know where the data is.

use crate::{
    commands::{
        change::Change,
        instances::{Changed, InstanceArgs},
    },
    context::Context,
    failure::{Exit, Failure, Result},
    input::{parse, parse_optional},
};
use swell_api::fleet::services::MoveInstance;
use swell_client::api;
use swell_records::placement::MovedData;
use swell_values::ids::PipelineName;

/// `swell data reset PIPELINE`
#[derive(Debug, clap::Args)]
pub struct ResetArgs {
    #[command(flatten)]
    pub instance: BoundArgs,
    /// Target that runs the instance from now on [default: the one that has it now]
    #[arg(long, value_name = "TARGET")]
    pub to: Option<String>,
}

/// `swell data confirm PIPELINE --on TARGET`
#[derive(Debug, clap::Args)]
pub struct ConfirmArgs {
    #[command(flatten)]
    pub instance: BoundArgs,
    /// Target that has the current data; the instance does not start if it finds none
    #[arg(long, alias = "to", value_name = "TARGET")]
    pub on: String,
}

/// The arguments that name an instance with data.
#[derive(Debug, clap::Args)]
pub struct BoundArgs {
    /// Name of the pipeline, or of an accessory, such as shop+db
    pub pipeline: String,
    /// Service that has the data [default: the only one with data]
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    #[command(flatten)]
    pub flags: RebindFlags,
}

/// The flags that all three commands have.
#[derive(Debug, clap::Args)]
pub struct RebindFlags {
    /// Target that had the instance [default: the only one that can be meant]
    #[arg(long, value_name = "TARGET")]
    pub from: Option<String>,
    /// Go ahead even if that discards a database file that is outside the service's data
    #[arg(long)]
    pub allow_data_loss: bool,
    #[command(flatten)]
    pub common: InstanceArgs,
}

/// `swell move PIPELINE SERVICE`, as 0.2.0 spelled both commands.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("contents").required(true))]
pub struct FormerMoveArgs {
    /// Name of the pipeline
    pub pipeline: String,
    /// Name of the service
    pub service: String,
    /// Target that runs the instance from now on
    #[arg(long, value_name = "TARGET")]
    pub to: String,
    /// Do what `swell data confirm` does
    #[arg(long, group = "contents")]
    pub copied: bool,
    /// Do what `swell data reset` does
    #[arg(long, group = "contents")]
    pub empty: bool,
    #[command(flatten)]
    pub flags: RebindFlags,
}

/// Runs `swell data reset`.
pub async fn reset(context: &Context, args: ResetArgs) -> Result<Exit> {
    rebind(context, args.instance, args.to, MovedData::Empty).await
}

/// Runs `swell data confirm`.
pub async fn confirm(context: &Context, args: ConfirmArgs) -> Result<Exit> {
    rebind(context, args.instance, Some(args.on), MovedData::Copied).await
}

/// Runs `swell move`, and says its new name.
pub async fn former_move(context: &Context, args: FormerMoveArgs) -> Result<Exit> {
    let FormerMoveArgs { pipeline, service, to, copied, flags, .. } = args;
    let named = format!("{pipeline} --service {service}");
    let (data, command) = if copied {
        (MovedData::Copied, format!("swell data confirm {named} --on {to}"))
    } else {
        (MovedData::Empty, format!("swell data reset {named} --to {to}"))
    };
    context.output.warn(format!(
        "this command is now `{command}`; `swell data move` copies the data by itself"
    ));
    rebind(context, BoundArgs { pipeline, service: Some(service), flags }, Some(to), data).await
}

/// Binds the instance to its target, and waits until it serves.
async fn rebind(
    context: &Context,
    args: BoundArgs,
    to: Option<String>,
    data: MovedData,
) -> Result<Exit> {
    let BoundArgs { pipeline, service, flags: RebindFlags { from, allow_data_loss, common } } =
        args;
    let name: PipelineName = parse(&pipeline)?;
    let changed = Changed::find(context, &common, &pipeline).await?;
    let environment = &changed.environment;
    let service = match service.or(name.accessory().map(|service| service.to_string())) {
        Some(service) => service,
        None => only_service_with_data(&changed, &pipeline)?,
    };
    let to = match to.or(from.clone()) {
        Some(target) => target,
        None => only_target_with_data(&changed, &service)?,
    };

    let body = MoveInstance {
        pipeline: name,
        service: parse(&service)?,
        from: parse_optional(from)?,
        to: parse(&to)?,
        data,
        allow_data_loss,
        why: common.why.clone(),
    };
    let instance = format!("{service} of {pipeline} in {environment}");
    let object = match data {
        MovedData::Copied => format!("{instance} with the data on {to}"),
        MovedData::Empty => format!("{instance} on {to} without its data"),
    };
    let request = api::move_instance(environment, &body);
    Change::of_instances("start", object, environment, request).run(context, common.flags).await?;
    changed.wait(context, &common, &[service]).await
}

fn only_service_with_data(changed: &Changed, pipeline: &str) -> Result<String> {
    let with_data = changed.services.iter().filter(|service| service.data.is_some());
    let names = Vec::from_iter(with_data.map(|service| service.name.as_str()));
    let detail = match names[..] {
        [only] => return Ok(only.to_owned()),
        [] => format!("no service of {pipeline} in {} is known to have data", changed.environment),
        _ => format!("several services of {pipeline} have data: {}", names.join(", ")),
    };
    Err(Failure::new(Exit::Usage, "ambiguous", detail).hint("add --service NAME"))
}

fn only_target_with_data(changed: &Changed, service: &str) -> Result<String> {
    let found = changed.services.iter().find(|one| one.name == service);
    let targets = found.and_then(|service| service.data.as_ref()).filter(|set| set.count == 1);
    targets.and_then(|set| set.names.first().cloned()).ok_or_else(|| {
        let detail = format!("it is not clear on which target {service} should start");
        Failure::new(Exit::Usage, "ambiguous", detail).hint("add --to TARGET")
    })
}
