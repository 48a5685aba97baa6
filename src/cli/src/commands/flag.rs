//! `swell flag`: feature flags.

use std::collections::BTreeMap;

use super::{choose, or_dash};
use crate::{
    context::Context,
    failure::{Exit, Result},
    flag_values::key_value,
    human,
    input::{parse, parse_optional},
    output::table,
};
use swell_api::access::protection::{ChangeFlag, FlagFilter, FlagOperation, FlagView, FlagsView};
use swell_client::{Answer, api};
use swell_records::flag::{OFF, ON};
use swell_values::units::BasisPoints;

/// Subcommands of `swell flag`.
#[derive(Debug, clap::Subcommand)]
pub enum FlagCommand {
    /// Lists the flags of a pipeline
    Ls {
        /// Name of the pipeline
        pipeline: String,
        /// List only the flags in this environment
        #[arg(long, short = 'e', value_name = "NAME")]
        env: Option<String>,
    },
    /// Creates a flag or changes it; services see the change at once
    Set(SetArgs),
    /// Undoes the last change of a flag
    Undo(FlagArgs),
    /// Removes a flag; services then use the default in their code
    Rm(FlagArgs),
}

/// The flag that a command changes.
#[derive(Debug, clap::Args)]
pub struct FlagArgs {
    /// Name of the pipeline
    pub pipeline: String,
    /// Name of the flag
    pub name: String,
    /// Environment of the flag [default: the only one that the pipeline runs in]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
}

/// Arguments of `swell flag set`.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("changes").required(true).multiple(true)))]
pub struct SetArgs {
    #[command(flatten)]
    pub flag: FlagArgs,
    /// Turn the flag on for this share of users [default: 100%]
    #[arg(long, group = "changes", value_name = "SHARE", num_args = 0..=1, default_missing_value = "100%", conflicts_with_all = ["off", "variants"])]
    pub on: Option<BasisPoints>,
    /// Turn the flag off, except for users listed with --user
    #[arg(long, group = "changes", conflicts_with = "variants")]
    pub off: bool,
    /// A variant with its share, such as blue=50%; repeat it until the shares add up to 100%
    #[arg(long = "variant", group = "changes", value_name = "NAME=SHARE", value_parser = key_value)]
    pub variants: Vec<(String, String)>,
    /// A user who always gets one variant, such as ada=on; can be repeated
    #[arg(long = "user", group = "changes", value_name = "USER=VARIANT", value_parser = key_value)]
    pub users: Vec<(String, String)>,
    /// Remove a user who was listed with --user; can be repeated
    #[arg(long, group = "changes", value_name = "USER")]
    pub unlist: Vec<String>,
}

/// Runs `swell flag`.
pub async fn run(context: &Context, command: FlagCommand) -> Result<Exit> {
    let client = context.client()?;
    let (flag, mut request) = match command {
        FlagCommand::Ls { pipeline, env } => {
            let environment = parse_optional(choose::named_environment(context, env))?;
            let request = api::list_flags(&pipeline, &FlagFilter { environment });
            return list(context, client.send(request).await?);
        }
        FlagCommand::Undo(flag) => {
            (flag, ChangeFlag { operation: Some(FlagOperation::Undo), ..Default::default() })
        }
        FlagCommand::Rm(flag) => {
            (flag, ChangeFlag { operation: Some(FlagOperation::Remove), ..Default::default() })
        }
        FlagCommand::Set(args) => {
            let request = ChangeFlag {
                variants: shares(&args)?,
                users: args.users.into_iter().collect(),
                unlist: args.unlist.into_iter().collect(),
                ..Default::default()
            };
            (args.flag, request)
        }
    };
    request.environment = parse_optional(choose::named_environment(context, flag.env))?;
    request.why = flag.why;

    let Answer { view, value } =
        client.send(api::change_flag(&flag.pipeline, &flag.name, &request)).await?;
    let changed = view.items.into_iter().find(|listed| listed.name == flag.name);
    context.output.result(&value, || match changed {
        Some(FlagView { name, environment, summary, .. }) => {
            format!("{name} of {} in {environment}: {summary}\n", flag.pipeline)
        }
        None => format!("{} of {} is removed\n", flag.name, flag.pipeline),
    })?;
    Ok(Exit::Done)
}

/// The share of users that gets each variant.
fn shares(args: &SetArgs) -> Result<BTreeMap<String, BasisPoints>> {
    let on = if args.off { Some(BasisPoints(0)) } else { args.on };
    if let Some(on) = on {
        let off = BasisPoints(BasisPoints::ALL.0.saturating_sub(on.0));
        return Ok([(ON.to_owned(), on), (OFF.to_owned(), off)].into());
    }
    args.variants.iter().map(|(name, share)| Ok((name.clone(), parse(share)?))).collect()
}

fn list(context: &Context, flags: Answer<FlagsView>) -> Result<Exit> {
    let items = flags.view.items;
    let row = |flag: FlagView| {
        let users: Vec<String> =
            flag.users.iter().map(|(user, variant)| format!("{user}={variant}")).collect();
        let changed = flag
            .changed_at
            .zip(flag.by)
            .map(|(at, by)| format!("{} by {by}", human::ago(at, context.now_ms())));
        [
            flag.name,
            flag.environment,
            flag.summary,
            or_dash(Some(human::one_line(&users.join(" "), 60))),
            or_dash(changed),
        ]
    };

    let header = ["FLAG", "ENVIRONMENT", "VALUE", "USERS", "CHANGED"];
    context.output.result(&flags.value, || {
        table(header, items.into_iter().map(row), "no flags; create one with `swell flag set`")
    })?;
    Ok(Exit::Done)
}
