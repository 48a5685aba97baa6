//! What agents and gateways tell a restored cluster about the deployments that they have.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swell_pipeline_file::{Port, Service};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, PortName, ReleaseId, SecretName, ServiceName, TargetName},
    units::Timestamp,
};

use crate::domain::Exposure;
use crate::flag::FlagValues;

/// The most deployments in an inventory, and the most services of one deployment.
pub const HELD_MAX: usize = 1024;

/// Everything that a target was assigned when the cluster lost track of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    pub deployments: BTreeMap<DeploymentId, HeldRelease>,
    /// The highest number of a rollout to which the agent's reports refer.
    pub last_rollout: u64,
    /// Whether the agent has never opened a data directory, as on a new machine. It then cannot
    /// have left an outdated copy behind. Agents of version 0.2.0 never say so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_had_data: bool,
}

/// One deployment on one target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldRelease {
    pub release: ReleaseId,
    pub artifact: Digest,
    /// [`flags_digest`] of the flags that its instances read.
    pub flags: Option<Digest>,
    /// The time at which each of its secrets' versions was set.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<SecretName, Timestamp>,
    pub services: BTreeMap<ServiceName, HeldService>,
}

/// What the cluster must know about a service whose release it may have lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldService {
    pub traffic_port: Option<PortName>,
    pub has_data: bool,
    pub starts_in_place: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exposure: Option<Exposure>,
    /// The number of each fixed port, which callers of an accessory dial.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fixed_ports: BTreeMap<PortName, u16>,
}

/// The number of each fixed port of `service`.
pub fn fixed_ports(service: &Service) -> BTreeMap<PortName, u16> {
    let mut fixed = BTreeMap::new();
    for (name, port) in &service.ports {
        if let Port::Fixed(number) = port {
            fixed.insert(name.clone(), *number);
        }
    }
    fixed
}

/// A deployment in the routes of a gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    /// The targets to which the gateway sends the deployment's requests.
    pub targets: BTreeSet<TargetName>,
    /// The highest number of a release in those routes.
    pub newest_release: u64,
}

/// Identifies the flags in `values`, whatever their revision. `None` if there are no flags.
pub fn flags_digest(values: &FlagValues) -> Option<Digest> {
    // A struct of plain fields always serializes.
    let bytes = rmp_serde::to_vec(&values.flags).unwrap_or_default();
    (!values.flags.is_empty()).then(|| Digest::of(&bytes))
}
