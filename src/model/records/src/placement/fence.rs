//! Records what keeps users away from the old copy of data that has moved. `rules::workload::fence`
//! says when these records change.

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{AgentId, ServiceName, TargetName},
    units::Timestamp,
};

use crate::fleet::observation::AssignedBy;

/// The targets whose instances of a deployment may be an old copy of data, or be connected to one.
/// They get no release, no requests and no calls until they report that those instances are gone.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Fence {
    /// The log index at which targets were last added. No earlier report can name it.
    pub number: u64,
    pub targets: RoaringBitmap,
    /// Those of `targets` that stay fenced until a restore or move lets them go.
    #[serde(default, skip_serializing_if = "RoaringBitmap::is_empty")]
    pub held: RoaringBitmap,
    /// Those of `held` that have reported that their instances are gone.
    #[serde(default, skip_serializing_if = "RoaringBitmap::is_empty")]
    pub answered: RoaringBitmap,
}

impl Fence {
    /// Whether no target is fenced.
    pub fn is_empty(&self) -> bool {
        self.targets.is_empty()
    }

    /// The step that fenced targets are assigned, and that they repeat in their reports. It is a
    /// restart, because agents of every version know those.
    pub fn step(&self) -> AssignedBy {
        AssignedBy::Restart(self.number)
    }
}

/// The data of a service on a target that was given up while its instance could not be stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldCopy {
    pub service: ServiceName,
    /// The number that the target had. A removed target gets another one when it returns.
    pub target: u32,
    pub name: TargetName,
    /// The agent of the machine that has the copy. `None` if it had not reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<AgentId>,
    /// About when the servers last heard from the target.
    pub silent_since: Timestamp,
    /// When the data got its new home. `None` if the target was only removed so far.
    pub moved_at: Option<Timestamp>,
    /// When the target reported that the instance has stopped.
    pub stopped_at: Option<Timestamp>,
}

impl OldCopy {
    /// Whether the copy is on `target`, whose reports come from `agent`. The name does not tell,
    /// because another machine may have taken it.
    pub fn is_on(&self, target: u32, agent: Option<&AgentId>) -> bool {
        match (&self.agent, agent) {
            (Some(old), Some(agent)) => old == agent,
            _ => self.target == target,
        }
    }
}
