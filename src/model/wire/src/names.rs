//! The names by which private instances reach accessories and HTTP services, and the addresses that
//! a target's filter must know. They travel beside the desired state, so a change restarts nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use swell_records::fleet::PortRange;
use swell_values::{digest::Digest, ids::DeploymentId};

/// The names of one deployment, in lower case and without a final dot.
pub type DeploymentNames = BTreeMap<String, Destination>;

/// Where a name leads.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Destination {
    /// For each TCP port that a caller may dial, the addresses that answer: an accessory's target,
    /// or each of the gateways. The list is empty while nothing answers.
    pub ports: BTreeMap<u16, Vec<SocketAddr>>,
}

/// The names of a target's deployments, and the ports that only those names may lead to.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Names {
    /// An accessory has no entry, and uses the names of its application.
    pub deployments: BTreeMap<DeploymentId, Arc<DeploymentNames>>,
    /// The internal listeners of all gateways.
    pub gateway_ports: Vec<(IpAddr, PortRange)>,
    /// The public listeners of all gateways.
    pub gateways: Vec<SocketAddr>,
}

/// What an agent knows about the rest of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AddressBook {
    pub names: Names,
    /// The addresses of all targets, including this one.
    pub targets: BTreeSet<IpAddr>,
}

impl AddressBook {
    /// Applies the next update of a session.
    pub fn apply(&mut self, update: AddressUpdate) {
        let is_restoring = !update.detached.is_empty();
        if let Some(mut names) = update.names {
            for deployment in update.detached {
                let Some(known) = self.names.deployments.remove(&deployment) else { continue };
                let current = Arc::make_mut(names.deployments.entry(deployment).or_default());
                for (name, destination) in known.iter() {
                    current.entry(name.clone()).or_insert_with(|| destination.clone());
                }
            }
            self.names = names;
        }

        for change in update.targets {
            match change {
                // A restored cluster may not know every target yet.
                TargetsChange::All(targets) if is_restoring => self.targets.extend(targets),
                TargetsChange::All(targets) => self.targets = targets,
                TargetsChange::Added(address) => drop(self.targets.insert(address)),
                TargetsChange::Removed(address) => drop(self.targets.remove(&address)),
            }
        }
    }
}

/// A change of an [`AddressBook`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressUpdate {
    /// `None` if they are unchanged.
    pub names: Option<Names>,
    /// Deployments that also keep their earlier names, which a restored cluster may have lost.
    pub detached: BTreeSet<DeploymentId>,
    pub targets: Vec<TargetsChange>,
}

/// A change of [`AddressBook::targets`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TargetsChange {
    All(BTreeSet<IpAddr>),
    Added(IpAddr),
    Removed(IpAddr),
}

/// A hash of a set of addresses, which can follow a change in constant time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TargetsHash(u64);

impl TargetsHash {
    /// The hash of `addresses`.
    pub fn of(addresses: &BTreeSet<IpAddr>) -> Self {
        addresses.iter().copied().fold(Self::default(), Self::toggled)
    }

    /// The hash after `address` has entered or left the set.
    pub fn toggled(self, address: IpAddr) -> Self {
        let digest = Digest::of(address.to_string().as_bytes()).0;
        Self(self.0 ^ u64::from_le_bytes(std::array::from_fn(|byte| digest[byte])))
    }
}
