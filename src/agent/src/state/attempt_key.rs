//! Identifies the attempts of tasks on this target.

use swell_values::ids::TaskId;
use swell_wire::task::messages::AssignedTask;

/// One attempt of one task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AttemptKey {
    pub task: TaskId,
    pub attempt: u32,
}

impl AttemptKey {
    pub fn of(assigned: &AssignedTask) -> Self {
        Self { task: assigned.id, attempt: assigned.attempt }
    }

    /// The name of the attempt's directory in `tasks/`.
    pub fn folder_name(self) -> String {
        format!("{}-{}", self.task, self.attempt)
    }

    /// The inverse of [`Self::folder_name`].
    pub fn from_folder_name(name: &str) -> Option<Self> {
        let (task, attempt) = name.split_once('-')?;
        Some(Self { task: task.parse().ok()?, attempt: attempt.parse().ok()? })
    }
}
