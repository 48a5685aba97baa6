//! The identity that a token proves, as an administrator defined it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::EnvironmentName,
    principal::{Principal, Role},
    units::Millis,
};

/// The default lifetime of a token of `role`: 90 days for people, and a year for machines.
pub const fn default_lifetime(role: Role) -> Millis {
    Millis::from_secs(86_400 * if role.is_person() { 90 } else { 365 })
}

/// The identity that a token proves. A grant never changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub role: Role,
    /// Name of the person, target, runner or gateway. Several tokens may have the same name, so
    /// that a token can be replaced without an interruption.
    pub name: String,
    /// The properties of the agent's target. Set for agents, and only for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<TargetGrant>,
    /// The environments whose routes a gateway gets. None for a gateway that gets all, and for
    /// other roles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environments: Option<BTreeSet<EnvironmentName>>,
}

impl Grant {
    /// A grant that binds only role and name.
    pub fn new(role: Role, name: impl Into<String>) -> Self {
        Self { role, name: name.into(), target: None, environments: None }
    }

    /// The principal that holds the token.
    pub fn holder(&self) -> Principal {
        Principal::new(self.role, &self.name)
    }
}

/// The properties with which an agent may join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetGrant {
    pub region: String,
    pub zone: String,
    /// The target's complete set of labels.
    pub labels: BTreeMap<String, String>,
    /// Addresses that the agent may announce for gateways to send requests to. An empty set allows
    /// only the address that the agent connects from.
    pub addresses: BTreeSet<IpAddr>,
}

/// Joins values with commas, in the form that command-line flags accept.
pub fn joined(values: impl IntoIterator<Item = impl ToString>) -> String {
    values.into_iter().map(|value| value.to_string()).collect::<Vec<_>>().join(",")
}

/// Writes labels as `rack=7,role=web`.
pub fn joined_labels(labels: &BTreeMap<String, String>) -> String {
    joined(labels.iter().map(|(name, value)| format!("{name}={value}")))
}
