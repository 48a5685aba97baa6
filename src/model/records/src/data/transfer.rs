//! A transfer puts a snapshot in the place of a volume's data. Restores and moves are transfers.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_values::{ids::ReleaseId, principal::Principal, units::Timestamp};
use utoipa::ToSchema;

use super::{
    job::Failure,
    names::Home,
    snapshot::{Moment, Until},
};

/// A restore or a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The agent on `to` keeps what it has staged for as long as this transfer is open.
    pub number: u64,
    pub purpose: Purpose,
    pub from: Home,
    pub to: Home,
    pub stage: Stage,
    /// When `stage` began.
    pub since: Timestamp,
    pub by: Principal,
    pub started_at: Timestamp,
    /// When it began to stop instances, which is the start of the downtime.
    pub stopped_at: Option<Timestamp>,
    /// The snapshot that `to` gets, and how much of its WAL. None until that is known.
    pub source: Option<(u64, Until)>,
    /// The moment that the data shows afterward. None for a move.
    pub moment: Option<Timestamp>,
    /// The application's release at that moment.
    pub application: Option<ReleaseId>,
    /// The snapshot of the data on `from`, taken after it was stopped.
    pub saved: Option<u64>,
    /// Why the transfer failed. The data on `from` is then in charge, as it was.
    pub failure: Option<Failure>,
}

/// What a transfer is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    Restore(Moment),
    Move,
}

/// The stages of a transfer, in their order. The service keeps running before `StoppingUsers`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Stage {
    /// The present target saves a snapshot for a move, or its newest WAL for a restore.
    Preparing,
    /// The new target downloads the data. For a restore, it also checks and recovers it.
    Fetching,
    /// A rollout or restart has to end first.
    Waiting,
    /// The application of an accessory stops.
    StoppingUsers,
    Stopping,
    /// The present data is saved as a snapshot.
    Saving,
    /// The new target of a move gets the rest.
    Completing,
    Installing,
    /// The data has its new home, and the service starts. Its application starts afterward.
    Starting,
    Done,
    Failed,
}

impl Transfer {
    /// Whether it has not ended.
    pub fn is_open(&self) -> bool {
        self.stage < Stage::Done
    }
}
