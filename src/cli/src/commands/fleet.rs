//! `swell fleet`: the targets that releases run on.

use std::collections::BTreeMap;

use serde_json::json;

use super::{
    LIST_MAX,
    change::{self, Change, ChangeArgs, Kind},
    first_items, labels, or_dash,
};
use crate::{
    context::Context,
    failure::{Exit, Result},
    flag_values::key_value,
    follow::failed_targets,
    human,
    input::parse_optional,
    output::{info, table},
};
use swell_api::fleet::{
    TargetView,
    failure::FailedTargetView,
    health::RunningView,
    requests::{CordonTarget, DrainTarget, RelabelTarget, TargetFilter},
};
use swell_client::{Answer, Client, api};
use swell_records::health::TargetHealth;

/// Subcommands of `swell fleet`
#[derive(Debug, clap::Subcommand)]
pub enum FleetCommand {
    /// Lists the targets of the fleet
    Ls(ListArgs),
    /// Shows a target and what runs there
    Show {
        /// Name of the target
        name: String,
    },
    /// Excludes a target from rollouts, and from traffic as long as other targets can serve it
    Cordon {
        /// Name of the target
        name: String,
        /// Reason, recorded in the event log
        #[arg(long, value_name = "TEXT")]
        why: String,
    },
    /// Returns a cordoned target to rollouts and traffic, or a drained target to its environments
    Uncordon {
        /// Name of the target
        name: String,
    },
    /// Replaces the instances of a target elsewhere and stops them, until it is uncordoned
    Drain {
        /// Name of the target
        name: String,
        /// Reason, recorded in the event log
        #[arg(long, value_name = "TEXT")]
        why: Option<String>,
        /// Drain even if a service goes down, or an instance with data stops
        #[arg(long)]
        allow_outage: bool,
        /// Go ahead even if that discards a database file that is outside the service's data
        #[arg(long)]
        allow_data_loss: bool,
        #[command(flatten)]
        flags: ChangeArgs,
    },
    /// Changes the labels of a target, and shows which instances start and stop
    Label {
        /// Name of the target
        name: String,
        /// Labels to add or replace
        #[arg(value_name = "NAME=VALUE", value_parser = key_value, required_unless_present = "remove")]
        labels: Vec<(String, String)>,
        /// Label to remove; can be repeated
        #[arg(long, value_name = "NAME")]
        remove: Vec<String>,
        /// Change the labels even if a service goes down, or an instance with data stops
        #[arg(long)]
        allow_outage: bool,
        /// Go ahead even if that discards a database file that is outside the service's data
        #[arg(long)]
        allow_data_loss: bool,
        #[command(flatten)]
        flags: ChangeArgs,
    },
    /// Renames a target while its agent is stopped; its instances keep serving
    Rename(change::RenameArgs),
    /// Removes a target that is drained, cordoned or lost, and keeps its agent from joining again
    Rm(change::RemoveArgs),
    /// Lets a removed target join again
    Admit {
        /// Name of the removed target
        name: String,
    },
}

/// `swell fleet ls`
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// List only targets of this environment
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// List only targets in this region
    #[arg(long, value_name = "NAME")]
    pub region: Option<String>,
    /// List only targets in zones with this name
    #[arg(long, value_name = "NAME")]
    pub zone: Option<String>,
    /// List only connected targets, or only disconnected ones with `false`
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub connected: Option<bool>,
    /// Number of targets to list
    #[arg(long, short = 'n', default_value_t = LIST_MAX, value_name = "N")]
    pub limit: usize,
}

/// Runs `swell fleet`.
pub async fn run(context: &Context, command: FleetCommand) -> Result<Exit> {
    let client = context.client()?;
    match command {
        FleetCommand::Ls(args) => list(context, &client, args).await,
        FleetCommand::Show { name } => print(context, &client.send(api::get_target(&name)).await?),
        FleetCommand::Cordon { name, why } => {
            print(context, &client.send(api::cordon_target(&name, &CordonTarget { why })).await?)
        }
        FleetCommand::Uncordon { name } => {
            print(context, &client.send(api::uncordon_target(&name)).await?)
        }
        FleetCommand::Drain { name, why, allow_outage, allow_data_loss, flags } => {
            let request =
                api::drain_target(&name, &DrainTarget { why, allow_outage, allow_data_loss });
            Change::new("drain", Kind::Target, &name, request).run(context, flags).await
        }
        FleetCommand::Label { name, labels, remove, allow_outage, allow_data_loss, flags } => {
            let labels = BTreeMap::from_iter(labels);
            let request = api::relabel_target(
                &name,
                &RelabelTarget { labels, remove, allow_outage, allow_data_loss },
            );
            Change::new("relabel", Kind::Target, &name, request).run(context, flags).await
        }
        FleetCommand::Rename(args) => change::rename(context, Kind::Target, args).await,
        FleetCommand::Admit { name } => {
            let answer = client.send(api::admit_target(&name)).await?;
            let text =
                || format!("admitted target {name}; a running agent joins within a minute\n");
            context.output.result(&answer.value, text)?;
            Ok(Exit::Done)
        }
        FleetCommand::Rm(args) => {
            change::remove(context, Kind::Target, args, api::remove_target).await
        }
    }
}

async fn list(context: &Context, client: &Client, args: ListArgs) -> Result<Exit> {
    let filter = TargetFilter {
        environment: parse_optional(args.env)?,
        region: args.region,
        zone: args.zone,
        connected: args.connected,
        ..Default::default()
    };
    let (targets, items) =
        Answer::unzip(first_items(context, client, api::list_targets(&filter), args.limit).await?);
    let row = |target: TargetView| {
        let state = state(context, &target);
        let agent = agent(&target);
        let place = format!("{}/{}", target.region, target.zone);
        let runs: Vec<String> =
            target.running.iter().map(|running| runs(context, running, &target.running)).collect();
        [
            target.name,
            place,
            state,
            or_dash(Some(runs.join(", "))),
            labels(&target.labels),
            target.address,
            agent,
        ]
    };

    let header = ["TARGET", "REGION/ZONE", "STATE", "RUNS", "LABELS", "ADDRESS", "AGENT"];
    context.output.result(&json!({ "items": items }), || {
        table(
            header,
            targets.into_iter().map(row),
            "no targets; run `swell agent` on a machine to add it",
        )
    })?;
    Ok(Exit::Done)
}

/// Formats a release on a target as `shop@12` or `shop@12 unhealthy (3 restarts)`.
fn runs(context: &Context, running: &RunningView, all: &[RunningView]) -> String {
    let mut text = running.release.clone();
    if all.iter().any(|other| other.environment != running.environment) {
        text += &format!(" in {}", running.environment);
    }
    if running.health != TargetHealth::Healthy {
        text += &format!(" {}", context.output.state(&running.health));
    }
    if running.idle {
        text += " (no instances)";
    }
    if running.restarts > 0 {
        text += &format!(" ({})", human::count(running.restarts.into(), "restart"));
    }
    text
}

fn agent(target: &TargetView) -> String {
    let remark = if target.awaits_upgrade { ", awaits upgrade" } else { "" };
    format!("{}{remark}", target.agent_version)
}

fn state(context: &Context, target: &TargetView) -> String {
    let since = target.lost_at.map(|at| format!(" {}", human::ago(at, context.now_ms())));
    let state = context.output.state(&target.state) + &since.unwrap_or_default();
    if target.drained {
        format!("{state}, drained")
    } else if target.cordoned.is_some() {
        format!("{state}, cordoned")
    } else {
        state
    }
}

fn print(context: &Context, target: &Answer<TargetView>) -> Result<Exit> {
    context.output.result(&target.value, || text(context, &target.view))?;
    Ok(Exit::Done)
}

fn text(context: &Context, target: &TargetView) -> String {
    let now = context.now_ms();
    let mut out = info([
        ("target", target.name.clone()),
        ("state", state(context, target)),
        ("cordoned", target.cordoned.clone().unwrap_or_default()),
        ("place", format!("region {}, zone {}", target.region, target.zone)),
        ("labels", labels(&target.labels)),
        ("address", target.address.clone()),
        ("agent", agent(target)),
        ("joined", human::ago(target.joined_at, now)),
    ]);

    for seen in &target.observations {
        let release = or_dash(seen.release.clone());
        let serving = if seen.serving { "serving" } else { "not serving" };
        out += &format!(
            "\n{} {release} in {}: {}, {serving}, reported {}\n",
            seen.pipeline,
            seen.environment,
            context.output.state(&seen.progress),
            human::ago(seen.at, now)
        );

        for instance in &seen.instances {
            let ports: Vec<String> =
                instance.ports.iter().map(|(name, port)| format!("{name}:{port}")).collect();
            let restarts = if instance.restarts > 0 {
                format!(", restarted {}", human::count(instance.restarts.into(), "time"))
            } else {
                String::new()
            };
            out += &format!(
                "  {} {} {} {}{restarts}\n",
                instance.service,
                instance.release,
                instance.state,
                ports.join(" ")
            );
        }

        if let Some(failure) = &seen.failure {
            let failure = FailedTargetView {
                target: target.name.clone(),
                reverting: false,
                at: seen.at,
                failure: failure.clone(),
            };
            out += &failed_targets(std::slice::from_ref(&failure));
        }
    }
    out
}
