//! The API's view of the instances of a service, and the sentences about their placement.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_records::{
    lifecycle::InstanceChange,
    placement::{Absence, MovedData, Shortfall},
};
use swell_values::ids::{EnvironmentName, PipelineName, PortName, ServiceName, TargetName};
use utoipa::{IntoParams, ToSchema};

use super::targets::TargetSet;

/// The instances of one service of a deployment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ServiceHealthView {
    /// Name of the service.
    pub name: String,
    /// Number of instances that the service should have.
    pub wanted: u64,
    /// Number of those that have a target.
    pub placed: u64,
    /// Number of instances that pass their probes on connected targets.
    pub serving: u64,
    /// Number of instances that are starting.
    pub starting: u64,
    /// Number of instances on targets whose agents are not connected.
    pub unknown: u64,
    /// Whether a person has set `wanted`, in place of the number in the pipeline file.
    pub scaled: bool,
    /// The old release's number of instances, while a rollout changes that number. `wanted` is then
    /// the number for the waves so far.
    pub changing_from: Option<u64>,
    /// The new release's number of instances, while a rollout changes that number.
    pub changing_to: Option<u64>,
    /// Targets that should run the service now.
    pub targets: TargetSet,
    /// Targets that hold the service's data. Not set for a service without data.
    pub data: Option<TargetSet>,
    /// Why some instances cannot run, in a phrase.
    pub shortfall: Option<String>,
}

impl ServiceHealthView {
    /// A phrase such as `web has 6 of 8 instances: …`. None unless the service has a shortfall.
    pub fn shortage(&self) -> Option<String> {
        let Self { name, serving, wanted, .. } = self;
        Some(format!(
            "{name} has {serving} of {}: {}",
            instances(*wanted),
            self.shortfall.as_ref()?
        ))
    }
}

/// Why a service lacks instances, as a phrase about that service.
pub fn shortfall_why(shortfall: &Shortfall) -> String {
    match shortfall {
        Shortfall::NoTarget { select } if select.is_empty() => "no target is in service".to_owned(),
        Shortfall::NoTarget { select } => {
            let labels: Vec<_> =
                select.iter().map(|(name, value)| format!("{name}={value}")).collect();
            format!("no target with {} is in service", labels.join(","))
        }
        Shortfall::TooFewTargets { targets, per_target: 1 } => format!(
            "with data or a fixed port, each instance needs its own target, and only {targets} \
             can run it"
        ),
        Shortfall::TooFewTargets { targets, per_target } => {
            format!("a target runs at most {per_target} instances, and only {targets} can run it")
        }
        Shortfall::DataAway { target, absence } => {
            let state = match absence {
                Absence::Drained => "is drained",
                Absence::NotSelected => "lacks the selected labels",
                Absence::Lost => "is lost",
            };
            format!("its data is on {target}, which {state}")
        }
        Shortfall::DataRemoved => "its data is on a target that was removed".to_owned(),
    }
}

/// What a command does to the instances of a service, in a sentence.
pub(crate) fn change_sentence(change: &InstanceChange) -> String {
    let mut parts = Vec::new();
    if change.starts > 0 {
        let data = match change.empty_starts {
            0 => String::new(),
            all if all == change.starts => " with empty data".to_owned(),
            some => format!(", {some} with empty data"),
        };
        parts.push(format!("starts {}{data}", instances(change.starts)));
    }

    if change.is_handed_over {
        parts.push(format!("stops {} once the new ones serve", instances(change.stops)));
    } else if change.stops > 0 && change.still_serving == 0 {
        parts.push(format!("stops {}, and no other serves", instances(change.stops)));
        let pipeline = &change.deployment.pipeline;
        if pipeline.is_accessory() {
            parts.push(format!("is then missing to every instance of {}", pipeline.owner()));
        }
    } else if change.stops > 0 {
        parts.push(format!(
            "stops {}, and keeps {} serving",
            instances(change.stops),
            change.still_serving
        ));
    }

    if let Some(shortfall) = &change.shortfall {
        let why = shortfall_why(shortfall);
        parts.push(format!("will have {} of {}: {why}", change.placed, instances(change.wanted)));
    } else if parts.is_empty() {
        parts.push(format!("keeps its {}", instances(change.placed)));
    }
    format!("{} of {} {}", change.service, change.deployment, parts.join("; it "))
}

fn instances(number: u64) -> String {
    format!("{number} instance{}", if number == 1 { "" } else { "s" })
}

/// The instances to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DiscoveryFilter {
    /// Returns only instances of this pipeline.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Returns only instances in this environment.
    #[param(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// Name of the port to scrape; instances without it are left out. Default: `metrics`, or else
    /// the port that gets users' requests.
    #[param(value_type = Option<String>)]
    pub port: Option<PortName>,
}

/// One instance, as a target group of Prometheus.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ScrapeGroupView {
    /// Address and port of the instance.
    pub targets: Vec<String>,
    /// `pipeline`, `environment`, `service`, `release`, `target`, `region` and `zone`.
    pub labels: BTreeMap<String, String>,
}

/// New numbers of instances.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScaleServices {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Number of instances by name of the service, each from 1 to 1000.
    #[schema(value_type = BTreeMap<String, u32>)]
    pub instances: BTreeMap<ServiceName, u32>,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
    /// Goes ahead even if that discards a database file that an instance has written outside its
    /// data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
}

/// An instance with data to bind to another target.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveInstance {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Name of the service.
    #[schema(value_type = String)]
    pub service: ServiceName,
    /// The instance's present target. Needed only if several instances could be meant.
    #[schema(value_type = Option<String>)]
    pub from: Option<TargetName>,
    /// The instance's new target.
    #[schema(value_type = String)]
    pub to: TargetName,
    /// What the instance finds on its new target.
    pub data: MovedData,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
    /// Goes ahead even if that discards a database file that an instance has written outside its
    /// data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
}
