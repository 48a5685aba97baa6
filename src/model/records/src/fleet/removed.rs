//! Records the names of removed targets, under which no agent may join.

use serde::{Deserialize, Serialize};
use swell_values::ids::TargetName;

use crate::tables::{Key, Record, Table, key};

/// A target that a person removed. The record lasts until an agent of its name has joined again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedTarget {
    pub name: TargetName,
    /// The number that it had. None if a restored cluster knew it only from gateways.
    pub index: Option<u32>,
    /// The generation of the cluster that removed it.
    pub generation: u64,
    /// Whether a person has let it join again.
    pub is_admitted: bool,
}

impl RemovedTarget {
    /// The code of the refusal upon which an agent stops all of its instances.
    pub const REFUSAL_CODE: &str = "target_removed";
}

impl Record for RemovedTarget {
    const TABLE: Table = Table::RemovedTargets;

    fn key(&self) -> Key {
        key(self.name.as_str())
    }
}
