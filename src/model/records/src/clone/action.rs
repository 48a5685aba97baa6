//! The commands on clones, and the reasons to refuse them.

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{DeploymentId, ReleaseId, RolloutId},
    units::Millis,
};

use super::state::CloneKey;
use crate::{
    data::{Moment, VolumeKey},
    obstacle::Obstacle,
    rehearsal::Findings,
    task::Input,
};

/// Actions on clones.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CloneAction {
    /// Ends the clones of an application that have expired or lost their purpose, and begins the
    /// test of its backups if that is due. Proposed by the leader.
    Advance { deployment: DeploymentId },
    /// Records the result of a clone, and ends it: `rollout.rehearsed`, `data.backup-tested`.
    /// Proposed on behalf of its agent.
    Report {
        clone: CloneKey,
        report: Box<CloneReport>,
        /// The application's requests in the last minute, as the servers know them.
        requests_per_minute: u64,
    },
    /// Creates a clone of one volume, and queues a command on it: `data.opened`, `task.queued`.
    /// Proposed by people.
    Open(OpenRequest),
}

/// A person's request to run a command on the data of an earlier moment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OpenRequest {
    pub volume: VolumeKey,
    pub moment: Moment,
    pub command: Vec<String>,
    pub timeout: Option<Millis>,
    pub input: Option<Input>,
}

/// The report with which an agent ends a clone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CloneReport {
    Rehearsed(Box<Findings>),
    /// All services were healthy on the restored data after this time.
    Healthy(Millis),
    /// The data of this deployment could not be restored, or its service did not start.
    Broken {
        deployment: DeploymentId,
        why: String,
    },
    Stopped(Obstacle),
}

/// Why a command on a clone is rejected, or why a rehearsal has ended its deploy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum CloneRejection {
    #[error("the target does not run this clone")]
    NotWorker,
    #[error("{0} has too many open clones")]
    TooMany(DeploymentId),
    #[error("{release} failed on a copy of the data, so the real data was not touched")]
    Failed { rollout: RolloutId, deployment: DeploymentId, release: ReleaseId },
}

impl CloneRejection {
    /// The stable code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotWorker => "not_worker",
            Self::TooMany(_) => "too_many_clones",
            Self::Failed { .. } => "rehearsal_failed",
        }
    }
}
