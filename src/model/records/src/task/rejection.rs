//! Reasons for which a command on a task is rejected.

use serde::{Deserialize, Serialize};
use swell_values::ids::{ReleaseId, RolloutId, TaskId};

use super::TaskState;

/// Why a command on a task is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskRejection {
    /// The attempt has ended, or never belonged to this agent.
    #[error("attempt {1} of {0} has ended, or is not assigned to this agent")]
    NotOpen(TaskId, u32),
    #[error("{0} is {state}, so it cannot be canceled", state = .1.name())]
    NotCancelable(TaskId, TaskState),
    #[error("{0} is {state} and does not need to be resolved", state = .1.name())]
    NothingToResolve(TaskId, TaskState),
    #[error("{release} has no {kind} `{name}`")]
    Undefined { release: ReleaseId, kind: String, name: String, known: Vec<String> },
    #[error("this deployment already has {0} unfinished task runs, which is the maximum")]
    TooManyOpen(u32),
    /// Promoting a rollout cannot skip its `before` task.
    #[error("{0} waits for its migration, which cannot be skipped")]
    MigrationPending(RolloutId),
}

impl TaskRejection {
    /// The stable code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotOpen(..) => "stale_attempt",
            Self::NotCancelable(..) | Self::NothingToResolve(..) => "illegal_transition",
            Self::Undefined { .. } => "undefined",
            Self::TooManyOpen(_) => "too_many_open_tasks",
            Self::MigrationPending(_) => "migration_pending",
        }
    }
}
