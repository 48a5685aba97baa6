//! A restart, which a person or healing asked for: targets replace their instances by new ones of
//! the same release, a batch at a time. Knows nothing of how batches are chosen.

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{principal::Principal, units::Timestamp};

/// State of a restart. All but the first are ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RestartState {
    Restarting,
    /// Every target that could be reached has new, healthy instances.
    Restarted,
    /// A batch did not become healthy, or no target could be reached. The targets that still waited
    /// keep their instances.
    Failed,
    /// A rollout took its place.
    Superseded,
}

impl RestartState {
    /// The stable name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Restarting => "restarting",
            Self::Restarted => "restarted",
            Self::Failed => "failed",
            Self::Superseded => "superseded",
        }
    }
}

/// The last restart of a deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Restart {
    /// The log index of its request. An agent restarts once for each number.
    pub number: u64,
    pub state: RestartState,
    /// Targets whose turn has not come. Empty after its end.
    pub waiting: RoaringBitmap,
    /// Targets that replace their instances now. After its end, those that were not healthy by
    /// then.
    pub batch: RoaringBitmap,
    /// Number of targets that it was asked for.
    pub total: u64,
    /// Number of targets of earlier batches that became healthy.
    pub restarted: u64,
    /// Which round of [healing](super::healing) in a row it is. 0 if a person asked for it.
    pub healing_round: u32,
    pub by: Principal,
    /// Time of the request.
    pub at: Timestamp,
}
