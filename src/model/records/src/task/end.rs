//! The states of a task's run, the ways in which its process ends, and what it did to the data.

use std::fmt;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_values::principal::Principal;
use utoipa::ToSchema;

/// State of a task's run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum TaskState {
    /// The run is waiting for a target, or for that target to fetch the release. Its command has
    /// not started.
    Queued,
    /// The command may have started.
    Running,
    /// It is not known how much of its work the command did.
    Unknown,
    Succeeded,
    Failed,
    Canceled,
}

impl TaskState {
    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// What a migration did to the data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    /// It had nothing to do.
    Unchanged,
    /// It changed a schema, or recorded a step as applied.
    Changed,
    /// Nothing shows what it did, so it may have changed anything.
    #[default]
    Unknown,
}

impl Effect {
    /// Whether nothing is known.
    pub fn is_unknown(&self) -> bool {
        *self == Self::Unknown
    }
}

/// How an attempt of a task ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskExit {
    /// The command exited with this status.
    Status(i32),
    /// This signal ended the command, although no stop was requested.
    Signal(i32),
    TimedOut,
    OutOfMemory,
    /// A person canceled the run, or its rollout ended.
    Stopped,
    /// The command did not start, for this reason.
    NotStarted(String),
    /// The target has no record of the command's end, and the command no longer runs.
    Vanished,
    /// The target is lost. The command may still run there, until its timeout.
    TargetLost,
    /// A person said how the run ended.
    Decided {
        by: Principal,
        why: String,
    },
}

impl TaskExit {
    /// The state of a run that ended this way. For `Decided`, the person's decision sets the state
    /// instead.
    pub fn state(&self) -> TaskState {
        match self {
            TaskExit::Status(0) => TaskState::Succeeded,
            TaskExit::Status(_)
            | TaskExit::TimedOut
            | TaskExit::OutOfMemory
            | TaskExit::NotStarted(_) => TaskState::Failed,
            TaskExit::Stopped => TaskState::Canceled,
            TaskExit::Signal(_)
            | TaskExit::Vanished
            | TaskExit::TargetLost
            | TaskExit::Decided { .. } => TaskState::Unknown,
        }
    }
}

/// Writes what follows the task's name in a sentence, such as `exited with status 1`.
impl fmt::Display for TaskExit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TaskExit::Status(status) => write!(f, "exited with status {status}"),
            TaskExit::Signal(signal) => write!(f, "was killed by signal {signal}"),
            TaskExit::TimedOut => f.write_str("was stopped at its timeout"),
            TaskExit::OutOfMemory => f.write_str("ran out of memory"),
            TaskExit::Stopped => f.write_str("was canceled"),
            TaskExit::NotStarted(why) => write!(f, "did not start: {why}"),
            TaskExit::Vanished => f.write_str("left no record of its end"),
            TaskExit::TargetLost => f.write_str("lost contact with its target"),
            TaskExit::Decided { by, why } => write!(f, "was resolved by {}: {why}", by.name),
        }
    }
}
