//! The migration of a rollout, as verdicts and diagnoses name it.

use serde::{Deserialize, Serialize};
use swell_values::{ids::TaskId, units::Timestamp};

pub use crate::task::Effect;
use crate::task::TaskRun;

/// A `before` task whose command has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    pub run: TaskId,
    /// Name of the task in the pipeline file.
    pub name: String,
    pub started_at: Timestamp,
    /// None while it runs, or waits for a person to say how it ended.
    pub ended_at: Option<Timestamp>,
    pub effect: Effect,
}

impl Migration {
    /// Describes `run`. None unless it is a migration that has started at least once.
    pub fn of(run: &TaskRun) -> Option<Self> {
        (run.is_migration() && run.starts > 0).then(|| Self {
            run: run.id,
            name: run.name.clone(),
            // The harm of a repeated run may have begun with its first attempt.
            started_at: match run.started_at {
                Some(at) if run.starts == 1 => at,
                _ => run.created_at,
            },
            ended_at: run.ended_at,
            effect: run.effect,
        })
    }
}
