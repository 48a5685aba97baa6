//! The records of a restart and of healing. In a restart, targets replace their instances with new
//! instances of the same release, one batch at a time.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_values::{ids::TargetName, principal::Principal, units::Timestamp};
use utoipa::ToSchema;

/// State of a restart. Every state except `restarting` is final.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum RestartState {
    Restarting,
    /// Every target that could be reached has new, healthy instances.
    Restarted,
    /// A batch did not become healthy, or no target could be reached. Targets that were still
    /// waiting keep their instances.
    Failed,
    /// A rollout replaced the restart.
    Superseded,
}

impl RestartState {
    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The last restart of a deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Restart {
    /// The log index of its request. An agent restarts once for each number.
    pub number: u64,
    pub state: RestartState,
    /// Targets whose turn has not come. Empty once the restart has ended.
    pub waiting: RoaringBitmap,
    /// Targets that are replacing their instances now. Once the restart has ended, the targets of
    /// its last batch that were not healthy by then.
    pub batch: RoaringBitmap,
    /// Number of targets that the restart was requested for.
    pub total: u64,
    /// Number of targets of earlier batches that became healthy.
    pub restarted: u64,
    pub by: Principal,
    /// Time of the request.
    pub at: Timestamp,
}

/// A round of [healing](super::healing), in which each of `targets` restarts its hung instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Healing {
    /// The number of this round among consecutive rounds, from 1.
    pub round: u32,
    pub targets: BTreeSet<TargetName>,
    /// The time at which the round began. An agent acts once for each time.
    pub at: Timestamp,
}
