//! The private networks of one agent, as the next agent finds them on disk. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use serde::{Deserialize, Serialize};

use crate::config::addresses::AddressRange;
use swell_pipeline_file::Published;
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, TeamName},
};

/// Everything that this agent has set up in the kernel.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// The range in use. It follows the policy only while there is no network.
    pub range: AddressRange,
    pub networks: Vec<Network>,
    /// The virtual address of each name. It never changes, because programs cache it.
    pub names: BTreeMap<String, Ipv4Addr>,
    /// The target's interfaces on which this agent turned forwarding on.
    pub forwarding: BTreeSet<String>,
    /// A random number, so that nobody can choose a name that shares another's limits.
    #[serde(default)]
    pub salt: u64,
}

/// The network of one instance or task.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Network {
    pub deployment: DeploymentId,
    pub team: TeamName,
    /// The directory of the shim whose command uses the network.
    pub shim: PathBuf,
    pub address: Ipv4Addr,
    /// For each leased port of the target, the port on which the program listens.
    pub ports: BTreeMap<u16, u16>,
    /// The port on which the program listens for calls, if its service is hidden from the public.
    #[serde(default)]
    pub internal_port: Option<u16>,
    /// Further ports of the program that are hidden from the public.
    #[serde(default)]
    pub hidden_ports: BTreeSet<u16>,
    /// The target's ports that everybody may use to reach the program.
    #[serde(default)]
    pub published: BTreeSet<Published>,
    /// The host name, which leads to `address`. Empty in a network that version 0.2.0 made.
    #[serde(default)]
    pub host_name: String,
    /// The instance that a rollout's task checks.
    #[serde(default)]
    pub checked: Option<SocketAddr>,
}

impl Record {
    /// Gives each of `wanted` a virtual address, as far as they last, and forgets other names. The
    /// address follows from a hash, so a name that returns is likely to get it again.
    pub fn assign_names(&mut self, wanted: &BTreeSet<&String>) {
        self.names.retain(|name, _| wanted.contains(&name));
        let mut taken: BTreeSet<Ipv4Addr> = self.names.values().copied().collect();

        for &name in wanted {
            if self.names.contains_key(name) {
                continue;
            }
            let mut candidates = self.range.candidates(AddressRange::NAMES, hash(name));
            let Some(address) = candidates.find(|address| !taken.contains(address)) else { return };
            taken.insert(address);
            self.names.insert(name.clone(), address);
        }
    }
}

/// A number that is the same for `text` in every version.
pub(super) fn hash(text: &str) -> u32 {
    let digest = Digest::of(text.as_bytes()).0;
    u32::from_le_bytes(std::array::from_fn(|byte| digest[byte]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_keeps_its_own_address_while_others_come_and_go() {
        let names = Vec::from_iter((0..1000).map(|number| format!("db{number}")));
        let mut record = Record::default();
        record.assign_names(&names[300..].iter().collect());
        let before = record.names.clone();

        record.assign_names(&names[..700].iter().collect());

        assert!(names[300..700].iter().all(|name| record.names[name] == before[name]));
        assert_eq!(BTreeSet::from_iter(record.names.values()).len(), 700);
    }
}
